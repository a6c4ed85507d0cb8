//! One batch, which any of its callers drives. `futures::Shared` would lose a wake-up if the caller that is
//! polling it is then dropped.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_raft::client::{Client, ClientError, Consistency, runtime_id};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::{unconstrained, yield_now};
use tokio::time::Instant;

use super::{BATCH_BYTES_MAX, Kind, lock};
use crate::types::message::{
    BATCH_CALLS_MAX, Command, Query, Reply, StoreCommand, StoreQuery, StoreReply, unexpected,
};
use crate::types::wire::{self, Packed};
use crate::{Error, Store};

pub(super) struct Batch {
    kind: Kind,
    /// The runtime that has the batch's timers and tasks. A caller on another runtime may not join.
    runtime: Option<Handle>,
    /// Its first call's deadline. A batch that is still open at this time is never sent.
    deadline: Instant,
    is_sent: AtomicBool,
    callers: AtomicUsize,
    stage: Mutex<Stage>,
    signal: Arc<Signal>,
}

enum Stage {
    Open {
        client: Client<Store>,
        requests: Vec<u8>,
        count: usize,
    },
    Sending(BoxFuture<'static, Result<Packed, Error>>),
    /// The encoded replies. The calls after the last were not done.
    Done(Result<Vec<Bytes>, Error>),
}

/// Wakes all who wait for a batch.
struct Signal {
    needs_poll: AtomicBool,
    waiters: Notify,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.needs_poll.store(true, SeqCst);
        self.waiters.notify_waiters();
    }
}

impl Batch {
    /// Opens a batch with its first request, which has position 0.
    pub(super) fn new(kind: Kind, client: Client<Store>, request: &[u8]) -> Self {
        // Later requests often have about the size of the first.
        let mut requests = Vec::with_capacity(BATCH_BYTES_MAX.min((request.len() + 2) * BATCH_CALLS_MAX));
        wire::write_bytes(request, &mut requests);
        let deadline = client.deadline();
        let stage = Stage::Open { client, requests, count: 1 };
        let signal = Signal { needs_poll: true.into(), waiters: Notify::new() };
        Self {
            kind,
            runtime: Handle::try_current().ok(),
            deadline,
            is_sent: false.into(),
            callers: 1.into(),
            stage: stage.into(),
            signal: signal.into(),
        }
    }

    /// Returns the caller's position, if the batch takes it.
    pub(super) fn join(&self, request: &[u8]) -> Option<usize> {
        let Stage::Open { requests, count, .. } = &mut *lock(&self.stage) else { return None };
        let fits = *count < BATCH_CALLS_MAX && requests.len() + 2 + request.len() <= BATCH_BYTES_MAX;
        // Its last caller may have left, and be about to stop it.
        let add = |callers| (callers > 0 && fits && self.is_local()).then_some(callers + 1);
        self.callers.fetch_update(SeqCst, SeqCst, add).ok()?;
        wire::write_bytes(request, requests);
        *count += 1;
        Some(*count - 1)
    }

    /// Takes a cancelled call out. A put that was not sent is never sent, and the others go on alone.
    ///
    /// A renewal is cancelled when its server is silent. Only ending the request makes the client leave that
    /// server, so the batch's other renewals then go on alone too.
    pub(super) fn leave(&self) {
        let is_last = self.callers.fetch_sub(1, SeqCst) == 1;
        if is_last || self.kind == Kind::Renewals {
            self.stop();
        } else if self.kind == Kind::Puts {
            let mut stage = lock(&self.stage);
            if matches!(*stage, Stage::Open { .. }) {
                self.finish(&mut stage, Ok(Vec::new()));
            }
        }
    }

    pub(super) fn is_local(&self) -> bool {
        self.runtime.as_ref().map(Handle::id) == runtime_id()
    }

    pub(super) fn is_sent(&self) -> bool {
        self.is_sent.load(SeqCst)
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(*lock(&self.stage), Stage::Done(_))
    }

