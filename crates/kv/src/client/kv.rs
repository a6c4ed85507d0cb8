//! The [`Kv`] handle with its reads and writes. The sibling modules add updates, leases, locks and limits.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Backoff;
use quorate_raft::client::{Client, ClientError, Consistency, Server};
use quorate_raft::feed::Subscription;
use quorate_raft::session::ReadToken;
use quorate_raft::state_machine::Schema;
use quorate_transport::Transport;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::batch::Batchers;
use crate::client::page_bytes::PageBytes;
use crate::client::{scan, update};
use crate::types::error::Size;
use crate::types::message::{
    Command, Query, Reply, ScanPage, StoreCommand, StoreEvent, StoreQuery, accepted, encode_put, unexpected,
    write_put,
};
use crate::types::txn::{Compare, ReadOnlyTxn, SMALL_PUT_BYTES, TxnResult};
use crate::types::wire::{self, Wire};
use crate::{Condition, Entry, Error, Keys, LeaseId, Op, Revision, Scan, Store, Txn, Watch};

/// The store's API, from a [`Member`](crate::Member) or from [`connect`](Self::connect). Clones share the
/// connection, and send their concurrent calls [together](crate::manual::semantics#batches).
///
/// Each call is linearizable, and retries through elections and failed servers for up to 15 s. A write is
/// applied once.
///
/// # Errors
///
/// Each call can fail with [`Error::Client`] if no majority answers in time. Its [outcome](Error::outcome)
/// says whether a write may still take effect. A write can also fail with [`Error::TooLarge`] or
/// [`Error::Full`], and then changes nothing.
///
/// # Cancel safety
///
/// If the future of a write is dropped, the write may still be applied, once.
#[derive(Clone, Debug)]
#[doc(alias("client", "etcd"))]
pub struct Kv {
    pub(crate) client: Client<Store>,
    pub(crate) consistency: Consistency,
    /// Whether it writes the records of jobs, which a full store takes too.
    pub(super) is_exempt: bool,
    /// Whether its leases outlast a time in which its own member is behind.
    pub(super) is_hedging_renewals: bool,
    pub(super) batchers: Arc<Batchers>,
    pub(super) turns: Arc<update::Turns>,
    /// The leases of the dropped locks whose release has not ended.
    pub(crate) releases: tokio::sync::watch::Sender<BTreeSet<LeaseId>>,
    /// A member's handles keep all of it running.
    pub(super) services: Option<Arc<Services>>,
}

/// # Connecting
impl Kv {
    /// Creates a client of the members behind `seed`: a DNS name, or addresses separated by commas. It
    /// connects on first use. For other settings, convert a [`Client`].
    ///
    /// ```
    /// use std::sync::Arc;
    /// use quorate_kv::Kv;
    /// use quorate_net::tls::{Secret, Tls};
    /// use quorate_net::{ClusterId, Endpoint};
    ///
    /// async fn connect() -> Result<Kv, Box<dyn std::error::Error>> {
    ///     let tls = Tls::with_secret(&Secret::new(std::env::var("SECRET")?)?)?;
    ///     let endpoint = Endpoint::client_tls(ClusterId::from_name("orders-prod")?, &tls)?;
    ///     Ok(Kv::connect(Arc::new(endpoint), "db1:7000,db2:7000,db3:7000")?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Client`] for a seed that the transport cannot dial.
    pub fn connect(transport: Arc<dyn Transport>, seed: impl AsRef<str>) -> Result<Self, Error> {
        Ok(Client::connect(transport, seed)?.into())
    }

    pub(crate) fn new(client: Client<Store>, services: Option<Arc<Services>>) -> Self {
        Self {
            client,
            consistency: Consistency::Linearizable,
            is_exempt: false,
            is_hedging_renewals: true,
            batchers: Arc::default(),
            turns: Arc::default(),
            releases: tokio::sync::watch::Sender::default(),
            services,
        }
    }

    /// A handle whose gets, scans and usage have another consistency level. [`Consistency::Sequential`] and
    /// [`Consistency::Local`] need no majority, but may be stale.
    #[must_use]
    #[doc(alias("serializable", "stale read"))]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        Self { consistency, ..self.clone() }
    }

    /// Checks that the cluster takes [batches](crate::manual::semantics#batches) of puts, and returns a clone.
    ///
    /// Each handle batches its concurrent calls without this call, but its first puts go alone while it makes
    /// the same check. The check proposes one command.
    ///
    /// # Errors
    ///
    /// [`ClientError::VersionRequired`] in an upgraded cluster that has not committed the
    /// store's version 1, and [`ClientError::TooLarge`] if the members' `command_bytes_max` is below 17 KiB.
    #[doc(alias("pipelining", "coalesce", "group commit"))]
    pub async fn with_batching(&self) -> Result<Self, Error> {
        self.batchers.puts.prepare(&self.client).await?;
        Ok(self.clone())
    }

    /// Frees this client's idle sessions in the cluster, which otherwise expire or are evicted.
    pub async fn close(&self) -> Result<(), Error> {
        Ok(self.client.close().await?)
    }
}

