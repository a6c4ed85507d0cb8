//! The read levels of a [`Node`].

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::PoisonError;

use futures_util::FutureExt;
use quorate_driver::Error as DriverError;
use tokio::sync::oneshot;

use super::proposals::answer;
use super::read_clock::Applied;
use super::{AnyNode, Node};
use crate::engine::{Proposal, ReadLevel};
use crate::node::driver::{ReadJob, Request};
use crate::types::error::{ProposeError, ReadError};
use crate::types::read_token::ReadToken;
use crate::types::session_id::SessionId;
use crate::types::state_machine::{QueryContext, StateMachine};

/// # Reads
impl<S: StateMachine> Node<S> {
    /// Runs a linearizable read: the closure sees each command acknowledged on any node before this call.
    ///
    /// It costs one round of heartbeats, shared with concurrent reads, and no disk write. The closure runs on
    /// the state machine's task, so keep it short. A panic in it resumes in the caller.
    ///
    /// ```
    #[doc = include_str!("doctest_counter.txt")]
    /// use quorate_raft::{Node, ReadError};
    ///
    /// async fn total(node: &Node<Counter>) -> Result<u64, ReadError> {
    ///     node.read(|counter| counter.total).await
    /// }
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the closure may still run.
    ///
    /// # Errors
    ///
    /// [`ReadError`]. Retrying is safe.
    #[doc(alias("linearizable read", "ReadIndex"))]
    pub async fn read<R: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        self.any.read(Some(ReadLevel::Linearizable), erased(read)).await
    }

    /// Runs a lease read: linearizable while each clock keeps to its
    /// [`lease_drift_ppm`](crate::Config::lease_drift_ppm).
    ///
    /// On a leader that holds a lease it sends no message. On another node it costs one round trip to the
    /// leader. Without a lease it runs as [`read`](Node::read) does.
    ///
    /// # Cancel safety
    ///
    /// As for [`read`](Node::read).
    ///
    /// # Errors
    ///
    /// As for [`read`](Node::read).
    #[doc(alias("leader lease", "LeaseRead"))]
    pub async fn lease_read<R: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        self.any.read(Some(ReadLevel::Lease), erased(read)).await
    }

    /// Runs a sequentially consistent read: the closure sees all that `token` covers. On success the token
    /// advances to cover this read, so its holder never sees an older state, on any node.
    ///
    /// It waits for this node to catch up with the token. It sends no message and needs no leader, so it can
    /// miss other clients' writes.
    ///
    /// ```
    /// use quorate_raft::session::ReadToken;
    /// use quorate_raft::{Node, StateMachine};
    ///
    /// async fn write_here_read_there<S: StateMachine>(
    ///     [here, there]: [Node<S>; 2],
    ///     command: S::Command,
    /// ) -> Result<(), Box<dyn std::error::Error>> {
    ///     here.propose(command).await?;
    ///     let cookie = here.read_token().to_string();
    ///
    ///     let mut token: ReadToken = cookie.parse()?;
    ///     there.sequential_read(&mut token, |_state| { /* has the command applied */ }).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the closure may still run, and the token is unchanged.
    ///
    /// # Errors
    ///
    /// [`ReadError::ForeignToken`] for another cluster's token, and [`ReadError::TimedOut`] if this node does
    /// not catch up within `read_timeout`. Otherwise as for [`read`](Node::read).
    #[doc(alias("session consistency", "read your writes", "monotonic reads", "follower read"))]
    pub async fn sequential_read<R: Send + 'static>(
        &self,
        token: &mut ReadToken,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        let level = ReadLevel::Sequential(*token);
        let seen = self.any.read(Some(level), erased(read)).await?;
        *token = self.read_token();
        Ok(seen)
    }

    /// A token that covers each proposal and read that this node has answered since it started. Take it after
    /// a write, for [`sequential_read`](Node::sequential_read) on any node. It does not wait, and works after
    /// the node has stopped.
    pub fn read_token(&self) -> ReadToken {
        self.any.read_token()
    }

    /// Reads this node's state, which may be arbitrarily stale. It sends no message and needs no leader.
    ///
    /// ```
    #[doc = include_str!("doctest_counter.txt")]
    /// use quorate_raft::{Node, ReadError};
    ///
    /// /// For a dashboard, which should also work without a majority.
    /// async fn recent_total(node: &Node<Counter>) -> Result<u64, ReadError> {
    ///     node.local(|counter| counter.total).await
    /// }
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// As for [`read`](Node::read).
    ///
    /// # Errors
    ///
    /// [`ReadError::Overloaded`], [`ReadError::Quarantined`], [`ReadError::Disputed`] or
    /// [`ReadError::Stopped`].
    #[doc(alias = "stale read")]
    pub async fn local<R: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        self.any.read(None, erased(read)).await
    }

    /// For an operator: reads this node's state as [`local`](Node::local) does, but also in a
    /// [dispute](crate::manual::repair#disputes). Use it to choose the replica to
    /// [keep](Node::keep_replica), and not to answer users.
    ///
    /// # Cancel safety
    ///
    /// As for [`read`](Node::read).
    ///
    /// # Errors
    ///
    /// [`ReadError::Overloaded`], [`ReadError::Quarantined`] or [`ReadError::Stopped`].
    pub async fn inspect<R: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        let read = erased(read);
        self.any.read_once(ReadKind::Inspection, move |state: &dyn Any, _: &QueryContext| read(state)).await
    }

    /// For the backups of `quorate-sharded` only. Waits until this node has applied each command that was
    /// acknowledged before the call, also in a dispute.
    #[doc(hidden)]
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        self.any.read_barrier().await
    }

    /// Runs a linearizable read that can depend on the [time](QueryContext::time), such as a check for
    /// expiry.
    ///
    /// ```
    /// use std::time::SystemTime;
    ///
    /// use quorate_raft::{Node, ReadError, StateMachine};
    ///
    /// async fn has_passed(
    ///     node: &Node<impl StateMachine>,
    ///     expiry: SystemTime,
    /// ) -> Result<bool, ReadError> {
    ///     node.read_with_context(move |_state, context| context.time() >= expiry).await
    /// }
    /// ```
    ///
    /// If the closure asks for the time and that is out of date, the node commits an entry with the leader's
    /// time and runs a clone of the closure. Otherwise the call costs the same as [`read`](Node::read).
    ///
    /// # Cancel safety
    ///
    /// As for [`read`](Node::read).
    ///
    /// # Errors
    ///
    /// As for [`read`](Node::read).
    pub async fn read_with_context<R: Send + 'static>(
        &self,
        read: impl FnOnce(&S, &QueryContext) -> R + Clone + Send + 'static,
    ) -> Result<R, ReadError> {
        let read = move |state: &dyn Any, context: &QueryContext| read(downcast(state), context);
        self.any.read_with_context(Some(ReadLevel::Linearizable), read).await
    }
}

