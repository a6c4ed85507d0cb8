//! Regression tests: the shortest scenario for each bug found in the core.
//!
//! Each runs on `Engine` and on `legacy::Raft`. The peers' messages are written by hand, and so are in
//! format 1.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, StoreId, Time};
use quorate_raft::engine::{EngineOutput, Input, Output, ProposalId};
use quorate_raft::status::{Event, RoleKind};
use quorate_raft::storage::{EntryId, Recovered, SnapshotMeta, Standing, TermRun, WriteId};
use quorate_raft::wire::{Message, Payload, SnapshotProgress};
use quorate_raft::{Config, ProposeError};

use crate::scripts::any_core::{AnyCore, Kind, on_both};

const THIS: u64 = 1;
const PEER: NodeId = NodeId::new(2);
const OTHER: NodeId = NodeId::new(3);

/// One node of three, with its last write and all its sent messages.
struct Alone {
    raft: AnyCore,
    now: Time,
    written: Option<WriteId>,
    outputs: Vec<Output>,
    durable: bool,
}

impl Alone {
    fn new(kind: Kind, config: Config, recovered: Recovered) -> Self {
        let raft = AnyCore::new(kind, config, recovered, BootId::new(9), Time::ZERO);
        let mut alone = Self { raft, now: Time::ZERO, written: None, outputs: Vec::new(), durable: true };
        alone.settle();
        alone
    }

    fn founded(kind: Kind) -> Self {
        Self::new(kind, config(), Recovered { store: StoreId::new(THIS.into()), ..Recovered::default() })
    }

    /// Leads in the next term, by the vote of one peer.
    fn lead(mut self) -> Self {
        self.now += Duration::from_secs(1);
        self.handle(Input::Deadline);
        let term = self.raft.status().term;
        self.from(PEER, message(term, Payload::PreVoteReply { round: term + 1, granted: true }));
        self.from(PEER, message(term + 1, Payload::VoteReply { granted: true }));
        assert_eq!(self.raft.status().role, RoleKind::Leader);
        self.outputs.clear();
        self
    }

    fn from(&mut self, from: NodeId, message: Message) {
        self.handle(Input::Message { from, message });
    }

    fn handle(&mut self, input: Input) {
        self.raft.handle(self.now, input.into());
        self.settle();
    }

    fn settle(&mut self) {
        while let Some(output) = self.raft.poll() {
            let output = match output {
                EngineOutput::Raft(output) => output,
                EngineOutput::Send { to, envelope } => {
                    let message = envelope.message().expect("format 1 has no control messages").clone();
                    Output::Send { to, message }
                }
                other => panic!("not expected here: {other:?}"),
            };
            if let Output::Persist(write) = &output {
                self.written = Some(write.id);
                if self.durable {
                    self.raft.handle(self.now, Input::Persisted(write.id).into());
                }
            }
            if let Output::Apply(batch) = &output {
                let last = batch.last().expect("a batch is not empty").id.index;
                self.raft.handle(self.now, Input::Applied(last).into());
            }
            self.outputs.push(output);
        }
    }

    fn sent(&self, wanted: impl Fn(&Payload) -> bool) -> usize {
        let is_wanted =
            |output: &&Output| matches!(output, Output::Send { message, .. } if wanted(&message.payload));
        self.outputs.iter().filter(is_wanted).count()
    }

    fn failed(&self) -> Vec<(ProposalId, ProposeError)> {
        let failure = |output: &Output| match output {
            Output::ProposalFailed { id, error } => Some((*id, error.clone())),
            _ => None,
        };
        self.outputs.iter().filter_map(failure).collect()
    }
}

fn config() -> Config {
    let mut config = Config::new(THIS).bootstrap([1u64, 2, 3]);
    config.format_version = 1;
    config
}

fn message(term: u64, payload: Payload) -> Message {
    message_of(StoreId::new(2), term, payload)
}

fn message_of(store: StoreId, term: u64, payload: Payload) -> Message {
    Message { term, store, standing: Standing::Voter, payload }
}

/// A compacted log, so that an empty follower needs the snapshot.
fn compacted() -> Recovered {
    let membership = [1u64, 2, 3].into_iter().collect();
    let last = EntryId::new(1, 100);
    let mut recovered = Recovered { store: StoreId::new(THIS.into()), ..Recovered::default() };
    recovered.hard_state.term = 1;
    recovered.hard_state.standing = Standing::Voter;
    recovered.snapshot = Some(SnapshotMeta { last, membership });
    recovered.before_first = last;
    recovered.last = 100;
    recovered
}

