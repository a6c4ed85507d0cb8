//! Exhaustive breadth-first model checking of the real core in a small scope, with [`quorate_sim::explore::Explorer`].
//!
//! There are three nodes, each with a disk. A sent message may arrive at any time, any number of times, or
//! never. A timer may fire at any time, and a leader may take a proposal. A node may crash, also between a
//! write and its completion, and then loses what was not durable. Raft's safety properties (figure 3) are
//! checked after each step. The simulation runs deeper, along fewer paths.
//!
//! Each scope is explored in a cluster that is already formed, in format 2.1. A starting engine gets its
//! peers' hellos. Its other control messages are lost.
//!
//! Most tests explore small scopes completely.
//! `cargo test --release -p quorate-raft --test integration model::the_full -- --ignored --nocapture`
//! explores three nodes, two terms, two proposals and one crash, and prints its progress. That scope delivers
//! no heartbeats: beyond an append, they only confirm leadership for reads and trigger resends, and it has no
//! reads and no permanently lost appends. A smaller scope covers them. PreVote and CheckQuorum are off in all
//! scopes, because they only restrict what a node does. A lost message is one that is never delivered.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, Fingerprint, NodeId, StoreId, Time};
use quorate_raft::Config;
use quorate_raft::engine::{Engine, Envelope, Input, Output, ProposalId};
use quorate_raft::status::{RoleKind, Status};
use quorate_raft::storage::{
    Entry, EntryId, EntryPayload, HardState, Index, Recovered, Term, TermRun, Write,
};
use quorate_raft::wire::Payload;
use quorate_sim::explore::{Explored, Explorer, GlobalState};
use quorate_sim::node::Start;
use quorate_sim::{Action, Event, Node, Violation};

use crate::engines;

const IDS: [u64; 3] = [1, 2, 3];

/// A node with its durable state and its pending writes.
#[derive(Clone)]
struct Replica {
    id: u64,
    /// Whether its heartbeats are delivered.
    beats: bool,
    raft: Engine,
    /// The term in which the cluster was formed. A scope counts its terms from there.
    first_term: Term,
    stored: Stored,
    pending: VecDeque<Write>,
    /// Its current log, including entries that are not yet durable.
    log_in_memory: Vec<EntryId>,
    actions: VecDeque<Action<Self>>,
}

/// The durable state of a node.
#[derive(Clone, Default)]
struct Stored {
    hard_state: HardState,
    log: Vec<Entry>,
}

impl Stored {
    fn write(&mut self, write: &Write) {
        assert!(write.snapshot.is_none(), "no snapshots in this scope");
        if let Some(hard_state) = &write.hard_state {
            self.hard_state = hard_state.clone();
        }
        if let Some(from) = write.truncate_from {
            self.log.retain(|entry| entry.id.index < from);
        }
        self.log.extend(write.entries.iter().cloned());
    }
}

/// A cluster that has been formed, and whose nodes have then all stopped.
struct Cluster {
    stored: BTreeMap<u64, Stored>,
    hellos: Vec<Mail>,
}

struct Mail {
    from: NodeId,
    to: NodeId,
    envelope: Envelope,
}

#[derive(Clone, Debug)]
enum Task {
    /// The oldest write becomes durable.
    Persist,
    Propose(u64),
}

impl Replica {
    fn start(start: Start<Self>, cluster: &Cluster, beats: bool) -> Self {
        let id = start.node.get();
        let stored = start.previous.map_or_else(|| cluster.stored[&id].clone(), |previous| previous.stored);
        let boot = BootId::new(id * 100 + start.life);
        let mut replica = Self {
            id,
            beats,
            raft: engines::start(config(id), recovered(id, &stored), boot, start.now).0,
            first_term: cluster.first_term(),
            stored,
            pending: VecDeque::new(),
            log_in_memory: Vec::new(),
            actions: VecDeque::new(),
        };
        // Message headers depend on which peers were heard, and fingerprints do not cover that. So all are
        // heard from the start.
        for Mail { from, envelope, .. } in cluster.hellos.iter().filter(|mail| mail.to == start.node) {
            replica.raft.handle(start.now, Input::Received { from: *from, envelope: envelope.clone() });
        }
        replica.drain(start.now);
        replica
    }

