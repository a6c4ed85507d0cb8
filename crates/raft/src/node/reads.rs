//! The read levels of a [`Node`].

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::PoisonError;

use quorate_driver::Error as DriverError;
use tokio::sync::oneshot;

use super::Node;
use crate::engine::ReadLevel;
use crate::node::driver::{ReadJob, Request};
use crate::types::error::ReadError;
use crate::types::read_token::ReadToken;
use crate::types::state_machine::StateMachine;

impl<S: StateMachine> Node<S> {
    /// Runs a linearizable read: the closure sees each command acknowledged on any node before this call.
    ///
    /// It costs one round of heartbeats, shared with concurrent reads, and no disk write. The closure runs on
    /// the state machine's task, so keep it short. A panic in it resumes in the caller. See the
    /// [example](Node).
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
        self.look(|job| Request::Read(ReadLevel::Linearizable, job), read).await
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
        self.look(|job| Request::Read(ReadLevel::Lease, job), read).await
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
        let seen = self.look(|job| Request::Read(level, job), read).await?;
        *token = self.read_token();
        Ok(seen)
    }

    /// A token that covers each proposal and read that this node has answered since it started. Take it after
    /// a write, for [`sequential_read`](Node::sequential_read) on any node. It does not wait, and works after
    /// the node has stopped.
    pub fn read_token(&self) -> ReadToken {
        *self.0.token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads this node's state, which may be arbitrarily stale. It sends no message and needs no leader.
    ///
    /// # Cancel safety
    ///
    /// As for [`read`](Node::read).
    ///
    /// # Errors
    ///
    /// [`ReadError::Overloaded`], [`ReadError::Quarantined`] or [`ReadError::Stopped`].
    #[doc(alias = "stale read")]
    pub async fn local<R: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        self.look(Request::Local, read).await
    }

    async fn look<R: Send + 'static>(
        &self,
        request: impl FnOnce(ReadJob<S>) -> Request<S>,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        let permit = self.0.reads.acquire().ok_or(ReadError::Overloaded)?;
        let (sender, answer) = oneshot::channel();
        let job: ReadJob<S> = Box::new(move |state| {
            let seen = match state {
                Ok(state) => Ok(catch_unwind(AssertUnwindSafe(|| read(state)))),
                Err(error) => {
                    let _ = catch_unwind(AssertUnwindSafe(|| drop(read)));
                    Err(error)
                }
            };
            drop(permit);
            // If the caller is gone, the result is dropped here. A panic in its destructor must not stop the
            // node.
            let _ = catch_unwind(AssertUnwindSafe(|| sender.send(seen)));
        });
        self.0.driver.send(request(job)).map_err(|error| match error {
            DriverError::Full { .. } => ReadError::Overloaded,
            _ => ReadError::Stopped,
        })?;
        match answer.await {
            Ok(Ok(Ok(seen))) => Ok(seen),
            Ok(Ok(Err(panic))) => resume_unwind(panic),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(ReadError::Stopped),
        }
    }
}
