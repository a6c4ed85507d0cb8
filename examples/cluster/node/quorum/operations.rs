//! Maps Redis commands to operations on the quorum store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::Outcome;
use quorate_quorum::error::{Error, KeyspaceError, StoreError};
use quorate_quorum::keyspace::{Causal, Consensus, LastWriter, Siblings};
use quorate_quorum::{KeyspaceId, Level, Store};

use crate::store::{
    Answer, Condition, Found, Obstacle, Op, Previous, Query, Refused, VALUE_BYTES_MAX, integer,
};

/// The three keyspaces. A key's prefix selects exactly one.
#[derive(Clone)]
pub(super) struct Keyspaces {
    /// The latest write wins.
    pub(super) latest: LastWriter,
    /// Concurrent writes are kept as siblings: `causal:…`.
    pub(super) causal: Causal,
    /// Linearizable: `strong:…`.
    pub(super) strong: Consensus,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kept {
    Latest,
    Causal,
    Strong,
}

impl Kept {
    fn of(key: &[u8]) -> Self {
        if key.starts_with(b"strong:") {
            Self::Strong
        } else if key.starts_with(b"causal:") {
            Self::Causal
        } else {
            Self::Latest
        }
    }
}

impl Keyspaces {
    pub(super) fn of(store: &Store, level: Level, within: Duration) -> Result<Self, KeyspaceError> {
        Ok(Self {
            latest: store.last_writer(LATEST)?.at(level).within(within),
            causal: store.causal(CAUSAL)?.at(level).within(within),
            strong: store.consensus(STRONG)?.within(within),
        })
    }

    /// Carries out one change.
    pub(super) async fn execute(self, op: Op) -> Result<Answer, Refused> {
        match op.without_expiry().ok_or_else(|| Refused::unsuited(NO_EXPIRY))? {
            Op::Set { key, value, condition: Condition::Always, previous: Previous::Keep, .. } => {
                self.set(key, value).await?;
                Ok(Answer::Done)
            }
            Op::Set { key, value, condition, previous, .. } => {
                self.change(key, |old| set(old, &value, condition, previous)).await
            }
            Op::SetMany(pairs) => {
                let set = |(key, value)| {
                    let this = self.clone();
                    async move { this.set(key, value).await }
                };
                // The writes run concurrently, so keep only the last value of a repeated key.
                let pairs: BTreeMap<Bytes, Bytes> = pairs.into_iter().collect();
                whole(together(pairs.into_iter().map(set).collect()).await)?;
                Ok(Answer::Done)
            }
            Op::Delete(keys) => {
                let delete = |key| {
                    let this = self.clone();
                    async move { this.delete(key).await }
                };
                let keys: BTreeSet<Bytes> = keys.into_iter().collect();
                let removed = whole(together(keys.into_iter().map(delete).collect()).await)?;
                Ok(Answer::Integer(removed.into_iter().map(i64::from).sum()))
            }
            Op::Add { key, delta } => self.change(key, |old| add(old, delta)).await,
            Op::Append { key, value } => self.change(key, |old| append(old, &value)).await,
            Op::Clear => {
                Err(Refused::unsuited("FLUSHALL requires --store raft: no quorum node knows every key"))
            }
            _ => Err(Refused::unsuited("this command requires --store raft")),
        }
    }

    async fn set(&self, key: Bytes, value: Bytes) -> Result<(), Refused> {
        match Kept::of(&key) {
            Kept::Latest => self.latest.put(key, value).await?,
            Kept::Causal => {
                // As in Redis, the new value replaces the old: here, all siblings that this read finds.
                let read = self.causal.get(key.clone()).await?;
                self.causal.put(key, value, &read.context).await?;
            }
            Kept::Strong => self.strong.set(key, value).await?,
        }
        Ok(())
    }

