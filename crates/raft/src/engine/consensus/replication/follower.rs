//! Log replication on a follower (Raft, section 5.3).

use quorate_core::NodeId;

use crate::engine::consensus::Hooks;
use crate::engine::consensus::state::{Flags, State};
use crate::types::entry::{Entry, EntryId, EntryPayload, Index};
use crate::types::membership::Configuration;
use crate::types::message::Payload;

/// The receiver of AppendEntries (Raft, figure 2). The numbers in the comments are those of the figure.
///
/// The caller has applied rule 1: the message is from the leader of the current term.
pub(crate) fn append_received(
    state: &mut State,
    hooks: &mut impl Hooks,
    from: NodeId,
    previous: EntryId,
    commit: Index,
    mut entries: Vec<Entry>,
) {
    if !is_contiguous(previous, &entries) || entries.last().is_some_and(|e| e.id.term > state.term()) {
        return state.refuse(from, "an append whose entries do not follow each other");
    }
    hooks.leader_has_committed(commit);
    // All of the message is checked before any of it changes the log.
    let mut configurations = Vec::new();
    for entry in &entries {
        if let EntryPayload::Membership(membership) = &entry.payload {
            match Configuration::from_membership(membership) {
                Ok(next) if !next.voters.is_empty() => configurations.push((entry.id.index, next)),
                _ => return state.refuse(from, "a membership without voters"),
            }
        }
    }
    let matched = previous.index.saturating_add(entries.len() as u64);
    let own_commit = state.log.commit();
    if previous.index < own_commit {
        // Committed entries match the leader's log, so only the later ones are compared.
        if matched <= own_commit {
            return state.send_after_sync(from, Payload::AppendAccepted { matched: own_commit });
        }
        entries.drain(..(own_commit - previous.index) as usize);
    } else if !state.log.contains(previous) {
        // 2. The logs differ at or before `previous`. The hint lets the leader skip a whole term.
        let hint = state.log.last_possible_match(previous.index, previous.term);
        return state.send_after_hard_state(from, Payload::AppendRejected { previous: previous.index, hint });
    }
    // 3. Only a conflicting entry truncates the log. A delayed copy of an older append must not, because it
    //    would drop
    // entries that this node has acknowledged.
    let known = entries.iter().take_while(|entry| state.log.contains(entry.id)).count();
    if let Some(first_new) = entries.get(known) {
        if state.log.term(first_new.id.index - 1).is_none_or(|term| term > first_new.id.term) {
            return state.refuse(from, "an append with decreasing terms");
        }
        if first_new.id.index <= state.log.last() {
            state.truncate(first_new.id.index);
        }
    }
    // 4. The new entries are appended. A configuration takes effect at once.
    for (index, next) in configurations {
        if index > state.log.last() {
            state.log.push_configuration(index, next);
            state.publish_addresses();
        }
    }
    entries.drain(..known);
    hooks.entries_accepted(state, &entries);
    state.append(entries);
    // 5. Entries after `matched` may be left from an earlier leader, so the commit index stops there.
    state.commit_to(commit.min(matched));
    // The leader counts this reply as a durable copy.
    state.send_after_sync(from, Payload::AppendAccepted { matched });
}

/// Raises the commit index to an entry that the leader names, if the log has that entry. The notice names the
/// term too, because a replaced disk may hold another entry at that index.
pub(crate) fn commit_received(state: &mut State, id: EntryId) {
    if state.log.contains(id) {
        state.commit_to(id.index);
    }
}

/// The reply confirms that this node is in the term, so it waits until the term is durable.
pub(crate) fn answer_heartbeat(state: &mut State, to: NodeId, round: u64, flags: Flags) {
    let reply = Payload::HeartbeatReply { round, last: state.log.last() };
    state.outbox.push_after_hard_state(state.message(to, reply, flags));
}

/// Whether the entries continue from `previous` without a gap, and their terms do not decrease.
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
