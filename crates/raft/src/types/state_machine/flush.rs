//! A durable write of an on-disk state machine that applies do not wait for.

use std::{fmt, io};

/// A write of a [`DiskStateMachine`](super::DiskStateMachine) that runs in the background, from
/// [`start_flush`](super::DiskStateMachine::start_flush).
///
/// ```
/// use std::io;
/// use quorate_raft::state_machine::Flush;
///
/// fn sync_in_background(file: &std::fs::File) -> io::Result<Flush> {
///     let file = file.try_clone()?;
///     Ok(Flush::new(move || file.sync_data()))
/// }
/// ```
#[must_use = "the write is durable only after `wait`"]
pub struct Flush(Option<Box<dyn FnOnce() -> io::Result<()> + Send>>);

impl Flush {
    /// Wraps a function that returns once the write is durable. The node calls it on a thread that may block,
    /// while it applies further commands. An error counts as one of `commit` does.
    pub fn new(wait: impl FnOnce() -> io::Result<()> + Send + 'static) -> Self {
        Self(Some(Box::new(wait)))
    }

    /// A flush whose write is already durable.
    pub fn done() -> Self {
        Self(None)
    }

    /// Blocks until the write is durable.
    ///
    /// # Errors
    ///
    /// The write's error.
    pub fn wait(self) -> io::Result<()> {
        self.0.map_or(Ok(()), |wait| wait())
    }

    #[cfg(feature = "driver")]
    pub(crate) fn is_done(&self) -> bool {
        self.0.is_none()
    }
}

impl fmt::Debug for Flush {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flush").field("is_done", &self.0.is_none()).finish()
    }
}
