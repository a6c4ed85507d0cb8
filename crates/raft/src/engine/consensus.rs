//! The Raft algorithm, from the paper (Ongaro and Ousterhout, 2014) and from Ongaro's thesis.
//!
//! Raft keeps the same log of commands on each node of a cluster. Each node applies the committed entries in
//! order, so all state machines go through the same states. The cluster makes progress while a majority of
//! its voters can reach each other.
//!
//! This module imports nothing from the engine's operational parts, such as repair, verification, stop
//! checks, versions and sleep. It asks them the questions in [`Hooks`], and tells them what has changed. It
//! does no I/O: a function changes the [`State`], and queues writes and messages in its outbox.
//!
//! # The algorithm
//!
//! 1. **Terms** ([`dispatch`], [`transitions`]). Time is divided into numbered terms, each with at most one
//!    leader. Each message carries its sender's term. A node that sees a newer term becomes a follower in it,
//!    and a message from an older term changes nothing.
//! 2. **Election** ([`election`]). A follower that hears no leader for a random time becomes a candidate in
//!    the next term. It leads once a majority has voted for it. A node votes once in a term, and only for a
//!    log that is at least as up to date as its own. Any two majorities share a node, so a term has one
//!    leader, and that leader has each committed entry.
//! 3. **Replication** ([`replication`]). The leader appends a command to its log, and sends it together with
//!    the index and term of the entry before. A follower accepts it only if it has that entry, so the two
//!    logs are then equal up to there. After a rejection the leader goes back until the logs match, and the
//!    follower drops its conflicting entries.
//! 4. **Commit** ([`Replication::advance_commit`]). An entry of the leader's own term is committed once a
//!    majority has it on disk. That commits all earlier entries too. A new leader therefore starts with a
//!    blank entry.
//! 5. **Apply** ([`applying`]). Each node hands the committed entries to its state machine, in order.
//! 6. **Reads** ([`reads`], [`lease`]). The leader notes its commit index, and has a majority confirm that it
//!    still leads. The read runs once that index is applied. A lease saves the confirmation.
//! 7. **Snapshots** ([`snapshots`]). A snapshot of the state machine replaces the start of the log. A
//!    follower that needs discarded entries gets the leader's snapshot.
//! 8. **Membership** ([`membership`], [`bootstrap`], [`leader_transfer`]). The set of voters is an entry in
//!    the log. It changes through a joint configuration, which needs a majority of both the old and the new
//!    voters.
//!
//! # Figure 2 of the paper
//!
//! | State | Where |
//! |---|---|
//! | `currentTerm`, `votedFor` | [`State::hard`] |
//! | `log[]`, `commitIndex` | the field `log` of [`State`] |
//! | `lastApplied` | [`Applying::dispatched`] |
//! | `nextIndex[]`, `matchIndex[]` | `next` and `matched` in [`state::Progress`] |
//! | updated on stable storage before a response | [`State::send_after_hard_state`], [`State::send_after_sync`] |
//!
//! | Receiver | Rule | Function |
//! |---|---|---|
//! | RequestVote (`Vote`) | 1. refuse an older term | `answer_stale` in [`dispatch`] |
//! | | 2. grant one vote, to a log that is up to date | [`Election::vote_requested`] |
//! | AppendEntries (`Append`) | 1. refuse an older term | `answer_stale` in [`dispatch`] |
//! | | 2. refuse if the previous entry is missing | [`replication::follower::append_received`] |
//! | | 3. delete conflicting entries | the same |
//! | | 4. append new entries | the same |
//! | | 5. raise `commitIndex` | the same, and [`replication::follower::commit_received`] |
//!
//! | Server | Rule | Function |
//! |---|---|---|
//! | all | apply up to `commitIndex` | [`Applying::next_batch`] |
//! | | follow in a newer term | [`Consensus::receive`], [`Consensus::adopt_term`] |
//! | follower | answer candidates and leaders | [`Consensus::receive`] |
//! | | become a candidate after the election timeout | [`Consensus::check_election_deadline`] |
//! | candidate | enter the next term, vote for itself, request votes | [`Consensus::campaign`], [`Election::request_votes`] |
//! | | lead with a majority of votes | [`Election::vote_granted`], [`Consensus::lead`] |
//! | | follow a new leader | [`Consensus::follow`] |
//! | | start again after the election timeout | [`Consensus::check_election_deadline`] |
//! | leader | send heartbeats, at once and when idle | [`Consensus::lead`], [`Replication::heartbeat_due`] |
//! | | append a client's command | [`State::append`], called by the engine's `proposals` |
//! | | send the entries from `nextIndex` on | [`replication::flush_appends`] |
//! | | on success, raise `nextIndex` and `matchIndex` | [`Replication::append_accepted`] |
//! | | on a mismatch, lower `nextIndex` and retry | [`replication::append_rejected`] |
//! | | commit an entry of its term that a majority has | [`Replication::advance_commit`] |
//!
//! # Differences from the paper
//!
//! * Requests and replies are one-way messages, which may be lost, repeated or reordered. A reply therefore
//!   names what it answers: `AppendAccepted` carries the matched index.
//! * A heartbeat is a message of its own, and not an empty `Append`.
//! * A node asks for pre-votes before it enters a new term, and a leader without a quorum steps down.
//! * Writes are asynchronous. A leader sends entries while it writes them, and a node counts its own vote or
//!   its own copy of an entry only once [`Consensus::persisted`] reports it as durable.
//! * A voter is a node together with one store. A node with a replaced disk has forgotten its votes, so it
//!   does not count until a membership change names its new store.
//!
//! The scripts in `tests/scripts` show these rules message by message, and `tests/model.rs` checks the safety
//! properties of the paper's figure 3 in each interleaving of a small cluster.