impl AnyNode {
    pub(crate) fn read_token(&self) -> ReadToken {
        *self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until this node has applied each command that was acknowledged before the call. It reads
    /// no state, so it also works in a dispute.
    pub(super) async fn read_barrier(&self) -> Result<(), ReadError> {
        self.read(Some(ReadLevel::Administrative), |_| ()).await
    }

    /// Runs `read` on the state machine's task. Without a `level`, the state may be arbitrarily stale.
    pub(crate) fn read<R: Send + 'static, F: FnOnce(&dyn Any) -> R + Send + 'static>(
        &self,
        level: Option<ReadLevel>,
        read: F,
    ) -> impl Future<Output = Result<R, ReadError>> + use<R, F> {
        self.read_once(level.into(), move |state: &dyn Any, _: &QueryContext| read(state))
    }

    /// Like [`Self::read`]. A read that asks the leader runs again if it has used a time that is out of date.
    pub(crate) async fn read_with_context<R: Send + 'static>(
        &self,
        level: Option<ReadLevel>,
        read: impl FnOnce(&dyn Any, &QueryContext) -> R + Clone + Send + 'static,
    ) -> Result<R, ReadError> {
        let asks_leader = matches!(level, Some(ReadLevel::Linearizable | ReadLevel::Lease));
        if !asks_leader || self.read_clock.is_current() {
            return self.read_once(level.into(), read).await;
        }
        let first = read.clone();
        let unless_time_is_used = move |state: &dyn Any, context: &QueryContext| {
            let seen = first(state, context);
            (!context.is_time_used()).then_some(seen)
        };
        if let Some(seen) = self.read_once(level.into(), unless_time_is_used).await? {
            return Ok(seen);
        }
        // Boxed, to keep the future of the other reads small.
        Box::pin(self.advance_clock()).await?;
        self.read_once(level.into(), read).await
    }

