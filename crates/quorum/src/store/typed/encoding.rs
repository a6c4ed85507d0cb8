//! Encodes and decodes typed values. They are written with their names, and older ones may be bincode.

use bytes::Bytes;
use quorate_core::Schema;
use quorate_storage::KeyspaceId;
use quorate_transport::codec::{Codec, CodecError, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::store::handle::{Backend, Handle};
use crate::store::remote::protocol::{Encoding, Request, Response};
use crate::store::{Store, StoreError};
use crate::types::config::Config;
use crate::types::error::Error;

pub(super) const CODEC: SelfDescribing = SelfDescribing::new();

/// The settings of a node that a writer of typed values must know.
pub(crate) struct EncodingSettings {
    /// The keyspaces whose merge functions may read only bincode.
    bincode_keyspaces: Vec<KeyspaceId>,
    value_bytes_max: usize,
}

impl EncodingSettings {
    pub(in crate::store) fn new(config: &Config, self_describing_merges: &[KeyspaceId]) -> Self {
        let mut bincode_keyspaces = Vec::new();
        for (id, keyspace) in &config.keyspaces {
            if keyspace.has_untyped_merge() && !self_describing_merges.contains(id) {
                bincode_keyspaces.push(*id);
            }
        }
        Self { bincode_keyspaces, value_bytes_max: config.value_bytes_max }
    }
}

impl Handle {
    /// Fails if the keyspace has a merge function that may misread a typed value. For a client, it takes a round
    /// trip.
    pub(super) async fn checked_encoding(&self) -> Result<Encoding, StoreError> {
        let encoding = match &self.backend {
            Backend::Local(store) => store.encoding(self.keyspace, true),
            Backend::Remote(client) => {
                let request =
                    Request::Encoding { kind: self.kind, keyspace: self.keyspace, allows_bincode: true };
                let extract = |response| match response {
                    Response::Encoding(encoding) => Some(encoding),
                    _ => None,
                };
                client.call(&request, self.within, extract).await.map_err(|failed| failed.error)?
            }
        };
        if encoding.has_merge && !encoding.is_self_describing {
            return Err(Error::Invalid { field: "keyspace", reason: MERGES_BYTES }.into());
        }
        Ok(encoding)
    }
}

impl Store {
    pub(in crate::store) fn encoding(&self, keyspace: KeyspaceId, allows_bincode: bool) -> Encoding {
        let shared = &self.0;
        Encoding {
            is_self_describing: !(allows_bincode && shared.encodings.bincode_keyspaces.contains(&keyspace)),
            has_merge: shared.keyspaces.get(&keyspace).is_some_and(|keyspace| keyspace.merge().is_some()),
            value_bytes_max: shared.encodings.value_bytes_max,
        }
    }
}

/// Refuses a value that could be stored but never read.
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, StoreError> {
    let bytes = CODEC.encode(value).map_err(failed)?;
    CODEC.decode::<T>(&bytes).map_err(failed)?;
    Ok(bytes)
}

pub(super) fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8], schema: Schema) -> Result<T, StoreError> {
    CODEC.decode_checked(bytes, schema).map_err(failed)
}

const MERGES_BYTES: &str = "its merge function takes bytes, and may misread a typed value; use `Keyspace::merged_as`, or \
    declare with `Builder::self_describing_merge` that the function reads the self-describing encoding";

fn failed(error: CodecError) -> StoreError {
    StoreError::Codec(error.to_string())
}

/// Adds the key to a codec error.
pub(super) fn at_key(key: &Bytes, error: StoreError) -> StoreError {
    match error {
        StoreError::Codec(cause) => StoreError::Codec(format!("key {key:?}: {cause}")),
        other => other,
    }
}
