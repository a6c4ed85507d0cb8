//! Injects the faults of a plan, and acts as the operator.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_raft::members::{Change, MemberRole, Members};
use quorate_raft::status::RoleKind;
use quorate_sim::Faults;
use quorate_sim::driver::Cluster;
use quorate_sim::links::{Partition, PartitionKind};
use tokio::time::{sleep, timeout};

use super::hosts::{Hosts, Server, member, supervise};
use super::{POLL, settled};
use crate::journal::NoteKind;
use crate::plan::{CLIENTS, Fault, ms};
use crate::release::address;

/// One fault, aimed at one node.
struct Injection<'a> {
    cluster: &'a Cluster<Hosts>,
    node: NodeId,
    lasting: Duration,
}

/// Returns when the fault has ended.
pub(super) async fn inject(
    cluster: &Cluster<Hosts>,
    fault: Fault,
    slot: usize,
    aims_at_leader: bool,
    lasting: Duration,
) {
    use Fault::{GrowAndShrink, LoseDisk, Replace, Rollback, Upgrade};
    let hosts = cluster.program();
    // Two lost disks at once could lose committed entries, which Raft does not promise to survive.
    let mut operator = match fault {
        LoseDisk | Replace | GrowAndShrink | Upgrade | Rollback => Some(hosts.operator.lock().await),
        _ => None,
    };
    let members = hosts.members();
    let slot = leader(cluster).filter(|_| aims_at_leader).unwrap_or(slot);
    let injection = Injection { cluster, node: members[slot], lasting };
    let node = injection.node;
    match fault {
        Fault::Crash => injection.crash(&[node], format!("node {node} crashes for {lasting:?}")).await,
        Fault::CrashAll => injection.crash(&members, format!("all nodes lose power for {lasting:?}")).await,
        Fault::CrashDuringWrite => injection.crash_during_write().await,
        Fault::Isolate | Fault::DropIncoming | Fault::DropOutgoing | Fault::DropAnswers => {
            injection.partition(fault, &[node]).await;
        }
        Fault::Split => {
            let minority = members.iter().cycle().skip(slot).take((members.len() - 1) / 2);
            injection.partition(fault, &Vec::from_iter(minority.copied())).await;
        }
        Fault::LossyNetwork => injection.lose_messages().await,
        Fault::Snapshot => {
            let Some(member) = member(cluster, node) else { return };
            injection.note(&[node], format!("node {node} is asked for a snapshot"));
            member.snapshot().await;
        }
        Fault::TransferLeadership => {
            let (Some(member), to) = (member(cluster, node), members[(slot + 1) % members.len()]) else {
                return;
            };
            injection.note(&[node, to], format!("node {to} is asked to take the lead"));
            member.transfer_leadership(to).await;
        }
        LoseDisk => {
            injection.reinstall("loses its disk, and restarts empty", |server| server.disk = None).await
        }
        Upgrade => injection.reinstall("restarts on the new version", |server| server.release = 1).await,
        Rollback => injection.roll_back().await,
        Replace | GrowAndShrink => {
            let Some(spares) = operator.as_deref_mut() else { return };
            let Some(spare) = hosts.ids.spare(*spares) else { return };
            *spares += 1;
            injection.replace(fault, slot, spare).await;
        }
    }
}

/// Sets the share of messages that all links lose, in parts per million.
pub(super) fn set_loss(cluster: &Cluster<Hosts>, loss: u32) {
    let mut faults = Faults::none();
    faults.link.latency = cluster.program().latency.clone();
    faults.link.loss = loss;
    cluster.unleash(faults);
}

