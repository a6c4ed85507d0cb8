//! Background operations: tombstone purges, cleanups and record repairs.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_storage::Key;

use super::Coordinator;
use super::pending::{Background, Origin, Pending, Target};
use crate::replication::context::Ctx;
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::message::{Ask, CallId};
use crate::types::operation::{Action, Change};

impl Coordinator {
    /// Starts a background operation. Returns `false` if too many are in flight.
    pub(crate) fn run_background(&mut self, cx: &mut Ctx, key: Key, task: Background) -> bool {
        let Some(manner) = cx.manner_of(key.keyspace) else { return true };
        if self.background >= cx.cap(IN_FLIGHT_MAX) || self.len() >= cx.config.operations_max {
            return false;
        }
        let is_paxos = manner == Manner::Consensus;
        if is_paxos && task == Background::Purge && !self.has_room_for_purge(cx) {
            return false;
        }
        let mut owners = cx.owners(&key);
        let level = if task == Background::Rebuild {
            // All other current replicas, because a quorum may have been this node and any one of them.
            owners.next = None;
            Level::AtLeast(owners.current.iter().filter(|it| it.node != cx.config.node).count().max(1) as u8)
        } else if task == Background::Cleanup && manner == Manner::LastWriter {
            // The tombstone replaces only the expired value, so it needs no quorum. It is sent to all
            // replicas.
            Level::ONE
        } else {
            // After a replica was forsaken, it alone may hold the newest value. A quorum would overwrite
            // that.
            Level::ALL
        };
        let action = if is_paxos { Action::Change(Change::Read) } else { Action::Read { level } };
        let deadline = cx.now + TIMEOUT.min(cx.config.operation_max);
        self.background += 1;
        let mut pending = Pending::new(
            cx,
            Origin::Background(task),
            Target { key, manner, owners },
            action,
            deadline,
            None,
        );
        if task == Background::Purge && !is_paxos {
            // The attempt number marks the read as a purge, so that a replica with a recent tombstone can
            // veto it.
            pending.attempt = CallId::PURGE_ATTEMPT;
        }
        pending.level = level;
        if is_paxos {
            self.start_change(cx, pending)
        } else {
            self.start_read(cx, pending)
        }
        true
    }
}

/// Tells the replicas to purge the tombstone with this digest.
pub(super) fn purge(cx: &mut Ctx, key: &Key, manner: Manner, digest: u128) {
    let call = cx.new_call();
    for member in cx.owners(key).all() {
        cx.send_bulk_request(member.node, call, key, manner, Ask::Purge { digest });
    }
}

/// Purges a tombstone if a read has confirmed that all replicas hold it.
pub(super) fn purge_if_confirmed(cx: &mut Ctx, pending: &Pending, behind: &[NodeId], digest: u128) {
    let is_whole = pending.round.tally.is_met() && pending.level == Level::All;
    if behind.is_empty() && is_whole && digest != 0 && cx.view.next.is_none() {
        purge(cx, &pending.key, pending.manner, digest);
    }
}

const IN_FLIGHT_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
