//! Entries from the leader to its followers (Raft, section 5.3).

use bytes::Bytes;
use quorate_core::{NodeId, StoreId};

use super::event::Event;
use super::io::{LoadPurpose, LoadRequest, Output};
use super::progress::{Pace, Progress};
use super::transfer::Transfer;
use super::{Engine, Role};
use crate::entry::{Entry, EntryId, EntryPayload, Index};
use crate::membership::Configuration;
use crate::message::Payload;

impl Engine {
    /// A follower's part: appends what follows `previous`, if that matches.
    pub(super) fn append_received(
        &mut self,
        from: NodeId,
        previous: EntryId,
        commit: Index,
        mut entries: Vec<Entry>,
    ) {
        if !is_contiguous(previous, &entries) || entries.last().is_some_and(|e| e.id.term > self.hard.term) {
            return self.refuse(from, "an append whose entries do not follow each other");
        }
        self.readiness.leader_has_committed(commit);
        let mut configurations = Vec::new();
        for entry in &entries {
            if let EntryPayload::Membership(membership) = &entry.payload {
                match Configuration::from_membership(membership) {
                    Ok(next) if !next.voters.is_empty() => configurations.push((entry.id.index, next)),
                    _ => return self.refuse(from, "a membership without voters"),
                }
            }
        }
        let matched = previous.index.saturating_add(entries.len() as u64);
        if previous.index < self.commit {
            // What is committed matches the leader's log by definition: only the rest needs a look.
            if matched <= self.commit {
                return self.promise(from, Payload::AppendAccepted { matched: self.commit });
            }
            entries.drain(..(self.commit - previous.index) as usize);
        } else if !self.log.contains(previous) {
            let hint = self.log.last_possible_match(previous.index, previous.term);
            return self.promise_term(from, Payload::AppendRejected { previous: previous.index, hint });
        }
        // A late copy of an older append is no conflict: only an entry that differs cuts the log, and what is
        // already there stays there.
        let known = entries.iter().take_while(|entry| self.log.contains(entry.id)).count();
        if let Some(first_new) = entries.get(known) {
            if self.log.term(first_new.id.index - 1).is_none_or(|term| term > first_new.id.term) {
                return self.refuse(from, "an append with decreasing terms");
            }
            if first_new.id.index <= self.log.last() {
                self.truncate(first_new.id.index);
            }
        }
        for next in configurations {
            if next.0 > self.log.last() {
                self.configurations.push(next);
                self.publish_addresses();
            }
        }
        entries.drain(..known);
        self.append_entries(entries);
        self.commit_upto(commit.min(matched));
        self.promise(from, Payload::AppendAccepted { matched });
    }

    fn truncate(&mut self, from: Index) {
        assert!(from > self.commit, "a committed entry is never dropped");
        self.outbox.truncate(from);
        self.log.truncate(from);
        if self.configurations.last().is_some_and(|(index, _)| *index >= from) {
            self.configurations.retain(|(index, _)| *index < from);
            self.contacts.truncate(from);
            self.publish_addresses();
        }
    }

    /// Notes that a peer answered; false if this node doesn't lead or the sender is no peer.
    ///
    /// A peer that speaks from another store than before has forgotten what it acknowledged, so its progress
    /// starts anew.
    pub(super) fn peer_heard(&mut self, from: NodeId, store: StoreId, counts: bool) -> bool {
        let (now, last) = (self.now, self.log.last());
        let Role::Leader(leader) = &mut self.role else { return false };
        let Some(peer) = leader.peers.get_mut(&from) else { return false };
        if peer.store.is_some_and(|known| known != store) {
            *peer = Progress::new(last);
        }
        let is_news = peer.store != Some(store);
        peer.store = Some(store);
        peer.counts = counts;
        peer.heard = Some(now);
        peer.first_heard.get_or_insert(now);
        if let Some(known) = is_news.then(|| self.bound_store(from)).flatten().filter(|known| *known != store)
        {
            self.event(Event::StoreChanged { node: from, known, now: store });
        }
        true
    }

    /// The leader's part: takes a peer's answer in.
    pub(super) fn peer_answered(&mut self, from: NodeId, payload: Payload) {
        match payload {
            Payload::AppendAccepted { matched } => self.append_accepted(from, matched),
            Payload::AppendRejected { previous, hint } => self.append_rejected(from, previous, hint),
            Payload::HeartbeatReply { round, last } => self.heartbeat_answered(from, round, last),
            Payload::SnapshotReply { last, progress } => self.snapshot_answered(from, last, progress),
            _ => {}
        }
    }

