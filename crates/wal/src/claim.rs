use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An in-process lock guard: one log's exclusive use of a disk, released on drop.
///
/// Two logs on clones of one disk would overwrite each other, so [`Disk::claim`](crate::disk::Disk::claim) grants
/// one claim at a time.
#[derive(Debug, Default)]
#[doc(alias = "lock")]
pub struct Claim {
    taken: Option<Arc<AtomicBool>>,
}

impl Claim {
    /// A claim that locks nothing, for a disk that is not shared with a second log.
    pub fn unguarded() -> Self {
        Self::default()
    }

    /// Sets a flag that all clones of a disk share, and clears it when the claim drops.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if another claim has set it.
    pub fn take(flag: &Arc<AtomicBool>) -> io::Result<Self> {
        if flag.swap(true, Ordering::AcqRel) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Self { taken: Some(Arc::clone(flag)) })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(flag) = &self.taken {
            flag.store(false, Ordering::Release);
        }
    }
}

/// Whether the log has stopped after an I/O error. Shared by its writers: after a failed sync, no later sync
/// can be trusted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ended(Arc<AtomicBool>);

impl Ended {
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Release);
    }
}
