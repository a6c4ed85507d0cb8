//! What a service provides so that the load can use and check it.

use std::fmt::{self, Display};
use std::sync::Arc;

use async_trait::async_trait;
use quorate::cluster::{Client, Cluster};
use quorate::core::{HasOutcome, Outcome};
use quorate::kv::Kv;

use crate::Result;

/// A release of the application.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Release {
    /// The first release.
    Old,
    /// It has other types, one more keyspace and one more service.
    New,
    /// The new release, with a migration that panics. It affects the whole process, so only the soak test
    /// uses it.
    Broken,
}

/// A node that is starting its services.
pub(crate) struct Node<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) release: Release,
    /// Whether the program has the leaderless store.
    pub(crate) has_store: bool,
    /// The key-value store `kv`, which starts first, because jobs need it.
    pub(crate) kv: Kv,
}

/// One service of the application.
#[async_trait]
pub(crate) trait Service: Sync {
    /// Starts the service on a node, and returns its embedded handles.
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>>;

    /// Returns the handles of a remote client of the old release.
    fn connect(&self, client: &Client) -> Result<Vec<Access>>;
}

/// One workload, through one node or client.
#[derive(Clone)]
pub struct Access {
    pub(crate) workload: Workload,
    pub(crate) target: Arc<dyn Target>,
}

impl Access {
    pub(crate) fn new(workload: Workload, target: impl Target + 'static) -> Self {
        Self { workload, target: Arc::new(target) }
    }

    /// The name of the service that it uses.
    pub fn service(&self) -> &'static str {
        self.workload.service()
    }
}

/// A use of a service in which each key holds a number that only grows.
#[derive(Clone, Copy)]
pub(crate) struct Workload {
    /// The service's name, a slash, and what the workload uses.
    pub(crate) name: &'static str,
    pub(crate) writes: Writes,
    /// Whether a read must also see what an earlier read has seen. Each read must see the acknowledged
    /// writes.
    pub(crate) is_linearizable: bool,
}

impl Workload {
    pub(crate) fn service(self) -> &'static str {
        self.name.split_once('/').map_or(self.name, |(service, _)| service)
    }
}

/// What a write does to its key's number.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Writes {
    Increment,
    /// It stores its own sequence number.
    Overwrite,
    /// It leaves the number at 0, and checks its own answer.
    Nothing,
}

#[async_trait]
pub(crate) trait Target: Send + Sync {
    /// `sequence` counts the key's writes from 1, including those that have failed.
    async fn write(&self, key: &str, sequence: u64) -> Answer<()>;

    /// Returns 0 for a key without a write.
    async fn read(&self, key: &str) -> Answer<u64>;

    /// Reads this node's own copy, if the service offers that.
    async fn read_locally(&self, _key: &str) -> Option<Answer<u64>> {
        None
    }

    /// On a canary whose peers all run the old release: makes the calls that this release has changed, and
    /// checks their results.
    async fn try_changed_calls(&self) -> Answer<()> {
        Ok(())
    }
}

pub(crate) type Answer<T> = std::result::Result<T, Failure>;

pub(crate) enum Failure {
    Call {
        outcome: Outcome,
        text: String,
    },
    /// The target itself has found the answer to be impossible.
    WrongAnswer(String),
    /// The effect of the write with this sequence number is gone. The service keeps it only in memory, so a
    /// fault may lose it.
    Forgotten(u64),
}

impl Failure {
    /// The failure of a step that follows a successful write.
    pub(crate) fn after_write(cause: impl Display) -> Self {
        Self::Call { outcome: Outcome::Done, text: cause.to_string() }
    }
}

impl<E: HasOutcome + Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Call { outcome: error.outcome(), text: error.to_string() }
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call { outcome, text } => write!(f, "{outcome:?}: {text}"),
            Self::WrongAnswer(text) => f.write_str(text),
            Self::Forgotten(sequence) => {
                write!(f, "write {sequence} is forgotten, without a fault since then")
            }
        }
    }
}

/// Numbers are stored as decimal text.
pub(crate) fn number(value: Option<impl AsRef<[u8]>>) -> Answer<u64> {
    let Some(value) = value else { return Ok(0) };
    let text = String::from_utf8_lossy(value.as_ref());
    text.parse().map_err(|_| Failure::WrongAnswer(format!("{text:?} was never written")))
}

/// The highest of a key's concurrent values.
pub(crate) fn highest(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Answer<u64> {
    values.into_iter().try_fold(0, |highest, value| Ok(number(Some(value))?.max(highest)))
}
