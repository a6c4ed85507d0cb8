//! The error of a cluster's calls.

use std::path::PathBuf;

use quorate_core::internal::with_sources;
use quorate_core::{InvalidConfig, NodeId, Outcome};
use quorate_driver::handle::Stop;
use quorate_driver::init::InitError;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Why a [`Cluster`](super::Cluster), one of its services or a [`Client`](super::Client) did not start, or
/// has stopped.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument is missing or invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// A config file cannot be read, or is not TOML.
    #[error("cannot load {}: {}", path.display(), with_sources(.source.as_ref()))]
    #[non_exhaustive]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        r#source: BoxError,
    },
    /// The log, the transport, a service or another part did not start.
    #[error("cannot start {part}: {}", with_sources(.source.as_ref()))]
    #[non_exhaustive]
    Start {
        /// The part, such as ``"the service `kv`"``.
        part: String,
        /// The part's own error.
        r#source: BoxError,
    },
    /// A service has stopped, and with it the node.
    #[error("the service `{service}` has stopped: {}", with_sources(.source))]
    #[non_exhaustive]
    Service {
        /// The service's name.
        service: String,
        /// Its reason.
        r#source: Stop,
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
    /// [`init`](super::Cluster::init) has not created all services.
    #[error(transparent)]
    Init(#[from] InitError),
    /// The list of members is not available.
    #[error("cannot list the members: {}", with_sources(.source.as_ref()))]
    #[non_exhaustive]
    Members {
        /// The cause.
        r#source: BoxError,
    },
    /// A service could not do its part of an operator's task, such as a backup.
    #[error("cannot {task} the service `{service}`: {}", with_sources(.source.as_ref()))]
    #[non_exhaustive]
    Task {
        /// What the service was asked to do, such as `"verify"`.
        task: &'static str,
        /// The service's name.
        service: String,
        /// The cause.
        r#source: BoxError,
    },
    /// The log that the services share is damaged, or cannot be read.
    #[error("cannot verify this node's log: {}", with_sources(.source.as_ref()))]
    #[non_exhaustive]
    Log {
        /// The cause.
        r#source: BoxError,
    },
    /// The removal of a node has not finished in time. Some services may have removed the node. Repeat the
    /// call.
    #[error("node {node} is not removed from the service `{service}` yet: {}", with_sources(.source.as_ref()))]
    #[non_exhaustive]
    NotRemoved {
        /// The node that was to be removed.
        node: NodeId,
        /// The first service that still has it.
        service: String,
        /// What that service waits for.
        r#source: BoxError,
    },
    /// [`raise_replicas`](super::Cluster::raise_replicas) has not finished in time. Repeat the call.
    #[error("the service `{service}` does not have all its replicas yet: {}", with_sources(.source.as_ref()))]
    #[non_exhaustive]
    NotRaised {
        /// The first service that lacks replicas.
        service: String,
        /// What that service waits for.
        r#source: BoxError,
    },
}

impl Error {
    /// [`Outcome::Unknown`] for [`NotRemoved`](Self::NotRemoved), [`NotRaised`](Self::NotRaised) and an
    /// unfinished [`Init`](Self::Init), and otherwise [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::NotRemoved { .. } | Self::NotRaised { .. } => Outcome::Unknown,
            Self::Init(error) => error.outcome(),
            _ => Outcome::NotDone,
        }
    }

    pub(super) fn task(task: &'static str, service: &str, source: impl Into<BoxError>) -> Self {
        Self::Task { task, service: service.to_owned(), source: source.into() }
    }

    pub(super) fn start(part: impl Into<String>, source: impl Into<BoxError>) -> Self {
        Self::Start { part: part.into(), source: source.into() }
    }
}

quorate_core::impl_has_outcome!(Error);
