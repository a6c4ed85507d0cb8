//! Reads a service's keys in pages, and then follows their changes.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::{Client, EventType, GetOptions, WatchOptions};
use tokio::time::{Instant, sleep, timeout};

use super::{CALL_MAX, Etcd, convert, read, silent};
use crate::discovery::jittered;
use crate::provider::Publisher;
use crate::{Error, Instance};

/// One pass over a service.
struct Listing<'a> {
    etcd: &'a Etcd,
    prefix: &'a str,
    instances: BTreeMap<Vec<u8>, Option<Instance>>,
    /// The revision of the pages, or 0 until etcd has served one.
    revision: i64,
}

/// Returns only if etcd has done no work for a pass. Other passes are repeated here, with a longer backoff.
pub(super) async fn follow(etcd: &Etcd, prefix: &str, publisher: &Publisher) -> Result<(), Error> {
    let mut backoff = jittered(RELIST_MIN, RELIST_MAX);
    loop {
        let mut listing = Listing { etcd, prefix, instances: BTreeMap::new(), revision: 0 };
        let started = Instant::now();
        match listing.run(publisher).await {
            Err(error) if listing.revision == 0 => return Err(error),
            Err(error) => publisher.fail(error),
            Ok(()) => tracing::debug!(prefix, "the watch's revision was compacted; listing again"),
        }
        if started.elapsed() > RELIST_MAX {
            backoff.reset();
        }
        sleep(backoff.next_pause()).await;
    }
}

impl Listing<'_> {
    /// Returns `Ok` if the revision to continue from was compacted.
    async fn run(&mut self, publisher: &Publisher) -> Result<(), Error> {
        self.read_pages().await?;
        publisher.publish(self.instances.values().flatten().cloned());
        self.watch(publisher).await
    }

    async fn read_pages(&mut self) -> Result<(), Error> {
        // The prefix ends with `/`, and `0` is the next byte.
        let mut from = self.prefix.as_bytes().to_vec();
        let end = format!("{}0", &self.prefix[..self.prefix.len() - 1]);
        loop {
            let options =
                GetOptions::new().with_range(&*end).with_limit(PAGE_KEYS).with_revision(self.revision);
            let get = |client: Client| {
                let from = from.clone();
                let options = options.clone();
                async move {
                    client
                        .kv_client()
                        .max_decoding_message_size(MESSAGE_BYTES_MAX)
                        .get(from, Some(options))
                        .await
                }
            };
            let page = self.etcd.call(get).await?;
            if self.revision == 0 {
                self.revision = page.header().map_or(0, |header| header.revision());
            }
            self.instances
                .extend(page.kvs().iter().map(|stored| (stored.key().to_vec(), read(self.prefix, stored))));
            match page.kvs().last().filter(|_| page.more()) {
                Some(last) => from = [last.key(), b"\0"].concat(),
                None => return Ok(()),
            }
        }
    }

    async fn watch(&mut self, publisher: &Publisher) -> Result<(), Error> {
        // Newer servers answer no progress request while a watch starts above the store's revision. Replaying
        // the listed revision changes nothing.
        let prefix = self.prefix;
        let options = &WatchOptions::new().with_prefix().with_start_revision(self.revision);
        let watch = |client: Client| async move {
            client
                .watch_client()
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .watch(prefix, Some(options.clone()))
                .await
        };
        let mut stream = self.etcd.call(watch).await?;
        loop {
            let response = match timeout(PROBE_AFTER, stream.message()).await {
                Ok(response) => response,
                Err(_) => {
                    stream.request_progress().await.map_err(convert)?;
                    timeout(CALL_MAX, stream.message()).await.map_err(silent)?
                }
            };
            let response =
                response.map_err(convert)?.ok_or_else(|| Error::unavailable("etcd ended the watch"))?;
            if response.compact_revision() > 0 {
                return Ok(());
            } else if response.canceled() {
                return Err(Error::unavailable(format!(
                    "etcd cancelled the watch: {}",
                    response.cancel_reason()
                )));
            }
            for event in response.events() {
                let Some(stored) = event.kv() else { continue };
                match event.event_type() {
                    EventType::Put => self.instances.insert(stored.key().to_vec(), read(prefix, stored)),
                    EventType::Delete => self.instances.remove(stored.key()),
                };
            }
            if !response.events().is_empty() {
                publisher.publish(self.instances.values().flatten().cloned());
            }
        }
    }
}

const PAGE_KEYS: i64 = 128;
/// Enough for a page of etcd's largest values, and for the 1,000 revisions that a watch can get at once.
const MESSAGE_BYTES_MAX: usize = 256 << 20;
/// How long a watch may be silent before it is probed.
const PROBE_AFTER: Duration = Duration::from_secs(1);
const RELIST_MIN: Duration = Duration::from_millis(100);
const RELIST_MAX: Duration = Duration::from_secs(10);
