//! The store's calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_sharded::{Error, Status};
use quorate_transport::Transport;
use tokio::time::{sleep, timeout};

use crate::store::{ENTRY_OVERHEAD_BYTES, Entry, Write};
use crate::{BoxError, Store};

/// A client of the store.
#[derive(Clone)]
pub struct Client(pub quorate_sharded::Client<Store>);

impl Client {
    /// Connects to the node at `address`, which must be running.
    pub async fn connect(transport: Arc<dyn Transport>, address: &str) -> Result<Self, BoxError> {
        transport.dial(address).await?;
        Ok(Self(quorate_sharded::Client::connect(transport, address)?))
    }

    /// A linearizable read.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        let key = key.into();
        let (mut entries, _) = self.0.query(&key, Some([&key[..], &[0]].concat().into())).await?;
        Ok(entries.pop().map(|(_, value)| value))
    }

    /// Sets a key, or deletes it if `value` is `None`.
    pub async fn put(&self, key: impl Into<Bytes>, value: Option<Bytes>) -> Result<(), Error> {
        self.put_all([(key.into(), value)].into(), |_| {}).await
    }

    /// Sets or deletes many keys, in batches. `progress` gets the size of each finished batch.
    pub async fn put_all(
        &self,
        writes: BTreeMap<Bytes, Option<Bytes>>,
        progress: impl Fn(usize),
    ) -> Result<(), Error> {
        let size = |(key, value): &Write| key.len() + value.as_ref().map_or(0, Bytes::len);
        let writes = Vec::from_iter(writes);
        if let Some(bytes) = writes.iter().map(size).find(|bytes| *bytes > ENTRY_BYTES_MAX) {
            return Err(Error::Rejected(format!(
                "a key and its value have {bytes} bytes, over the limit of {ENTRY_BYTES_MAX}"
            )));
        }
        let mut rest = &writes[..];
        while let [(first, _), ..] = rest {
            let (range, mut bytes) = (self.0.range_of(first), 0);
            let batch = rest.iter().take_while(|write| {
                bytes += size(write) + ENTRY_OVERHEAD_BYTES;
                bytes <= ENTRY_BYTES_MAX + ENTRY_OVERHEAD_BYTES
                    && range.as_ref().is_none_or(|it| it.contains(&write.0))
            });
            let batch = Vec::from_iter(batch.cloned());
            let written = self.0.propose(first, batch).await?;
            progress(written);
            rest = &rest[written..];
        }
        Ok(())
    }

    /// Reads the entries from `start` up to `end`, across ranges. Each page is linearizable, but the whole is
    /// no snapshot.
    pub async fn scan(&self, start: Bytes, end: Option<Bytes>) -> Result<Vec<Entry>, Error> {
        let (mut entries, mut next) = (Vec::new(), Some(start));
        while let Some(start) = next {
            let page;
            (page, next) = self.0.query(start, end.clone()).await?;
            entries.extend(page);
        }
        Ok(entries)
    }

    /// Polls the status until `done` holds and no plan is running.
    pub async fn wait(
        &self,
        limit: Duration,
        mut done: impl FnMut(&Status) -> bool,
    ) -> Result<Status, BoxError> {
        let poll = async {
            loop {
                match self.0.status().await {
                    Ok(status) if done(&status) && status.is_idle => return status,
                    _ => sleep(POLL_INTERVAL).await,
                }
            }
        };
        timeout(limit, poll)
            .await
            .map_err(|_| format!("still waiting after {limit:?}; is a node down?").into())
    }
}

/// The limit for a key with its value, and for a batch.
pub(crate) const ENTRY_BYTES_MAX: usize = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
