//! Checks peers' store IDs against the roster. A `check` function reports what it rejects.

use quorate_core::{NodeId, StoreId};

use crate::replication::context::Ctx;
use crate::replication::context::standing::{Leftovers, Standing};
use crate::types::io::Event;
use crate::types::message::{Body, Epoch};
use crate::types::roster::Roster;
use crate::types::view::View;

/// Whether a message is from its sender's registered store. A new store must register first, so that its
/// acknowledgements are not counted together with the old one's.
pub(crate) fn recognise(cx: &mut Ctx, from: NodeId, store: StoreId, body: Option<&Body>) -> bool {
    if cx.view.member(from).is_none() || matches!(body, Some(Body::Register { .. })) {
        return true;
    }
    match cx.roster.known(from) {
        Some((_, known)) if known == store || matches!(body, Some(Body::Roster(_) | Body::View(_))) => true,
        Some(_) => {
            cx.refuse(from, "the sender's store ID is not the registered one");
            cx.send_roster(from);
            false
        }
        None => {
            cx.roster.note(from, 0, store);
            cx.outbox.epoch_batch = cx.write_roster();
            true
        }
    }
}

pub(crate) fn check_registration(cx: &mut Ctx, from: NodeId, epoch: Epoch, generation: u32) -> bool {
    let reason = if cx.view.member(from).is_none() {
        if epoch.view > cx.view.epoch {
            // A joining node is ahead of the members. Its handshake brings its view, and it registers again.
            return false;
        }
        "store registration from a non-member"
    } else if !cx.roster.may_know(from, generation) {
        "store generation out of range"
    } else {
        return true;
    };
    cx.refuse(from, reason);
    false
}

/// Whether a peer's roster may be merged. An empty one is a request for this node's.
pub(crate) fn check(cx: &mut Ctx, from: NodeId, Roster { stores }: &Roster) -> bool {
    // Store IDs are random, so only rosters of one cluster share any.
    let is_related = stores.iter().any(|(node, (_, store))| cx.roster.has(*node, *store));
    let reason = if stores.len() > 2 * View::MEMBERS_MAX {
        "the roster has too many nodes"
    } else if !stores.iter().all(|(node, (generation, _))| cx.roster.may_know(*node, *generation)) {
        "store generation out of range"
    } else if cx.has_cluster() && !stores.is_empty() && !is_related {
        "the sender appears to be from another cluster; check the peer addresses"
    } else {
        return true;
    };
    cx.refuse(from, reason);
    false
}

/// Whether a peer knows this node by a later store. If this one has records, that is reported as a rollback.
pub(crate) fn is_replaced(cx: &mut Ctx, peer: NodeId, (generation, store): (u32, StoreId)) -> bool {
    // Within a generation the greater store ID wins, except that an initial member's first store stands.
    let wins_tie = store != cx.store && (generation == 0 || store > cx.store);
    let is_replaced =
        generation > cx.standing.generation || (generation == cx.standing.generation && wins_tie);
    if is_replaced && !cx.layout.used().is_empty() {
        cx.event(Event::RolledBack { peer });
    }
    is_replaced
}

/// Moves this store to a generation above `after`, in which it has yet to catch up.
pub(crate) fn next_generation(cx: &mut Ctx, after: u32) {
    let generation = after.max(cx.standing.generation).saturating_add(1);
    // Its records may have been deleted elsewhere, and their tombstones purged.
    let leftovers = Leftovers::Everything;
    cx.standing = Standing {
        is_caught_up: false,
        is_bootstrapping: false,
        transferred_epoch: 0,
        generation,
        leftovers,
    };
    cx.roster.note(cx.config.node, generation, cx.store);
    cx.write_standing();
}
