//! Sends a client's concurrent gets as one query, and its concurrent puts as one command.
//!
//! A batch holds the calls that are made while its first one yields, so it grows with the load. It has no task: any of its callers
//! drives it, and it ends when the last is dropped.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use quorate_raft::client::{Client, ClientError};

use crate::kv::{accepted, unexpected};
use crate::message::{Command, Query, Reply, StoreCommand, StoreQuery, StoreReply};
use crate::wire::{self, Packed};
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
    skipped: usize,
    /// The latest batch. It takes calls until it is sent.
    open: Option<(Weak<Mutex<Option<Requests>>>, WeakShared<Sending>)>,
    /// The batches that may still apply a cancelled put.
    abandoned: Vec<WeakShared<Sending>>,
}

struct Requests {
    bytes: Vec<u8>,
    count: usize,
}

/// Gives the encoded replies. The calls after the last were not done.
type Sending = BoxFuture<'static, Result<Arc<Vec<Bytes>>, Error>>;

/// Counts a call until it is dropped.
pub(crate) struct Call<'a> {
    batcher: &'a Batcher,
    /// Its batch and its position there, until it has the reply.
    place: Option<(Shared<Sending>, usize)>,
}

impl Batcher {
    pub(crate) fn new(kind: Kind) -> Arc<Self> {
        Arc::new(Self { kind, state: Mutex::default() })
    }

    /// Adds a call to a batch, unless no other is in flight or too many are.
    pub(crate) fn enter(&self, client: &Client<Store>, write_request: impl FnOnce(&mut Vec<u8>)) -> Call<'_> {
        let mut state = lock(&self.state);
        let may_join = state.in_flight > 0 && state.batched < BATCHED_MAX && state.skipped == 0;
        (state.in_flight, state.skipped) = (state.in_flight + 1, state.skipped.saturating_sub(1));
        state.batched += usize::from(may_join);
        let place = may_join.then(|| {
            let request = wire::encode_with(write_request);
            state.join(&request).unwrap_or_else(|| state.open(self.kind, client.clone(), &request))
        });
        Call { batcher: self, place }
    }

    /// Waits for the batches that have a cancelled put. Their retries could otherwise apply it after the caller's next write.
    pub(crate) async fn settle(&self) {
        let batches = {
            let abandoned = &mut lock(&self.state).abandoned;
            abandoned.retain(|batch| batch.upgrade().is_some_and(|batch| batch.peek().is_none()));
            Vec::from_iter(abandoned.iter().filter_map(WeakShared::upgrade))
        };
        if !batches.is_empty() {
            futures_util::future::join_all(batches).await;
        }
    }
}

impl State {
    fn join(&self, request: &[u8]) -> Option<(Shared<Sending>, usize)> {
        let (requests, batch) = self.open.as_ref()?;
        let (requests, batch) = (requests.upgrade()?, batch.upgrade()?);
        let position = lock(&requests).as_mut()?.push(request)?;
        Some((batch, position))
    }

    fn open(&mut self, kind: Kind, client: Client<Store>, request: &[u8]) -> (Shared<Sending>, usize) {
        // Later calls are often alike.
        let mut bytes = Vec::with_capacity(BYTES_MAX.min((request.len() + 2) * CALLS_MAX));
        wire::write_bytes(request, &mut bytes);
        let requests = Arc::new(Mutex::new(Some(Requests { bytes, count: 1 })));
        let open = Arc::downgrade(&requests);
        let sending = async move {
            let bytes = lock(&requests).take().map(|requests| requests.bytes).unwrap_or_default();
            Ok(Arc::new(send(kind, &client, Packed(bytes.into())).await?.items().collect()))
        };
        let batch = sending.boxed().shared();
        self.open = batch.downgrade().map(|batch| (open, batch));
        (batch, 0)
    }
}