    /// Deletes a key and returns whether a value was found. The delete is unconditional: a write may follow
    /// the read, and at level ONE the read may miss the value.
    async fn delete(&self, key: Bytes) -> Result<bool, Refused> {
        match Kept::of(&key) {
            Kept::Latest => {
                let was_there = self.latest.get(key.clone()).await?.is_some();
                self.latest.delete(key).await?;
                Ok(was_there)
            }
            Kept::Causal => {
                let read = self.causal.get(key.clone()).await?;
                let was_there = !read.values.is_empty();
                if was_there {
                    self.causal.delete(key, &read.context).await?;
                }
                Ok(was_there)
            }
            Kept::Strong => {
                let delete = |old: Option<&Bytes>| match old {
                    Some(_) => Ok((None, Answer::Integer(1))),
                    None => Err(Answer::Integer(0)),
                };
                Ok(self.change(key, delete).await? == Answer::Integer(1))
            }
        }
    }

    /// Updates a strong key with a function of its value, retrying on a conflict.
    async fn change(&self, key: Bytes, step: impl Fn(Option<&Bytes>) -> Step) -> Result<Answer, Refused> {
        if Kept::of(&key) != Kept::Strong {
            return Err(Refused::unsuited(
                "read-modify-write commands require a key with the prefix strong:",
            ));
        }
        let mut held = self.strong.get(key.clone()).await?;
        for _ in 0..TRIES_MAX {
            let (new, answer) = match step(held.as_ref()) {
                Ok(changed) => changed,
                Err(answer) => return Ok(answer),
            };
            let changed = self.strong.compare_and_set(key.clone(), held, new).await?;
            if changed.applied {
                return Ok(answer);
            }
            held = changed.value;
        }
        let text = format!("concurrent writes changed the key on all {TRIES_MAX} attempts; retry");
        Err(Refused { outcome: Outcome::NotDone, obstacle: Obstacle::Busy, text })
    }

    /// Runs one query.
    pub(super) async fn find(self, query: Query) -> Result<Found, Refused> {
        Ok(match query {
            Query::Value(key) => Found::Value(self.value(key).await?),
            Query::Values(keys) => Found::Each(self.values(keys).await?),
            Query::Siblings(key) => {
                Found::Values(self.siblings(key).await?.values.into_iter().map(Some).collect())
            }
            Query::Present(keys) => {
                let count = |key| {
                    let this = self.clone();
                    async move { this.siblings(key).await.map(|read| !read.values.is_empty()) }
                };
                let present = together(keys.into_iter().map(count).collect()).await;
                let present = present.into_iter().collect::<Result<Vec<_>, _>>()?;
                Found::Integer(present.into_iter().map(i64::from).sum())
            }
            Query::Length(key) => {
                Found::Integer(self.value(key).await?.map_or(0, |value| value.len()) as i64)
            }
            Query::TimeToLive(..) | Query::ExpireTime(..) => return Err(Refused::unsuited(NO_EXPIRY)),
            Query::Count | Query::Scan { .. } => {
                return Err(Refused::unsuited(
                    "this command requires --store raft: no quorum node knows every key",
                ));
            }
        })
    }

    async fn siblings(&self, key: Bytes) -> Result<Siblings, Refused> {
        let one =
            |value: Option<Bytes>| Siblings { values: value.into_iter().collect(), ..Siblings::default() };
        Ok(match Kept::of(&key) {
            Kept::Latest => one(self.latest.get(key).await?),
            Kept::Causal => self.causal.get(key).await?,
            Kept::Strong => one(self.strong.get(key).await?),
        })
    }

    async fn value(&self, key: Bytes) -> Result<Option<Bytes>, Refused> {
        self.siblings(key.clone()).await?.single().map_err(|conflict| {
            let count = conflict.siblings.len();
            let key = String::from_utf8_lossy(&key).into_owned();
            let text =
                format!("{key:.64} has {count} concurrent values: SIBLINGS gives them, SET replaces them");
            Refused { outcome: Outcome::NotDone, obstacle: Obstacle::Conflict, text }
        })
    }