    fn input(&mut self, now: Time, input: Input) {
        self.raft.handle(now, input);
        self.drain(now);
    }

    /// Fires the timer until the node campaigns. The engine's timer also sends hellos.
    fn time_out(&mut self, now: Time) {
        let term = self.raft.status().term;
        for _ in 0..100 {
            let deadline = self.raft.deadline().expect("a voter has a timer");
            self.input(now.max(deadline), Input::Deadline);
            if self.raft.status().term > term {
                return;
            }
        }
        panic!("n{} does not campaign", self.id);
    }

    fn is_delivered(&self, envelope: &Envelope) -> bool {
        let Some(message) = envelope.message() else { return false };
        self.beats || !matches!(message.payload, Payload::Heartbeat { .. })
    }

    fn drain(&mut self, now: Time) {
        while let Some(output) = self.raft.poll() {
            match output {
                Output::Send { to, envelope } if self.is_delivered(&envelope) => {
                    self.actions.push_back(Action::Send { to, message: envelope });
                }
                Output::Stop(reason) => panic!("n{} stops: {reason}", self.id),
                Output::Persist(write) => {
                    self.pending.push_back(write);
                    let (delay, task) = (Duration::ZERO, Task::Persist);
                    self.actions.push_back(Action::After { delay, task });
                }
                Output::Apply(batch) => {
                    if let Some(last) = batch.last() {
                        self.raft.handle(now, Input::Applied(last.id.index));
                    }
                }
                Output::Load(request) => {
                    let mut stored = self.stored.clone();
                    self.pending.iter().for_each(|write| stored.write(write));
                    let mut entries = stored.log;
                    entries.retain(|entry| (request.from..request.to).contains(&entry.id.index));
                    self.raft.handle(now, Input::Loaded { request, entries });
                }
                _ => {}
            }
        }
        let mut log: Vec<EntryId> = self.stored.log.iter().map(|entry| entry.id).collect();
        for write in &self.pending {
            log.retain(|id| write.truncate_from.is_none_or(|from| id.index < from));
            log.extend(write.entries.iter().map(|entry| entry.id));
        }
        self.log_in_memory = log;
    }
}

impl Node for Replica {
    type Message = Envelope;
    type Task = Task;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        match event {
            Event::Message { from, message } => self.input(now, Input::Received { from, envelope: message }),
            Event::Deadline => self.time_out(now),
            Event::Task(Task::Propose(number)) => {
                let command = Bytes::copy_from_slice(&number.to_be_bytes());
                self.input(now, Input::Propose { id: ProposalId(number), command: command.into() });
            }
            Event::Task(Task::Persist) => {
                if let Some(write) = self.pending.pop_front() {
                    self.stored.write(&write);
                    self.input(now, Input::Persisted(write.id));
                }
                if !self.pending.is_empty() {
                    let (delay, task) = (Duration::ZERO, Task::Persist);
                    self.actions.push_back(Action::After { delay, task });
                }
            }
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        self.raft.deadline()
    }

    fn fingerprint(&self) -> u64 {
        let mut state = Fingerprint::default();
        state.write_u64(self.raft.fingerprint());
        let Stored { hard_state, log } = &self.stored;
        log.iter().for_each(|entry| hash_entry(entry, &mut state));
        (hard_state.term, hard_state.vote, hard_state.stores.len()).hash(&mut state);
        for write in &self.pending {
            write.entries.iter().for_each(|entry| hash_entry(entry, &mut state));
            (write.truncate_from, write.hard_state.as_ref().map(|hard| (hard.term, hard.vote)))
                .hash(&mut state);
        }
        // Complete the pending writes to reveal the outputs that wait for them.
        if let Some(last) = self.pending.back() {
            let mut later = self.raft.clone();
            later.handle(Time::ZERO, Input::Persisted(last.id));
            while let Some(output) = later.poll() {
                if let Output::Send { to, envelope } = output {
                    let (head, payloads) = envelope.encode_parts();
                    state.write_u64(to.get());
                    state.write(&head);
                    payloads.iter().for_each(|payload| state.write(payload));
                }
            }
            state.write_u64(later.fingerprint());
        }
        state.finish()
    }

