//! Sends a client's concurrent gets as one query, and its concurrent puts as one command.
//!
//! A batch holds the calls that are made while its first one yields, so it grows with the load. It has no
//! task, and ends when its last caller is dropped.

mod shared;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use quorate_raft::client::{Client, ClientConfig, ClientError};
use tokio::time::{Instant, timeout_at};

use self::shared::Batch;
use crate::types::message::{BATCH_BYTES_MAX, Command, Reply, StoreCommand, StoreReply, accepted};
use crate::types::wire::{self, Packed};
use crate::{Error, Store};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Kind {
    Gets,
    Puts,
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
    /// How many further calls go alone, because a batch was answered in part.
    unbatched_left: usize,
    /// The latest batch. It takes calls until it is sent.
    open: Weak<Batch>,
    /// The batches that may still apply a cancelled put, and until when later writes wait for them.
    abandoned: Vec<(Arc<Batch>, Instant)>,
}

/// Counts a call until it is dropped.
pub(crate) struct Call<'a> {
    batcher: &'a Batcher,
    /// Its batch and its position there, until it has the reply.
    membership: Option<(Arc<Batch>, usize)>,
}

impl Batcher {
    pub(crate) fn new(kind: Kind) -> Arc<Self> {
        Arc::new(Self { kind, state: Mutex::default() })
    }

    /// Adds a call to a batch, unless no other is in flight or too many are.
    pub(crate) fn enter(&self, client: &Client<Store>, write_request: impl FnOnce(&mut Vec<u8>)) -> Call<'_> {
        let mut state = lock(&self.state);
        let may_join = state.in_flight > 0 && state.batched < BATCHED_MAX && state.unbatched_left == 0;
        state.in_flight += 1;
        state.unbatched_left = state.unbatched_left.saturating_sub(1);
        if !may_join {
            return Call { batcher: self, membership: None };
        }

        state.batched += 1;
        let request = wire::encode_with(write_request);
        if let Some(batch) = state.open.upgrade() {
            if let Some(position) = batch.join(&request) {
                return Call { batcher: self, membership: Some((batch, position)) };
            }
        }
        let batch = Arc::new(Batch::new(self.kind, client.clone(), &request));
        state.open = Arc::downgrade(&batch);
        Call { batcher: self, membership: Some((batch, 0)) }
    }

    /// Waits for the batches that have a cancelled put, or stops them. Their retries could otherwise apply it
    /// after the caller's next write.
    pub(crate) async fn settle(&self) {
        let batches = {
            let abandoned = &mut lock(&self.state).abandoned;
            abandoned.retain(|(batch, _)| !batch.is_done());
            abandoned.clone()
        };
        for (batch, deadline) in batches {
            // The wait has a deadline, because the batch may belong to another runtime that has shut down.
            let _ = Box::pin(timeout_at(deadline, batch.reply(0, batch.is_local()))).await;
            batch.stop();
        }
    }
}

impl Call<'_> {
    /// Returns `None` if the call was not done, and must be made alone.
    pub(crate) async fn reply(&mut self) -> Option<Result<Reply, Error>> {
        let (batch, position) = self.membership.as_ref()?;
        // The callers that were woken together with this one join first.
        tokio::task::yield_now().await;
        let reply = batch.reply(*position, true).await;
        self.membership = None;
        let mut state = lock(&self.batcher.state);
        state.batched -= 1;
        if reply.is_none() {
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
            Kind::Puts => reply,
        };
        let reply = wire::decode(reply).map_err(|error| {
            let cause = format!("the server's reply cannot be decoded: {error}");
            match self.batcher.kind {
                Kind::Gets => ClientError::Codec(cause),
                // The put may have been applied.
                Kind::Puts => ClientError::Indeterminate(cause),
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
        if self.batcher.kind == Kind::Puts
            && !state.abandoned.iter().any(|(other, _)| Arc::ptr_eq(other, &batch))
        {
            state.abandoned.push((Arc::clone(&batch), Instant::now() + ClientConfig::default().timeout));
        }
        drop(state);
        batch.leave();
    }
}

impl fmt::Debug for Batcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Batcher").field(&self.kind).finish()
    }
}

/// Proves that the cluster takes the largest batch of puts. After an attempt with an unknown outcome, its
/// refusal would fail them all.
pub(crate) async fn probe(client: &Client<Store>) -> Result<(), Error> {
    match client.propose(StoreCommand(Command::Batch(Packed(vec![0; BATCH_BYTES_MAX].into())))).await {
        // A client that is denied the probe is also denied each put, so it sends no batch of them.
        Ok(_) | Err(ClientError::Denied(_)) => Ok(()),
        // The probe changes nothing.
        Err(ClientError::Indeterminate(cause)) => Err(ClientError::Unavailable(cause).into()),
        Err(error) => Err(error.into()),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A batch takes one place of `calls_max`, so this bounds what batches add to a slow link's queue.
const BATCHED_MAX: usize = 256;
/// How many calls go alone after a server has left a call of a batch undone.
const UNBATCHED_CALLS: usize = 4096;
