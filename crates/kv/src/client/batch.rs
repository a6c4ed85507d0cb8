//! Sends a client's concurrent gets as one query, and its concurrent puts or renewals as one command.
//!
//! A batch holds the calls that are made while its first one yields, so it grows with the load. It has no
//! task, and ends when its last caller is dropped.

mod put_keys;
mod shared;

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use quorate_raft::client::{Client, ClientError};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use self::put_keys::PutKeys;
use self::shared::Batch;
use crate::types::message::{BATCH_BYTES_MAX, BATCH_CALLS_MAX, Reply, StoreReply, accepted};
use crate::types::wire::{self, Packed};
use crate::{Error, Kv, Store};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Kind {
    Gets,
    Puts,
    Renewals,
}

/// The calls of one kind that a client's clones make.
pub(crate) struct Batcher {
    kind: Kind,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    in_flight: usize,
    /// How many of those are in batches.
    batched: usize,
    /// How many further calls go alone, because a batch was refused or answered in part.
    unbatched_left: usize,
    /// Whether the cluster is known to take these batches.
    is_supported: bool,
    /// The [`probe`] in progress, if any. Calls go alone meanwhile.
    probe: JoinSet<Result<(), ClientError>>,
    /// The latest batch. It takes calls until it is sent.
    open: Weak<Batch>,
    put_keys: PutKeys,
}

/// Counts a call until it is dropped.
struct Call<'a> {
    batcher: &'a Batcher,
    /// Its batch and its position there, until it has the reply.
    membership: Option<(Arc<Batch>, usize)>,
}

impl Kv {
    /// Makes a call in a batch, or else `alone`, on the handle that it is given. A put also gives its key.
    pub(super) async fn coalesce<'a, F: Future<Output = Result<Reply, Error>>>(
        &'a self,
        batcher: &Batcher,
        put_key: Option<&[u8]>,
        write_request: impl FnOnce(&mut Vec<u8>),
        alone: impl FnOnce(Cow<'a, Self>) -> F,
    ) -> Result<Reply, Error> {
        // The call counts as in flight until this function returns, even if it goes alone. Later calls then
        // form a batch.
        let mut call = batcher.enter(&self.client, put_key, write_request);
        if call.membership.is_none() {
            // Boxed, to keep the future of a batched call small.
            return Box::pin(alone(Cow::Borrowed(self))).await;
        }
        let deadline = self.client.deadline();
        if let Some(reply) = call.reply().await {
            return reply;
        }
        match Box::pin(alone(Cow::Owned(self.with_deadline(deadline)))).await {
            // The batch may have been stopped after it had renewed the lease.
            Err(Error::Client(error)) if batcher.kind == Kind::Renewals && error.is_transient() => {
                Err(ClientError::Indeterminate(format!("the renewal was not confirmed ({error})")).into())
            }
            result => result,
        }
    }

    /// Waits for the batches that have a put of a key that a write `touches`. That put's caller may have
    /// abandoned it, and the batch's retries could then apply it after the write.
    ///
    /// If it has waited, it returns a handle that has the rest of the write's time.
    pub(super) async fn outwait_batched_puts(
        &self,
        touches: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Self>, Error> {
        let mut batches = lock(&self.batchers.puts.state).put_keys.batches_with(touches);
        batches.retain(|batch| !batch.is_done());
        if batches.is_empty() {
            return Ok(None);
        }
        // Waiting sends a batch that is still open, so let the callers that were woken with this one join it.
        tokio::task::yield_now().await;
        let deadline = self.client.deadline();
        for batch in batches {
            let _ = Box::pin(timeout_at(deadline, batch.reply(0, batch.is_local()))).await;
            if Instant::now() >= deadline {
                // Another runtime may have shut down, and would then never end its batch.
                if !batch.is_local() {
                    batch.stop();
                }
                let cause = "an earlier put of the same key was still in progress".to_owned();
                return Err(ClientError::Unavailable(cause).into());
            }
        }
        Ok(Some(self.with_deadline(deadline)))
    }
}

/// What the clones of a client share.
#[derive(Debug)]
pub(crate) struct Batchers {
    pub(super) gets: Batcher,
    pub(super) puts: Batcher,
    pub(super) renewals: Batcher,
}

impl Default for Batchers {
    fn default() -> Self {
        Self {
            gets: Batcher::new(Kind::Gets),
            puts: Batcher::new(Kind::Puts),
            renewals: Batcher::new(Kind::Renewals),
        }
    }
}

impl Batcher {
    fn new(kind: Kind) -> Self {
        // The refusal of a query leaves no doubt, so gets need no probe.
        Self { kind, state: Mutex::new(State { is_supported: kind == Kind::Gets, ..State::default() }) }
    }

