//! Instances as leased keys in [etcd](https://etcd.io), version 3.4 or later.
//!
//! ```no_run
//! use quorate_discovery::{Discovery, etcd::Etcd};
//! # async fn run() -> Result<(), quorate_discovery::Error> {
//! let discovery = Discovery::new(Etcd::connect(["etcd1:2379", "etcd2:2379", "etcd3:2379"]).await?);
//! # Ok(()) }
//! ```

mod record;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
#[doc(no_inline)]
pub use etcd_client;
use etcd_client::{Client, ConnectOptions, EventType, GetOptions, KeyValue, PutOptions, WatchOptions};
use futures_util::stream::{FuturesUnordered, StreamExt};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use tokio::time::{sleep, timeout};

use crate::provider::{Lease, Provider, Publisher, Renewal};
use crate::{Error, Instance};

/// A provider that stores each instance as JSON under `PREFIX/SERVICE/ID`, with an etcd lease of its own.
///
/// The service and the ID are percent-encoded. etcd rounds a TTL up to whole seconds, and raises it to 1.5 election
/// timeouts (2 s by default).
#[derive(Clone)]
pub struct Etcd {
    client: Client,
    prefix: String,
}

impl Etcd {
    /// Uses these `host:port` or URL endpoints without TLS or authentication. It connects on first use.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if there is no endpoint or one is malformed.
    pub async fn connect(endpoints: impl IntoIterator<Item = impl ToString>) -> Result<Self, Error> {
        let endpoints: Vec<_> = endpoints.into_iter().map(|endpoint| endpoint.to_string()).collect();
        for endpoint in &endpoints {
            let address = endpoint.strip_prefix("http://").unwrap_or(endpoint).trim_end_matches('/');
            crate::instance::split_address("endpoint", address)?;
        }
        let client = Client::connect(&endpoints, Some(Self::options())).await.map_err(|_| {
            Error::invalid("endpoints", &endpoints.join(","), "must be one or more of host:port")
        })?;
        Ok(Self::new(client))
    }

    /// Uses a client that the caller has configured, for instance with TLS. Start from [`options`](Self::options).
    pub fn new(client: Client) -> Self {
        Self { client, prefix: "/quorate/services".to_owned() }
    }

    /// Connection options with which a client notices a dead member, or one that is cut off from the leader. With a
    /// user name, the client also logs in again when its token has expired or etcd has restarted.
    pub fn options() -> ConnectOptions {
        ConnectOptions::new()
            .with_require_leader(true)
            .with_auto_token_refresh(true)
            .with_connect_timeout(CALL_MAX)
            .with_keep_alive(Duration::from_secs(10), CALL_MAX)
            .with_keep_alive_while_idle(false)
    }

    /// Sets the key prefix, which separates environments. Default: `/quorate/services`.
    #[must_use]
    pub fn with_prefix(self, prefix: &str) -> Self {
        Self { prefix: prefix.trim_end_matches('/').to_owned(), ..self }
    }

    fn key(&self, service: &str, id: &str) -> String {
        let [service, id] = [service, id].map(|text| utf8_percent_encode(text, ESCAPED));
        format!("{}/{service}/{id}", self.prefix)
    }

    /// Makes an idempotent call. The client picks a member at random, also a dead one, so a failed or slow attempt
    /// is followed by another while the earlier ones continue.
    async fn call<T, F>(&self, attempt: impl Fn(Client) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let mut attempts = FuturesUnordered::new();
        let (mut left, mut redials) = (ATTEMPTS_MAX, REDIALS_MAX);
        loop {
            if left > 0 {
                left -= 1;
                attempts.push(timeout(CALL_MAX, attempt(self.client.clone())));
            }
            tokio::select! {
                Some(result) = attempts.next() => {
                    if redials > 0 && matches!(&result, Ok(Err(error)) if is_connection_failure(error)) {
                        (left, redials) = (left + 1, redials - 1);
                    }
                    match result.map_err(silent).and_then(|done| done.map_err(convert)) {
                        Err(Error::Unavailable(_)) if left > 0 || !attempts.is_empty() => {}
                        result => return result,
                    }
                }
                () = sleep(HEDGE_AFTER), if left > 0 => {}
            }
        }
    }
}

#[async_trait]
impl Provider for Etcd {
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
        let prefix = &*self.key(service, "");
        let list = async |mut client: Client| client.get(prefix, Some(GetOptions::new().with_prefix())).await;
        let listed = self.call(list).await?;
        let mut instances = BTreeMap::new();
        for stored in listed.kvs() {
            instances.insert(stored.key().to_vec(), read(prefix, stored));
        }
        publisher.publish(instances.values().flatten().cloned());

