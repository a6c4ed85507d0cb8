//! The machines of a run: their disks, their programs, and how they start and crash.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_raft::error::Misconfiguration;
use quorate_raft::simulation::{describe_answer, describe_message};
use quorate_raft::status::StopReason;
use quorate_raft::{Config, Log};
use quorate_sim::Violation;
use quorate_sim::driver::{Boot, Cluster, Program};
use quorate_transport::Incoming;
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::CrashFates;
use tokio::sync::Mutex;

use crate::journal::SharedJournal;
use crate::plan::{CLIENTS, Plan, StepKind};
use crate::release::{Caller, Member, Release, Releases, address};
use crate::replicas::Probe;
use crate::service::{self, Handlers};

/// The IDs of a run: the initial members, then the spare nodes, then the clients.
#[derive(Clone, Copy)]
pub(crate) struct Ids {
    pub(super) nodes: usize,
}

pub(super) struct Hosts {
    pub(super) ids: Ids,
    pub(super) journal: SharedJournal,
    pub(super) latency: Range<Duration>,
    /// Held by each client during a call.
    pub(super) busy: [Mutex<()>; CLIENTS],
    /// Held until the cluster has recovered from a lost disk, a replacement or an upgrade. It counts the
    /// spares in use.
    pub(super) operator: Mutex<usize>,
    pub(super) members: RefCell<Vec<NodeId>>,
    /// The members, and a node that is being added.
    pub(super) servers: RefCell<BTreeMap<NodeId, Server>>,
    pub(super) releases: Releases,
    snapshot_after_entries: u64,
    handlers_outlast_callers: bool,
    segment_bytes: u32,
}

#[derive(Default)]
pub(super) struct Server {
    pub(super) release: usize,
    /// `None` until the next start, which gets an empty one.
    pub(super) disk: Option<SimulatedDisk>,
    /// Whether a power failure is due during a write, which makes the node stop with a storage error first.
    pub(super) is_losing_power: bool,
    /// Whether it is being removed, so that the application version may rise without it.
    pub(super) is_leaving: bool,
}

#[derive(Clone)]
pub(super) enum Process {
    Member(Rc<dyn Member>),
    /// One caller for each version.
    Client(Rc<[Caller]>),
    /// A spare or a removed node.
    Idle,
}

impl Ids {
    pub(super) fn count(self) -> u64 {
        (self.nodes + SPARES + CLIENTS) as u64
    }

    pub(super) fn spare(self, number: usize) -> Option<NodeId> {
        (number < SPARES).then(|| NodeId::new((self.nodes + number + 1) as u64))
    }

    pub(super) fn client(self, number: usize) -> NodeId {
        NodeId::new((self.nodes + SPARES + number + 1) as u64)
    }

    fn is_client(self, id: NodeId) -> bool {
        id >= self.client(0)
    }

    pub(crate) fn name(self, id: NodeId) -> String {
        match id.get().checked_sub(self.client(0).get()) {
            Some(number) => format!("client {}", char::from(b'A' + number as u8)),
            None => format!("node {id}"),
        }
    }
}

impl Hosts {
    pub(super) fn new(plan: &Plan, releases: Releases, journal: SharedJournal) -> Self {
        let members = Vec::from_iter((1..=plan.size.nodes as u64).map(NodeId::new));
        let sizes = plan.steps.iter().map(|step| match &step.kind {
            StepKind::Call { input, .. } => input.bytes.len(),
            StepKind::Probe { inputs, .. } => {
                inputs.iter().flatten().map(|input| input.bytes.len()).max().unwrap_or(0)
            }
            StepKind::Fault { .. } | StepKind::Idle(_) => 0,
        });
        // A command can take a quarter of a segment.
        let segment_bytes =
            (8 * sizes.max().unwrap_or(0)).clamp(64 << 10, 64 << 20).next_power_of_two() as u32;
        Self {
            segment_bytes,
            ids: Ids { nodes: plan.size.nodes },
            journal,
            latency: plan.latency.clone(),
            busy: Default::default(),
            operator: Mutex::new(0),
            servers: RefCell::new(members.iter().map(|id| (*id, Server::default())).collect()),
            members: RefCell::new(members),
            releases,
            snapshot_after_entries: plan.snapshot_after_entries,
            handlers_outlast_callers: plan.handlers_outlast_callers,
        }
    }

    pub(super) fn members(&self) -> Vec<NodeId> {
        self.members.borrow().clone()
    }

    pub(super) fn releases_in_use(&self) -> Vec<usize> {
        self.servers.borrow().values().map(|server| server.release).collect()
    }

    pub(super) fn election_timeout_max(&self) -> Duration {
        node_config(NodeId::new(1), &[], 1, self.releases.newest()).election_timeout_max
    }

