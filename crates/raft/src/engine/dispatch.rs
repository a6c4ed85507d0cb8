//! Routes each message from a peer: a Raft message to [`consensus`](super::consensus), and a control message
//! to its part.

use quorate_core::NodeId;

use super::consensus::replication;
use super::parts::Parts;
use super::proposals::Forward;
use super::sender::Sender;
use super::sleep::{self, Wake};
use super::{Engine, Event, admin, admission, member_list};
use crate::types::envelope::{Contents, Control, ControlMessage, Envelope, Hello, Program, Transcoding};

impl Engine {
    /// Handles a peer's message, and sleeps or wakes accordingly.
    pub(super) fn receive(&mut self, from: NodeId, envelope: Envelope) {
        if !admission::is_supported(&mut self.state, from, &envelope)
            || !self.parts.repairs.admits(&self.state, from, &envelope)
        {
            return;
        }
        let is_last_heartbeat = sleep::is_last_heartbeat(&self.state, &envelope);
        if !sleep::is_reply(&self.state, &envelope) {
            self.wake(if self.state.leader() == Some(from) { Wake::Alone } else { Wake::AndTellLeader });
        }
        let Self { state, consensus, parts } = self;
        match envelope.0 {
            _ if from == state.node() => state.refuse(from, "a message from this node to itself"),
            Contents::Raft(header, message) => {
                if admission::admit(state, &parts.repairs, from, &header, &message) {
                    consensus.receive(state, parts, from, &header, message);
                }
            }
            Contents::Control(header, message) => {
                let ControlMessage { term, store, control } = *message;
                let shares_origin = admission::shares_origin(state, &parts.repairs, &header);
                self.control_received(&Sender { node: from, term, store, header, shares_origin }, control);
            }
        }
        if is_last_heartbeat && self.state.leader() == Some(from) {
            let has_no_work = self.has_no_work();
            self.parts.sleep.leader_fell_asleep(&mut self.state, from, has_no_work);
        } else if self.parts.sleep.has_lagging_peer(&self.state) {
            self.wake(Wake::Alone);
        }
    }

