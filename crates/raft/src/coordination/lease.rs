//! The holder's handle of a lock. The task in `claim` does the renewing and the releasing.

use quorate_driver::simulation;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use super::limits::RELEASE_WAIT;
use super::{Coordinator, LockError};
use crate::ProposeError;

/// A held lock or a won election. A background task renews it, and dropping it releases it.
///
/// Do the protected work in a `select!` with [`lost`](Self::lost), and pass the [`token`](Self::token) to the
/// resource that the lock protects.
#[doc(alias("LockGuard", "Leadership"))]
#[derive(Debug)]
#[must_use = "dropping the lease releases it"]
pub struct Lease {
    pub(super) token: u64,
    /// Until when the lease is certain. The channel closes when renewals end.
    pub(super) valid_until: watch::Receiver<Instant>,
    pub(super) interest: Interest,
    pub(super) task: JoinHandle<Result<(), LockError>>,
}

impl Lease {
    /// The fencing token, which is larger than that of any earlier holder.
    ///
    /// A holder can be paused between checking its lease and acting. To be safe from that, have the resource
    /// reject a token below the largest that it has seen.
    #[doc(alias("fencing token", "epoch"))]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether the lease is certainly held. Once false, it stays false. It sends no message.
    pub fn is_held(&self) -> bool {
        // The borrow keeps a renewal from extending a deadline that this call finds passed.
        let valid_until = self.valid_until.borrow();
        Instant::now() < *valid_until && self.valid_until.has_changed().is_ok()
    }

    /// Returns when the lease may be lost, at least a fifth of its `ttl` before anyone else can get the lock.
    ///
    /// Stop the work, and then drop the lease. It is not renewed again.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn lost(&self) {
        let mut valid_until = self.valid_until.clone();
        while self.is_held() {
            let deadline = *valid_until.borrow_and_update();
            let _ = timeout_at(deadline, simulation::in_order(valid_until.changed())).await;
        }
    }

    /// Releases the lock, and waits until that is committed.
    ///
    /// # Cancel safety
    ///
    /// The release continues if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`LockError::Propose`] if the node has stopped, or no quorum answered within 5 s or the `ttl`,
    /// whichever is shorter. The release continues in the background for one `ttl`, by which the lease has
    /// expired anyway.
    #[doc(alias = "unlock")]
    pub async fn release(self) -> Result<(), LockError> {
        drop(self.interest);
        let released = timeout(RELEASE_WAIT, self.task).await.map_err(|_| ProposeError::TimedOut)?;
        released.unwrap_or(Err(ProposeError::Stopped.into()))
    }

    /// Gives up the leadership of an election. It is the same as [`release`](Self::release).
    ///
    /// # Errors
    ///
    /// As for [`release`](Self::release).
    pub async fn resign(self) -> Result<(), LockError> {
        self.release().await
    }
}

/// The caller's side of a claim. Dropping it makes the claim's task release the claim.
#[derive(Debug)]
pub(super) struct Interest {
    coordinator: Option<Coordinator>,
    release: Option<oneshot::Sender<Releasing>>,
}

/// Delays [`Coordinator::shutdown`] while it exists.
pub(super) type Releasing = Option<watch::Receiver<()>>;

impl Interest {
    pub(super) fn new(coordinator: Option<Coordinator>) -> (Self, oneshot::Receiver<Releasing>) {
        let (release, dropped) = oneshot::channel();
        (Self { coordinator, release: Some(release) }, dropped)
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        if let Some(release) = self.release.take() {
            let _ = release.send(self.coordinator.as_ref().map(|member| member.0.releasing.subscribe()));
        }
    }
}
