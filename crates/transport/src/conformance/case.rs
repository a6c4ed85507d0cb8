//! A case, and the ways in which it ends.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use super::cluster::Cluster;
use super::revision::Revision;

/// The result of a case.
pub(super) type Verdict = Result<(), Stop>;
pub(super) type Running<'a> = Pin<Box<dyn Future<Output = Verdict> + Send + 'a>>;

/// Why a case ended early.
pub(super) enum Stop {
    /// How the clause was broken.
    Broken(String),
    /// Why the clause cannot be tested on this cluster.
    NotApplicable(String),
    /// The fixture cannot partition. The case is not reported, because some callers require every outcome to
    /// be a pass.
    NoPartitions,
}

impl From<String> for Stop {
    fn from(breach: String) -> Self {
        Self::Broken(breach)
    }
}

impl From<&str> for Stop {
    fn from(breach: &str) -> Self {
        Self::Broken(breach.to_owned())
    }
}

pub(super) struct Case {
    pub(super) revision: Revision,
    pub(super) clause: u8,
    pub(super) name: &'static str,
    pub(super) body: fn(&mut dyn Cluster) -> Running<'_>,
}

/// Builds a case list from clause numbers and function names. The revision is 1 unless it is given first.
macro_rules! cases {
    ($revision:ident: $($clause:literal $name:ident),* $(,)?) => {
        vec![$(Case {
            revision: super::Revision::$revision,
            clause: $clause,
            name: stringify!($name),
            body: |cluster| Box::pin($name(cluster)),
        }),*]
    };
    ($($clause:literal $name:ident),* $(,)?) => {
        cases![V1: $($clause $name),*]
    };
}
pub(super) use cases;

pub(super) fn ensure(holds: bool, breach: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Stop::Broken(breach())) }
}

/// Adds context to an unexpected error.
pub(super) trait During<T> {
    fn during(self, what: &str) -> Result<T, String>;
}

impl<T, E: fmt::Debug> During<T> for Result<T, E> {
    fn during(self, what: &str) -> Result<T, String> {
        self.map_err(|error| format!("{what}: {error:?}"))
    }
}