/// # Reads and writes
impl Kv {
    /// Reads a key.
    ///
    /// ```
    /// use quorate_kv::{Error, Kv};
    ///
    /// async fn print_mode(kv: &Kv) -> Result<(), Error> {
    ///     match kv.get("config/mode").await? {
    ///         Some(entry) => println!("{:?} since {}", entry.value, entry.mod_revision),
    ///         None => println!("not set"),
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        self.get_bytes(key.as_ref()).await
    }

    async fn get_bytes<'a>(&'a self, key: &[u8]) -> Result<Option<Entry>, Error> {
        Size::Key.check(key.len() as u64)?;
        let alone = |kv: Cow<'a, Self>| async move {
            kv.query(kv.consistency, Query::Get(Bytes::copy_from_slice(key))).await
        };
        let reply = if self.consistency == Consistency::Linearizable {
            self.coalesce(&self.batchers.gets, None, |out| wire::write_bytes(key, out), alone).await
        } else {
            Box::pin(alone(Cow::Borrowed(self))).await
        };
        match reply? {
            Reply::Entry(entry) => Ok(entry),
            other => Err(unexpected(&other)),
        }
    }

    /// Puts a value, and returns the new revision. It takes the key off any lease.
    ///
    /// ```
    /// use quorate_kv::{Error, Kv};
    ///
    /// async fn set_mode(kv: &Kv) -> Result<(), Error> {
    ///     let revision = kv.put("config/mode", "fast").await?;
    ///     println!("written at revision {revision}");
    ///     Ok(())
    /// }
    /// ```
    #[doc(alias = "set")]
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Revision, Error> {
        self.put_bytes(key.as_ref(), value.as_ref()).await
    }

    async fn put_bytes<'a>(&'a self, key: &[u8], value: &[u8]) -> Result<Revision, Error> {
        Txn::check_put(key, value)?;
        let alone = |kv: Cow<'a, Self>| async move {
            accepted(kv.client.propose_encoded(encode_put(key, value)).await?)
        };
        let reply = match self.outwait_batched_puts(|other| other == key).await? {
            None if key.len() + value.len() <= SMALL_PUT_BYTES => {
                self.coalesce(&self.batchers.puts, Some(key), |out| write_put(key, value, out), alone).await
            }
            late => Box::pin(alone(late.map_or(Cow::Borrowed(self), Cow::Owned))).await,
        };
        Ok(txn_result(reply?)?.revision)
    }

    /// Deletes a key, a prefix or a range, in one revision. Returns the number of deleted keys.
    ///
    /// For more than [16 MiB](Size::Deletions), use [`delete_in_parts`](Self::delete_in_parts).
    ///
    /// ```
    /// use quorate_kv::{Error, Keys, Kv};
    ///
    /// async fn delete_user(kv: &Kv) -> Result<(), Error> {
    ///     kv.delete("users/7").await?;
    ///     let orders = kv.delete(Keys::prefix("orders/7/")).await?;
    ///     println!("deleted {orders} orders");
    ///     Ok(())
    /// }
    /// ```
    pub async fn delete(&self, keys: impl Into<Keys>) -> Result<u64, Error> {
        Ok(self.txn(Txn::new().then(Op::delete(keys))).await?.results.iter().map(|result| result.count).sum())
    }

    /// Reads a key, and the store's revision at that moment. [`watch_from`](Self::watch_from) the next
    /// revision misses no change.
    pub async fn get_with_revision(&self, key: impl AsRef<[u8]>) -> Result<(Option<Entry>, Revision), Error> {
        Size::Key.check(key.as_ref().len() as u64)?;
        let mut page =
            self.scan_page(self.consistency, Keys::one(key), None, 1, true, PageBytes::Small).await?;
        Ok((page.entries.pop(), page.current))
    }

    /// Puts a value that is deleted when the lease ends. It fails with [`Error::LeaseNotFound`] if that has
    /// ended.
    #[doc(alias("ttl", "expire"))]
    pub async fn put_with_lease(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: LeaseId,
    ) -> Result<Revision, Error> {
        Ok(self.txn(Txn::new().then(Op::put_with_lease(key, value, lease))).await?.revision)
    }

    /// Deletes a prefix or a range of any size, in key order, with one revision for each part of up to about
    /// 4 MiB. Returns the number of deleted keys.
    ///
    /// It is not atomic: a key that is put meanwhile may stay. After an error or a cancellation, call it
    /// again to delete the rest.
    pub async fn delete_in_parts(&self, keys: impl Into<Keys>) -> Result<u64, Error> {
        let keys = keys.into();
        self.outwait_batched_puts(|key| keys.contains(key)).await?;
        let mut rest = Some(keys);
        let mut deleted = 0;
        while let Some(keys) = rest.clone() {
            match self.delete_part(keys).await {
                Ok((count, next)) => {
                    deleted += count;
                    rest = next;
                }
                // The part has grown since it was read.
                Err(Error::TooLarge { what: Size::Deletions, .. }) => {}
                Err(error) if deleted == 0 => return Err(error),
                Err(error) => {
                    let cause =
                        format!("{deleted} keys were deleted, and a further call deletes the rest ({error})");
                    return Err(ClientError::Indeterminate(cause).into());
                }
            }
        }
        Ok(deleted)
    }

    /// Deletes as many of the first keys as one page of a scan lists. Returns their number, and the keys that
    /// are left.
    async fn delete_part(&self, keys: Keys) -> Result<(u64, Option<Keys>), Error> {
        let page = self
            .scan_page(Consistency::Linearizable, keys.clone(), None, u64::MAX, false, PageBytes::Small)
            .await?;
        let part = page.next.as_ref().map_or(keys.clone(), |next| Keys::range(keys.start(), next));
        let count = if page.entries.is_empty() { 0 } else { self.delete(part).await? };
        Ok((count, page.next.map(|next| scan::from_key(&keys, &next))))
    }
}

