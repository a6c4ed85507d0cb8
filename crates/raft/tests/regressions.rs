//! Regression tests: the shortest scenario for each bug found in the core.
//!
//! Each runs on one node of a cluster in format 2.1, and writes the peers' messages by hand.

mod peers;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, StoreId, Time};
use quorate_raft::engine::{Engine, Input, Output, ProposalId, ReadId, ReadLevel, Snapshots};
use quorate_raft::status::{Event, RoleKind};
use quorate_raft::storage::{
    EntryId, Memory, Recovered, Snapshot, SnapshotMeta, Storage, TermRun, Write, WriteId,
};
use quorate_raft::wire::{Payload, SnapshotProgress};
use quorate_raft::{Config, ProposeError};

use self::peers::{OTHER, PEER, Peers, THIS, config, form_cluster};

/// One node of three, with its last write, its outputs and the Raft messages that it has sent.
struct Alone {
    raft: Engine,
    snapshots: Snapshots,
    peers: Peers,
    now: Time,
    written: Option<WriteId>,
    outputs: Vec<Output>,
    payloads: Vec<Payload>,
    durable: bool,
}

impl Alone {
    fn new(config: Config, (recovered, peers): (Recovered, Peers)) -> Self {
        let (raft, snapshots) = crate::engines::start(config, recovered, BootId::new(9), Time::ZERO);
        let mut alone = Self {
            raft,
            snapshots,
            peers,
            now: Time::ZERO,
            written: None,
            outputs: Vec::new(),
            payloads: Vec::new(),
            durable: true,
        };
        alone.settle();
        alone
    }

    /// Restarted in term 1, with the first configuration and a blank entry.
    fn founded() -> Self {
        Self::new(config(THIS), form_cluster())
    }

    /// Becomes a candidate in the next term, by the PreVote of one peer.
    fn campaign(&mut self) {
        self.now += Duration::from_secs(1);
        self.handle(Input::Deadline);
        let term = self.raft.status().term;
        self.from(PEER, term, Payload::PreVoteReply { round: term + 1, granted: true });
        assert_eq!(self.raft.status().role, RoleKind::Candidate);
    }

    /// Leads in the next term, by the vote of one peer.
    fn lead(mut self) -> Self {
        self.campaign();
        self.from(PEER, self.raft.status().term, Payload::VoteReply { granted: true });
        assert_eq!(self.raft.status().role, RoleKind::Leader);
        self.forget();
        self
    }

    fn from(&mut self, from: NodeId, term: u64, payload: Payload) {
        let envelope = self.peers.envelope(from, self.peers.store(from), term, payload);
        self.handle(Input::Received { from, envelope });
    }

    fn handle(&mut self, input: Input) {
        self.raft.handle(self.now, input);
        self.settle();
    }

    fn settle(&mut self) {
        while let Some(output) = self.raft.poll() {
            if let Output::Send { envelope, .. } = &output {
                self.payloads.extend(envelope.message().map(|message| message.payload.clone()));
                continue;
            }
            if let Output::Persist(write) = &output {
                self.written = Some(write.id);
                if self.durable {
                    self.raft.handle(self.now, Input::Persisted(write.id));
                }
            }
            if let Output::Load(request) = &output {
                let entries = self.peers.entries(request.from..request.to);
                self.raft.handle(self.now, Input::Loaded { request: *request, entries });
            }
            if let Output::Apply(batch) = &output {
                let last = batch.last().expect("a batch is not empty").id.index;
                self.raft.handle(self.now, Input::Applied(last));
            }
            self.outputs.push(output);
        }
    }

    /// Takes the only pending read of a chunk, and answers it from this snapshot.
    fn load_chunk(&mut self, meta: SnapshotMeta, total: usize) {
        let task = |output| if let Output::Snapshot(task) = output { Some(task) } else { None };
        let [task] = Vec::from_iter(self.outputs.drain(..).filter_map(task)).try_into().expect("one read");
        let mut storage = Memory::new(1);
        let snapshot = Some(Snapshot { meta, data: vec![0; total].into() });
        storage.write(&Write { snapshot, ..Write::default() }).expect("a memory takes writes");
        let loaded = self.snapshots.run(task, &mut storage).expect("a memory is read");
        self.handle(loaded.expect("it has the chunk"));
    }

    fn forget(&mut self) {
        self.outputs.clear();
        self.payloads.clear();
    }

    fn sent(&self, wanted: impl Fn(&Payload) -> bool) -> usize {
        self.payloads.iter().filter(|payload| wanted(payload)).count()
    }

