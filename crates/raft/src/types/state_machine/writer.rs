//! A view of a state machine that is serialized in the background.

use std::{fmt, io};

use bytes::Bytes;
use quorate_core::schema::Author;

/// A point-in-time view of a state machine. It is serialized on another thread while commands are applied.
///
/// ```
/// use std::sync::Arc;
/// use quorate_raft::state_machine::SnapshotWriter;
///
/// let pages: Vec<Arc<[u8]>> = vec![Arc::from(&b"first"[..]), Arc::from(&b"second"[..])];
/// let view = pages.clone(); // copies no page
/// let writer =
///     SnapshotWriter::new(move |out| view.iter().try_for_each(|page| out.write_all(page)));
/// assert_eq!(writer.into_bytes()?, "firstsecond");
/// # Ok::<(), std::io::Error>(())
/// ```
#[doc(alias("streaming snapshot", "FSMSnapshot"))]
pub struct SnapshotWriter {
    source: Source,
    author: Option<Box<Author>>,
}

type Serialize = Box<dyn FnOnce(&mut dyn io::Write) -> io::Result<()> + Send>;

enum Source {
    Bytes(Bytes),
    Stream(Serialize),
}

impl SnapshotWriter {
    /// Wraps a function that writes the view. The output is buffered.
    ///
    /// Return the output's errors. Any error stops the node.
    pub fn new(write: impl FnOnce(&mut dyn io::Write) -> io::Result<()> + Send + 'static) -> Self {
        Self { source: Source::Stream(Box::new(write)), author: None }
    }

    /// Serializes the view into memory.
    ///
    /// # Errors
    ///
    /// The function's error.
    pub fn into_bytes(self) -> io::Result<Bytes> {
        match self.source {
            Source::Bytes(bytes) => Ok(bytes),
            Source::Stream(write) => {
                let mut bytes = Vec::new();
                write(&mut bytes).map(|()| bytes.into())
            }
        }
    }

    /// The program that encoded a serde state.
    #[doc(hidden)]
    pub fn author(&self) -> Option<&Author> {
        self.author.as_deref()
    }

    #[cfg(feature = "typed")]
    pub(crate) fn written_by(self, author: Author) -> Self {
        Self { author: Some(Box::new(author)), ..self }
    }

    /// The snapshot, if it is already serialized.
    pub(crate) fn serialized(&self) -> Option<&Bytes> {
        match &self.source {
            Source::Bytes(bytes) => Some(bytes),
            Source::Stream(_) => None,
        }
    }

    pub(crate) fn write_to(self, out: &mut dyn io::Write) -> io::Result<()> {
        match self.source {
            Source::Bytes(bytes) => out.write_all(&bytes),
            Source::Stream(write) => write(out),
        }
    }
}

/// Wraps a snapshot that is already serialized.
impl From<Bytes> for SnapshotWriter {
    fn from(bytes: Bytes) -> Self {
        Self { source: Source::Bytes(bytes), author: None }
    }
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SnapshotWriter")
    }
}

/// The error of a writer whose state is intact but has no encoding. The node keeps its log and runs on.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[cfg_attr(not(feature = "typed"), allow(dead_code))]
pub(crate) struct Unencodable(pub(crate) String);