/// # Transactions and conditional writes
impl Kv {
    /// Runs a transaction. If any operation fails, none takes effect. One that only reads writes nothing to the
    /// log, and is linearizable on any handle.
    ///
    /// ```
    /// use quorate_kv::{Condition, Error, Kv, Op, Txn};
    ///
    /// /// Writes both keys, or neither if the address is taken.
    /// async fn register(kv: &Kv) -> Result<bool, Error> {
    ///     let txn = Txn::new()
    ///         .when(Condition::absent("emails/ada@example.com"))
    ///         .then(Op::put("emails/ada@example.com", "7"))
    ///         .then(Op::put("users/7", "Ada"));
    ///     Ok(kv.txn(txn).await?.succeeded)
    /// }
    /// ```
    pub async fn txn(&self, txn: Txn) -> Result<TxnResult, Error> {
        txn.check()?;
        if txn.is_read_only() {
            match Box::pin(self.query(Consistency::Linearizable, Query::Txn(ReadOnlyTxn(txn.clone())))).await
            {
                // A server of the previous release takes it only as a command.
                Err(Error::Client(ClientError::Codec(_))) => {}
                reply => return txn_result(reply?),
            }
        }
        let reply = match self.outwait_batched_puts(|key| txn.keys().any(|keys| keys.contains(key))).await? {
            None if txn.is_small_put() && !self.is_exempt => self.small_put(&txn).await,
            late => Box::pin(late.as_ref().unwrap_or(self).propose(Command::Txn(txn))).await,
        };
        txn_result(reply?)
    }

    async fn small_put<'a>(&'a self, txn: &Txn) -> Result<Reply, Error> {
        let alone = |kv: Cow<'a, Self>| async move { kv.propose(Command::Txn(txn.clone())).await };
        self.coalesce(&self.batchers.puts, txn.key_of_small_put(), |out| txn.write(out), alone).await
    }

    /// Puts a value if the key does not exist. Returns whether it did so.
    pub async fn put_if_absent(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.txn(Txn::new().when(Condition::absent(&key)).then(Op::put(key, value))).await?.succeeded)
    }

    /// Puts a value if the key has the `expected` one. Returns whether it did so.
    ///
    /// Like [`put`](Self::put), it takes the key off any lease. Both values count towards the size of a
    /// transaction. To keep a lease or to replace a large value, use [`txn`](Self::txn) with
    /// [`Condition::unchanged`].
    ///
    /// It compares bytes, and equal typed values can have different encodings. Change those with
    /// [`update`](Self::update).
    ///
    /// ```
    /// use quorate_kv::{Error, Kv};
    ///
    /// /// Returns false if the job was not queued, as when another worker came first.
    /// async fn claim(kv: &Kv) -> Result<bool, Error> {
    ///     kv.compare_and_set("jobs/7/state", "queued", "running").await
    /// }
    /// ```
    #[doc(alias("cas", "compare_and_swap"))]
    pub async fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let txn = Txn::new().when(Condition::value(&key, Compare::Equal, expected)).then(Op::put(key, value));
        Ok(self.txn(txn).await?.succeeded)
    }
}

