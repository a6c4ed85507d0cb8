//! Reads, changes and writes a typed value, and repeats that if another writer comes first.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::schema::Dropped;
use quorate_core::{Backoff, Jitter, Rng, Schema};
use quorate_raft::client::Consistency;
use quorate_transport::codec::{Codec, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::types::entry::decodable;
use crate::types::txn::TxnResult;
use crate::{Condition, Entry, Error, Kv, Op, Txn};

const CODEC: SelfDescribing = SelfDescribing::new();
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long an update keeps trying while other writers come first.
const CONFLICTS_MAX: Duration = Duration::from_secs(15);

/// # Changing a typed value
impl Kv {
    /// Changes a typed value atomically, and returns what `change` returns.
    ///
    /// `change` gets the current value, or `None` if the key does not exist. Set it to `None` to delete the
    /// key. If another writer changes the key meanwhile, `change` runs again on the new value, so it should
    /// have no other effect. A value that `change` leaves as it was is not written, unless it has a field
    /// that `schema` declares as removed. The key keeps its lease.
    ///
    /// ```
    /// use quorate_kv::raft::state_machine::Schema;
    /// use quorate_kv::{Error, Kv};
    ///
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct User {
    ///     logins: u64,
    /// }
    ///
    /// async fn count_login(kv: &Kv) -> Result<u64, Error> {
    ///     kv.update("users/7", Schema::exact(), |user: &mut Option<User>| {
    ///         let user = user.get_or_insert_default();
    ///         user.logins += 1;
    ///         user.logins
    ///     })
    ///     .await
    /// }
    /// ```
    ///
    /// # Fields that `T` lacks
    ///
    /// Under [`Schema::exact`], the stored fields that `T` does not read are written back with the changed
    /// value. So an older release can change a value to which a newer one has added a field.
    ///
    /// - A field stays at its place: in the struct under the same field, map key and variant. It also stays
    ///   if you replace that struct.
    /// - An item of a list or set keeps its fields if that item is unchanged.
    /// - If `change` deletes a struct and adds none, the struct's fields are deleted too.
    /// - Otherwise the field has no place, and the call fails. Examples are a changed item of a list, a
    ///   struct that has moved, a change to another variant, and a change to or from a default struct that
    ///   `skip_serializing_if` leaves out.
    ///
    /// The call also fails if one struct has a field that `T` lacks and lacks a field that `T` writes,
    /// because that looks like a rename.
    ///
    /// The other schemas keep no such field. They are applied as in [`Entry::decode_checked`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the change may still be applied, once.
    ///
    /// # Errors
    ///
    /// - [`Error::Codec`] if the stored value does not fit `T`. Under [`Schema::exact`], also if the write
    ///   would lose a stored field: one that has no place, or one that `T` reads and does not write because
    ///   of `skip_serializing`. Nothing is written then.
    /// - [`Error::Conflict`] if other writers kept coming first for 15 s.
    /// - Otherwise as for [`txn`](Self::txn). After an unknown outcome, the change may have been applied.
    #[doc(alias("read-modify-write", "compare_and_swap", "modify"))]
    pub async fn update<T: Serialize + DeserializeOwned, R>(
        &self,
        key: impl AsRef<[u8]>,
        schema: Schema,
        change: impl FnMut(&mut Option<T>) -> R,
    ) -> Result<R, Error> {
        let kv = self.with_consistency(Consistency::Linearizable);
        let key = key.as_ref();
        update(key, schema, change, || kv.get(key), |txn| kv.txn(txn)).await
    }
}

/// `get` and `txn` are the calls of a store.
pub(crate) async fn update<T, R, G, W>(
    key: &[u8],
    schema: Schema,
    mut change: impl FnMut(&mut Option<T>) -> R,
    get: impl Fn() -> G,
    txn: impl Fn(Txn) -> W,
) -> Result<R, Error>
where
    T: Serialize + DeserializeOwned,
    G: Future<Output = Result<Option<Entry>, Error>>,
    W: Future<Output = Result<TxnResult, Error>>,
{
    let started = Instant::now();
    let mut backoff = None;
    loop {
        let entry = get().await?;
        let (write, result) = prepare(key, entry.as_ref(), schema, &mut change)?;
        let Some(write) = write else { return Ok(result) };
        let attempt = txn(write).await?;
        if attempt.succeeded {
            return Ok(result);
        }
        if started.elapsed() >= CONFLICTS_MAX {
            return Err(Error::Conflict { key: key.to_vec().into() });
        }
        // The writers that have lost one round must pause for different times. Their answers have taken
        // different times.
        let seed = attempt.revision ^ started.elapsed().as_nanos() as u64;
        let backoff = backoff
            .get_or_insert_with(|| Backoff::new(PAUSE_MIN, PAUSE_MAX, Jitter::Full, Rng::from_seed(seed)));
        sleep(backoff.next_pause()).await;
    }
}

/// Runs `change`. Returns the transaction that stores its work, unless it has changed nothing.
fn prepare<T: Serialize + DeserializeOwned, R>(
    key: &[u8],
    entry: Option<&Entry>,
    schema: Schema,
    change: impl FnOnce(&mut Option<T>) -> R,
) -> Result<(Option<Txn>, R), Error> {
    let mut dropped = Dropped::new(schema);
    let mut value = match entry {
        // `replacement` keeps the fields that `T` lacks.
        Some(entry) if schema.is_exact() => Some(entry.decode_with(|bytes| CODEC.decode(bytes))?),
        Some(entry) => Some(entry.decode_noting(&mut dropped)?),
        None => None,
    };
    let result = change(&mut value);
    let encoded = match (entry, &value) {
        (None, None) => return Ok((None, result)),
        (Some(_), None) => None,
        (None, Some(value)) => Some(crate::encode(value)?),
        (Some(entry), Some(value)) => match replacement(entry, value, &dropped)? {
            None => return Ok((None, result)),
            encoded => encoded,
        },
    };
    let condition = match entry {
        Some(entry) => Condition::unchanged(entry),
        None => Condition::absent(key),
    };
    let write = match (encoded, entry.and_then(|entry| entry.lease)) {
        (Some(encoded), Some(lease)) => Op::put_with_lease(key, encoded, lease),
        (Some(encoded), None) => Op::put(key, encoded),
        (None, _) => Op::delete(crate::Keys::one(key)),
    };
    Ok((Some(Txn::new().when(condition).then(write)), result))
}

/// The bytes that store a changed value, or `None` if the entry needs no write.
fn replacement<T: Serialize + DeserializeOwned>(
    entry: &Entry,
    value: &T,
    dropped: &Dropped,
) -> Result<Option<Bytes>, Error> {
    if dropped.schema.is_exact() {
        let encoded = entry.decode_with(|stored| CODEC.rewrite(stored, value, dropped.schema))?;
        return encoded.map(decodable::<T>).transpose();
    }
    let before: T = entry.decode_with(|bytes| CODEC.decode(bytes))?;
    if !dropped.has_removed_data && CODEC.equal(value, &before) == Ok(true) {
        return Ok(None);
    }
    crate::encode(value).map(Some)
}
