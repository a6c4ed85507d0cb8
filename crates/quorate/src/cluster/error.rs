//! The error of a cluster's calls.

use std::path::PathBuf;

use quorate_core::{InvalidConfig, Outcome};
use quorate_driver::handle::Stop;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a [`Cluster`](super::Cluster), one of its services or a [`Client`](super::Client) did not start, or has stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument is missing or invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// A config file cannot be read, or is not TOML.
    #[error("cannot load {}: {source}", path.display())]
    #[non_exhaustive]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: BoxError,
    },
    /// The log, the transport, a service or another part did not start.
    #[error("cannot start {part}: {source}")]
    #[non_exhaustive]
    Start {
        /// The part, such as ``"the service `kv`"``.
        part: String,
        /// The part's own error.
        source: BoxError,
    },
    /// A service has stopped, and with it the node.
    #[error("the service `{service}` has stopped: {source}")]
    #[non_exhaustive]
    Service {
        /// The service's name.
        service: String,
        /// Its reason.
        source: Stop,
    },
    /// The node has stopped.
    #[error(transparent)]
    Stopped(Stop),
    /// The node was told to stop, so it does not become ready and starts no job.
    #[error("the node was told to stop before it had finished starting")]
    Stopping,
    /// The node has stopped, but the application had to be cancelled.
    #[error("the application was cancelled, because {reason}")]
    #[non_exhaustive]
    NotDrained {
        /// What has ended the wait for it: `stop_timeout`, or a second signal.
        reason: String,
    },
    /// The list of members is not available.
    #[error("cannot list the members: {source}")]
    #[non_exhaustive]
    Members {
        /// The cause.
        source: BoxError,
    },
}

impl Error {
    /// Always [`Outcome::NotDone`]: none of these calls changes replicated data.
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }

    pub(super) fn start(part: impl Into<String>, source: impl Into<BoxError>) -> Self {
        Self::Start { part: part.into(), source: source.into() }
    }
}

quorate_core::impl_has_outcome!(Error);
