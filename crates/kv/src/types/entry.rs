//! Keys with their values, their changes, and the encoding of typed values.

use bytes::Bytes;
use quorate_core::schema::Dropped;
use quorate_raft::state_machine::Schema;
use quorate_transport::codec::{Codec, CodecError, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::types::error::Error;
use crate::types::wire::{Reader, Wire, wire_struct};
use crate::{LeaseId, Revision};

/// A key with its value. Its bytes may keep a larger buffer alive, so copy those that you keep for long.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[non_exhaustive]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The revision that last created the key.
    pub create_revision: Revision,
    /// The revision that last put it.
    pub mod_revision: Revision,
    /// How often it was put since it was created, from 1.
    pub version: u64,
    /// The lease whose end deletes it.
    pub lease: Option<LeaseId>,
}

wire_struct!(Entry { key, value, create_revision, mod_revision, version, lease });

impl Entry {
    /// Decodes a value from [`Kv::put_typed`](crate::Kv::put_typed) or [`encode`]. It ignores the stored
    /// fields that `T` lacks, so it reads a value to which a newer release has added a field. It warns once
    /// of such a field with data, except inside `flatten`, `tag` and `untagged`.
    ///
    /// # Errors
    ///
    /// [`Error::Codec`] if it is not a typed value, or does not fit the type.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.decode_with(|value| {
            let mut dropped = Dropped::default();
            let (value, _) = SelfDescribing::new().decode_once(value, &mut dropped)?;
            dropped.enforce::<T>().map(|()| value).map_err(CodecError::Decode)
        })
    }

    /// For a value that you write back in a [transaction](crate::Txn): like [`decode`](Self::decode), but
    /// applies `schema` to stored fields that `T` lacks.
    ///
    /// The write would lose those fields, so pass [`Schema::exact`], under which this call fails instead.
    ///
    /// # Errors
    ///
    /// [`Error::Codec`] if it is not such a value, does not fit the type, or has a field that the schema does
    /// not let go.
    pub fn decode_checked<T: Serialize + DeserializeOwned>(&self, schema: Schema) -> Result<T, Error> {
        self.decode_with(|value| SelfDescribing::new().decode_checked(value, schema))
    }

    pub(crate) fn decode_with<T>(
        &self,
        decode: impl FnOnce(&[u8]) -> Result<T, CodecError>,
    ) -> Result<T, Error> {
        let key = self.key.escape_ascii();
        if !SelfDescribing::has_prefix(&self.value) {
            return Err(Error::Codec(format!("the value of \"{key}\" is raw bytes, not a typed value")));
        }
        decode(&self.value).map_err(|error| {
            Error::Codec(format!("the value of \"{key}\" does not fit this type: {}", cause(error)))
        })
    }
}

/// A put or a deletion, from a [`Watch`](crate::Watch).
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize, serde::Serialize))]
#[non_exhaustive]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// The revision that changed it.
    pub revision: Revision,
    /// The new entry, or `None` if the key was deleted or its lease ended.
    pub entry: Option<Entry>,
    /// The entry that it replaced, if the key had one and the watch
    /// [asks for it](crate::Watch::with_previous).
    pub previous: Option<Entry>,
}

/// Encodes a typed value, for a [transaction](crate::Txn) or a lease. It keeps the names of fields and
/// variants, so the type may gain both later.
///
/// # Errors
///
/// [`Error::Codec`] if the value does not encode, or does not decode from its own encoding.
pub fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, Error> {
    decodable::<T>(SelfDescribing::new().encode(value).map_err(unstorable)?)
}

/// Refuses bytes that could be stored but never read.
pub(crate) fn decodable<T: DeserializeOwned>(bytes: Bytes) -> Result<Bytes, Error> {
    SelfDescribing::new().decode::<T>(&bytes).map_err(unstorable)?;
    Ok(bytes)
}

fn unstorable(error: CodecError) -> Error {
    Error::Codec(format!("the value cannot be stored: {}", cause(error)))
}

/// An error without the codec's advice, which is meant for messages.
fn cause(error: CodecError) -> String {
    match error {
        CodecError::Decode(cause) => cause,
        error => error.to_string(),
    }
}