        let revision = listed.header().map_or(0, |header| header.revision());
        // Newer servers answer no progress request while a watch starts above the store's revision. Replaying the
        // listed revision changes nothing.
        let options = &WatchOptions::new().with_prefix().with_start_revision(revision);
        let mut stream =
            self.call(|mut client| async move { client.watch(prefix, Some(options.clone())).await }).await?;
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
                tracing::debug!(service, "the watch's revision was compacted; listing again");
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
                    EventType::Put => instances.insert(stored.key().to_vec(), read(prefix, stored)),
                    EventType::Delete => instances.remove(stored.key()),
                };
            }
            if !response.events().is_empty() {
                publisher.publish(instances.values().flatten().cloned());
            }
        }
    }

    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        let (id, seconds) = (lease.token as i64, lease.ttl.as_secs_f64().ceil() as i64);
        let (key, value) =
            (&*self.key(&lease.service, &lease.instance.id), &*record::encode(&lease.instance));
        // A lease that exists is left by an earlier put, and may be about to expire.
        self.call(|mut client| async move {
            if !keep_alive(&mut client, id).await? {
                let options = etcd_client::LeaseGrantOptions::new().with_id(id);
                client.lease_grant(seconds, Some(options)).await?;
            }
            Ok(())
        })
        .await?;
        let put = |mut client: Client| async move {
            client.put(key, value, Some(PutOptions::new().with_lease(id))).await
        };
        self.call(put).await.map(drop)
    }

    async fn renew(&self, lease: &Lease) -> Result<Renewal, Error> {
        let id = lease.token as i64;
        let (prefix, key) = (self.key(&lease.service, ""), &*self.key(&lease.service, &lease.instance.id));
        let alive = self.call(|mut client| async move { keep_alive(&mut client, id).await }).await?;
        // A lease outlives a key that was deleted or overwritten.
        let found = self.call(|mut client| async move { client.get(key, None).await }).await?;
        let stored =
            found.kvs().first().and_then(|stored| Some((stored.lease() as u64, read(&prefix, stored)?)));
        Ok(match lease.compare(stored.as_ref().map(|(token, instance)| (*token, instance))) {
            Renewal::Current if !alive => Renewal::Outdated,
            renewal => renewal,
        })
    }

    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        self.call(|mut client| async move {
            match client.lease_revoke(lease.token as i64).await {
                Err(etcd_client::Error::GRpcStatus(status)) if status.code() as i32 == NOT_FOUND => Ok(()),
                result => result.map(drop),
            }
        })
        .await
    }
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// Renews a lease once, and returns whether it exists.
async fn keep_alive(client: &mut Client, id: i64) -> Result<bool, etcd_client::Error> {
    match client.lease_keep_alive(id).await {
        Err(etcd_client::Error::LeaseKeepAliveError(_)) => Ok(false),
        result => result.map(|_| true),
    }
}

fn read(prefix: &str, stored: &KeyValue) -> Option<Instance> {
    let id = percent_decode(stored.key().strip_prefix(prefix.as_bytes())?).decode_utf8_lossy();
    record::decode(&id, stored.value())
        .inspect_err(|error| tracing::warn!(prefix, ?id, %error, "ignoring a key that holds no instance"))
        .ok()
}

/// A status that a member sent has no local cause.
fn is_connection_failure(error: &etcd_client::Error) -> bool {
    matches!(error, etcd_client::Error::GRpcStatus(status) if std::error::Error::source(status).is_some())
}

fn convert(error: etcd_client::Error) -> Error {
    match error {
        etcd_client::Error::GRpcStatus(status) if DENIED.contains(&(status.code() as i32)) => {
            Error::Refused(status.message().to_owned())
        }
        // A status would print its causes as nested debug text.
        etcd_client::Error::GRpcStatus(status) => {
            Error::unavailable(format!("etcd: {}: {}", status.code(), status.message()))
        }
        error => Error::unavailable(error),
    }
}

fn silent(_: tokio::time::error::Elapsed) -> Error {
    Error::unavailable(format!("no answer from etcd within {CALL_MAX:?}"))
}

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const CALL_MAX: Duration = Duration::from_secs(2);
const HEDGE_AFTER: Duration = Duration::from_millis(250);
const ATTEMPTS_MAX: usize = 4;
/// Further attempts after failed connections. An attempt of several requests often meets a dead member in one of them.
const REDIALS_MAX: usize = 12;
/// How long a watch may be silent before it is probed.
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// gRPC status codes, which `etcd-client` does not re-export.
const NOT_FOUND: i32 = 5;
/// `INVALID_ARGUMENT`, which etcd uses for missing credentials, and `PERMISSION_DENIED`.
const DENIED: [i32; 2] = [3, 7];