    /// Does nothing to a node that has been removed.
    pub(super) fn with_server<R>(&self, id: NodeId, work: impl FnOnce(&mut Server) -> R) -> Option<R> {
        self.servers.borrow_mut().get_mut(&id).map(work)
    }

    async fn start_member(
        &self,
        boot: &Boot,
        release: usize,
        disk: SimulatedDisk,
    ) -> Result<Process, String> {
        let node = boot.node;
        let program = &*self.releases.0[release];
        let listed = Vec::from_iter(self.servers.borrow().keys().copied());
        let config = node_config(node, &listed, self.snapshot_after_entries, program);
        let log = Log::with_disk(disk, quorate_wal::Config::with_segment_bytes(self.segment_bytes));
        let probe = Probe { node, release, releases: self.releases.clone(), journal: self.journal.clone() };
        let handlers = Handlers::new(boot, self.journal.clone(), self.handlers_outlast_callers);
        let member =
            program.start(boot, config, log.map_err(|error| error.to_string())?, probe, handlers).await;
        Ok(Process::Member(member.map_err(|error| error.to_string())?))
    }
}

impl Program for Hosts {
    type Node = Process;

    async fn start(&self, boot: Boot) -> Result<Process, String> {
        self.journal.lock().now();
        if self.ids.is_client(boot.node) {
            let connect =
                |release: &Arc<dyn Release>| release.connect(Arc::clone(&boot.transport), &self.members());
            return self.releases.0.iter().map(connect).collect::<Result<_, _>>().map(Process::Client);
        }
        let server = self.with_server(boot.node, |server| {
            (server.release, server.disk.get_or_insert_with(|| SimulatedDisk::new(boot.seed)).clone())
        });
        match server {
            Some((release, disk)) => self.start_member(&boot, release, disk).await,
            None => Ok(Process::Idle),
        }
    }

    fn crash(&self, node: NodeId, process: Process) {
        self.with_server(node, |server| {
            server.is_losing_power = false;
            server.disk.iter().for_each(|disk| disk.crash(CrashFates::Random));
        });
        process.member().iter().for_each(|member| member.stop());
    }

    fn describe(&self, message: &Incoming) -> String {
        describe_message(message)
            .or_else(|| service::describe_call(message))
            .unwrap_or_else(|| opaque(message))
    }

    fn describe_answer(&self, answer: &Incoming) -> String {
        describe_answer(answer).or_else(|| service::describe_answer(answer)).unwrap_or_else(|| opaque(answer))
    }
}

impl Process {
    pub(super) fn member(&self) -> Option<&Rc<dyn Member>> {
        match self {
            Self::Member(member) => Some(member),
            Self::Client(_) | Self::Idle => None,
        }
    }
}

/// The member's handle, if it runs.
pub(super) fn member(cluster: &Cluster<Hosts>, id: NodeId) -> Option<Rc<dyn Member>> {
    cluster.node(id)?.member().cloned()
}

/// Fails the run if this incarnation of a node stops by itself.
pub(super) fn supervise(cluster: &Cluster<Hosts>, id: NodeId) {
    let (cluster, Some(watched)) = (cluster.clone(), member(cluster, id)) else { return };
    tokio::task::spawn_local(async move {
        let reason = watched.stopped().await;
        let hosts = cluster.program();
        let has_crashed = member(&cluster, id).is_none_or(|running| !Rc::ptr_eq(&running, &watched));
        let is_expected = hosts.with_server(id, |server| match reason {
            StopReason::Storage(_) => server.is_losing_power,
            StopReason::Misconfigured(Misconfiguration::ApplicationTooOld { .. }) => server.is_leaving,
            _ => false,
        });
        if !has_crashed && is_expected == Some(false) {
            let violation = Violation::new("nodes keep running", format!("node {id} stopped: {reason}"));
            hosts.journal.lock().violation.get_or_insert(violation);
        }
    });
}

/// The defaults, with frequent snapshots and short timeouts for calls, and then the user's changes.
pub(crate) fn node_config(
    node: NodeId,
    members: &[NodeId],
    snapshot_after_entries: u64,
    release: &dyn Release,
) -> Config {
    let mut config = Config::new(node).members(members.iter().map(|id| (*id, address(*id))));
    config.snapshot_after_entries = Some(snapshot_after_entries);
    config.snapshot_keep_entries = 1;
    let second = Duration::from_secs(1);
    config.proposal_timeout = second;
    config.read_timeout = second;
    config.change_timeout = 2 * second;
    release.configure(&mut config);
    config
}

/// A message of the user's own protocols.
fn opaque(message: &Incoming) -> String {
    format!("protocol {}, {} bytes", message.protocol, message.body.len())
}

/// Fewer than the smallest cluster, so that a client always knows one member.
const SPARES: usize = 2;
