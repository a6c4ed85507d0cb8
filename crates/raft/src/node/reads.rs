//! The read levels of a [`Node`].

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use quorate_driver::Error as DriverError;
use tokio::sync::oneshot;

use super::Node;
use crate::driver::{ReadJob, Request};
use crate::error::ReadError;
use crate::state_machine::StateMachine;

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
        self.look(Request::Read, read).await
    }

    /// Reads this node's state, which may be arbitrarily stale. It sends no message and needs no leader.
    ///
    /// # Cancel safety
    ///
    /// As for [`read`](Node::read).
    ///
    /// # Errors
    ///
    /// [`ReadError::Overloaded`] or [`ReadError::Stopped`].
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
        let permit = self.0.reads.acquire(1).ok_or(ReadError::Overloaded)?;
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