    fn failed(&self) -> Vec<(ProposalId, ProposeError)> {
        let failure = |output: &Output| match output {
            Output::ProposalFailed { id, error } => Some((*id, error.clone())),
            _ => None,
        };
        self.outputs.iter().filter_map(failure).collect()
    }
}

/// A compacted log, so that an empty follower needs the snapshot.
fn compacted() -> (Recovered, Peers) {
    let (mut recovered, peers) = form_cluster();
    let (_, membership) = recovered.memberships.pop().expect("the log has the first configuration");
    let last = EntryId::new(1, 100);
    recovered.snapshot = Some(SnapshotMeta { last, membership });
    recovered.terms.clear();
    recovered.before_first = last;
    recovered.last = 100;
    (recovered, peers)
}

#[test]
fn a_shorter_snapshot_replaces_one_that_is_being_sent() {
    let (recovered, peers) = compacted();
    let membership = recovered.snapshot.clone().expect("the log is compacted").membership;
    let mut settings = config(THIS);
    settings.snapshot_chunk_bytes = 600;
    let mut leader = Alone::new(settings, (recovered, peers)).lead();
    leader.handle(Input::Applied(100));
    let term = leader.raft.status().term;
    leader.from(PEER, term, Payload::AppendRejected { previous: 100, hint: EntryId::ZERO });
    let meta = |last| SnapshotMeta { last, membership: membership.clone() };
    let (old, new) = (EntryId::new(1, 100), EntryId::new(term, 101));
    leader.load_chunk(meta(old), 1_000);
    let progress = SnapshotProgress::Received(600);
    leader.from(PEER, term, Payload::SnapshotReply { last: old, progress });
    leader.payloads.clear();
    // The new snapshot ends before the requested offset, so the leader begins again.
    leader.load_chunk(meta(new), 50);
    assert_eq!(leader.payloads, []);
    leader.load_chunk(meta(new), 50);
    assert_eq!(leader.sent(|payload| matches!(payload, Payload::Snapshot { total: 50, offset: 0, .. })), 1);
}

#[test]
fn the_vote_of_another_disk_does_not_count() {
    let mut candidate = Alone::founded();
    candidate.campaign();
    let term = candidate.raft.status().term;
    let vote = Payload::VoteReply { granted: true };
    let envelope = candidate.peers.envelope(OTHER, StoreId::new(33), term, vote.clone());
    candidate.handle(Input::Received { from: OTHER, envelope });
    assert_eq!(candidate.raft.status().role, RoleKind::Candidate);
    candidate.from(PEER, term, vote);
    assert_eq!(candidate.raft.status().role, RoleKind::Leader);
}

#[test]
fn rounds_of_reads_do_not_repeat_a_probe() {
    let mut leader = Alone::founded().lead();
    let term = leader.raft.status().term;
    for _ in 0..100 {
        leader.from(PEER, term, Payload::HeartbeatReply { round: 0, last: 0 });
    }
    assert_eq!(leader.sent(|payload| matches!(payload, Payload::Append { .. })), 0);
    leader.now += Duration::from_millis(500);
    leader.from(PEER, term, Payload::HeartbeatReply { round: 0, last: 0 });
    assert_eq!(leader.sent(|payload| matches!(payload, Payload::Append { .. })), 1);
}

#[test]
fn a_leader_whose_disk_hangs_refuses_proposals_and_steps_down() {
    let mut settings = config(THIS);
    settings.uncommitted_bytes_max = 10_000;
    let mut leader = Alone::new(settings, form_cluster()).lead();
    leader.durable = false;
    let term = leader.raft.status().term;
    for id in 0..200 {
        leader.handle(Input::Propose { id: ProposalId(id), command: Bytes::from(vec![0; 100]).into() });
        // The followers commit everything without this node's disk.
        let matched = leader.raft.status().last.index;
        leader.from(PEER, term, Payload::AppendAccepted { matched });
        leader.from(OTHER, term, Payload::AppendAccepted { matched });
    }
    assert!(leader.failed().len() > 100, "what the disk owes is bounded: {}", leader.failed().len());
    for _ in 0..200 {
        leader.now += Duration::from_millis(60);
        leader.handle(Input::Deadline);
        leader.from(PEER, term, Payload::HeartbeatReply { round: 0, last: 0 });
        leader.from(OTHER, term, Payload::HeartbeatReply { round: 0, last: 0 });
    }
    assert_ne!(leader.raft.status().role, RoleKind::Leader);
}