    /// Probes now, so that the first concurrent calls already form a batch.
    pub(super) async fn prepare(&self, client: &Client<Store>) -> Result<(), Error> {
        match probe(self.kind, client.clone()).await {
            Ok(()) => lock(&self.state).is_supported = true,
            // A client that is denied the probe is also denied each call, so it sends no batch of them.
            Err(ClientError::Denied(_)) => {}
            // The probe changes nothing.
            Err(ClientError::Indeterminate(cause)) => return Err(ClientError::Unavailable(cause).into()),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Adds a call to a batch, unless no other is in flight or too many are.
    fn enter(
        &self,
        client: &Client<Store>,
        put_key: Option<&[u8]>,
        write_request: impl FnOnce(&mut Vec<u8>),
    ) -> Call<'_> {
        let mut state = lock(&self.state);
        let may_join = state.in_flight > 0
            && state.batched < BATCHED_MAX
            && state.unbatched_left == 0
            && state.check_support(self.kind, client);
        state.in_flight += 1;
        state.unbatched_left = state.unbatched_left.saturating_sub(1);
        if !may_join {
            return Call { batcher: self, membership: None };
        }

        state.batched += 1;
        let request = wire::encode_with(write_request);
        let joined =
            state.open.upgrade().and_then(|batch| batch.join(&request).map(|position| (batch, position)));
        let (batch, position) = joined.unwrap_or_else(|| {
            let batch = Arc::new(Batch::new(self.kind, client.clone(), &request));
            state.open = Arc::downgrade(&batch);
            (batch, 0)
        });
        if let Some(key) = put_key {
            state.put_keys.add(&batch, key);
        }
        Call { batcher: self, membership: Some((batch, position)) }
    }
}

impl State {
    /// Returns whether the cluster is known to take these batches. Otherwise it finds out in the background.
    fn check_support(&mut self, kind: Kind, client: &Client<Store>) -> bool {
        if self.is_supported {
            return true;
        }
        match self.probe.try_join_next() {
            Some(Ok(Ok(()))) => self.is_supported = true,
            Some(Ok(Err(error))) if !error.is_transient() => self.unbatched_left = UNBATCHED_CALLS,
            _ if self.probe.is_empty() => drop(self.probe.spawn(probe(kind, client.clone()))),
            _ => {}
        }
        self.is_supported
    }
}

impl Call<'_> {
    /// Returns `None` if the call was not done, and must be made alone.
    async fn reply(&mut self) -> Option<Result<Reply, Error>> {
        let (batch, position) = self.membership.as_ref()?;
        // The callers that were woken together with this one join first.
        tokio::task::yield_now().await;
        let reply = batch.reply(*position, true).await;
        let was_left_undone = reply.is_none() && batch.is_sent();
        self.membership = None;
        let mut state = lock(&self.batcher.state);
        state.batched -= 1;
        if was_left_undone {
            state.unbatched_left = UNBATCHED_CALLS;
        }
        drop(state);
        Some(reply?.and_then(|reply| self.decode(reply)))
    }

    fn decode(&self, reply: Bytes) -> Result<Reply, Error> {
        let reply = match self.batcher.kind {
            // A copy, so that a value which the caller keeps does not keep the batch's other replies in
            // memory.
            Kind::Gets => Bytes::copy_from_slice(&reply),
            Kind::Puts | Kind::Renewals => reply,
        };
        let reply = wire::decode(reply).map_err(|error| {
            let cause = format!("the server's reply cannot be decoded: {error}");
            match self.batcher.kind {
                Kind::Gets => ClientError::Codec(cause),
                // The command may have been applied.
                Kind::Puts | Kind::Renewals => ClientError::Indeterminate(cause),
            }
        })?;
        accepted(StoreReply(reply))
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.batcher.state);
        state.in_flight -= 1;
        let Some((batch, _)) = self.membership.take() else { return };
        state.batched -= 1;
        drop(state);
        batch.leave();
    }
}

impl fmt::Debug for Batcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Batcher").field(&self.kind).finish()
    }
}

/// Proves that the cluster takes the largest batch, with one that has no call. After an attempt with an
/// unknown outcome, the refusal of a real batch would fail all its calls.
async fn probe(kind: Kind, client: Client<Store>) -> Result<(), ClientError> {
    // A lease's ID has up to 10 bytes, and 2 more in a batch.
    let bytes = if kind == Kind::Renewals { 12 * BATCH_CALLS_MAX } else { BATCH_BYTES_MAX };
    shared::request(kind, &client, Packed(vec![0; bytes].into())).await.map(drop)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A batch takes one place of `calls_max`, so this bounds what batches add to a slow link's queue.
const BATCHED_MAX: usize = 256;
/// How many calls go alone after a server has refused a probe, or has left a call of a batch undone.
const UNBATCHED_CALLS: usize = 4096;
