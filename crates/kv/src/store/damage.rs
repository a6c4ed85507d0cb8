//! Errors for corrupt data. A query or a snapshot cannot report one to the node, so [`Damage`] remembers it.

use std::fmt::Display;
use std::io;
use std::sync::{Arc, OnceLock};

use quorate_raft::storage::StorageError;

/// The first corruption that was found in one file. Clones share it.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "redb"), allow(dead_code))]
pub(super) struct Damage(Arc<(String, OnceLock<StorageError>)>);

impl Damage {
    #[cfg(feature = "redb")]
    pub(super) fn of(path: &std::path::Path) -> Self {
        Self(Arc::new((path.display().to_string(), OnceLock::new())))
    }

    pub(super) fn report(&self, what: impl Display) -> io::Error {
        let (path, first) = &*self.0;
        let first = first.get_or_init(|| StorageError::corruption(format!("the store {path}: {what}")));
        io::Error::other(first.clone())
    }

    pub(super) fn check(&self) -> io::Result<()> {
        self.0.1.get().map_or(Ok(()), |error| Err(io::Error::other(error.clone())))
    }

    /// The corruption, if there is any, because later errors follow from it.
    #[cfg(feature = "redb")]
    pub(super) fn explain(&self, error: impl Into<redb::Error>) -> io::Error {
        match (self.check(), error.into()) {
            (Err(error), _) | (_, redb::Error::Io(error)) => error,
            (_, redb::Error::Corrupted(what)) => self.report(what),
            (_, error) => io::Error::other(error),
        }
    }
}

pub(super) fn invalid(problem: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.to_string())
}

pub(super) const WRONG_DIGEST: &str = "the rows do not match their digest, so some are missing or outdated";
