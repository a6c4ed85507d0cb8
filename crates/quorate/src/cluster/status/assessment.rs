//! Combines the nodes' reports: which nodes there are, and whether each service has its majority.

use std::collections::{BTreeMap, BTreeSet};

use quorate_operator::report::{MemberReport, NodeReport, ReplicaReport, ServiceReport, TypeNames};
use quorate_operator::status::{NodeState, State};

use super::survey::{Answer, Peer, Survey};

pub(super) struct Assessment<'a> {
    pub(super) survey: &'a Survey,
    /// The members of all services and the other nodes that answer, in the order of their addresses.
    pub(super) nodes: Vec<Node<'a>>,
    pub(super) services: Vec<Service<'a>>,
}

pub(super) struct Node<'a> {
    pub(super) id: u64,
    pub(super) address: Option<&'a String>,
    pub(super) state: NodeState,
    pub(super) report: Option<&'a NodeReport>,
}

pub(super) struct Service<'a> {
    pub(super) name: &'a str,
    pub(super) kind: &'a str,
    pub(super) is_required: bool,
    /// By node.
    pub(super) reports: BTreeMap<u64, &'a ServiceReport>,
    /// The newest member list.
    pub(super) members: &'a [MemberReport],
    /// As [`ReplicaReport::copies`].
    pub(super) copies: usize,
    pub(super) serves: bool,
    pub(super) fault_tolerance: usize,
}

impl<'a> Assessment<'a> {
    pub(super) fn of(survey: &'a Survey) -> Self {
        let mut by_name = BTreeMap::<&str, BTreeMap<u64, &ServiceReport>>::new();
        for (id, report) in survey.reports() {
            for service in &report.services {
                by_name.entry(&service.name).or_default().insert(id, service);
            }
        }
        let services = Vec::from_iter(by_name.into_values().map(|reports| Service::new(survey, reports)));
        let answering =
            BTreeSet::from_iter(survey.peers.iter().filter(|(_, it)| it.answers()).map(|(id, _)| *id));
        let taken = BTreeSet::from_iter(answering.iter().filter_map(|id| survey.address(*id)));
        let mut ids = answering;
        ids.extend(services.iter().flat_map(|service| service.members).map(|member| member.id));
        let node = |id| {
            let address = survey.address(id);
            let peer = survey.peers.get(&id);
            let is_ready = |report: &NodeReport| {
                let serves = services.iter().all(|service| {
                    !service.is_required || service.is_optional_on(id) || service.is_healthy_on(id)
                });
                !report.services.is_empty() && serves && report.checks.values().all(|passes| *passes)
            };
            let state = match peer.map(|peer| &peer.answer) {
                Some(Answer::Report(report)) if report.is_stopping => NodeState::Stopping,
                Some(Answer::Report(report)) if is_ready(report) => NodeState::Ready,
                Some(Answer::Report(_)) => NodeState::NotReady,
                _ if address.is_some_and(|address| taken.contains(address)) => NodeState::Replaced,
                _ => NodeState::Unreachable,
            };
            Node { id, address, state, report: peer.and_then(Peer::report) }
        };
        let mut nodes = Vec::from_iter(ids.into_iter().map(node));
        nodes.sort_by_key(|node| (node.address, node.report.is_none(), node.id));
        Self { survey, nodes, services }
    }

    pub(super) fn required(&self) -> impl Iterator<Item = &Service<'a>> {
        self.services.iter().filter(|service| service.is_required)
    }

    pub(super) fn node(&self, id: u64) -> &Node<'a> {
        self.nodes
            .iter()
            .find(|node| node.id == id)
            .expect("each member and each node that answers is listed")
    }

    /// It follows from the reports alone, and is `None` if they do not tell. A node's own stop check also
    /// tests the other nodes' disks and connections.
    pub(super) fn is_safe_to_stop(&self, node: &Node<'_>) -> Option<bool> {
        // The fault tolerance has already counted a stopping node as failed.
        if !node.state.answers() || node.state == NodeState::Stopping {
            return None;
        }
        // The other nodes already do without an optional service that has stopped on this one.
        let running = || self.required().filter(|service| !service.has_stopped_on(node.id));
        let mut needed = running().filter(|service| !service.serves || service.has_voter(node.id));
        if needed.any(|service| service.fault_tolerance == 0) {
            return Some(false);
        }
        // A node with an unhealthy service may be getting a vote or a replica that no list has yet.
        let has_services = node.report.is_some_and(|report| !report.services.is_empty());
        (has_services && running().all(|service| service.is_healthy_on(node.id))).then_some(true)
    }
}

impl Node<'_> {
    /// What a text calls the node.
    pub(super) fn label(&self) -> String {
        self.address.cloned().unwrap_or_else(|| self.id.to_string())
    }

    /// The application's checks, and whether each passes.
    pub(super) fn checks(&self) -> impl Iterator<Item = (&String, &bool)> {
        self.report.into_iter().flat_map(|report| &report.checks)
    }

    /// The highest version that the application's own state machines declare.
    pub(super) fn application_version(&self) -> Option<u32> {
        self.report?.services.iter().filter_map(|service| service.replica.as_ref()?.declared_version).max()
    }
}

