use std::time::Duration;

use quorate_core::NodeId;
use quorate_transport::Incoming;

use super::boot::Boot;
use crate::promise::{ClockPromise, DiskPromise, Promise};

/// The async system under test. It starts nodes and owns the state that survives their crashes.
///
/// The [module example](super) implements a program and runs it under fault injection.
pub trait Program: 'static {
    /// A handle to a running node. Clients' clones outlive a crash, as real connections do.
    type Node: Clone + 'static;

    /// Starts a node, or restarts it from its durable state. Must finish within a minute of simulated time.
    ///
    /// # Errors
    ///
    /// An error or a timeout fails the run as `a node starts`.
    fn start(&self, boot: Boot) -> impl Future<Output = Result<Self::Node, String>>;

    /// Called when a node crashes. The default drops the handle.
    ///
    /// The node is already disconnected, and its [`Boot::spawn`] tasks are being aborted. Stop any other
    /// tasks here and prevent them from writing durable state, because the next incarnation can start at any
    /// time.
    fn crash(&self, node: NodeId, handle: Self::Node) {
        let _ = (node, handle);
    }

    /// Describes a message or response in one line, for failure reports and diagrams.
    fn describe(&self, message: &Incoming) -> String {
        format!("protocol {}, {} bytes", message.protocol, message.body.len())
    }

    /// Describes the answer to a call. The default is [`describe`](Self::describe).
    fn describe_answer(&self, answer: &Incoming) -> String {
        self.describe(answer)
    }

    /// Declares which of [`Faults::disks`](crate::Faults::disks) the program injects into its simulated
    /// disks. Default: none.
    fn disk_faults(&self) -> DiskPromise {
        DiskPromise::default()
    }

    /// Returns whether the node is a priority fault target, such as a leader. Used by
    /// [`Victim::Prominent`](crate::faults::Victim::Prominent) and [`LeaderCrash`](crate::faults::LeaderCrash). Default: `false`.
    #[doc(alias = "is_leader")]
    fn prominent(&self, handle: &Self::Node) -> bool {
        let _ = handle;
        false
    }
}

/// The cluster size and time limit of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    /// The number of nodes, with IDs `1..=nodes`. At least 1. Default: 3.
    pub nodes: u64,
    /// The simulated time after which the run fails as `the scenario ends`. Default: 10 minutes.
    pub limit: Duration,
}

impl Default for Plan {
    fn default() -> Self {
        Self { nodes: 3, limit: Duration::from_secs(600) }
    }
}

/// Returns the fault model of the transport contract: loss, delay, partitions and crashes.
///
/// Set `duplication` and `reordering` if the protocol also tolerates those. Corruption, pauses and clock
/// faults are unsupported and fail a run that selects them.
#[doc(alias = "fault model")]
pub fn promise() -> Promise {
    Promise {
        duplication: false,
        reordering: false,
        corruption: false,
        pauses: false,
        clocks: ClockPromise::true_clocks(),
        disks: DiskPromise::default(),
        ..Promise::default()
    }
}