    fn prominent(&self) -> bool {
        self.raft.status().role == RoleKind::Leader
    }

    fn describe(envelope: &Envelope) -> String {
        let message = envelope.message().expect("control messages are lost");
        format!("t{} {:?}", message.term, message.payload)
    }
}

/// The history of a path, which no later state may contradict.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct History {
    /// Whether any node has campaigned.
    begun: bool,
    leaders: BTreeMap<Term, u64>,
    /// The entries committed on any node, by index.
    committed: BTreeMap<Index, EntryId>,
}

impl History {
    fn remember(&mut self, replica: &Replica) -> Result<(), Violation> {
        let status = replica.raft.status();
        self.begun |= status.term > replica.first_term;
        if status.role == RoleKind::Leader {
            let known = *self.leaders.entry(status.term).or_insert(replica.id);
            if known != replica.id {
                let detail = format!("n{known} and n{} in term {}", replica.id, status.term);
                return Err(Violation::new("election safety", detail));
            }
        }
        for id in replica.log_in_memory.iter().take_while(|id| id.index <= status.commit) {
            let known = *self.committed.entry(id.index).or_insert(*id);
            if known != *id {
                let detail = format!("n{} applies {id}, applied was {known}", replica.id);
                return Err(Violation::new("state machine safety", detail));
            }
        }
        Ok(())
    }
}

/// Leader Completeness: an entry committed in a term is in the logs of the leaders of all later terms.
fn leaders_are_complete(scene: &GlobalState<'_, Replica, History>) -> Result<(), String> {
    let History { committed, .. } = scene.history();
    for (id, replica) in scene.nodes().filter(|(_, replica)| replica.prominent()) {
        let term = replica.raft.status().term;
        let lost = committed.values().find(|c| c.term < term && !replica.log_in_memory.contains(c));
        if let Some(lost) = lost {
            return Err(format!("n{id} leads term {term} without {lost}, which is committed"));
        }
    }
    Ok(())
}

/// Log Matching: if two logs have an entry with the same index and term, they are identical up to it.
fn logs_match(scene: &GlobalState<'_, Replica, History>) -> Result<(), String> {
    for (a, left) in scene.nodes() {
        for (b, right) in scene.nodes().filter(|(b, _)| *b > a) {
            let (left, right) = (&left.log_in_memory, &right.log_in_memory);
            // Indexes start at one and have no gaps, so positions correspond to indexes.
            let agree = left.iter().zip(right).rposition(|(left, right)| left == right);
            if agree.is_some_and(|last| left[..last] != right[..last]) {
                return Err(format!("the logs of n{a} and n{b} agree at an entry and differ before it"));
            }
        }
    }
    Ok(())
}

/// Whether a message that is a no-op for a node now will always be one.
///
/// A node's term only grows. Within a term, its log, its commit index and its followers' match indexes only
/// grow, and its vote is fixed. A request whose reply reports the log's length does not qualify, because that
/// reply changes. Neither does a request to an engine that leads or may come to lead, because a leader's
/// headers report the match index.
fn lasts(replica: &Replica, envelope: &Envelope, last_term: Term) -> bool {
    let message = envelope.message().expect("control messages are lost");
    let Status { term, role, .. } = replica.raft.status();
    let may_report_match = role != RoleKind::Follower;
    match &message.payload {
        Payload::VoteReply { .. } | Payload::AppendAccepted { .. } | Payload::Commit { .. } => {
            message.term <= term
        }
        Payload::Vote { .. } => !may_report_match && (message.term == term || term == last_term),
        Payload::Append { .. } => message.term == term,
        _ => message.term < term && !matches!(message.payload, Payload::Heartbeat { .. }),
    }
}

