//! A merge function for a keyspace of serde values.

use bytes::Bytes;
use quorate_core::Schema;
use quorate_transport::codec::Codec;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::{CODEC, decode};
use crate::types::keyspace::{Definition, Keyspace, unmerged};

/// A value that can absorb a concurrent one, like a state-based CRDT. Pass the type to
/// [`Keyspace::merged_as`].
///
/// ```
/// use std::collections::BTreeSet;
/// use quorate_quorum::{Keyspace, keyspace::Merge};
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
    /// The fields that a merge may drop. By default it drops none: a node whose type lacks a stored field
    /// keeps that value as a sibling, merges the others, and emits
    /// [`Event::Unmerged`](crate::status::Event::Unmerged).
    const SCHEMA: Schema = Schema::exact();

    /// Combines two concurrent values. It must be commutative, associative and idempotent, or replicas may
    /// not converge.
    fn merge(&mut self, other: Self);
}

impl Keyspace {
    /// A causal keyspace whose siblings are combined by `T`'s [`Merge`].
    #[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
    pub fn merged_as<T: Merge>() -> Self {
        Self(Definition::MergedTyped(merge::<T>))
    }

    /// Whether it has a merge function that may expect bincode.
    pub(crate) fn has_untyped_merge(&self) -> bool {
        matches!(self.0, Definition::Merged(_))
    }
}

fn merge<T: Merge>(first: &[u8], second: &[u8]) -> Bytes {
    let Some(mut merged) = read::<T>(first) else { return unmerged() };
    let Some(other) = read::<T>(second) else { return unmerged() };
    merged.merge(other);
    CODEC.encode(&merged).unwrap_or_else(|_| unmerged())
}

/// `None` if the value does not fit `T`, or if writing it again would lose a field.
fn read<T: Merge>(bytes: &[u8]) -> Option<T> {
    let value = decode(bytes, T::SCHEMA).ok()?;
    let is_whole = !T::SCHEMA.is_exact() || CODEC.check_written::<T>(bytes, T::SCHEMA).is_ok();
    is_whole.then_some(value)
}
