//! The leader's side of forwarding: it appends the commands of other nodes, and replies with their index.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{BootId, NodeId};

use crate::engine::clocks::Clocks;
use crate::engine::command::Priority;
use crate::engine::consensus::replication::{self, Replication};
use crate::engine::consensus::{Consensus, State};
use crate::engine::vocabularies::{Author, Oldest, Vocabularies};
use crate::types::entry::{ENTRY_OVERHEAD_BYTES, Entry, EntryId, EntryPayload, Index};
use crate::types::envelope::{Control, Program, Transcoding};
use crate::types::message::Payload;

/// The commands that another node's process has forwarded to this leader.
pub(crate) struct Forward {
    pub(crate) from: NodeId,
    pub(crate) boot: BootId,
    pub(crate) sequence: u64,
    /// The older program that has encoded the commands, if the sender has not.
    pub(crate) transcoder: Option<Program>,
    pub(crate) commands: Vec<Bytes>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Receiver {
    /// The number of the newest forward from each process, in this term.
    newest: BTreeMap<(NodeId, BootId), u64>,
}

impl Receiver {
    /// Appends another node's commands, at most once.
    ///
    /// Each process numbers its forwards. A duplicate or reordered one gets no reply, because a refusal would
    /// be false if the first copy was appended.
    pub(super) fn receive(
        &mut self,
        state: &mut State,
        consensus: &mut Consensus,
        vocabularies: &mut Vocabularies,
        clocks: &mut Clocks,
        entry_bytes_max: usize,
        Forward { from, boot, sequence, transcoder, mut commands }: Forward,
    ) {
        let sender = (from, boot);
        replication::call_forwarded(state, from);
        if !state.is_leader()
            || (self.newest.len() >= FORWARDING_BOOTS_MAX && !self.newest.contains_key(&sender))
        {
            return;
        }
        let newest = self.newest.entry(sender).or_insert(0);
        if sequence <= *newest {
            return;
        }
        *newest = sequence;

        let oldest = match vocabularies.oldest_for_forward(state, from, boot, transcoder) {
            Oldest::None => None,
            Oldest::Members(members) => Some(members),
            Oldest::Unknown => Some(Vec::new()),
        };
        if let Some(oldest) = oldest {
            let returned = Transcoding::Returned { boot, sequence, oldest, commands };
            return state.send_control(from, Control::Transcoding(returned));
        }

        let author = transcoder.map_or(Author::Proposer(from, boot), Author::Transcoder);
        let mut unfit = BTreeMap::new();
        let mut position = 0;
        commands.retain(|command| {
            let cause = vocabularies.check(state, author, command);
            let is_fit = cause.is_none();
            if let Some(cause) = cause {
                unfit.insert(position, cause);
            }
            position += 1;
            is_fit
        });
        let first = if consensus.transfer.is_drained() {
            None
        } else {
            append(state, &mut consensus.replication, clocks, entry_bytes_max, from, commands)
        };
        if unfit.is_empty() {
            state.send(from, Payload::Forwarded { boot, sequence, first });
        } else {
            state.send_control(from, Control::PartlyForwarded { boot, sequence, first, unfit });
        }
    }

    pub(super) fn stepped_down(&mut self) {
        self.newest.clear();
    }
}

/// Returns the index of the first command, or `None` if it refuses them all.
fn append(
    state: &mut State,
    replication: &mut Replication,
    clocks: &mut Clocks,
    entry_bytes_max: usize,
    from: NodeId,
    commands: Vec<Bytes>,
) -> Option<Index> {
    let too_large = commands.iter().any(|command| command.len() > entry_bytes_max);
    if !state.is_member(from) || too_large || commands.is_empty() {
        return None;
    }
    let last = state.log.last();
    let bytes = commands.iter().map(|command| command.len() + ENTRY_OVERHEAD_BYTES).sum();
    if !replication.reserve(state, last + commands.len() as u64, bytes, Priority::Normal) {
        return None;
    }
    let entries = commands.into_iter().zip(last + 1..);
    let entries: Vec<_> =
        entries.map(|(command, index)| command_entry(state, clocks, index, command)).collect();
    clocks.entries_appended(&entries, state.now);
    state.append(entries);
    Some(last + 1)
}

pub(super) fn command_entry(state: &State, clocks: &Clocks, index: Index, command: Bytes) -> Entry {
    Entry {
        id: EntryId::new(state.term(), index),
        payload: EntryPayload::Command(clocks.stamp(state, command)),
    }
}

/// The most processes whose forwards a leader tracks in one term. Forwards from others are dropped.
const FORWARDING_BOOTS_MAX: usize = 4096;