    pub(super) fn append_accepted(&mut self, from: NodeId, matched: Index) {
        if matched > self.log.last() {
            return self.refuse(from, "an acknowledgement of entries that were never sent");
        }
        let (before, commit) = (self.log.before().index, self.commit);
        let Some(peer) = self.peer(from) else { return };
        peer.acknowledged(matched);
        // A peer that has what comes before the first entry needs no snapshot any more.
        let covered = match &peer.pace {
            Pace::Probe { .. } => true,
            Pace::Replicate => false,
            Pace::Snapshot(_) => peer.matched >= before,
        };
        if covered {
            peer.replicate();
        }
        if peer.matched > commit {
            self.advance_commit();
        }
    }

    fn append_rejected(&mut self, from: NodeId, previous: Index, hint: EntryId) {
        let possible = self.log.last_possible_match(hint.index, hint.term);
        let Some(peer) = self.peer(from) else { return };
        let is_late = match peer.pace {
            Pace::Probe { .. } => previous.checked_add(1) != Some(peer.next),
            Pace::Replicate => previous <= peer.matched || previous >= peer.next,
            Pace::Snapshot(_) => true,
        };
        if !is_late && previous > peer.matched {
            if peer.pace == Pace::Replicate {
                peer.lost_appends();
            }
            peer.probe(possible.index.min(previous - 1) + 1);
        }
    }

    fn heartbeat_answered(&mut self, from: NodeId, round: u64, last: Index) {
        if self.leader_state().is_some_and(|leader| round > leader.round) {
            return self.refuse(from, "a reply to a heartbeat round that was not sent");
        }
        let Some(peer) = self.peer(from) else { return };
        peer.round = peer.round.max(round);
        self.check_for_loss(from, last);
        self.advance_reads();
    }

    /// Asks whether overdue data has arrived. A timer cannot tell a slow link from a loss, so the question is
    /// an empty message that queues behind the data. Only its answer causes a resend.
    fn check_for_loss(&mut self, to: NodeId, peer_last: Index) {
        let (now, patience, before) = (self.now, self.config.election_timeout_min / 2, self.log.before());
        let Some(peer) = self.peer(to) else { return };
        let (since, patience) = match &peer.pace {
            Pace::Probe { sent } => (*sent, patience),
            Pace::Replicate => match peer.oldest_inflight_beyond(peer_last) {
                Some(since) => (Some(since), patience),
                // The entries arrived, so the peer is still syncing or its answer was lost.
                None => (peer.oldest_inflight(), patience.saturating_mul(4)),
            },
            // Answers to checks of the previous chunk look like a loss of this one, so they must arrive first.
            Pace::Snapshot(transfer) => {
                (Some(transfer.since), patience + transfer.round_trip.min(patience.saturating_mul(16)))
            }
        };
        if !since.is_some_and(|since| peer.check_is_due(since, patience, now)) {
            return;
        }
        let next = peer.next;
        match peer.pace.clone() {
            Pace::Snapshot(Transfer { meta: Some(meta), total, offset, .. }) => {
                self.send(to, Payload::Snapshot { meta, total, offset, data: Bytes::new() });
            }
            Pace::Snapshot(_) => self.load_snapshot(to),
            Pace::Probe { .. } => peer.pace = Pace::Probe { sent: None },
            Pace::Replicate if peer.has_little_in_flight() => peer.probe(peer.matched + 1),
            Pace::Replicate if next <= before.index => peer.probe(next),
            Pace::Replicate => self.send_entries(to, next, Vec::new()),
        }
    }

    pub(super) fn peer(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.leader_state()?.peers.get_mut(&node)
    }

    pub(super) fn broadcast_heartbeat(&mut self) {
        let commit = self.commit;
        let Some(leader) = self.leader_state() else { return };
        let round = leader.round;
        let told: Vec<_> = leader
            .peers
            .iter_mut()
            .map(|(node, peer)| {
                peer.commit_told = commit.min(peer.matched);
                (*node, peer.commit_told)
            })
            .collect();
        for (node, index) in told {
            let commit = self.entry_id(index).unwrap_or(EntryId::ZERO);
            self.send(node, Payload::Heartbeat { commit, round });
        }
    }

    /// Sends every peer what it may be sent.
    pub(super) fn flush_appends(&mut self) {
        let mut served = None;
        while let Some(node) = self.next_peer_to_serve(served) {
            while self.send_append(node) {}
            self.tell_commit(node);
            served = Some(node);
        }
    }

