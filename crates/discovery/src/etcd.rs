//! Instances as leased keys in [etcd](https://etcd.io), version 3.4 or later.
//!
//! ```no_run
//! use quorate_discovery::{Discovery, etcd::Etcd};
//! # async fn run() -> Result<(), quorate_discovery::Error> {
//! let discovery = Discovery::new(Etcd::connect(["etcd1:2379", "etcd2:2379", "etcd3:2379"]).await?);
//! # Ok(()) }
//! ```

mod listing;
mod record;

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
#[doc(no_inline)]
pub use etcd_client;
use etcd_client::{Client, Compare, CompareOp, ConnectOptions, KeyValue, PutOptions, Txn, TxnOp};
use futures_util::stream::{FuturesUnordered, StreamExt};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use tokio::time::{sleep, timeout};

use crate::provider::{Lease, Provider, Publisher, Renewal};
use crate::{Error, Instance};

/// A provider that stores each instance as JSON under `PREFIX/SERVICE/ID`, with an etcd lease of its own.
///
/// The service and the ID are percent-encoded. etcd rounds a TTL up to whole seconds, and raises it to 1.5
/// election timeouts (2 s by default).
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

    /// Uses a client that the caller has configured, for instance with TLS. Start from
    /// [`options`](Self::options).
    pub fn new(client: Client) -> Self {
        Self { client, prefix: "/quorate/services".to_owned() }
    }

    /// Connection options with which a client notices a dead member, or one that is cut off from the leader.
    /// With a user name, any client logs in again when etcd rejects its token.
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

    /// Makes one attempt, and another with a new token if etcd has rejected the old one.
    async fn logged_in<T, F>(&self, attempt: &impl Fn(Client) -> F) -> Result<T, etcd_client::Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        match attempt(self.client.clone()).await {
            Err(error) if STALE_TOKEN.iter().any(|text| error.to_string().contains(text)) => {}
            result => return result,
        }
        self.client.refresh_token().await?;
        attempt(self.client.clone()).await
    }

    /// Makes an idempotent call. The client picks a member at random, also a dead one, so a failed or slow
    /// attempt is followed by another while the earlier ones continue.
    async fn call<T, F>(&self, attempt: impl Fn(Client) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, etcd_client::Error>>,
    {
        let mut attempts = FuturesUnordered::new();
        let mut left = ATTEMPTS_MAX;
        let mut redials = REDIALS_MAX;
        loop {
            if left > 0 {
                left -= 1;
                attempts.push(timeout(CALL_MAX, self.logged_in(&attempt)));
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
        listing::follow(self, &self.key(service, ""), publisher).await
    }

    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        let id = lease.token as i64;
        let seconds = lease.ttl.as_secs_f64().ceil() as i64;
        let key = &*self.key(&lease.service, &lease.instance.id);
        let value = &*record::encode(&lease.instance);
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
        let prefix = self.key(&lease.service, "");
        let key = &*self.key(&lease.service, &lease.instance.id);
        let alive = self.call(|mut client| async move { keep_alive(&mut client, id).await }).await?;
        // A lease outlives a key that was deleted or overwritten. `etcdctl put` leaves the key without one.
        let found = self.call(|mut client| async move { client.get(key, None).await }).await?;
        let leased = found.kvs().first().filter(|stored| stored.lease() != 0);
        let stored = leased.and_then(|stored| Some((stored.lease() as u64, read(&prefix, stored)?)));
        Ok(match lease.compare(stored.as_ref().map(|(token, instance)| (*token, instance))) {
            Renewal::Current if !alive => Renewal::Outdated,
            renewal => renewal,
        })
    }

    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        let id = lease.token as i64;
        let key = &*self.key(&lease.service, &lease.instance.id);
        self.call(|mut client| async move {
            // An edit since the last renewal has detached the key from the lease.
            if keep_alive(&mut client, id).await? {
                let is_detached = [Compare::lease(key, CompareOp::Equal, 0)];
                client.txn(Txn::new().when(is_detached).and_then([TxnOp::delete(key, None)])).await?;
            }
            match client.lease_revoke(id).await {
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
        // The users or roles have changed again since the new login.
        etcd_client::Error::GRpcStatus(status) if status.message().ends_with(" is old") => {
            Error::unavailable(status.message().to_owned())
        }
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
/// Further attempts after failed connections. An attempt of several requests often meets a dead member in one
/// of them.
const REDIALS_MAX: usize = 12;
/// How etcd says that a token is unknown, has expired, or is older than a change of users or roles.
const STALE_TOKEN: [&str; 4] = [
    "invalid auth token",
    "revision of auth store is old",
    "revision in header is old",
    "user name is empty",
];
/// gRPC status codes, which `etcd-client` does not re-export.
const NOT_FOUND: i32 = 5;
/// `INVALID_ARGUMENT`, which etcd uses for missing credentials, and `PERMISSION_DENIED`.
const DENIED: [i32; 2] = [3, 7];
