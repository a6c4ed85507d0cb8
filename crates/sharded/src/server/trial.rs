//! Tries the user's `split` and `merge` on a copy of a range's state, before they can lose a key.
//!
//! A check in the range's log would be too late: earlier releases accepted each split, and replicas must
//! replay it as they did.

use std::collections::BTreeSet;

use crate::Shard;
use crate::types::codec::{decode, encode};
use crate::types::shard::catch_panic;

type Keys = BTreeSet<Vec<u8>>;

/// Fails with the reason if the encoded state must not split at `at`, or by default at its middle key.
/// Returns whether it had a key to try.
///
/// The methods may purge dead entries, which looks like a loss. So keys are compared in a second round, when
/// those are gone. That round splits at a key that exists, where `>` for `>=` shows.
pub(super) fn try_split<S: Shard>(state: &[u8], at: Option<&[u8]>) -> Result<bool, String> {
    let mut state: S =
        decode(state).map_err(|error| format!("the state does not decode from its own encoding: {error}"))?;
    let all = keys(&state)?;
    let is_for_merge = at.is_none();
    let Some(at) = at.or(all.iter().nth(all.len() / 2).map(Vec::as_slice)) else { return Ok(false) };
    if split_and_merge(&mut state, at)? == 0 && is_for_merge {
        return Ok(false);
    }
    let before = keys(&state)?;
    let first_from = |keys: &Keys| keys.range(at.to_vec()..).next().cloned();
    let has_left = |keys: &Keys| keys.first().is_some_and(|key| **key < *at);
    let second = match has_left(&all) && !has_left(&before) {
        // The loss of a whole left half shows again only in a split that has one.
        true => before.iter().nth((before.len() / 2).max(1)).cloned(),
        false => first_from(&before),
    };
    let lost = match second {
        Some(key) => {
            split_and_merge(&mut state, &key)?;
            before.difference(&keys(&state)?).next().cloned()
        }
        None => first_from(&all).and(all.difference(&before).next().cloned()),
    };
    lost.map_or(Ok(true), |key| Err(format!("`split` and `merge` lost the key `{}`", key.escape_ascii())))
}

/// For `quorate-harness` only. The trial that a leader makes before it splits `state` at `at`.
pub fn check_split<S: Shard>(state: &S, at: &[u8]) -> Result<(), String> {
    try_split::<S>(&encode(state)?, Some(at)).map(drop)
}

/// Returns how many keys `merge` was given.
fn split_and_merge<S: Shard>(left: &mut S, at: &[u8]) -> Result<usize, String> {
    let right = catch_panic("split", || left.split(at))?;
    for (half, is_right, verb) in [(&*left, false, "kept"), (&right, true, "returned")] {
        if let Some(key) = keys(half)?.into_iter().find(|key| (**key >= *at) != is_right) {
            return Err(format!(
                "`split` at `{}` {verb} the key `{}`",
                at.escape_ascii(),
                key.escape_ascii()
            ));
        }
    }
    let count = keys(&right)?.len();
    catch_panic("merge", || left.merge(right)).map(|()| count)
}

/// An entry that an empty state lists too is overhead, and no key.
fn keys<S: Shard>(state: &S) -> Result<Keys, String> {
    let listed = |state: &S| Keys::from_iter(state.sizes().map(|(key, _)| key.as_ref().to_vec()));
    catch_panic("sizes", || {
        let mut keys = listed(state);
        listed(&S::default()).iter().for_each(|overhead| _ = keys.remove(overhead));
        keys
    })
}
