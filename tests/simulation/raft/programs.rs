//! The application's rolling upgrades, through two application versions.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_raft::state_machine::CommandError;
use quorate_sim::Violation;

use super::scenario::Cluster;

/// What a host runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Program(u8);

impl Program {
    pub(super) const LATEST: Self = Self(2);

    /// Its application version.
    pub(super) fn version(self) -> u32 {
        self.0.into()
    }
}

/// A command whose first byte holds the version that it needs.
pub(super) struct Command(pub(super) Bytes);

impl Command {
    pub(super) fn new(bytes: &[u8], version: u32) -> Self {
        Self([&[version as u8], &bytes[1..]].concat().into())
    }

    pub(super) fn version(&self) -> u32 {
        self.0[0].into()
    }
}

impl quorate_raft::state_machine::Command for Command {
    fn encode(&self) -> Result<Bytes, CommandError> {
        Ok(self.0.clone())
    }

    fn decode(bytes: Bytes) -> Result<Self, CommandError> {
        Ok(Self(bytes))
    }
}

impl Cluster {
    /// Restarts one of the hosts with the oldest program on the next one, or now and then any host on the
    /// previous one.
    pub(super) fn deploy_a_program(&mut self) -> Result<(), Violation> {
        let mut nodes: Vec<_> = self.world.nodes().collect();
        let (program, goes_back) = (|node: &NodeId| self.options.program(*node), self.rng.chance(150_000));
        let oldest = nodes.iter().map(program).min();
        nodes.retain(|node| goes_back || Some(program(node)) == oldest);
        let node = nodes[self.rng.index(nodes.len())];
        let Program(number) = program(&node);
        self.deploy(node, Program(if goes_back { number.saturating_sub(1) } else { number + 1 }))
    }

    /// Deploys the latest program everywhere.
    pub(super) fn finish_deployment(&mut self) -> Result<(), Violation> {
        let nodes: Vec<_> = self.world.nodes().filter(|_| self.options.features.deploys_programs).collect();
        nodes.into_iter().try_for_each(|node| self.deploy(node, Program::LATEST))
    }

    /// Requires the cluster to commit the latest version.
    pub(super) fn demand_latest_version(&mut self) -> Result<(), Violation> {
        if !self.options.features.deploys_programs {
            return Ok(());
        }
        // A sleeping group does its upgrade at the next call.
        let nodes: Vec<_> = self.world.nodes().collect();
        if self.ask(nodes[0], super::host::Task::Propose).is_none() {
            return Ok(());
        }
        self.world.demand("the upgrade completes", self.patience() * 2, |world| {
            let mut statuses = world.alive().map(|(_, host)| host.status());
            statuses.all(|it| it.application_version == Program::LATEST.version())
        })
    }

    fn deploy(&mut self, node: NodeId, program: Program) -> Result<(), Violation> {
        if program > Program::LATEST || program == self.options.program(node) {
            return Ok(());
        }
        self.world.trace().line(|| format!("n{node}        operator  deploys {program:?}"));
        self.options.deployment.borrow_mut().programs.insert(node, program);
        if self.world.is_up(node) {
            self.world.crash(node)?;
            self.world.start(node)?;
        }
        Ok(())
    }
}