impl<'a> Service<'a> {
    fn new(survey: &'a Survey, reports: BTreeMap<u64, &'a ServiceReport>) -> Self {
        let first = *reports.values().next().expect("a report has named the service");
        let replicas = reports.values().copied().filter_map(|report| report.replica.as_ref());
        let newest = replicas
            .filter(|replica| !replica.members.is_empty())
            .max_by_key(|replica| (replica.has_majority, replica.members_version, replica.is_leader));
        // A service that all nodes may form is about to, so the deploy is not over before then.
        let is_added_everywhere = survey.peers.keys().all(|id| reports.get(id).is_some_and(|it| it.is_added));
        let mut service = Self {
            name: &first.name,
            kind: &first.kind,
            is_required: is_added_everywhere || reports.values().any(|report| report.is_required),
            reports,
            members: newest.map_or(&[], |replica| &replica.members),
            copies: newest.map_or(0, |replica| replica.copies),
            serves: false,
            fault_tolerance: 0,
        };

        let peer = |id: u64| survey.peers.get(&id);
        let silent = service.voters().filter(|id| !peer(*id).is_some_and(Peer::answers)).count();
        // A node notices the loss of its majority only after a timeout.
        let has_majority =
            service.replicas().any(|(_, it)| it.has_majority) && !service.lacks_majority_without(silent);
        // A disputed range leaves its nodes healthy, because they serve the other ranges.
        let refuses_calls =
            service.is_disputed() && !service.reports.keys().any(|id| service.is_healthy_on(*id));
        service.serves = has_majority && !refuses_calls;
        if service.serves {
            let works = |id: u64| match peer(id).map(|peer| &peer.answer) {
                Some(Answer::Report(report)) => !report.is_stopping && service.is_healthy_on(id),
                Some(Answer::Silence(_)) | None => false,
            };
            // Any members can share a key, so each failed member counts against each set of copies.
            let failed = service.voters().filter(|id| !works(*id)).count();
            let counted = service.full_tolerance().saturating_sub(failed);
            let healthy = service.replicas().filter(|(id, _)| service.is_healthy_on(*id));
            let measured = healthy.filter_map(|(_, replica)| replica.fault_tolerance).min();
            service.fault_tolerance = measured.map_or(counted, |measured| measured.min(counted));
        }
        service
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = (u64, &'a ReplicaReport)> {
        self.reports.iter().filter_map(|(id, &report)| Some((*id, report.replica.as_ref()?)))
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = u64> {
        self.members.iter().filter(|member| member.has_vote).map(|member| member.id)
    }

    pub(super) fn has_voter(&self, id: u64) -> bool {
        self.voters().any(|voter| voter == id)
    }

    pub(super) fn is_disputed(&self) -> bool {
        self.replicas().any(|(_, replica)| replica.is_disputed)
    }

    /// The nodes that have each command type, if the types differ within one application version.
    ///
    /// Only a higher version lets the cluster adapt a command to the older program.
    pub(super) fn conflicting_types(&self) -> Option<BTreeMap<&'a TypeNames, Vec<u64>>> {
        let mut by_version = BTreeMap::<u32, BTreeMap<&TypeNames, Vec<u64>>>::new();
        for (id, &report) in &self.reports {
            let version = report.replica.as_ref().and_then(|replica| replica.declared_version);
            if let Some((version, names)) = version.zip(report.command_type.as_ref()) {
                by_version.entry(version).or_default().entry(names).or_default().push(*id);
            }
        }
        by_version.into_values().find(|types| types.len() > 1)
    }

    pub(super) fn is_healthy_on(&self, id: u64) -> bool {
        self.reports.get(&id).is_some_and(|report| report.problem.is_none())
    }

    fn has_stopped_on(&self, id: u64) -> bool {
        self.reports.get(&id).is_some_and(|report| report.has_stopped)
    }

    /// Whether all nodes that run it are ready without it.
    pub(super) fn is_optional(&self) -> bool {
        self.reports.values().all(|report| report.is_optional)
    }

    fn is_optional_on(&self, id: u64) -> bool {
        self.reports.get(&id).map_or_else(|| self.is_optional(), |report| report.is_optional)
    }

    /// Whether each node that runs it is empty, and waits for `init`.
    pub(super) fn awaits_init(&self) -> bool {
        self.reports.values().all(|report| report.awaits_init)
    }

    /// How many members can fail while all of them work.
    pub(super) fn full_tolerance(&self) -> usize {
        self.copies.saturating_sub(1) / 2
    }

    /// Whether the loss of this many voters leaves no majority of the copies, whichever voters they are.
    fn lacks_majority_without(&self, count: usize) -> bool {
        self.voters().count().saturating_sub(count) <= self.copies / 2
    }

    pub(super) fn committed_version(&self) -> Option<u32> {
        self.replicas().filter_map(|(_, replica)| replica.committed_version).max()
    }

    pub(super) fn state(&self) -> State {
        if !self.serves {
            return State::Unavailable;
        }
        let is_healthy = self.reports.values().all(|report| report.problem.is_none());
        if is_healthy && self.fault_tolerance == self.full_tolerance() && self.conflicting_types().is_none() {
            State::Healthy
        } else {
            State::Degraded
        }
    }
}