fn hash_entry(entry: &Entry, state: &mut Fingerprint) {
    entry.id.hash(state);
    if let EntryPayload::Command(command) = &entry.payload {
        state.write(command);
    }
}

fn config(id: u64) -> Config {
    let mut config = Config::new(id).members(IDS.map(|id| (id, "")));
    // Both only restrict behaviour, so the search reaches more states without them.
    config.pre_vote = false;
    config.check_quorum = false;
    config
}

impl Cluster {
    fn form() -> Self {
        let mut cluster = Self { stored: IDS.map(|id| (id, Stored::default())).into(), hellos: Vec::new() };
        let mut nodes = cluster.start_all();
        // The winner of the first election writes the first entry. After a restart, each node greets its
        // peers.
        cluster.elect(&mut nodes);
        assert!(nodes.values().all(engines::is_in_current_format));
        for (id, mut node) in cluster.start_all() {
            node.handle(Time::ZERO, Input::Deadline);
            let hellos = cluster.drain(id, &mut node, Time::ZERO);
            cluster.hellos.extend(hellos);
        }
        assert_eq!(cluster.hellos.len(), 6);
        cluster
    }

    fn first_term(&self) -> Term {
        self.stored[&1].hard_state.term
    }

    fn start_all(&self) -> BTreeMap<u64, Engine> {
        let start =
            |id| engines::start(config(id), recovered(id, &self.stored[&id]), BootId::new(id), Time::ZERO).0;
        IDS.map(|id| (id, start(id))).into()
    }

    /// Runs the timer of node 1, with all messages delivered at once, until it leads.
    fn elect(&mut self, nodes: &mut BTreeMap<u64, Engine>) {
        while nodes[&1].status().role != RoleKind::Leader {
            let now = nodes[&1].deadline().expect("an initial member has a timer");
            assert!(now < Time::from_millis(60_000), "the cluster does not form");
            let mut inputs = VecDeque::from([(1, Input::Deadline)]);
            while let Some((id, input)) = inputs.pop_front() {
                let node = nodes.get_mut(&id).expect("a node");
                node.handle(now, input);
                for Mail { from, to, envelope } in self.drain(id, node, now) {
                    inputs.push_back((to.get(), Input::Received { from, envelope }));
                }
            }
        }
    }

    /// Carries out a node's writes, and returns its messages.
    fn drain(&mut self, id: u64, node: &mut Engine, now: Time) -> Vec<Mail> {
        let mut sent = Vec::new();
        while let Some(output) = node.poll() {
            match output {
                Output::Send { to, envelope } => sent.push(Mail { from: NodeId::new(id), to, envelope }),
                Output::Persist(write) => {
                    self.stored.get_mut(&id).expect("a node").write(&write);
                    node.handle(now, Input::Persisted(write.id));
                }
                _ => {}
            }
        }
        sent
    }
}

fn recovered(id: u64, Stored { hard_state, log }: &Stored) -> Recovered {
    let mut terms: Vec<TermRun> = Vec::new();
    let mut memberships = Vec::new();
    for entry in log {
        if terms.last().is_none_or(|run| run.term != entry.id.term) {
            terms.push(TermRun { first: entry.id.index, term: entry.id.term });
        }
        if let EntryPayload::Membership(membership) = &entry.payload {
            memberships.push((entry.id.index, membership.clone()));
        }
    }
    Recovered {
        store: StoreId::new(id.into()),
        hard_state: hard_state.clone(),
        last: log.len() as u64,
        terms,
        memberships,
        ..Recovered::default()
    }
}

/// When a write becomes durable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    /// Before the node's next event, unless it crashes first.
    AtOnce,
    /// At any time. Messages are then not duplicated, because the outputs that wait for the disk would be
    /// unbounded.
    Later,
}

#[derive(Clone, Copy)]
struct Scope {
    disk: Disk,
    heartbeats: bool,
    terms: Term,
    proposals: u64,
    crashes: u32,
    /// Whether obsolete messages are pruned.
    forgets: bool,
}