impl Injection<'_> {
    fn note(&self, nodes: &[NodeId], text: String) {
        self.cluster.program().journal.lock().note(NoteKind::Fault, nodes, text);
    }

    fn note_recovery(&self, nodes: &[NodeId], text: String) {
        self.cluster.program().journal.lock().note(NoteKind::Recovery, nodes, text);
    }

    /// Leaves alone the nodes that another fault has crashed.
    async fn crash(&self, nodes: &[NodeId], text: String) {
        let nodes = Vec::from_iter(nodes.iter().copied().filter(|id| member(self.cluster, *id).is_some()));
        if nodes.is_empty() {
            return;
        }
        self.note(&nodes, text);
        nodes.iter().for_each(|id| self.cluster.crash(*id));
        sleep(self.lasting).await;
        for id in nodes {
            self.start(id).await;
        }
    }

    async fn start(&self, id: NodeId) {
        let hosts = self.cluster.program();
        if hosts.with_server(id, |_| ()).is_none() {
            return;
        }
        self.note_recovery(&[id], format!("node {id} starts"));
        match self.cluster.start(id).await {
            Ok(()) => supervise(self.cluster, id),
            Err(violation) => drop(hosts.journal.lock().violation.get_or_insert(violation)),
        }
    }

    /// The storage syncs within one task poll, so an ordinary crash never finds a write half done.
    async fn crash_during_write(&self) {
        let node = self.node;
        let lasting = self.lasting;
        let Some(running) = member(self.cluster, node) else { return };
        self.cluster.program().with_server(node, |server| {
            server.is_losing_power = true;
            let allowed = self.cluster.rng().range(0..4);
            server.disk.iter().for_each(|disk| disk.stop_after(disk.operations() + allowed));
        });
        let when = timeout(ms(500), running.stopped()).await.map_or("", |_| " during a disk write");
        if self.cluster.program().with_server(node, |server| server.is_losing_power) == Some(true) {
            self.crash(&[node], format!("node {node} crashes{when} for {lasting:?}")).await;
        }
    }

    async fn partition(&self, fault: Fault, side: &[NodeId]) {
        let hosts = self.cluster.program();
        let node = self.node;
        let lasting = self.lasting;
        let names = Vec::from_iter(side.iter().map(|id| format!("node {id}"))).join(" and ");
        let mut others =
            Vec::from_iter(hosts.servers.borrow().keys().copied().filter(|id| !side.contains(id)));
        let (outgoing, incoming, text) = match fault {
            Fault::DropIncoming => (false, true, format!("node {node} hears no other node")),
            Fault::DropOutgoing => (true, false, format!("no other node hears node {node}")),
            Fault::DropAnswers => {
                others = Vec::from_iter((0..CLIENTS).map(|client| hosts.ids.client(client)));
                (true, false, format!("node {node}'s answers to clients are lost"))
            }
            _ => (true, true, format!("a partition cuts {names} off from the other nodes")),
        };
        let pairs = side.iter().flat_map(|inner| others.iter().map(move |outer| (*inner, *outer)));
        let links = pairs.flat_map(|(inner, outer)| {
            [outgoing.then_some((inner, outer)), incoming.then_some((outer, inner))]
        });
        self.note(side, format!("{text} for {lasting:?}"));
        let cut =
            self.cluster.cut(Partition { kind: PartitionKind::Partial, cuts: links.flatten().collect() });
        sleep(lasting).await;
        self.cluster.heal_fault(cut);
        self.note_recovery(side, format!("the link fault at {names} ends"));
    }

    async fn lose_messages(&self) {
        let members = self.cluster.program().members();
        self.note(&members, format!("the network loses a fifth of all messages for {:?}", self.lasting));
        set_loss(self.cluster, 200_000);
        sleep(self.lasting).await;
        set_loss(self.cluster, 0);
        self.note_recovery(&members, "the network stops losing messages".to_owned());
    }

    /// Restarts the node with another disk or program, and waits until it is a full member again.
    async fn reinstall(&self, what: &str, change: impl FnOnce(&mut Server)) {
        let node = self.node;
        while member(self.cluster, node).is_none() {
            sleep(POLL).await;
        }
        self.note(&[node], format!("node {node} {what}"));
        self.cluster.crash(node);
        self.cluster.program().with_server(node, change);
        sleep(self.lasting).await;
        self.start(node).await;
        settled(self.cluster).await;
    }

    /// While another member has the old version, the new one cannot be committed.
    async fn roll_back(&self) {
        let hosts = self.cluster.program();
        let node = self.node;
        if hosts.with_server(node, |server| server.release) != Some(1)
            || !hosts.releases_in_use().contains(&0)
        {
            return;
        }
        if let Some(member) = member(self.cluster, node).filter(|_| self.cluster.rng().chance(500_000)) {
            self.note(&[node], format!("node {node} is asked for a snapshot"));
            member.snapshot().await;
        }
        self.reinstall("is rolled back to the old version", |server| server.release = 0).await;
        // The leader may still hold the canary's report of the new version.
        sleep(hosts.election_timeout_max()).await;
    }

    async fn replace(&self, fault: Fault, slot: usize, new: NodeId) {
        let hosts = self.cluster.program();
        let old = self.node;
        let release = hosts.releases_in_use().into_iter().max().unwrap_or_default();
        self.cluster.crash(new);
        hosts.servers.borrow_mut().insert(new, Server { release, ..Server::default() });
        self.start(new).await;
        let is_added = |members: &Members| {
            members.get(new).is_some_and(|it| it.role == MemberRole::Voter && !it.changing)
        };
        let mut change = Change::new().add_voter(new, address(new));
        if fault == Fault::GrowAndShrink {
            self.note(&[new], format!("node {new} is added"));
            self.change_members(change, is_added).await;
            self.note(&[old], format!("node {old} is removed"));
            change = Change::new();
        } else {
            self.note(&[old, new], format!("node {new} replaces node {old}"));
        }
        hosts.with_server(old, |server| server.is_leaving = true);
        self.change_members(change.remove(old), |members| is_added(members) && members.get(old).is_none())
            .await;
        hosts.members.borrow_mut()[slot] = new;
        self.cluster.crash(old);
        hosts.servers.borrow_mut().remove(&old);
        self.note_recovery(&[old], format!("node {old} has left, and is turned off"));
        settled(self.cluster).await;
    }

    /// Asks the members in turn until the committed list `is_done`.
    async fn change_members(&self, change: Change, is_done: impl Fn(&Members) -> bool) {
        let staying = self.cluster.program().members().into_iter().filter(|id| *id != self.node);
        for id in staying.cycle() {
            if let Some(member) = member(self.cluster, id) {
                member.change_members(change.clone()).await;
                if member.members().await.is_some_and(|members| is_done(&members)) {
                    return;
                }
            }
            sleep(POLL).await;
        }
    }
}

/// The leader's position in the member list.
fn leader(cluster: &Cluster<Hosts>) -> Option<usize> {
    let members = cluster.program().members().into_iter().enumerate();
    let statuses = members.filter_map(|(slot, id)| Some((slot, member(cluster, id)?.status())));
    let leaders = statuses.filter(|(_, status)| status.role == RoleKind::Leader);
    leaders.max_by_key(|(_, status)| status.term).map(|(slot, _)| slot)
}