/// # Scans and watches
impl Kv {
    /// Reads a prefix or a range in pages, all at one revision.
    ///
    /// ```
    /// use quorate_kv::{Error, Keys, Kv};
    ///
    /// async fn print_users(kv: &Kv) -> Result<(), Error> {
    ///     let mut scan = kv.scan(Keys::prefix("users/"));
    ///     while let Some(page) = scan.next_page().await? {
    ///         for entry in page {
    ///             println!("{:?} = {:?}", entry.key, entry.value);
    ///         }
    ///     }
    ///     Ok(())
    /// }
    /// ```
    #[doc(alias("range", "list"))]
    pub fn scan(&self, keys: impl Into<Keys>) -> Scan {
        Scan::new(self.clone(), keys.into())
    }

    /// Counts the keys of a prefix or a range, at one revision. The server passes over the keys and sends
    /// only their number, so the cost grows with that number. If the store is written faster than the count can
    /// follow, the client lists the keys instead.
    pub async fn count(&self, keys: impl Into<Keys>) -> Result<u64, Error> {
        self.scan(keys).count().await
    }

    /// Watches a key, a prefix or a range. The watch has each change that is committed after this call
    /// returns.
    ///
    /// ```
    /// use quorate_kv::{Error, Keys, Kv};
    ///
    /// async fn follow_config(kv: &Kv) -> Result<(), Error> {
    ///     let mut watch = kv.watch(Keys::prefix("config/")).await?;
    ///     loop {
    ///         for change in watch.next().await? {
    ///             match change.entry {
    ///                 Some(entry) => println!("{:?} = {:?}", entry.key, entry.value),
    ///                 None => println!("{:?} was deleted", change.key),
    ///             }
    ///         }
    ///     }
    /// }
    /// ```
    pub async fn watch(&self, keys: impl Into<Keys>) -> Result<Watch, Error> {
        Watch::from_now(self.clone(), keys.into()).await
    }

    /// Watches from a past or future revision, inclusive. To follow a [scan](Self::scan), pass its revision
    /// plus one.
    pub fn watch_from(&self, keys: impl Into<Keys>, revision: Revision) -> Watch {
        Watch::from_revision(self.clone(), keys.into(), revision, ReadToken::default())
    }
}

/// # Typed values
///
/// | To | Use |
/// |---|---|
/// | read a value | [`get_typed`](Self::get_typed) |
/// | create or replace a value | [`put_typed`](Self::put_typed) |
/// | change a value, and keep a newer release's fields | [`update`](Self::update) |
/// | read a value that you copy or write in a transaction | [`get_checked`](Self::get_checked) |
impl Kv {
    /// Reads and [decodes](Entry::decode) a typed value. It ignores the stored fields that `T` lacks, such as
    /// those of a newer release.
    ///
    /// To change a value, use [`update`](Self::update), which keeps those fields.
    ///
    /// ```
    /// use quorate_kv::{Error, Kv};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct User {
    ///     name: String,
    /// }
    ///
    /// async fn load(kv: &Kv) -> Result<Option<User>, Error> {
    ///     kv.get_typed("users/7").await
    /// }
    /// ```
    pub async fn get_typed<T: DeserializeOwned>(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        self.get(key).await?.map(|entry| entry.decode()).transpose()
    }

    /// [Encodes](crate::encode) and puts a typed value. It takes the key off any lease.
    ///
    /// It erases no stored field that `T` lacks, unless that field is `None`. The check is atomic, and costs an
    /// overwrite one more round trip. A raw [`put`](Self::put) replaces any value.
    ///
    /// ```
    /// use quorate_kv::{Error, Kv};
    ///
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct User {
    ///     name: String,
    /// }
    ///
    /// async fn save(kv: &Kv, user: &User) -> Result<(), Error> {
    ///     kv.put_typed("users/7", user).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// - [`Error::Codec`] if the value does not encode, or if the stored value has such a field. Use
    ///   [`update`](Self::update) then. If `T` cannot decode the stored value, the new value must have each
    ///   stored field at the same place.
    /// - [`Error::Conflict`] if other writers kept coming first for 15 s.
    pub async fn put_typed<T: Serialize + DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
        value: &T,
    ) -> Result<Revision, Error> {
        update::put_typed(&self.with_consistency(Consistency::Linearizable), key.as_ref(), value).await
    }

