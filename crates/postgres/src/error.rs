use std::sync::Arc;

use quorate_core::{InvalidConfig, Outcome};
use quorate_cqrs as cqrs;
use quorate_messaging as messaging;

/// Why opening or a commit failed. The errors of the broker and the event store have it as their source.
// `r#source` keeps thiserror from returning a cause that the text already gives.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is out of range.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The schema holds other tables, or has a newer version that this release cannot use. Nothing was
    /// changed.
    #[error("cannot use schema {schema:?}: {reason}")]
    #[non_exhaustive]
    Schema {
        /// Its name.
        schema: String,
        /// What was found.
        reason: String,
    },
    /// The role lacks a privilege.
    #[error("not done: the role lacks {missing} ({source})")]
    #[non_exhaustive]
    Permission {
        /// The privileges, as `GRANT` names them.
        missing: String,
        /// The server's error.
        r#source: Arc<sqlx::Error>,
    },
    /// The server could not be reached, did not answer in time, or asked for a retry. A connection that is
    /// lost during a commit leaves the outcome unknown.
    #[error("PostgreSQL did not complete the call (outcome: {outcome}): {source}")]
    #[non_exhaustive]
    Unavailable {
        /// Whether the transaction may have committed.
        outcome: Outcome,
        /// The last failure.
        r#source: Arc<sqlx::Error>,
    },
    /// The server refused the call, and would refuse it again.
    #[error("not done: PostgreSQL refused the call: {0}")]
    Refused(Arc<sqlx::Error>),
    /// The handle was shut down, or its pool was closed.
    #[error("not done: the handle was shut down or its pool was closed")]
    Closed,
}

impl Error {
    /// Whether the call took effect.
    pub fn outcome(&self) -> Outcome {
        if let Self::Unavailable { outcome, .. } = self { *outcome } else { Outcome::NotDone }
    }

    /// The server's five-character error code, if it sent one. After `40001` or `40P01`, repeat your
    /// transaction.
    #[doc(alias = "SQLSTATE")]
    pub fn code(&self) -> Option<String> {
        let (Self::Permission { source, .. } | Self::Unavailable { source, .. } | Self::Refused(source)) =
            self
        else {
            return None;
        };
        code(source)
    }

    /// Classifies by the codes in appendix A of PostgreSQL's manual.
    pub(crate) fn of(error: sqlx::Error, is_commit: bool) -> Self {
        let code = code(&error).unwrap_or_default();
        let is_lost = match &error {
            sqlx::Error::PoolClosed => return Self::Closed,
            sqlx::Error::Database(_) => {
                code.starts_with("08")
                    || code.starts_with("57P")
                    || code.starts_with("XX")
                    || code.starts_with("58")
            }
            sqlx::Error::Io(_)
            | sqlx::Error::Protocol(_)
            | sqlx::Error::Tls(_)
            | sqlx::Error::PoolTimedOut => true,
            _ => false,
        };
        // 25006 is a standby, which a failover may promote. A failed write of the commit record can still
        // leave it on disk.
        let is_passing =
            ["40", "53", "55P03", "57", "25006", "25P03"].iter().any(|class| code.starts_with(class));
        let outcome = if is_commit && (is_lost || code.starts_with("53")) {
            Outcome::Unknown
        } else {
            Outcome::NotDone
        };
        if is_lost || is_passing {
            Self::Unavailable { outcome, source: error.into() }
        } else {
            Self::Refused(error.into())
        }
    }

    pub(crate) fn timed_out(outcome: Outcome, what: &str) -> Self {
        Self::Unavailable { outcome, source: timed_out(what).into() }
    }

    /// The same failure, in a call that may have taken effect before.
    pub(crate) fn in_doubt(self) -> Self {
        match self {
            Self::Permission { source, .. } | Self::Unavailable { source, .. } | Self::Refused(source) => {
                Self::Unavailable { outcome: Outcome::Unknown, source }
            }
            _ => Self::timed_out(Outcome::Unknown, "at the shutdown"),
        }
    }

    /// The same failure, in a transaction whose commit makes no difference to the caller.
    pub(crate) fn without_effect(self) -> Self {
        match self {
            Self::Unavailable { source, .. } => Self::Unavailable { outcome: Outcome::NotDone, source },
            error => error,
        }
    }

    /// Whether it gave up waiting for another transaction.
    pub(crate) fn is_lock_conflict(&self) -> bool {
        matches!(self, Self::Unavailable { source, .. } if is_lock_conflict(source))
    }

    /// Whether the server refuses writes, as a standby does.
    pub(crate) fn is_read_only(&self) -> bool {
        self.code().as_deref() == Some("25006")
    }

    fn is_disk_full(&self) -> bool {
        self.code().as_deref() == Some("53100")
    }
}

quorate_core::impl_has_outcome!(Error);

pub(crate) fn timed_out(what: &str) -> sqlx::Error {
    sqlx::Error::Io(std::io::Error::new(std::io::ErrorKind::TimedOut, format!("timed out {what}")))
}

pub(crate) fn is_lock_conflict(error: &sqlx::Error) -> bool {
    matches!(code(error).as_deref(), Some("55P03" | "40P01"))
}

fn code(error: &sqlx::Error) -> Option<String> {
    error.as_database_error()?.code().map(Into::into)
}

impl From<Error> for messaging::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Closed => Self::Closed,
            Error::Unavailable { outcome, .. } if error.is_disk_full() => Self::DiskFull { outcome },
            Error::Unavailable { outcome, .. } => Self::Unavailable { outcome, source: Arc::new(error) },
            error => Self::Refused(Arc::new(error)),
        }
    }
}

impl From<Error> for cqrs::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Closed => Self::Closed,
            error if error.is_disk_full() => Self::full(error.outcome()),
            error => Self::storage(error.outcome(), error),
        }
    }
}
