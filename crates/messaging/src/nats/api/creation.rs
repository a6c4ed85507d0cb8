//! Creating streams and consumers while other clients create or update them.
//!
//! Before NATS 2.12.5, a cluster's leader compares a creation with the settings that it has applied, and
//! ignores an update that it has only proposed. If they are equal, it proposes the creation again, which
//! undoes the update. So each attempt carries a nonce: it equals no stored settings, and is refused once an
//! update is possible.

use async_nats::jetstream::ErrorCode;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Api, PAUSE_MAX, Result, StreamConfig, StreamInfo, found};

/// Whether clients change a stream's settings after its creation.
#[derive(Clone, Copy, PartialEq)]
pub enum Updates {
    Expected,
    Never,
}

impl Api {
    /// Creates a stream unless it exists, and returns its settings.
    pub async fn ensure_stream(&self, wanted: &StreamConfig, updates: Updates) -> Result<StreamConfig> {
        let name = &wanted.name;
        if let Some(info) = found(self.info(name).await)? {
            self.note_existing(name);
            return Ok(info.config);
        }
        let create = |num_replicas| {
            self.create::<StreamInfo>("STREAM", "STREAM.CREATE", name, move |nonce| {
                // NATS 2.9 has no metadata. No message reaches this limit, and an update removes it.
                let nonce = nonce.filter(|_| updates == Updates::Expected);
                let max_msg_size = nonce.map_or(0, |nonce| NONCE_MIN | (nonce >> 2) as i32);
                json!(StreamConfig { num_replicas, max_msg_size, ..wanted.clone() })
            })
        };
        let is_default = wanted.num_replicas == 0;
        let default = if self.may_be_clustered() { 3 } else { 1 };
        let mut created = create(if is_default { default } else { wanted.num_replicas }).await;
        if is_default && created.as_ref().is_err_and(|failure| failure.is(&[NOT_CLUSTERED])) {
            created = create(1).await;
        }
        match created {
            // Another client, or an earlier attempt, may have created it meanwhile.
            Err(failure)
                if failure.is(&[ErrorCode::STREAM_NAME_EXIST, ErrorCode::STREAM_SUBJECT_OVERLAP]) =>
            {
                self.note_existing(name);
                Ok(found(self.info(name).await)?.ok_or(failure)?.config)
            }
            created => created.map(|info| info.config).inspect(|_| self.note_existing(name)),
        }
    }

    /// Whether another creation of the stream may still replace these settings. An older cluster accepts
    /// concurrent creations and keeps the last one. An update is ordered after all of them.
    pub(crate) fn may_be_replaced(&self, stored: &StreamConfig) -> bool {
        stored.max_msg_size >= NONCE_MIN && !self.is_at_least([2, 12, 0])
    }

    /// Creates a `STREAM` or `CONSUMER`, and returns its info. `body` gets a nonce if the servers need one.
    pub(crate) async fn create<T: DeserializeOwned>(
        &self,
        kind: &str,
        verb: &str,
        target: &str,
        body: impl Fn(Option<u32>) -> Value,
    ) -> Result<T> {
        let needs_nonce = self.may_be_clustered() && !self.is_at_least([2, 12, 5]);
        let lookup = format!("{kind}.INFO");
        let attempt = || async {
            let body = body(needs_nonce.then(|| crc32fast::hash(self.inbox().as_bytes())));
            // Of several concurrent creations, a cluster may answer only one. Replicas answer a lookup before
            // they have a leader, and would then drop an update.
            let appeared = async {
                loop {
                    sleep(PAUSE_MAX).await;
                    let info: Value = self.try_call(&lookup, target, &Value::Null).await.unwrap_or_default();
                    let has_leader = info["cluster"]["leader"].as_str().is_some_and(|name| !name.is_empty());
                    if let (true, Ok(info)) = (has_leader, T::deserialize(info)) {
                        return info;
                    }
                }
            };
            tokio::select! {
                biased;
                created = self.try_call(verb, target, &body) => created,
                info = appeared => Ok(info),
            }
        };
        self.retry_call(verb, target, attempt).await
    }
}

const NOT_CLUSTERED: ErrorCode = ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED;
/// 1 GiB, far above the largest payload that a server accepts.
const NONCE_MIN: i32 = 1 << 30;
