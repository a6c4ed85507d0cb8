//! The follower's side of forwarding: the batches that it has sent to the leader, until their indexes are known.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use super::call::Call;
use crate::engine::consensus::State;
use crate::types::entry::Term;
use crate::types::envelope::{Control, Program, Transcoding, Unfit};
use crate::types::message::Payload;

#[derive(Clone, Debug, Default)]
pub(super) struct Forwards {
    /// By sequence number.
    in_flight: BTreeMap<u64, Forwarded>,
    /// The number of the latest forward.
    sequence: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Forwarded {
    bytes: usize,
    pub(super) term: Term,
    /// In the order of the commands; `None` where one has timed out meanwhile.
    pub(super) calls: Vec<Option<Call>>,
}

impl Forwards {
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn oldest(&self) -> Option<&Call> {
        self.in_flight.values().flat_map(|forwarded| &forwarded.calls).flatten().next()
    }

    /// A forward that overflows a queue ends with an unknown outcome, so only a few are in flight.
    pub(super) fn is_congested(&self) -> bool {
        self.in_flight.len() >= FORWARDS_MAX
            || self.in_flight.values().map(|forward| forward.bytes).sum::<usize>() >= FORWARD_BYTES_MAX
    }

    /// Sends one batch. `transcoder` is the older program that has encoded the commands, if this one has not.
    pub(super) fn send(
        &mut self,
        state: &mut State,
        leader: NodeId,
        transcoder: Option<Program>,
        calls: Vec<Option<Call>>,
        commands: Vec<Bytes>,
    ) {
        self.sequence += 1;
        let sequence = self.sequence;
        let bytes = commands.iter().map(Bytes::len).sum();
        self.in_flight.insert(sequence, Forwarded { bytes, term: state.term(), calls });
        let boot = state.boot;
        match transcoder {
            None => state.send(leader, Payload::Forward { boot, sequence, commands }),
            Some(transcoder) => {
                let forward = Transcoding::Forward { boot, sequence, transcoder, commands };
                state.send_control(leader, Control::Transcoding(forward));
            }
        }
    }

    pub(super) fn take(&mut self, sequence: u64) -> Option<Forwarded> {
        self.in_flight.remove(&sequence)
    }

    /// Removes the calls whose commands the leader has left out. `unfit` has their positions in the forward.
    pub(super) fn take_unfit(
        &mut self,
        sequence: u64,
        mut unfit: BTreeMap<u32, Unfit>,
    ) -> Vec<(Call, Unfit)> {
        let Some(forwarded) = self.in_flight.get_mut(&sequence) else { return Vec::new() };
        let mut taken = Vec::new();
        for (call, position) in std::mem::take(&mut forwarded.calls).into_iter().zip(0..) {
            match unfit.remove(&position) {
                None => forwarded.calls.push(call),
                Some(cause) => taken.extend(call.map(|call| (call, cause))),
            }
        }
        taken
    }

    pub(super) fn take_overdue(&mut self, now: Time) -> Vec<Call> {
        let mut overdue = Vec::new();
        self.in_flight.retain(|_, forwarded| {
            for call in &mut forwarded.calls {
                overdue.extend(call.take_if(|call| call.deadline <= now));
            }
            forwarded.calls.iter().any(Option::is_some)
        });
        overdue
    }

    pub(super) fn take_all(&mut self) -> Vec<Call> {
        let forwards = std::mem::take(&mut self.in_flight).into_values();
        forwards.flat_map(|forwarded| forwarded.calls).flatten().collect()
    }
}

pub(super) const FORWARDS_MAX: usize = 256;
pub(super) const FORWARD_BYTES_MAX: usize = 2 << 20;
