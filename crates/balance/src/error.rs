use std::fmt;

use quorate_driver::{HasOutcome, InvalidConfig};
use quorate_resilience::Outcome;
use quorate_resilience::error::NotSent;

/// A balancer could not be created or changed. Nothing took effect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A field of [`Config`](crate::Config) is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// A backend list is too long. The previous list stays in use.
    #[error("backend list not applied: it has more than {max} backends")]
    #[non_exhaustive]
    TooManyBackends {
        /// The limit.
        max: usize,
    },
    /// No backend in the list has this name.
    #[error("no backend is named {0:?}")]
    UnknownBackend(String),
    /// The background thread, which is needed outside a Tokio runtime, could not be started.
    #[error("cannot start the balancer's background thread")]
    Thread(#[source] std::io::Error),
}

impl HasOutcome for Error {
    fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

/// No backend can take the request. Nothing was sent.
///
/// Its source is [`NotSent`], which tells retry layers that any request is safe to repeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum NoBackend {
    /// The backend list is empty.
    Empty,
    /// Each backend is unhealthy, ejected, draining or of weight 0.
    Unavailable,
    /// This request has already tried each usable backend.
    AllTried,
}

impl NoBackend {
    /// Returns [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

impl HasOutcome for NoBackend {
    fn outcome(&self) -> Outcome {
        Self::outcome(self)
    }
}

impl fmt::Display for NoBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "no usable backend: the backend list is empty",
            Self::Unavailable => "no usable backend: each one is unhealthy, ejected, draining or of weight 0",
            Self::AllTried => "no usable backend: this request has already tried each one",
        })
    }
}

impl std::error::Error for NoBackend {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&NotSent)
    }
}