impl Requests {
    /// Returns its position, if it fits.
    fn push(&mut self, request: &[u8]) -> Option<usize> {
        (self.count < CALLS_MAX && self.bytes.len() + 2 + request.len() <= BYTES_MAX).then(|| {
            wire::write_bytes(request, &mut self.bytes);
            self.count += 1;
            self.count - 1
        })
    }
}

impl Call<'_> {
    /// Returns `None` if the call was not done, and must be made alone.
    pub(crate) async fn reply(&mut self) -> Option<Result<Reply, Error>> {
        let (batch, position) = self.place.as_mut()?;
        // The callers that were woken together with this one join first.
        tokio::task::yield_now().await;
        let reply = batch.await.map(|replies| replies.get(*position).cloned()).transpose();
        let mut state = lock(&self.batcher.state);
        state.batched -= 1;
        if reply.is_none() {
            state.skipped = SKIPPED_CALLS;
        }
        drop(state);
        self.place = None;
        Some(reply?.and_then(|reply| self.decode(reply)))
    }

    fn decode(&self, reply: Bytes) -> Result<Reply, Error> {
        let (reply, failure): (_, fn(String) -> ClientError) = match self.batcher.kind {
            // A value that the caller keeps must not keep the other replies.
            Kind::Gets => (Bytes::copy_from_slice(&reply), ClientError::Codec),
            Kind::Puts => (reply, ClientError::Indeterminate),
        };
        accepted(StoreReply(wire::decode(reply).map_err(|error| failure(format!("the reply: {error}")))?))
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.batcher.state);
        state.in_flight -= 1;
        if let Some((batch, _)) = &self.place {
            state.batched -= 1;
            state.abandoned.extend(batch.downgrade().filter(|_| self.batcher.kind == Kind::Puts));
        }
    }
}

impl fmt::Debug for Batcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Batcher").field(&self.kind).finish()
    }
}

/// Proves that the cluster takes the largest batch of puts. After an attempt with an unknown outcome, its refusal would fail them all.
pub(crate) async fn probe(client: &Client<Store>) -> Result<(), Error> {
    match client.propose(StoreCommand(Command::Batch(Packed(vec![0; BYTES_MAX].into())))).await {
        // It will not put either.
        Ok(_) | Err(ClientError::Denied(_)) => Ok(()),
        // The probe changes nothing.
        Err(ClientError::Indeterminate(cause)) => Err(ClientError::Unavailable(cause).into()),
        Err(error) => Err(error.into()),
    }
}

async fn send(kind: Kind, client: &Client<Store>, requests: Packed) -> Result<Packed, Error> {
    let result = match kind {
        Kind::Gets => client.query(StoreQuery(Query::Batch(requests))).await,
        Kind::Puts => client.propose(StoreCommand(Command::Batch(requests))).await,
    };
    match result {
        Ok(StoreReply(Reply::Batch(replies))) => Ok(replies),
        // This server is damaged, has a lower limit, or is of a cluster that was restored from an older backup.
        Ok(StoreReply(Reply::Refused(_)))
        | Err(ClientError::VersionRequired(_) | ClientError::TooLarge(_) | ClientError::Codec(_)) => {
            Ok(Packed::default())
        }
        Ok(StoreReply(other)) => Err(unexpected(&other)),
        // The store may have refused any of its puts.
        Err(ClientError::ResponseLost(cause)) => Err(ClientError::Indeterminate(cause).into()),
        Err(error) => Err(error.into()),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The replies to this many puts fit the 512 bytes that a session never drops. Replicas replay their logs with it, so it cannot change.
pub(crate) const CALLS_MAX: usize = 32;
/// Of the requests. The replies to gets end soon after twice as many.
pub(crate) const BYTES_MAX: usize = 16 << 10;
/// A batch takes one place of `calls_max`, so this bounds what batches add to a slow link's queue.
const BATCHED_MAX: usize = 256;
const SKIPPED_CALLS: usize = 4096;
