use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorate_storage::MergeFn;

use super::version::Version;

/// Resolves two or more concurrent values, given in ascending timestamp order.
///
/// It runs on each read, with the same values in the same order at all converged sites, so it need not be
/// associative or idempotent. It must depend only on its arguments. If it panics, the read fails with
/// [`Error::Unsettled`](super::Error::Unsettled).
pub type ResolveFn = fn(key: &[u8], values: &[Bytes]) -> Bytes;

/// The conflict resolution policy for concurrent writes. Each [`Config`](super::Config) must name one.
///
/// Sites with different variants do not replicate to each other and emit
/// [`Event::Refused`](super::Event::Refused). They cannot check that their functions agree. Changing a site
/// with records to or from `LastWriter` needs [`change_conflicts`](super::change_conflicts).
///
/// With the `serde` feature, a config file can name `"last_writer"` or `"keep"`. The variants that hold a
/// function must be set in code, and fail to serialize.
///
/// ```
/// use quorate_multi_leader::{Config, Conflicts};
/// // A cart with one byte per item: keep the items added at either site.
/// let union = |one: &[u8], other: &[u8]| {
///     let both: std::collections::BTreeSet<u8> = one.iter().chain(other).copied().collect();
///     both.into_iter().collect()
/// };
/// let carts = Config::new(1).link(2).conflicts(Conflicts::Merge(union));
/// // Choosing the most frequent value needs all values at once.
/// let polls = Config::new(1).link(2).conflicts(Conflicts::Resolve(|_key, values| {
///     let votes = |value: &_| values.iter().filter(|other| *other == value).count();
///     values.iter().max_by_key(|value| votes(value)).cloned().unwrap_or_default()
/// }));
/// # let _ = (carts, polls);
/// ```
#[doc(alias = "conflict resolution")]
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize), serde(rename_all = "snake_case"))]
pub enum Conflicts {
    /// The write or delete with the latest hybrid timestamp wins. The others are **discarded although they were
    /// acknowledged**, and reported in [`Event::Conflict`](super::Event::Conflict). A clock error can decide
    /// which of two concurrent writes wins.
    LastWriter,
    /// All values are kept as siblings until a write that has seen them replaces them. A value wins over a
    /// concurrent delete.
    Keep,
    /// All values are kept, and reads merge them pairwise. If the function panics, the read fails with
    /// [`Error::Unsettled`](super::Error::Unsettled).
    #[cfg_attr(feature = "serde", serde(skip))]
    Merge(MergeFn),
    /// All values are kept, and reads return this function's result.
    #[cfg_attr(feature = "serde", serde(skip))]
    Resolve(ResolveFn),
}

impl Conflicts {
    /// Its number in [`Message::Pull`](crate::protocol::Message::Pull).
    pub(crate) const fn number(self) -> u8 {
        match self {
            Self::LastWriter => 0,
            Self::Keep => 1,
            Self::Merge(_) => 2,
            Self::Resolve(_) => 3,
        }
    }

    pub(crate) const fn keeps_siblings(self) -> bool {
        !matches!(self, Self::LastWriter)
    }

    /// Removes and returns the versions that lose the conflict.
    pub(crate) fn settle(self, versions: &mut Vec<Version>) -> Vec<Version> {
        if versions.len() < 2 || !matches!(self, Self::LastWriter) {
            return Vec::new();
        }
        let latest = versions.iter().map(|version| (version.stamp, version.dot)).max();
        let (won, lost) = std::mem::take(versions)
            .into_iter()
            .partition(|version| Some((version.stamp, version.dot)) == latest);
        *versions = won;
        lost
    }

    /// Returns the value that a read sees; for [`Conflicts::Keep`], the latest. A panic of the application's
    /// function becomes an error, so that it does not stop the site.
    pub(crate) fn resolve(self, key: &[u8], versions: &[Version]) -> std::thread::Result<Option<Bytes>> {
        let values = live(versions);
        if values.len() < 2 {
            return Ok(values.into_iter().next());
        }
        // The function has no access to state that a panic could leave inconsistent.
        catch_unwind(AssertUnwindSafe(|| match self {
            Self::Merge(merge) => values.into_iter().reduce(|one, other| merge(&one, &other)),
            Self::Resolve(resolve) => Some(resolve(key, &values)),
            Self::LastWriter | Self::Keep => values.into_iter().next_back(),
        }))
    }
}

/// The values, from the earliest stamp to the latest.
pub(crate) fn live(versions: &[Version]) -> Vec<Bytes> {
    let mut versions: Vec<&Version> = versions.iter().collect();
    versions.sort_by_key(|version| (version.stamp, version.dot));
    versions.into_iter().filter_map(|version| version.value.clone()).collect()
}
