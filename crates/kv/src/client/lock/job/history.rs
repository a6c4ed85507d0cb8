//! What the store records about a job's runs, for any process that reports on the job.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_core::NodeId;
use quorate_driver::simulation;

use super::key;
use super::schedule::{Record, last_number};
use crate::{Error, Kv};

/// The recorded runs of an interval job. It is for the quorate crates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct History {
    /// The number of the last successful run, or 0.
    pub succeeded_run: u64,
    /// When that run began, by the wall clock of its process. An older record lacks it.
    pub began: Option<SystemTime>,
    /// The last failure of the run after it.
    pub failure: Option<FailedRun>,
}

/// A run whose task has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FailedRun {
    /// The run's number.
    pub number: u64,
    /// The node whose log has the error, if the process was a node of a cluster.
    pub node: Option<NodeId>,
}

impl History {
    pub(super) async fn read(kv: &Kv, job: &str) -> Result<Self, Error> {
        let failure = kv.get(key("failed", job)).await?.and_then(|entry| FailedRun::parse(&entry.value));
        let succeeded_run = last_number(kv, job).await?;
        let last = kv.get(key("last", job)).await?.and_then(|entry| Record::parse(&entry.value));
        // An earlier release advances only the number, and so outdates the other keys.
        Ok(Self {
            succeeded_run,
            began: last.filter(|last| last.number == succeeded_run).and_then(Record::began_at),
            failure: failure.filter(|failure| failure.number == succeeded_run.saturating_add(1)),
        })
    }
}

impl FailedRun {
    /// It ignores further fields, so that a later release can add some.
    fn parse(value: &[u8]) -> Option<Self> {
        let mut fields = std::str::from_utf8(value).ok()?.split(' ');
        let number = fields.next()?.parse().ok()?;
        Some(Self { number, node: fields.next().and_then(|node| node.parse().ok()).map(NodeId::new) })
    }
}

/// The run's number and the node's ID or `-`, in decimal.
impl fmt::Display for FailedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.node {
            Some(node) => write!(f, "{} {}", self.number, node.get()),
            None => write!(f, "{} -", self.number),
        }
    }
}

/// What a job's records say about the process that has written them.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) node: Option<NodeId>,
    pub(super) wall_clock: Arc<dyn Fn() -> SystemTime + Send + Sync>,
}

impl Default for Process {
    #[expect(clippy::disallowed_methods, reason = "the time is only shown to an operator")]
    fn default() -> Self {
        Self { node: None, wall_clock: Arc::new(|| simulation::wall_clock().unwrap_or_else(SystemTime::now)) }
    }
}

impl Process {
    /// What the wall clock showed this long ago.
    pub(super) fn time_before(&self, time: Duration) -> SystemTime {
        (self.wall_clock)().checked_sub(time).unwrap_or(SystemTime::UNIX_EPOCH)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_failure_parses_to_itself_and_other_bytes_do_not_panic(number: u64, node: Option<u64>, other: Vec<u8>) {
            let failure = FailedRun { number, node: node.map(NodeId::new) };
            let text = format!("{number} {}", node.map_or("-".to_owned(), |node| node.to_string()));
            prop_assert_eq!(failure.to_string(), text);
            prop_assert_eq!(FailedRun::parse(format!("{failure} later").as_bytes()), Some(failure));
            let _ = FailedRun::parse(&other);
        }
    }
}