fn explore(scope: Scope, watched: bool) -> Explored {
    let cluster = Cluster::form();
    let first_term = cluster.first_term();
    let last_term = first_term + scope.terms;
    let mut explorer = Explorer::new(IDS, move |start| Ok(Replica::start(start, &cluster, scope.heartbeats)))
        .remember(History::default(), |history, _, replica| history.remember(replica))
        .property("leader completeness", leaders_are_complete)
        .property("log matching", logs_match)
        .goal("a leader", |scene| !scene.history().leaders.is_empty())
        .goal("two reigns", |scene| scene.history().leaders.len() >= 2)
        .goal("a commit", |scene| !scene.history().committed.is_empty())
        .goal("commits of two terms", move |scene| {
            let committed = &scene.history().committed;
            (1..=2).all(|term| committed.values().any(|id| id.term == first_term + term))
        })
        .deadlines(move |replica, history| {
            let status = replica.raft.status();
            // By symmetry, node 1 is the first to campaign.
            (history.begun || replica.id == 1) && status.role != RoleKind::Leader && status.term < last_term
        })
        .urgent(move |task| scope.disk == Disk::AtOnce && matches!(task, Task::Persist))
        .spent(move |replica, message| scope.forgets && lasts(replica, message, last_term))
        .duplicates(if scope.disk == Disk::AtOnce { u32::MAX } else { 0 })
        .crashes(scope.crashes)
        .states_max(1_000_000_000);
    for (name, number) in [("proposes 1", 1), ("proposes 2", 2)].into_iter().take(scope.proposals as usize) {
        explorer = explorer.offer(name, move || Task::Propose(number), Node::prominent);
    }
    if watched {
        explorer = explorer.watch(|level| println!("{level:?}"));
    }
    let explored = explorer.run().unwrap_or_else(|found| panic!("{found}"));
    println!("{explored}");
    assert!(explored.complete);
    explored
}

#[test]
fn one_term_with_an_entry_is_safe_in_every_interleaving() {
    let scope =
        Scope { disk: Disk::AtOnce, heartbeats: true, terms: 1, proposals: 1, crashes: 0, forgets: true };
    let explored = explore(scope, false);
    assert!(explored.reached["a commit"] > 0, "{explored}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn two_terms_are_safe_in_every_interleaving() {
    let scope =
        Scope { disk: Disk::AtOnce, heartbeats: false, terms: 2, proposals: 0, crashes: 1, forgets: true };
    let explored = explore(scope, false);
    assert!(explored.reached["commits of two terms"] > 0, "{explored}");
}

#[test]
fn a_slow_disk_is_safe_in_every_interleaving() {
    let scope =
        Scope { disk: Disk::Later, heartbeats: true, terms: 1, proposals: 0, crashes: 0, forgets: true };
    let explored = explore(scope, false);
    assert!(explored.reached["a commit"] > 0, "{explored}");
}

/// Keeping the messages that the search prunes must lead to no other node state or message.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn pruning_obsolete_messages_hides_no_state() {
    for (terms, proposals, crashes) in [(1, 0, 0), (1, 1, 0), (1, 0, 1)] {
        let scope =
            |forgets| Scope { disk: Disk::AtOnce, heartbeats: false, terms, proposals, crashes, forgets };
        let kept = explore(scope(false), false);
        let forgotten = explore(scope(true), false);
        assert_eq!((kept.node_states, kept.parcels), (forgotten.node_states, forgotten.parcels));
        let goals = |explored: &Explored| {
            explored.reached.iter().map(|(goal, n)| (*goal, *n > 0)).collect::<Vec<_>>()
        };
        assert_eq!(goals(&kept), goals(&forgotten));
        assert!(kept.states >= forgotten.states);
    }
}

#[test]
#[ignore = "takes more than 15 minutes and 3.5 GB in a release build"]
fn the_full_scope_is_safe_in_every_interleaving() {
    let scope =
        Scope { disk: Disk::AtOnce, heartbeats: false, terms: 2, proposals: 2, crashes: 1, forgets: true };
    let explored = explore(scope, true);
    assert!(explored.reached["commits of two terms"] > 0, "{explored}");
}
