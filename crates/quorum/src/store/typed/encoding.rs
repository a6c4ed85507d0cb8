//! Chooses between the two encodings of a typed value.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Schema;
use quorate_storage::KeyspaceId;
use quorate_transport::codec::{Bincode, Codec, CodecError, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use crate::store::handle::{Backend, Handle};
use crate::store::remote::protocol::{Encoding, Request, Response};
use crate::store::{Store, StoreError};
use crate::types::config::Config;
use crate::types::error::{Error, Refusal};

pub(super) const CODEC: SelfDescribing = SelfDescribing::new();
/// `Config::value_bytes_max` sets the effective limit.
const BINCODE: Bincode = Bincode { limit: Bincode::LIMIT_MAX };

/// The settings of a node that decide how its typed values are encoded.
pub(crate) struct EncodingSettings {
    /// The keyspaces whose merge functions read only bincode.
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

/// A keyspace handle with the encoding that one write uses.
pub(super) struct Writer {
    /// Its timeout is what remains after the wait for the encoding.
    pub(super) handle: Handle,
    pub(super) encoding: Encoding,
    allows_bincode: bool,
}

impl Handle {
    /// Finds out, within the handle's timeout, which encoding the members read. For a client, that takes a
    /// round trip.
    pub(super) async fn writer(&self, schema: Schema) -> Result<Writer, StoreError> {
        let started = Instant::now();
        let allows_bincode = !schema.is_exact();
        let encoding = match &self.backend {
            Backend::Local(store) => store.encoding(self.keyspace, allows_bincode, self.within).await?,
            Backend::Remote(client) => {
                let request = Request::Encoding { kind: self.kind, keyspace: self.keyspace, allows_bincode };
                let extract = |response| match response {
                    Response::Encoding(encoding) => Some(encoding),
                    _ => None,
                };
                client.call(&request, self.within, extract).await.map_err(|failed| failed.error)?
            }
        };
        Ok(Writer { handle: self.remaining(started), encoding, allows_bincode })
    }
}

impl Store {
    /// Waits until the node knows which encoding its peers read.
    pub(in crate::store) async fn encoding(
        &self,
        keyspace: KeyspaceId,
        allows_bincode: bool,
        within: Duration,
    ) -> Result<Encoding, StoreError> {
        let shared = &self.0;
        let needs_bincode = allows_bincode && shared.encodings.bincode_keyspaces.contains(&keyspace);
        let known = if needs_bincode { Some(false) } else { *shared.self_describing.borrow() };
        let is_self_describing = match known {
            Some(is_self_describing) => is_self_describing,
            None => {
                let mut watch = shared.self_describing.clone();
                match timeout(within.min(shared.operation_max), watch.wait_for(Option::is_some)).await {
                    Ok(Ok(known)) => *known == Some(true),
                    Ok(Err(_)) => return Err(StoreError::NotRunning),
                    Err(_) if shared.observer.receiver().borrow().is_full => {
                        return Err(Error::TooLate.into());
                    }
                    Err(_) => return Err(Error::Refused(Refusal::Filling).into()),
                }
            }
        };
        let has_merge = shared.keyspaces.get(&keyspace).is_some_and(|keyspace| keyspace.merge.is_some());
        Ok(Encoding { is_self_describing, has_merge, value_bytes_max: shared.encodings.value_bytes_max })
    }
}

impl Writer {
    /// Writes only self-describing values, even if the store holds that encoding off.
    pub(super) fn without_bincode(mut self) -> Self {
        self.encoding.is_self_describing = true;
        self.allows_bincode = false;
        self
    }

    /// Returns bytes that decode again. A value that only bincode can store stays in bincode.
    pub(super) fn encode<T: Serialize + DeserializeOwned>(&self, value: &T) -> Result<Bytes, StoreError> {
        let bincode = || BINCODE.encode_complete(value).and_then(|bytes| checked::<T>(&BINCODE, bytes));
        if !self.encoding.is_self_describing && !self.allows_bincode {
            return Err(Error::Invalid { field: "schema", reason: NAMES_NOT_ALLOWED }.into());
        }
        if !self.encoding.is_self_describing {
            return bincode().map_err(failed);
        }
        match CODEC.encode(value).and_then(|bytes| checked::<T>(&CODEC, bytes)) {
            encoded if !self.allows_bincode => encoded.map_err(failed),
            Ok(bytes) if bytes.len() <= self.encoding.value_bytes_max => Ok(bytes),
            unusable => bincode().or(unusable).map_err(failed),
        }
    }
}

fn checked<T: DeserializeOwned>(codec: &impl Codec, bytes: Bytes) -> Result<Bytes, CodecError> {
    codec.decode::<T>(&bytes).map(|_| bytes)
}

pub(super) fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8], schema: Schema) -> Result<T, StoreError> {
    if schema.is_exact() && !SelfDescribing::has_prefix(bytes) {
        return Err(StoreError::Codec(HAS_NO_NAMES.into()));
    }
    CODEC.decode_checked(bytes, schema).map_err(failed)
}

const NAMES_NOT_ALLOWED: &str = "an exact schema needs the self-describing encoding, which a member does not allow yet; \
    upgrade and start all members, and check `Builder::self_describing_values`";
const HAS_NO_NAMES: &str = "the value is not self-describing, so an exact schema cannot check its fields and variants; \
    convert it with `rewrite_bincode` or `rewrite_bincode_while_idle`, under the type that wrote it";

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
