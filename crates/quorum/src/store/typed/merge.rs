//! A merge function for a keyspace of serde values.

use bytes::Bytes;
use quorate_core::Schema;
use quorate_transport::Codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::{CODEC, decode};
use crate::Keyspace;
use crate::keyspace::unmerged;

/// A value that can absorb a concurrent one, like a state-based CRDT. Pass the type to [`Keyspace::merged_as`].
///
/// ```
/// use std::collections::BTreeSet;
/// use quorate_quorum::{Keyspace, store::Merge};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Visitors(BTreeSet<String>);
///
/// impl Merge for Visitors {
///     fn merge(&mut self, other: Self) {
///         self.0.extend(other.0);
///     }
/// }
///
/// let keyspace = Keyspace::merged_as::<Visitors>();
/// ```
#[doc(alias("CRDT", "typed merge"))]
pub trait Merge: Serialize + DeserializeOwned {
    /// The fields that a merge may drop. By default it drops none: a node whose type lacks a stored field leaves the values as
    /// siblings, and emits [`Event::Unmerged`](crate::Event::Unmerged).
    const SCHEMA: Schema = Schema::exact();

    /// Combines two concurrent values. It must be commutative, associative and idempotent, or replicas may not converge.
    fn merge(&mut self, other: Self);
}

impl Keyspace {
    /// A causal keyspace whose siblings are combined by `T`'s [`Merge`].
    ///
    /// Write to it through a typed handle with [`Schema::exact`]. Other handles write bincode to a keyspace with a merge function,
    /// and those values stay siblings.
    #[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
    pub const fn merged_as<T: Merge>() -> Self {
        Self::merged(merge::<T>)
    }
}

fn merge<T: Merge>(first: &[u8], second: &[u8]) -> Bytes {
    let (Ok(mut merged), Ok(other)) = (decode::<T>(first, T::SCHEMA), decode::<T>(second, T::SCHEMA)) else {
        return unmerged();
    };
    merged.merge(other);
    CODEC.encode(&merged).unwrap_or_else(|_| unmerged())
}
