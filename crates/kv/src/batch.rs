//! Sends a client's concurrent gets as one query, and its concurrent puts as one command.
//!
//! No call waits for an earlier one. A batch holds the calls that are made before its task runs, so it grows with the load.

use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use futures_util::future::{Either, select};
use quorate_raft::client::{Client, ClientError, runtime_id};
use tokio::runtime::Id;
use tokio::sync::oneshot;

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
    in_flight: AtomicUsize,
    /// How many further calls go alone, because a batch was refused or answered in part.
    skipped: AtomicUsize,
    /// The batch that still takes calls. Its task owns it, so its callers learn if that is dropped.
    open: Mutex<Weak<Batch>>,
}

struct Batch {
    /// Another runtime may be idle, so a caller must not wait for its tasks.
    runtime: Id,
    /// `None` once it is sent.
    calls: Mutex<Option<Calls>>,
}

struct Calls {
    requests: Vec<u8>,
    callers: Vec<oneshot::Sender<Answer>>,
}

/// An encoded reply, or `None` if the call was not done and must be made alone.
type Answer = Option<Result<Bytes, Error>>;

/// Counts a call until it is dropped.
pub(crate) struct InFlight<'a> {
    batcher: &'a Arc<Batcher>,
    may_join: bool,
}

impl Batcher {
    pub(crate) fn new(kind: Kind) -> Arc<Self> {
        Arc::new(Self { kind, in_flight: 0.into(), skipped: 0.into(), open: Mutex::default() })
    }

    /// A call goes alone if no other is in flight, which saves it a task.
    pub(crate) fn enter(self: &Arc<Self>, may_join: bool) -> InFlight<'_> {
        let has_company = self.in_flight.fetch_add(1, Relaxed) > 0;
        InFlight { batcher: self, may_join: may_join && has_company }
    }

    fn push(self: &Arc<Self>, client: &Client<Store>, request: &[u8], caller: oneshot::Sender<Answer>) {
        // Without a runtime, the closed channel fails the call.
        let Some(runtime) = runtime_id() else { return };
        let mut open = lock(&self.open);
        if let Some(batch) = open.upgrade().filter(|batch| batch.runtime == runtime)
            && let Some(calls) = lock(&batch.calls).as_mut().filter(|it| it.callers.len() < CALLS_MAX)
        {
            return calls.push(request, caller);
        }
        // Later calls are often alike.
        let requests = Vec::with_capacity((request.len() + 2) * CALLS_MAX);
        let mut calls = Calls { requests, callers: Vec::with_capacity(CALLS_MAX) };
        calls.push(request, caller);
        let batch = Arc::new(Batch { runtime, calls: Mutex::new(Some(calls)) });
        *open = Arc::downgrade(&batch);
        drop(open);
        tokio::spawn(Arc::clone(self).send(client.clone(), batch));
    }

    async fn send(self: Arc<Self>, client: Client<Store>, batch: Arc<Batch>) {
        // The callers that were woken together with the first run before this goes on.
        tokio::task::yield_now().await;
        let Some(Calls { requests, mut callers }) = lock(&batch.calls).take() else { return };
        let result = {
            let abandoned = async {
                for caller in &mut callers {
                    caller.closed().await;
                }
            };
            match select(pin!(abandoned), Box::pin(self.call(&client, Packed(requests.into())))).await {
                Either::Left(_) => return,
                Either::Right((result, _)) => result,
            }
        };
        let mut replies = result.map(Packed::items);
        for caller in callers {
            let answer = replies.as_mut().map(Iterator::next).map_err(|error| error.clone()).transpose();
            if answer.is_none() {
                self.skipped.store(SKIPPED_CALLS, Relaxed);
            }
            let _ = caller.send(answer);
        }
    }

    /// The calls after the last reply were not done.
    async fn call(&self, client: &Client<Store>, requests: Packed) -> Result<Packed, Error> {
        let result = match self.kind {
            Kind::Gets => client.query(StoreQuery(Query::Batch(requests))).await,
            Kind::Puts => client.propose(StoreCommand(Command::Batch(requests))).await,
        };
        match result {
            Ok(StoreReply(Reply::Batch(replies))) => Ok(replies),
            // The cluster may go back to release 0.1.2, or has a low limit for commands.
            Ok(StoreReply(Reply::Refused(_)))
            | Err(ClientError::VersionRequired(_) | ClientError::Codec(_) | ClientError::TooLarge(_)) => {
                Ok(Packed::default())
            }
            Ok(StoreReply(other)) => Err(unexpected(&other)),
            // The store may have refused any of its puts.
            Err(ClientError::ResponseLost(cause)) => Err(ClientError::Indeterminate(cause).into()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Calls {
    fn push(&mut self, request: &[u8], caller: oneshot::Sender<Answer>) {
        wire::write_bytes(request, &mut self.requests);
        self.callers.push(caller);
    }
}

impl InFlight<'_> {
    /// Returns `None` if the call was not done, and must be made alone.
    pub(crate) async fn join(
        &self,
        client: &Client<Store>,
        write_request: impl FnOnce(&mut Vec<u8>),
    ) -> Option<Result<Reply, Error>> {
        let batcher = self.batcher;
        if !self.may_join
            || batcher.skipped.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
        {
            return None;
        }
        let (caller, answer) = oneshot::channel();
        batcher.push(client, &wire::encode_with(write_request), caller);
        let failed = |cause: String| match batcher.kind {
            Kind::Gets => Error::from(ClientError::Unavailable(cause)),
            Kind::Puts => Error::from(ClientError::Indeterminate(cause)),
        };
        let reply =
            answer.await.unwrap_or_else(|_| Some(Err(failed("the runtime has shut down".to_owned()))))?;
        // A value that the caller keeps must not keep the other replies.
        let own =
            |reply: Bytes| if batcher.kind == Kind::Gets { Bytes::copy_from_slice(&reply) } else { reply };
        let reply =
            reply.and_then(|it| wire::decode(own(it)).map_err(|error| failed(format!("the reply: {error}"))));
        Some(reply.map(StoreReply).and_then(accepted))
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.batcher.in_flight.fetch_sub(1, Relaxed);
    }
}

impl fmt::Debug for Batcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batcher").field("in_flight", &self.in_flight).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The replies to this many puts fit the 512 bytes that a session never drops. Replicas replay their logs with it, so it cannot change.
pub(crate) const CALLS_MAX: usize = 32;
const SKIPPED_CALLS: usize = 4096;