    /// For a program that must see the whole value, as when it copies that value to another key: reads a
    /// typed value, and [applies `schema`](Entry::decode_checked) to stored fields that `T` lacks.
    ///
    /// Under [`Schema::exact`], it fails for a value to which a newer release has added a field. So other
    /// reads use [`get_typed`](Self::get_typed).
    pub async fn get_checked<T: Serialize + DeserializeOwned>(
        &self,
        key: impl AsRef<[u8]>,
        schema: Schema,
    ) -> Result<Option<T>, Error> {
        self.get(key).await?.map(|entry| entry.decode_checked(schema)).transpose()
    }
}

impl Kv {
    pub(crate) async fn query(&self, consistency: Consistency, query: Query) -> Result<Reply, Error> {
        retry_past_damage(|| async {
            let query = StoreQuery(query.clone());
            accepted(if self.client.is_local() {
                // Boxed, to keep the future of a remote call small.
                Box::pin(self.client.query_locally(consistency, query)).await?
            } else {
                self.client.query_with(consistency, query).await?
            })
        })
        .await
    }

    /// `revisions` are the one to read, and the last whose puts are wanted.
    pub(crate) async fn scan_page(
        &self,
        consistency: Consistency,
        keys: Keys,
        revisions: Option<(Revision, Revision)>,
        limit: u64,
        has_values: bool,
        page_bytes: PageBytes,
    ) -> Result<ScanPage, Error> {
        let revision = revisions.map(|(read, _)| read);
        let put_by = revisions.map_or(Revision::MAX, |(_, put_by)| put_by);
        let query = match page_bytes {
            PageBytes::Large => Query::LargeScan { keys, revision, limit, has_values, put_by },
            PageBytes::Small | PageBytes::AlwaysSmall => {
                Query::Scan { keys, revision, limit, has_values, put_by }
            }
        };
        match self.query(consistency, query).await? {
            Reply::Scan(page) => Ok(page),
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn query_and_subscribe(
        &self,
        query: Query,
    ) -> Result<(Reply, Subscription<StoreEvent>), Error> {
        retry_past_damage(|| async {
            let (reply, feed) = self.client.query_and_subscribe(StoreQuery(query.clone())).await?;
            Ok((accepted(reply)?, feed))
        })
        .await
    }

    /// Returns a handle whose leases expire while its own member is behind. That suits a holder that cannot
    /// do its work without the member, and so must give way to another.
    pub(super) fn without_hedged_renewals(&self) -> Self {
        Self { is_hedging_renewals: false, ..self.clone() }
    }

    /// Returns a handle that continues a call, and times out when that would.
    pub(super) fn with_deadline(&self, deadline: Instant) -> Self {
        Self { client: self.client.with_deadline(deadline), ..self.clone() }
    }

    pub(super) async fn propose(&self, command: Command) -> Result<Reply, Error> {
        accepted(match command {
            // A renewal must not queue behind this client's writes, nor wait for a member that is behind,
            // or load would expire its leases.
            Command::Renew(_) if self.is_hedging_renewals => {
                self.client.propose_urgent_hedged(StoreCommand(command)).await?
            }
            Command::Renew(_) => self.client.propose_urgent(StoreCommand(command)).await?,
            // Boxed, to keep the future of other calls small.
            _ if self.is_exempt => Box::pin(self.propose_exempt(command)).await?,
            _ => self.client.propose(StoreCommand(command)).await?,
        })
    }
}

/// Uses a client with other settings, such as another group or timeout.
impl From<Client<Store>> for Kv {
    fn from(client: Client<Store>) -> Self {
        Self::new(client, None)
    }
}

fn txn_result(reply: Reply) -> Result<TxnResult, Error> {
    match reply {
        Reply::Txn(result) => Ok(result),
        other => Err(unexpected(&other)),
    }
}

/// Repeats a read that a member's database failed, for 2.5 s. A damaged member is quarantined within a
/// second, and the client then moves to another.
async fn retry_past_damage<T, F: Future<Output = Result<T, Error>>>(
    read: impl Fn() -> F,
) -> Result<T, Error> {
    let mut backoff = Backoff::doubling(Duration::from_millis(10), Duration::from_secs(2));
    for _ in 0..8 {
        match read().await {
            Err(Error::Storage(_)) => {}
            result => return result,
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
    read().await
}

/// What a member runs beside its node.
#[derive(Debug)]
pub(crate) struct Services {
    pub(crate) server: Server,
    pub(crate) node: quorate_raft::Node<Store>,
    pub(crate) _tasks: JoinSet<()>,
}