pub(super) mod applying;
pub(super) mod bootstrap;
mod dispatch;
pub(super) mod election;
mod hooks;
pub(super) mod leader_transfer;
mod lease;
pub(super) mod membership;
mod reads;
pub(super) mod replication;
pub(super) mod snapshots;
pub(super) mod state;
mod transitions;

pub(super) use self::applying::Applying;
pub(super) use self::dispatch::is_from_leader;
use self::election::Election;
pub(super) use self::hooks::Hooks;
use self::leader_transfer::LeaderTransfer;
use self::reads::Reads;
use self::replication::Replication;
use self::snapshots::Snapshotting;
pub(super) use self::state::State;
use crate::engine::Event;
use crate::engine::tasks::Download;
use crate::storage::WriteId;
use crate::types::entry::EntryId;

/// The parts of the algorithm. Each owns its timers and queues, and works on the shared [`State`].
#[derive(Clone, Debug)]
pub(super) struct Consensus {
    pub(super) election: Election,
    pub(super) replication: Replication,
    pub(super) transfer: LeaderTransfer,
    pub(super) snapshots: Snapshotting,
    pub(super) applying: Applying,
    pub(super) reads: Reads,
}

impl Consensus {
    pub(super) fn new(state: &mut State) -> Self {
        Self {
            election: Election::new(state),
            replication: Replication::default(),
            transfer: LeaderTransfer::default(),
            snapshots: Snapshotting::default(),
            applying: Applying::new(state.log.snapshot().index),
            reads: Reads::default(),
        }
    }

    /// Handles a write that has become durable. It may hold a candidate's own vote, or a leader's own copy of
    /// entries.
    pub(super) fn persisted(&mut self, state: &mut State, hooks: &mut impl Hooks, id: WriteId) {
        if !state.persisted(id) {
            return;
        }
        self.replication.release_backlog(state);
        let has_won = self.election.persisted(state, id.sequence);
        if has_won {
            self.lead(state, hooks);
        }
        self.replication.advance_commit(state);
    }

    /// Handles a part of a leader's snapshot that has become durable.
    pub(super) fn snapshot_part_stored(
        &mut self,
        state: &mut State,
        hooks: &mut impl Hooks,
        download: Download,
        stored_bytes: u64,
    ) {
        if let Some(last) = self.snapshots.part_stored(state, download, stored_bytes) {
            self.snapshot_installed(state, hooks, last);
        }
    }

    fn snapshot_installed(&mut self, state: &mut State, hooks: &mut impl Hooks, last: EntryId) {
        self.applying.restore(last.index);
        hooks.snapshot_installed(state, last.index);
        state.event(Event::SnapshotInstalled { last });
    }
}