    /// Sends the read at once, and returns a future of its result.
    fn read_once<R: Send + 'static, F: FnOnce(&dyn Any, &QueryContext) -> R + Send + 'static>(
        &self,
        kind: ReadKind,
        read: F,
    ) -> impl Future<Output = Result<R, ReadError>> + use<R, F> {
        let answer = self.reads.acquire().ok_or(ReadError::Overloaded).and_then(|permit| {
            let (sender, answer) = oneshot::channel();
            let job: ReadJob = Box::new(move |state| {
                let seen = match state {
                    Ok((state, context)) => Ok(catch_unwind(AssertUnwindSafe(|| read(state, &context)))),
                    Err(error) => {
                        discard(Box::new(read));
                        Err(error)
                    }
                };
                drop(permit);
                deliver(sender, seen);
            });
            self.send_read(kind, job)?;
            Ok(answer)
        });
        receive(answer)
    }

    fn send_read(&self, kind: ReadKind, job: ReadJob) -> Result<(), ReadError> {
        let request = match kind {
            ReadKind::AtLevel(level) => Request::Read(level, job),
            ReadKind::Local => Request::Local(job),
            ReadKind::Inspection => Request::Inspect(job),
        };
        self.driver.send(request).map_err(|error| match error {
            DriverError::Full { .. } => ReadError::Overloaded,
            _ => ReadError::Stopped,
        })
    }
}

#[derive(Clone, Copy)]
enum ReadKind {
    AtLevel(ReadLevel),
    Local,
    Inspection,
}

impl AnyNode {
    /// Returns once this node has applied an entry with the leader's current time.
    async fn advance_clock(&self) -> Result<(), ReadError> {
        self.read_clock.join_or(|| self.propose_tick()).await
    }

    fn propose_tick(&self) -> Applied {
        // Closing a session that does not exist changes only the clocks.
        let pending = self.enqueue(Proposal::CloseSession(SessionId::from(0)).into(), None);
        let applied = async move {
            match answer(pending).await {
                Ok(_) => Ok(()),
                Err(ProposeError::Overloaded(_)) => Err(ReadError::Overloaded),
                Err(ProposeError::Quarantined) => Err(ReadError::Quarantined),
                Err(ProposeError::Disputed) => Err(ReadError::Disputed),
                Err(ProposeError::NotRunning | ProposeError::Stopped) => Err(ReadError::Stopped),
                Err(_) => Err(ReadError::TimedOut),
            }
        };
        applied.boxed().shared()
    }
}

impl From<Option<ReadLevel>> for ReadKind {
    fn from(level: Option<ReadLevel>) -> Self {
        level.map_or(Self::Local, Self::AtLevel)
    }
}

/// The result of a read's closure, or its panic, or why it did not run.
type ReadResult<R> = Result<std::thread::Result<R>, ReadError>;

/// The state machine behind the argument of a read.
pub(crate) fn downcast<S: StateMachine>(state: &dyn Any) -> &S {
    state.downcast_ref().expect("a `Node<S>` runs an `S`")
}

fn erased<S: StateMachine, R>(read: impl FnOnce(&S) -> R) -> impl FnOnce(&dyn Any) -> R {
    |state| read(downcast(state))
}

/// Drops a closure that did not run. A panic in its destructor must not stop the node.
fn discard(read: Box<dyn Send>) {
    let _ = catch_unwind(AssertUnwindSafe(|| drop(read)));
}

/// If the caller is gone, the result is dropped here. A panic in its destructor must not stop the node.
fn deliver<R>(sender: oneshot::Sender<ReadResult<R>>, seen: ReadResult<R>) {
    let _ = catch_unwind(AssertUnwindSafe(|| drop(sender.send(seen))));
}

async fn receive<R>(answer: Result<oneshot::Receiver<ReadResult<R>>, ReadError>) -> Result<R, ReadError> {
    match answer?.await {
        Ok(Ok(Ok(seen))) => Ok(seen),
        Ok(Ok(Err(panic))) => resume_unwind(panic),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(ReadError::Stopped),
    }
}
