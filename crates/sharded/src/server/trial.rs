//! Tries the user's `split` and `merge` on a copy of a range's state, before they can lose a key.
//!
//! A check in the range's log would be too late: earlier releases accepted each split, and replicas must replay it as they did.

use crate::Shard;
use crate::protocol::decode;
use crate::shard::catch_panic;

/// Fails with the reason if the encoded state must not split at `at`.
pub(super) fn try_split<S: Shard>(state: &[u8], at: &[u8]) -> Result<(), String> {
    let mut left: S =
        decode(state).map_err(|error| format!("the state does not decode from its own encoding: {error}"))?;
    let count = |state: &S| catch_panic("sizes", || state.sizes().count());
    let before = count(&left)?;
    let right = catch_panic("split", || left.split(at))?;
    for (half, is_right, verb) in [(&left, false, "kept"), (&right, true, "returned")] {
        let keys = || half.sizes().map(|(key, _)| key.as_ref().to_vec());
        if let Some(key) = catch_panic("sizes", || keys().find(|key| (**key >= *at) != is_right))? {
            return Err(format!(
                "`split` at `{}` {verb} the key `{}`",
                at.escape_ascii(),
                key.escape_ascii()
            ));
        }
    }
    let check = |method, after| {
        (after == before).then_some(()).ok_or_else(|| format!("`{method}` turned {before} keys into {after}"))
    };
    check("split", count(&left)? + count(&right)?)?;
    catch_panic("merge", || left.merge(right))?;
    check("merge", count(&left)?)
}