#[test]
fn a_shorter_snapshot_replaces_one_that_is_being_sent() {
    on_both(|kind| {
        let mut leader = Alone::new(kind, config(), compacted()).lead();
        leader.handle(Input::Applied(100));
        let term = leader.raft.status().term;
        leader.from(PEER, message(term, Payload::AppendRejected { previous: 100, hint: EntryId::ZERO }));
        let piece = |last: EntryId, total: u64, offset: u64, size: usize| Input::SnapshotLoaded {
            to: PEER,
            meta: SnapshotMeta { last, membership: [1u64, 2, 3].into_iter().collect() },
            total,
            offset,
            data: Bytes::from(vec![0; size]),
        };
        let (old, new) = (EntryId::new(1, 100), EntryId::new(term, 101));
        leader.handle(piece(old, 1_000, 0, 600));
        let progress = SnapshotProgress::Received(600);
        leader.from(PEER, message(term, Payload::SnapshotReply { last: old, progress }));
        leader.outputs.clear();
        // The new snapshot ends before the requested offset.
        leader.handle(piece(new, 50, 50, 0));
        let asks = |output: &&Output| matches!(output, Output::LoadSnapshot { offset: 0, .. });
        assert_eq!(leader.outputs.iter().filter(asks).count(), 1, "it begins again: {:?}", leader.outputs);
        leader.handle(piece(new, 50, 0, 50));
        assert_eq!(
            leader.sent(|payload| matches!(payload, Payload::Snapshot { total: 50, offset: 0, .. })),
            1
        );
    });
}

#[test]
fn a_voter_with_another_disk_gets_no_vote() {
    on_both(|kind| {
        // An `Engine` that has never had a term votes only in a first election.
        let mut voter = Alone::new(kind, config(), compacted());
        let ask =
            |store: u128| message_of(StoreId::new(store), 5, Payload::PreVote { last: EntryId::new(4, 9) });
        let granted = |payload: &Payload| matches!(payload, Payload::PreVoteReply { granted: true, .. });
        voter.from(PEER, ask(2));
        assert_eq!(voter.sent(granted), 1);
        voter.outputs.clear();
        voter.from(PEER, ask(22));
        let vote = Payload::Vote { last: EntryId::new(4, 9) };
        voter.from(PEER, message_of(StoreId::new(22), 5, vote.clone()));
        assert_eq!(voter.sent(granted), 0);
        assert_eq!(voter.sent(|payload| matches!(payload, Payload::VoteReply { granted: true })), 0);
        voter.from(PEER, message_of(StoreId::new(2), 5, vote));
        assert_eq!(voter.sent(|payload| matches!(payload, Payload::VoteReply { granted: true })), 1);
    });
}

#[test]
fn rounds_of_reads_do_not_repeat_a_probe() {
    on_both(|kind| {
        let mut leader = Alone::founded(kind).lead();
        let term = leader.raft.status().term;
        for _ in 0..100 {
            leader.from(PEER, message(term, Payload::HeartbeatReply { round: 0, last: 0 }));
        }
        assert_eq!(leader.sent(|payload| matches!(payload, Payload::Append { .. })), 0);
        leader.now += Duration::from_millis(500);
        leader.from(PEER, message(term, Payload::HeartbeatReply { round: 0, last: 0 }));
        assert_eq!(leader.sent(|payload| matches!(payload, Payload::Append { .. })), 1);
    });
}

#[test]
fn a_leader_whose_disk_hangs_refuses_proposals_and_steps_down() {
    on_both(|kind| {
        let mut settings = config();
        settings.uncommitted_bytes_max = 10_000;
        let recovered = Recovered { store: StoreId::new(THIS.into()), ..Recovered::default() };
        let mut leader = Alone::new(kind, settings, recovered).lead();
        leader.durable = false;
        let term = leader.raft.status().term;
        for id in 0..200 {
            leader.handle(Input::Propose { id: ProposalId(id), command: Bytes::from(vec![0; 100]) });
            // The followers commit everything without this node's disk.
            let matched = leader.raft.status().last.index;
            leader.from(PEER, message(term, Payload::AppendAccepted { matched }));
            leader.from(OTHER, message_of(StoreId::new(3), term, Payload::AppendAccepted { matched }));
        }
        assert!(leader.failed().len() > 100, "what the disk owes is bounded: {}", leader.failed().len());
        for _ in 0..200 {
            leader.now += Duration::from_millis(60);
            leader.handle(Input::Deadline);
            leader.from(PEER, message(term, Payload::HeartbeatReply { round: 0, last: 0 }));
            leader.from(
                OTHER,
                message_of(StoreId::new(3), term, Payload::HeartbeatReply { round: 0, last: 0 }),
            );
        }
        assert_ne!(leader.raft.status().role, RoleKind::Leader);
    });
}