#[test]
fn answers_that_wait_for_a_hung_disk_do_not_pile_up() {
    let mut follower = Alone::founded();
    follower.durable = false;
    for round in 0..10_000 {
        follower.from(PEER, 3, Payload::Heartbeat { commit: EntryId::ZERO, round });
    }
    follower.forget();
    let written = follower.written.expect("the term is being written");
    follower.handle(Input::Persisted(written));
    let replies = follower.sent(|payload| matches!(payload, Payload::HeartbeatReply { .. }));
    assert_eq!(replies, 1);
}

#[test]
fn each_forwarded_proposal_is_answered_once_for_any_leader_response() {
    let mut follower = Alone::founded();
    follower.from(PEER, 3, Payload::Append { previous: EntryId::new(1, 2), commit: 2, entries: Vec::new() });
    for id in 0..3 {
        follower.handle(Input::Propose { id: ProposalId(id), command: Bytes::from_static(b"x").into() });
    }
    assert_eq!(follower.sent(|payload| matches!(payload, Payload::Forward { .. })), 3);
    let boot = BootId::new(9);
    // Two forwards are answered with the same index, and one with an index beyond every log.
    for (sequence, first) in [(1, 7), (2, 7), (3, u64::MAX)] {
        follower.from(PEER, 3, Payload::Forwarded { boot, sequence, first: Some(first) });
    }
    let refusals = follower.outputs.iter().filter(|o| matches!(o, Output::Event(Event::Refused { .. })));
    assert_eq!(refusals.count(), 2);
    for _ in 0..200 {
        follower.now += Duration::from_millis(100);
        follower.handle(Input::Deadline);
    }
    let mut answered: Vec<_> = follower.failed().into_iter().map(|(id, _)| id).collect();
    answered.sort();
    assert_eq!(answered, [ProposalId(0), ProposalId(1), ProposalId(2)]);
}

#[test]
fn an_unrequested_read_round_confirms_nothing() {
    let mut leader = Alone::founded().lead();
    let term = leader.raft.status().term;
    leader.from(PEER, term, Payload::HeartbeatReply { round: u64::MAX, last: 3 });
    leader.from(PEER, term, Payload::AppendAccepted { matched: 3 });
    leader.handle(Input::Read { id: ReadId(1), level: ReadLevel::Linearizable });
    assert!(!leader.outputs.iter().any(|output| matches!(output, Output::ReadReady { .. })));
    leader.from(PEER, term, Payload::HeartbeatReply { round: 1, last: 3 });
    assert!(leader.outputs.iter().any(|output| matches!(output, Output::ReadReady { .. })));
}

#[test]
fn a_commit_names_its_entry() {
    let mut follower = Alone::founded();
    let before = follower.raft.status();
    assert_eq!((before.commit, before.last), (0, EntryId::new(1, 2)));
    // The leader has other entries at these indexes.
    follower.from(PEER, 3, Payload::Heartbeat { commit: EntryId::new(2, 2), round: 0 });
    follower.from(PEER, 3, Payload::Commit { id: EntryId::new(3, 2) });
    follower.from(PEER, 3, Payload::Commit { id: EntryId::new(3, 3) });
    assert_eq!(follower.raft.status().commit, 0);
    follower.from(PEER, 3, Payload::Commit { id: EntryId::new(1, 2) });
    assert_eq!(follower.raft.status().commit, 2);
}

#[test]
fn a_snapshot_that_outran_the_log_restarts_it() {
    let (mut recovered, peers) = compacted();
    recovered.before_first = EntryId::ZERO;
    recovered.last = 50;
    recovered.terms = vec![TermRun { first: 1, term: 1 }];
    let node = Alone::new(config(THIS), (recovered, peers));
    let status = node.raft.status();
    assert_eq!((status.first, status.last), (101, EntryId::new(1, 100)));
    let restarts =
        |output: &Output| matches!(output, Output::Persist(write) if write.restart_after.is_some());
    assert!(node.outputs.iter().any(restarts));
}

#[test]
fn a_completion_after_a_pause_starts_no_election() {
    let mut follower = Alone::founded();
    follower.from(PEER, 3, Payload::Heartbeat { commit: EntryId::new(1, 2), round: 0 });
    // The process was paused; its inbox holds the leader's heartbeats behind a completion.
    follower.now += Duration::from_secs(2);
    follower.handle(Input::Applied(2));
    follower.from(PEER, 3, Payload::Heartbeat { commit: EntryId::ZERO, round: 0 });
    follower.handle(Input::Deadline);
    assert_eq!(follower.raft.status().role, RoleKind::Follower);
}