    /// A key with siblings gets an error in its position and does not affect the others. `None` would claim
    /// that it is absent and invite an overwrite. If any key gets no response, the whole query fails.
    async fn values(&self, keys: Vec<Bytes>) -> Result<Vec<Result<Option<Bytes>, Refused>>, Refused> {
        let read = |key| {
            let this = self.clone();
            async move { this.value(key).await }
        };
        let in_place = |one: Result<_, Refused>| match one {
            Err(refused) if refused.obstacle != Obstacle::Conflict => Err(refused),
            one => Ok(one),
        };
        together(keys.into_iter().map(read).collect()).await.into_iter().map(in_place).collect()
    }
}

/// A strong key's new value and the reply, or only the reply if the key is unchanged.
type Step = Result<(Option<Bytes>, Answer), Answer>;

fn set(old: Option<&Bytes>, value: &Bytes, condition: Condition, previous: Previous) -> Step {
    let wanted = condition.holds(old.is_some());
    let answer = match (previous, old) {
        (Previous::Tell, Some(old)) => Answer::Value(old.clone()),
        (Previous::Tell, None) => Answer::Absent,
        (Previous::Keep, _) if wanted => Answer::Done,
        (Previous::Keep, _) => Answer::Absent,
    };
    if wanted { Ok((Some(value.clone()), answer)) } else { Err(answer) }
}

fn add(old: Option<&Bytes>, delta: i64) -> Step {
    let old = old.map_or(Some(0), |old| integer(old)).ok_or(Answer::NotInteger)?;
    let sum = old.checked_add(delta).ok_or(Answer::Overflow)?;
    Ok((Some(Bytes::from(sum.to_string())), Answer::Integer(sum)))
}

fn append(old: Option<&Bytes>, suffix: &Bytes) -> Step {
    let old = old.cloned().unwrap_or_default();
    let len = old.len() + suffix.len();
    if len > VALUE_BYTES_MAX {
        return Err(Answer::TooLong);
    }
    let mut value = BytesMut::with_capacity(len);
    value.put(old);
    value.put_slice(suffix);
    Ok((Some(value.freeze()), Answer::Integer(len as i64)))
}

/// Runs the futures concurrently and waits for all. A single one needs no task.
pub(super) async fn together<F>(all: Vec<F>) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut done = Vec::with_capacity(all.len());
    if all.len() == 1 {
        for one in all {
            done.push(one.await);
        }
        return done;
    }
    let tasks: Vec<_> = all.into_iter().map(tokio::spawn).collect();
    for task in tasks {
        done.push(task.await.expect("an operation neither panics nor is aborted"));
    }
    done
}

/// Combines the results of a multi-key command. It has failed without effect only if each operation has.
fn whole<T>(parts: Vec<Result<T, Refused>>) -> Result<Vec<T>, Refused> {
    let (count, mut done, mut refusals) = (parts.len(), Vec::new(), Vec::new());
    for part in parts {
        match part {
            Ok(part) => done.push(part),
            Err(refused) => refusals.push(refused),
        }
    }
    let is_open = !done.is_empty() || refusals.iter().any(|refused| refused.outcome == Outcome::Unknown);
    match refusals.pop() {
        None => Ok(done),
        Some(last) if !is_open => Err(last),
        Some(last) => {
            let text = format!("only {} of {count} keys succeeded: {last}", done.len());
            Err(Refused { outcome: Outcome::Unknown, text, ..last })
        }
    }
}

impl From<StoreError> for Refused {
    fn from(error: StoreError) -> Self {
        let obstacle = match &error {
            StoreError::Failed(Error::Invalid { .. }) => Obstacle::Unsuited,
            StoreError::Failed(Error::Overloaded { .. } | Error::Refused(_) | Error::Behind) => {
                Obstacle::Busy
            }
            _ => Obstacle::Down,
        };
        Self { outcome: error.outcome(), obstacle, text: error.to_string() }
    }
}

pub(super) const LATEST: KeyspaceId = KeyspaceId::new(1);
pub(super) const CAUSAL: KeyspaceId = KeyspaceId::new(2);
pub(super) const STRONG: KeyspaceId = KeyspaceId::new(3);
const NO_EXPIRY: &str = "expiry requires --store raft: quorum replicas share no clock";
/// The maximum attempts for an update under contention.
const TRIES_MAX: u32 = 64;