    /// Handles a control message. None changes the term, so most count only within this node's term.
    fn control_received(&mut self, sender: &Sender, control: Control) {
        let is_current = match control {
            // These two make their own checks of the sender's cluster.
            Control::Hello(hello) => return self.hello_received(sender, hello),
            Control::Repair(message) => return self.repair_received(sender, message),
            // A removed node hears of no new term, but must still learn how its calls ended.
            Control::Query { .. } | Control::StopCheck(..) => true,
            Control::Vocabulary { .. }
            | Control::Transcoding(Transcoding::Request { .. } | Transcoding::Reply { .. }) => true,
            Control::Report { .. } => sender.term >= self.state.term(),
            _ => sender.term == self.state.term(),
        };
        if !is_current || !sender.shares_origin {
            return;
        }
        let Self { state, consensus, parts } = self;
        let from = sender.node;
        let from_leader = state.leader() == Some(from);
        match control {
            Control::Query { boot, sequence } => {
                if let Some(report) = admin::answer_query(state, &parts.versions, &parts.stop_checks) {
                    state.send_control(from, Control::Report { boot, sequence, report });
                }
            }
            Control::Report { boot, sequence, report } => {
                parts.readiness.report_received(state, from, &sender.header, &report);
                if boot == state.boot {
                    parts.verification.leader_reported();
                    consensus.snapshots.compaction.leader_reported(state, &report);
                    let (admin, mut context) = parts.admin_with_context(&mut consensus.transfer);
                    admin.report_received(state, &mut context, from, sequence, &report);
                }
            }
            Control::StopCheck(number, step) => {
                let status = self.status();
                let Parts { stop_checks, versions, .. } = &mut self.parts;
                stop_checks.received(&mut self.state, versions, &status, sender, number, step);
            }
            Control::Vocabulary { boot, is_reply, bytes } => {
                let is_new_process = parts.vocabularies.received(state, from, boot, is_reply, bytes);
                if is_new_process {
                    parts.proposals.forget_oldest();
                }
            }
            Control::Transcoding(step) => self.transcoding_received(from, step),
            Control::PartlyForwarded { boot, sequence, first, unfit }
                if from_leader && boot == state.boot =>
            {
                parts.proposals.fail_unfit(state, sequence, unfit);
                parts.proposals.forward_answered(state, &consensus.applying, from, sequence, first);
            }
            Control::Configure(next) => {
                member_list::change_requested(
                    state,
                    &consensus.transfer,
                    &parts.versions,
                    &parts.clocks,
                    next,
                );
            }
            Control::Transfer(target) => consensus.transfer.begin(state, target),
            Control::Drain if from_leader => parts.proposals.drain(state),
            Control::Drained => consensus.transfer.drained(from),
            Control::TimeoutNow(last) if from_leader && !parts.repairs.is_quarantined() => {
                consensus.timeout_now(state, parts, last);
            }
            Control::Duplicate(node) => parts.member_list.duplicates.reported(state, node),
            Control::SnapshotWindow(bytes) => replication::snapshot_window_received(state, from, bytes),
            Control::LeaseRead { boot, sequence } => {
                consensus.reads.lease_read_requested(state, from, boot, sequence);
            }
            Control::Comparison(message) => parts.verification.comparison_received(state, from, message),
            Control::Dispute(message) => self.dispute_received(from, message),
            Control::Verify(index) if from_leader => parts.verification.digest_requested(state, index),
            Control::Digest(index, digest) => parts.verification.digest_received(state, from, index, digest),
            Control::Diverged(index, node) if from_leader => {
                if node == state.node() && !parts.repairs.is_quarantined() {
                    parts.verification.note_dissent(from, sender.store);
                }
                state.event(Event::Diverged { node, index });
            }
            _ => {}
        }
    }

    fn transcoding_received(&mut self, from: NodeId, step: Transcoding) {
        let Self { state, consensus, parts } = self;
        let Parts { proposals, vocabularies, clocks, transcoder: Some(own), .. } = parts else { return };
        match step {
            Transcoding::Returned { boot, sequence, oldest, commands }
                if state.leader() == Some(from) && boot == state.boot =>
            {
                proposals.returned(state, sequence, oldest, &commands);
            }
            // Neither the log nor the state machine is involved, so a member that lags or has stalled replies
            // at once.
            Transcoding::Request { boot, number, version, commands } if own.version < version => {
                let results = own.transcode_all(state, commands);
                let reply = Transcoding::Reply { boot, number, version: own.version, results };
                state.send_control(from, Control::Transcoding(reply));
            }
            Transcoding::Reply { boot, number, version, results } if boot == state.boot => {
                proposals.transcoded(state, own, Program { node: from, version }, number, results);
            }
            Transcoding::Forward { boot, sequence, transcoder, commands } => {
                let forward = Forward { from, boot, sequence, transcoder: Some(transcoder), commands };
                proposals.forward_received(state, consensus, vocabularies, clocks, forward);
            }
            _ => {}
        }
    }

    fn hello_received(&mut self, sender: &Sender, hello: Hello) {
        let has_calls = self.has_calls();
        let Self { state, parts, .. } = self;
        let Parts { handshake, admin, versions, clocks, .. } = parts;
        let from = sender.node;
        let has_vocabulary = hello.has_vocabulary();
        let is_reply = hello.is_reply;
        let is_introduction = handshake.hello_received(state, admin, versions, clocks, sender, hello);
        if is_introduction {
            parts.verification.peer_restarted(from);
            parts.readiness.greeted(state, from, has_calls);
        }
        if state.recent_hello(from).is_some() {
            parts.vocabularies.hello_received(state, from, has_vocabulary, is_reply);
        }
    }
}