#[test]
fn answers_that_wait_for_a_hung_disk_do_not_pile_up() {
    on_both(|kind| {
        let mut follower = Alone::founded(kind);
        follower.durable = false;
        for round in 0..10_000 {
            follower.from(PEER, message(3, Payload::Heartbeat { commit: EntryId::ZERO, round }));
        }
        follower.outputs.clear();
        let written = follower.written.expect("the term is being written");
        follower.handle(Input::Persisted(written));
        let replies = follower.sent(|payload| matches!(payload, Payload::HeartbeatReply { .. }));
        assert_eq!(replies, 1);
    });
}

#[test]
fn each_forwarded_proposal_is_answered_once_for_any_leader_response() {
    on_both(|kind| {
        let mut follower = Alone::founded(kind);
        follower.from(PEER, message(3, Payload::Heartbeat { commit: EntryId::ZERO, round: 0 }));
        for id in 0..3 {
            follower.handle(Input::Propose { id: ProposalId(id), command: Bytes::from_static(b"x") });
        }
        let boot = BootId::new(9);
        // Two forwards are answered with the same index, and one with an index beyond every log.
        for (sequence, first) in [(1, 7), (2, 7), (3, u64::MAX)] {
            follower.from(PEER, message(3, Payload::Forwarded { boot, sequence, first: Some(first) }));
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
    });
}

#[test]
fn an_unrequested_read_round_confirms_nothing() {
    on_both(|kind| {
        let mut leader = Alone::founded(kind).lead();
        let term = leader.raft.status().term;
        leader.from(PEER, message(term, Payload::HeartbeatReply { round: u64::MAX, last: 2 }));
        leader.from(PEER, message(term, Payload::AppendAccepted { matched: 2 }));
        leader.handle(Input::Read { id: quorate_raft::engine::ReadId(1) });
        assert!(!leader.outputs.iter().any(|output| matches!(output, Output::ReadReady { .. })));
        leader.from(PEER, message(term, Payload::HeartbeatReply { round: 1, last: 2 }));
        assert!(leader.outputs.iter().any(|output| matches!(output, Output::ReadReady { .. })));
    });
}

#[test]
fn a_commit_names_its_entry() {
    on_both(|kind| {
        let mut follower = Alone::founded(kind);
        follower.from(PEER, message(3, Payload::Heartbeat { commit: EntryId::new(2, 1), round: 0 }));
        let status = follower.raft.status();
        assert_eq!((status.commit, status.last), (1, EntryId::new(0, 1)), "founded, and nothing more");
        follower.from(PEER, message(3, Payload::Commit { id: EntryId::new(3, 2) }));
        assert_eq!(follower.raft.status().commit, 1);
    });
}

#[test]
fn a_snapshot_that_outran_the_log_restarts_it() {
    on_both(|kind| {
        let mut recovered = compacted();
        recovered.before_first = EntryId::ZERO;
        recovered.last = 50;
        recovered.terms = vec![TermRun { first: 1, term: 1 }];
        let node = Alone::new(kind, config(), recovered);
        let status = node.raft.status();
        assert_eq!((status.first, status.last), (101, EntryId::new(1, 100)));
        let restarts =
            |output: &Output| matches!(output, Output::Persist(write) if write.restart_after.is_some());
        assert!(node.outputs.iter().any(restarts));
    });
}

#[test]
fn a_completion_after_a_pause_starts_no_election() {
    on_both(|kind| {
        let mut follower = Alone::founded(kind);
        follower.from(PEER, message(3, Payload::Heartbeat { commit: EntryId::ZERO, round: 0 }));
        // The process was paused; its inbox holds the leader's heartbeats behind a completion.
        follower.now += Duration::from_secs(2);
        follower.handle(Input::Applied(1));
        follower.from(PEER, message(3, Payload::Heartbeat { commit: EntryId::ZERO, round: 0 }));
        follower.handle(Input::Deadline);
        assert_eq!(follower.raft.status().role, RoleKind::Follower);
    });
}