    /// Ends the batch and its retries. A sent put then has an unknown outcome, and any other call can be
    /// made again.
    pub(super) fn stop(&self) {
        let mut stage = lock(&self.stage);
        let replies = match *stage {
            Stage::Sending(_) if self.kind == Kind::Puts => Err(ClientError::Indeterminate(
                "the call's batch was stopped, because it held up later writes".to_owned(),
            )
            .into()),
            Stage::Open { .. } | Stage::Sending(_) => Ok(Vec::new()),
            Stage::Done(_) => return,
        };
        self.finish(&mut stage, replies);
    }

    /// Waits for the end of the batch. Returns the reply at `position`, or `None` if that call was not done.
    pub(super) async fn reply(&self, position: usize, drives: bool) -> Option<Result<Bytes, Error>> {
        loop {
            let woken = self.signal.waiters.notified();
            {
                let mut stage = lock(&self.stage);
                if matches!(*stage, Stage::Open { .. })
                    && (!self.is_local() || Instant::now() >= self.deadline)
                {
                    // Its runtime may be idle, or its first call abandoned. So all its calls go alone.
                    self.finish(&mut stage, Ok(Vec::new()));
                } else if drives && self.signal.needs_poll.swap(false, SeqCst) {
                    self.advance(&mut stage);
                }
                if let Stage::Done(replies) = &*stage {
                    return match replies {
                        Ok(replies) => replies.get(position).cloned().map(Ok),
                        Err(error) => Some(Err(error.clone())),
                    };
                }
            }
            // A future that wakes itself expects a return to the scheduler.
            if drives && self.signal.needs_poll.load(SeqCst) { yield_now().await } else { woken.await }
        }
    }

    /// Sends the batch if it is still open, and polls the request once.
    fn advance(&self, stage: &mut Stage) {
        if let Stage::Open { client, requests, .. } = stage {
            let requests = Packed(std::mem::take(requests).into());
            let sending = send(self.kind, client.clone(), requests);
            let panicked = |_| {
                Err(ClientError::Indeterminate("a panic occurred while the call's batch was sent".to_owned())
                    .into())
            };
            // Tokio defers the wake-up of a task whose budget is spent, and drops that if `block_on` returns.
            let sending = AssertUnwindSafe(unconstrained(sending)).catch_unwind();
            let replies = sending.map(move |result| result.unwrap_or_else(panicked)).boxed();
            *stage = Stage::Sending(replies);
            self.is_sent.store(true, SeqCst);
        }
        let Stage::Sending(sending) = stage else { return };
        let _entered = self.runtime.as_ref().map(Handle::enter);
        let waker = Waker::from(Arc::clone(&self.signal));
        if let Poll::Ready(replies) = sending.poll_unpin(&mut Context::from_waker(&waker)) {
            self.finish(stage, replies.map(|replies| replies.items().collect()));
        }
    }

    fn finish(&self, stage: &mut Stage, replies: Result<Vec<Bytes>, Error>) {
        *stage = Stage::Done(replies);
        self.signal.waiters.notify_waiters();
    }
}

pub(super) async fn request(
    kind: Kind,
    client: &Client<Store>,
    requests: Packed,
) -> Result<StoreReply, ClientError> {
    match kind {
        Kind::Gets if client.is_local() => {
            client.query_locally(Consistency::Linearizable, StoreQuery(Query::Batch(requests))).await
        }
        Kind::Gets => client.query(StoreQuery(Query::Batch(requests))).await,
        Kind::Puts => client.propose(StoreCommand(Command::Batch(requests))).await,
        Kind::Renewals => client.propose_urgent_hedged(StoreCommand(Command::RenewEach(requests))).await,
    }
}

async fn send(kind: Kind, client: Client<Store>, requests: Packed) -> Result<Packed, Error> {
    match request(kind, &client, requests).await {
        Ok(StoreReply(Reply::Batch(replies))) => Ok(replies),
        // This server is damaged, has a lower limit, or is of a cluster that was restored from an older
        // backup.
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