    /// The first peer after `served` that is not known to have all entries and the commit index.
    fn next_peer_to_serve(&self, served: Option<NodeId>) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let is_current = |peer: &Progress| {
            matches!(peer.pace, Pace::Replicate)
                && peer.next > self.log.last()
                && peer.commit_told >= self.commit.min(peer.matched)
        };
        let mut peers = leader.peers.iter();
        peers.find(|(node, peer)| Some(**node) > served && !is_current(peer)).map(|(node, _)| *node)
    }

    /// Sends one append; false when there is nothing more to send for now.
    fn send_append(&mut self, to: NodeId) -> bool {
        let config = &self.config;
        let (messages_max, bytes_max) = (config.inflight_messages_max, config.inflight_bytes_max);
        let append_bytes_max = config.append_bytes_max;
        let (now, last, before) = (self.now, self.log.last(), self.log.before());
        let Some(peer) = self.peer(to) else { return false };
        let is_probe = match &peer.pace {
            Pace::Probe { sent: Some(_) } | Pace::Snapshot(_) => return false,
            Pace::Probe { sent: None } => true,
            Pace::Replicate if !peer.has_room(messages_max, bytes_max) || peer.next > last => return false,
            Pace::Replicate => false,
        };
        let next = peer.next;
        if next <= before.index {
            peer.pace = Pace::Snapshot(Transfer::new(now));
            peer.answered();
            self.load_snapshot(to);
            return false;
        }
        let Some(entries) = self.log.slice(next, last + 1, append_bytes_max) else {
            return self.load_entries(to, next, last + 1);
        };
        let has_more = next + entries.len() as u64 <= last;
        self.send_entries(to, next, entries.cloned().collect());
        has_more && !is_probe
    }

    /// Asks the storage for entries that are no longer in memory. Always false: there is nothing to send yet.
    fn load_entries(&mut self, to: NodeId, from: Index, end: Index) -> bool {
        let truncation = self.outbox.truncation();
        let max_bytes = self.config.append_bytes_max;
        let Some(peer) = self.peer(to) else { return false };
        if !peer.loading {
            peer.loading = true;
            let purpose = LoadPurpose::Send(to);
            self.outbox.push(Output::Load(LoadRequest { purpose, from, to: end, max_bytes, truncation }));
        }
        false
    }

    fn send_entries(&mut self, to: NodeId, next: Index, mut entries: Vec<Entry>) {
        let Some(term) = self.log.term(next - 1) else { return };
        let (now, commit) = (self.now, self.commit);
        let Some(peer) = self.peer(to) else { return };
        if peer.pace != Pace::Replicate && entries.iter().map(Entry::cost).sum::<usize>() > PROBE_BYTES_MAX {
            entries.clear();
        }
        peer.commit_told = commit.min(next - 1 + entries.len() as u64).max(peer.commit_told);
        if let Pace::Probe { sent } = &mut peer.pace {
            *sent = Some(now);
        } else if let Some(last) = entries.last() {
            peer.sent(last.id.index, entries.iter().map(Entry::cost).sum(), now);
        }
        self.send(to, Payload::Append { previous: EntryId::new(term, next - 1), commit, entries });
    }

    /// Notes that a peer has forwarded a call, so that its commits are not held back for a while.
    pub(super) fn call_forwarded(&mut self, from: NodeId) {
        let until = self.now + self.config.election_timeout_max;
        if let Some(peer) = self.peer(from) {
            peer.callers_until = until;
        }
    }

    /// Tells a peer what is committed, if no append did and it cannot wait for the next.
    fn tell_commit(&mut self, to: NodeId) {
        let (now, commit, piggyback) = (self.now, self.commit, self.config.piggyback_commits);
        let Some(peer) = self.peer(to).filter(|peer| !piggyback || now < peer.callers_until) else { return };
        let index = commit.min(peer.matched);
        if index > peer.commit_told && peer.pace == Pace::Replicate {
            peer.commit_told = index;
            if let Some(id) = self.entry_id(index) {
                self.send(to, Payload::Commit { id });
            }
        }
    }

    pub(super) fn loaded(&mut self, request: LoadRequest, entries: Vec<Entry>) {
        let is_current = request.truncation == self.outbox.truncation();
        match request.purpose {
            LoadPurpose::Apply => self.loaded_for_apply(is_current, entries),
            LoadPurpose::Send(to) => {
                let Some(peer) = self.peer(to) else { return };
                peer.loading = false;
                let wanted = peer.next == request.from
                    && matches!(peer.pace, Pace::Replicate | Pace::Probe { sent: None });
                if is_current && wanted && !entries.is_empty() {
                    self.send_entries(to, request.from, entries);
                }
            }
        }
    }
}

/// Whether each entry follows the one before, from `previous` on, with terms that never go back.
fn is_contiguous(previous: EntryId, entries: &[Entry]) -> bool {
    let mut before = previous;
    for entry in entries {
        if Some(entry.id.index) != before.index.checked_add(1) || entry.id.term < before.term {
            return false;
        }
        before = entry.id;
    }
    true
}

/// A probe may be rejected, so one that would be larger than this is sent empty.
const PROBE_BYTES_MAX: usize = 1 << 10;
