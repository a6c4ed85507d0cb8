//! The typed writes. Each is conditional on the value that it has read, and repeats if another writer comes
//! first.

mod turns;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Backoff, Jitter, Rng, Schema};
use quorate_raft::client::{ClientError, Consistency};
use quorate_transport::codec::{Codec, SelfDescribing};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

pub(crate) use self::turns::Turns;
use crate::types::entry::decodable;
use crate::types::txn::TxnResult;
use crate::{Condition, Entry, Error, Keys, Kv, Op, Revision, Txn};

const CODEC: SelfDescribing = SelfDescribing::new();
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How long a write keeps trying while other writers come first.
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
    /// The updates of one key through this handle and its clones take turns, so they do not compete. If a
    /// turn lasts 250 ms, those that wait go ahead.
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
    /// The stored fields that `T` does not read are written back with the changed value, unless `schema`
    /// declares them as removed. So an older release can change a value to which a newer one has added a field.
    ///
    /// - A field stays at its place: in the struct under the same field, map key and variant. It also stays
    ///   if you replace that struct.
    /// - An item of a list or set keeps its fields if that item is unchanged.
    /// - If `change` deletes a struct and adds none, the struct's fields are deleted too.
    /// - Otherwise the field has no place. Examples are a changed item of a list, a struct that has moved, a
    ///   change to another variant, and a change to or from a default struct that `skip_serializing_if` leaves
    ///   out. The call then fails, unless the field is `None`.
    ///
    /// The call also fails if one struct has a field that `T` lacks and lacks a field that `T` writes,
    /// because that looks like a rename.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the change may still be applied, once.
    ///
    /// # Errors
    ///
    /// - [`Error::Codec`] if the stored value does not fit `T`, or if the write would lose a stored field:
    ///   one that has no place, or one that `T` reads and does not write because of `skip_serializing`. Nothing
    ///   is written then.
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
        let _turn = self.turns.take(key, Instant::now() + CONFLICTS_MAX).await;
        self.outwait_batched_puts(|other| other == key).await?;
        update(key, schema, change, || kv.get(key), |txn| kv.write_or_read(key, txn)).await
    }

    /// Runs a conditional write, which reads the key if its condition fails.
    async fn write_or_read(&self, key: &[u8], txn: Txn) -> Result<TxnResult, Error> {
        match self.txn(txn.otherwise(Op::get(Keys::one(key)))).await {
            // A session drops only a large reply, and only the read makes one.
            Err(Error::Client(ClientError::ResponseLost(_))) => {
                Ok(TxnResult { succeeded: false, revision: 0, results: Vec::new() })
            }
            result => result,
        }
    }
}

/// `get` and `txn` are the calls of a store. A `txn` that fails may have read the key.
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
    let mut conflicts = Conflicts::new();
    let mut entry = get().await?;
    let mut has_lost = false;
    loop {
        let (write, result) = prepare(key, entry.as_ref(), schema, &mut change)?;
        let Some(write) = write else { return Ok(result) };
        let mut attempt = txn(write).await?;
        if attempt.succeeded {
            return Ok(result);
        }
        entry = match attempt.results.pop() {
            Some(mut read) if !has_lost => read.entries.pop(),
            // Several writers compete. The value that the attempt has read is out of date after the pause.
            _ => {
                conflicts.pause(key, attempt.revision).await?;
                get().await?
            }
        };
        has_lost = true;
    }
}

/// Puts a value, unless that would erase a stored field that `T` lacks. A new key takes one round trip.
pub(super) async fn put_typed<T: Serialize + DeserializeOwned>(
    kv: &Kv,
    key: &[u8],
    value: &T,
) -> Result<Revision, Error> {
    let encoded = crate::encode(value)?;
    let _turn = kv.turns.take(key, Instant::now() + CONFLICTS_MAX).await;
    let mut conflicts = Conflicts::new();
    let mut condition = Condition::absent(key);
    let mut has_read = false;
    loop {
        let attempt = kv.write_or_read(key, Txn::new().when(condition).then(Op::put(key, &encoded))).await?;
        if attempt.succeeded {
            return Ok(attempt.revision);
        }
        let mut found = attempt.results.into_iter().flat_map(|result| result.entries).next();
        if has_read {
            conflicts.pause(key, attempt.revision).await?;
            found = kv.get(key).await?;
        }
        has_read = true;
        condition = match found {
            Some(entry) => {
                check_overwrite(&entry, value)?;
                Condition::unchanged(&entry)
            }
            None => Condition::absent(key),
        };
    }
}

fn check_overwrite<T: Serialize + DeserializeOwned>(entry: &Entry, value: &T) -> Result<(), Error> {
    let erased = CODEC.erased_fields(&entry.value, value).map_err(|error| Error::Codec(error.to_string()))?;
    let Some(field) = erased.fields.first() else { return Ok(()) };
    Err(Error::Codec(format!(
        "not done: the value of \"{}\" has the field `{}`, which this program's type lacks, so `put_typed` would erase it; \
         use `update`, which keeps the field, or erases it under `{}`; a raw `put` replaces any value",
        entry.key.escape_ascii(),
        field.escape_debug(),
        erased.declaration()
    )))
}

/// The rounds that one call has lost to other writers.
struct Conflicts {
    started: Instant,
    backoff: Option<Backoff>,
}

impl Conflicts {
    fn new() -> Self {
        Self { started: Instant::now(), backoff: None }
    }

    /// Waits for the next round. `revision` is the store's at the lost round.
    async fn pause(&mut self, key: &[u8], revision: Revision) -> Result<(), Error> {
        if self.started.elapsed() >= CONFLICTS_MAX {
            return Err(Error::Conflict { key: key.to_vec().into() });
        }
        // The writers that have lost one round must pause for different times. Their answers have taken
        // different times.
        let seed = revision ^ self.started.elapsed().as_nanos() as u64;
        let new = || Backoff::new(PAUSE_MIN, PAUSE_MAX, Jitter::Full, Rng::from_seed(seed));
        sleep(self.backoff.get_or_insert_with(new).next_pause()).await;
        Ok(())
    }
}

/// Runs `change`. Returns the transaction that stores its work, unless it has changed nothing.
fn prepare<T: Serialize + DeserializeOwned, R>(
    key: &[u8],
    entry: Option<&Entry>,
    schema: Schema,
    change: impl FnOnce(&mut Option<T>) -> R,
) -> Result<(Option<Txn>, R), Error> {
    // `replacement` keeps the fields that `T` lacks.
    let mut value = entry.map(|entry| entry.decode_with(|bytes| CODEC.decode(bytes))).transpose()?;
    let result = change(&mut value);
    let encoded = match (entry, &value) {
        (None, None) => return Ok((None, result)),
        (Some(_), None) => None,
        (None, Some(value)) => Some(crate::encode(value)?),
        (Some(entry), Some(value)) => match replacement(entry, value, schema)? {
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
        (None, _) => Op::delete(Keys::one(key)),
    };
    Ok((Some(Txn::new().when(condition).then(write)), result))
}

/// The bytes that store a changed value, or `None` if the entry needs no write.
fn replacement<T: Serialize + DeserializeOwned>(
    entry: &Entry,
    value: &T,
    schema: Schema,
) -> Result<Option<Bytes>, Error> {
    let encoded = entry.decode_with(|stored| CODEC.rewrite(stored, value, schema))?;
    encoded.map(decodable::<T>).transpose()
}
