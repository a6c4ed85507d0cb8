//! A newer node's requests to the oldest members, to [transcode](crate::engine::transcoder) its waiting
//! proposals.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use super::call::{Stage, Waiting};
use super::forwards::{FORWARD_BYTES_MAX, FORWARDS_MAX};
use crate::engine::consensus::State;
use crate::engine::transcoder::Transcoder;
use crate::types::entry::ENTRY_OVERHEAD_BYTES;
use crate::types::envelope::{Control, Transcoded, Transcoding};
use crate::types::error::ProposeError;

#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    /// The members to ask, as the leader has named them. While there are none, proposals leave as they are.
    oldest: Vec<NodeId>,
    /// In the order of their numbers.
    in_flight: VecDeque<Request>,
    /// The requests that were given up. Their replies still count, because a slow member is late with each
    /// one.
    overdue: VecDeque<Request>,
    /// The number of the latest request.
    number: u64,
    /// The last reply, or the first request after a time without any.
    progressed: Time,
    /// How often in a row the requests were given up.
    timeouts: u32,
}

#[derive(Clone, Debug)]
struct Request {
    number: u64,
    bytes: usize,
    sent: Time,
    /// The numbers of its proposals.
    calls: Vec<u64>,
}

impl Requests {
    /// Whether a proposal must wait for a reply.
    #[inline]
    pub(super) fn holds(&self, waiting: &Waiting) -> bool {
        !self.oldest.is_empty() && waiting.stage.transcoder().is_none()
    }

    pub(super) fn set_oldest(&mut self, members: Vec<NodeId>) {
        self.oldest = members;
    }

    /// Starts afresh, because the leader or a member's program has changed.
    pub(super) fn reset(&mut self) {
        self.oldest.clear();
        self.in_flight.clear();
        self.overdue.clear();
        self.timeouts = 0;
    }

    /// Gives up on silent members. The next forward shows whether the leader still reaches them.
    pub(super) fn check_deadline(&mut self, state: &State) {
        // The wait doubles, so that repeated requests do not fill a slow link.
        let wait = state.config.election_timeout_min.saturating_mul(1 << self.timeouts);
        if !self.in_flight.is_empty() && state.now.since(self.progressed) >= wait {
            self.oldest.clear();
            self.overdue.append(&mut self.in_flight);
            self.overdue.retain(|request| state.now.since(request.sent) < state.config.proposal_timeout);
            self.timeouts = (self.timeouts + 1).min(DOUBLINGS_MAX);
        }
    }

    /// Sends the proposals that are neither transcoded nor in flight, in batches. `version` is this
    /// program's.
    pub(super) fn send(&mut self, state: &mut State, version: u32, waiting: &mut VecDeque<Waiting>) {
        self.oldest.retain(|member| state.is_member(*member));
        if self.oldest.is_empty() {
            return;
        }
        let first_in_flight = self.in_flight.front().map_or(u64::MAX, |request| request.number);
        let is_due = |waiting: &&mut Waiting| match waiting.stage {
            Stage::Proposed => true,
            Stage::Requested(number) => number < first_in_flight,
            Stage::Transcoded(_) => false,
        };
        let mut due = waiting.iter_mut().filter(is_due).peekable();
        while !self.is_congested() && due.peek().is_some() {
            self.number += 1;
            let mut bytes = 0;
            let mut commands = Vec::new();
            let mut calls = Vec::new();
            while let Some(next) =
                due.next_if(|next| bytes == 0 || bytes + cost(next) <= state.config.append_bytes_max)
            {
                next.stage = Stage::Requested(self.number);
                bytes += cost(next);
                commands.push(next.command.clone());
                calls.push(next.call.number);
            }
            if self.in_flight.is_empty() {
                self.progressed = state.now;
            }
            self.in_flight.push_back(Request { number: self.number, bytes, sent: state.now, calls });
            let request = Transcoding::Request { boot: state.boot, number: self.number, version, commands };
            for member in self.receivers(state) {
                state.send_control(member, Control::Transcoding(request.clone()));
            }
        }
    }

    /// Notes a reply. If it is the first one to its request, returns the numbers of that request's proposals,
    /// and takes the earlier requests for lost.
    pub(super) fn replied(&mut self, state: &State, from: NodeId, number: u64) -> Option<Vec<u64>> {
        if !self.oldest.contains(&from) {
            return None;
        }
        let mut requests = self.in_flight.iter_mut().chain(&mut self.overdue);
        let calls = std::mem::take(&mut requests.find(|request| request.number == number)?.calls);
        self.in_flight.retain(|request| request.number > number);
        self.overdue.retain(|request| request.number > number);
        self.progressed = state.now;
        self.timeouts = 0;
        Some(calls)
    }

    /// What replaces the proposal `original`, given an older member's result.
    pub(super) fn accept(
        &self,
        transcoder: &Transcoder,
        original: &Bytes,
        result: Result<Transcoded, String>,
    ) -> Result<Bytes, ProposeError> {
        let refusal = |reason| ProposeError::Incompatible { reason, members: self.oldest.clone() };
        let result = result.map_err(refusal)?;
        transcoder.check_result(original, &result).map_err(refusal)?;
        Ok(result.proposal)
    }

    /// The first reply counts, so one member's restart delays nothing. A proposal needs the leader anyway.
    fn receivers(&self, state: &State) -> Vec<NodeId> {
        match state.leader() {
            Some(leader) if self.oldest.contains(&leader) => vec![leader],
            _ => self
                .oldest
                .iter()
                .copied()
                .filter(|member| *member != state.node())
                .take(RECEIVERS_MAX)
                .collect(),
        }
    }

    fn is_congested(&self) -> bool {
        self.in_flight.len() >= FORWARDS_MAX
            || self.in_flight.iter().map(|request| request.bytes).sum::<usize>() >= FORWARD_BYTES_MAX
    }
}

fn cost(waiting: &Waiting) -> usize {
    waiting.command.len() + ENTRY_OVERHEAD_BYTES
}

const DOUBLINGS_MAX: u32 = 3;
const RECEIVERS_MAX: usize = 3;
