//! Tells a peer's current process incarnation from its earlier ones.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use quorate_core::{BootId, NodeId};
use tokio::time::Instant;

use crate::throttle::Throttle;

/// Tracks superseded incarnations of each peer, so that a stale process cannot displace its successor.
///
/// Incarnations are ordered by wall-clock start time, then by first connection. An older one is admitted
/// while the other is disconnected, because a clock may be wrong or the newer one may have been started by
/// mistake.
pub(crate) struct Boots {
    known: Mutex<BTreeMap<NodeId, Known>>,
    nodes_max: usize,
    arrivals: AtomicU64,
    warnings: Throttle,
    /// When each node's older process was last rejected, and the connections of the newer one. Those are
    /// unknown for the local node.
    clashes: Mutex<BTreeMap<NodeId, Clash>>,
}

/// An incarnation seen in a handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Met {
    pub(crate) node: NodeId,
    pub(crate) boot: BootId,
    /// Its start time, in nanoseconds since the Unix epoch.
    pub(crate) started: u64,
    /// The sequence number of the connection on which it was seen.
    pub(crate) arrival: u64,
}

/// A token that each connection to an incarnation holds.
pub(crate) type Standing = Arc<()>;

type Clash = (Instant, Option<Weak<()>>);

struct Known {
    /// The current incarnation, as it was first seen.
    current: Met,
    standing: Weak<()>,
    /// Whether it was admitted although it seems older than its predecessor.
    is_doubtful: bool,
    /// The most recently superseded incarnations.
    replaced: VecDeque<BootId>,
}

impl Boots {
    pub(crate) fn new(nodes_max: usize) -> Self {
        Self {
            known: Mutex::default(),
            nodes_max,
            arrivals: AtomicU64::new(0),
            warnings: Throttle::default(),
            clashes: Mutex::default(),
        }
    }

    /// Returns the sequence number of a new connection.
    pub(crate) fn arrival(&self) -> u64 {
        self.arrivals.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether a later incarnation of the same node is connected.
    pub(crate) fn is_old(&self, met: &Met) -> bool {
        let all = self.lock();
        let Some(known) = all.get(&met.node) else { return false };
        self.note_clash(known, met);
        known.is_old(met)
    }

    /// Records an incarnation, and returns the token for its connection. `None` if it is superseded.
    pub(crate) fn meet(&self, met: &Met) -> Option<Standing> {
        let mut all = self.lock();
        if let Some(known) = all.get_mut(&met.node) {
            self.note_clash(known, met);
            return known.meet(met);
        }
        if all.len() >= self.nodes_max {
            // Evict the oldest disconnected node, which is the least likely to be restarting.
            let oldest = all.iter().min_by_key(|(_, known)| (known.is_standing(), known.current.arrival));
            if let Some(oldest) = oldest.map(|(node, _)| *node) {
                all.remove(&oldest);
            }
        }
        let standing = Standing::default();
        let known = Known {
            current: *met,
            standing: Arc::downgrade(&standing),
            is_doubtful: false,
            replaced: VecDeque::new(),
        };
        all.insert(met.node, known);
        Some(standing)
    }

    /// Logs an incarnation that is still running after another took its node ID.
    fn note_clash(&self, known: &Known, met: &Met) {
        let is_old = known.is_old(met);
        if is_old {
            let mut clashes = self.clashes();
            if clashes.len() >= self.nodes_max {
                clashes.pop_first();
            }
            clashes.insert(met.node, (Instant::now(), Some(known.standing.clone())));
        }
        if (is_old || known.replaced.contains(&met.boot)) && self.warnings.is_due() {
            tracing::warn!(
                peer = %met.node, boot = %met.boot, other_boot = %known.current.boot, admitted = !is_old,
                "two processes use one node ID; the newer one wins while it is connected; stop the duplicate"
            );
        }
    }

    /// Notes whether a peer rejected or accepted this process, which has the ID `local`.
    pub(crate) fn set_superseded(&self, local: NodeId, is_superseded: bool) {
        if is_superseded {
            self.clashes().insert(local, (Instant::now(), None));
        } else {
            self.clashes().remove(&local);
        }
    }

    /// The nodes whose older process was rejected within `age_max`, unless the newer one has gone.
    pub(crate) fn duplicates(&self, age_max: Duration) -> Vec<NodeId> {
        let mut clashes = self.clashes();
        clashes.retain(|_, (at, newer)| {
            at.elapsed() <= age_max && newer.as_ref().is_none_or(|it| it.strong_count() > 0)
        });
        clashes.keys().copied().collect()
    }

    fn clashes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Clash>> {
        self.clashes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Known {
    fn is_standing(&self) -> bool {
        self.standing.strong_count() > 0
    }

    fn is_later(&self, met: &Met) -> bool {
        (met.started, met.arrival) > (self.current.started, self.current.arrival)
    }

    fn is_old(&self, met: &Met) -> bool {
        met.boot != self.current.boot
            && self.is_standing()
            && (self.replaced.contains(&met.boot) || !self.is_later(met))
    }

    fn meet(&mut self, met: &Met) -> Option<Standing> {
        if self.is_old(met) {
            return None;
        }
        if met.boot != self.current.boot {
            self.replaced.retain(|boot| *boot != met.boot);
            let is_later = self.is_later(met);
            if is_later && !self.is_doubtful {
                if self.replaced.len() >= REPLACED_KEPT {
                    self.replaced.pop_front();
                }
                self.replaced.push_back(self.current.boot);
            }
            self.is_doubtful = !is_later;
            self.current = *met;
            self.standing = Weak::new();
        }
        Some(self.standing.upgrade().unwrap_or_else(|| {
            let standing = Standing::default();
            self.standing = Arc::downgrade(&standing);
            standing
        }))
    }
}

/// The number of superseded incarnations remembered per node.
const REPLACED_KEPT: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    /// An incarnation of node 1, on the next connection.
    fn met(boots: &Boots, boot: u64, started: u64) -> Met {
        Met { node: NodeId::new(1), boot: BootId::new(boot), started, arrival: boots.arrival() }
    }

    #[test]
    fn a_replaced_incarnation_is_stale_while_its_successor_is_connected() {
        let boots = Boots::new(10);
        let first = boots.meet(&met(&boots, 1, 100));
        assert!(first.is_some() && boots.meet(&met(&boots, 1, 100)).is_some());
        assert!(!boots.is_old(&met(&boots, 1, 100)));
        // It supersedes the previous incarnation, although that is still connected.
        let second = boots.meet(&met(&boots, 2, 200));
        assert!(second.is_some());
        drop(first);
        assert!(boots.is_old(&met(&boots, 1, 100)) && !boots.is_old(&met(&boots, 2, 200)));
        assert!(boots.meet(&met(&boots, 1, 100)).is_none());
        drop(second);
        let _back = boots.meet(&met(&boots, 1, 100)).expect("the other has gone");
        assert!(boots.meet(&met(&boots, 2, 200)).is_some());
    }

    #[test]
    fn arrival_order_breaks_a_tie_between_start_times() {
        let boots = Boots::new(10);
        let earlier = met(&boots, 1, 100);
        let later = met(&boots, 2, 100);
        // The earlier connection's handshake finishes last.
        let _standing = boots.meet(&later).expect("it is the first");
        assert!(boots.meet(&earlier).is_none());
        assert!(boots.meet(&met(&boots, 2, 100)).is_some());
    }

    #[test]
    fn the_later_incarnation_wins_in_either_arrival_order() {
        let boots = Boots::new(10);
        // Neither is known, as after a restart, and the stale incarnation connects last.
        let successor = boots.meet(&met(&boots, 2, 200)).expect("it is the first");
        assert!(boots.is_old(&met(&boots, 1, 100)));
        assert!(boots.meet(&met(&boots, 1, 100)).is_none());
        // The stale one is admitted while its successor is disconnected, and rejected once that returns.
        drop(successor);
        let intruder = boots.meet(&met(&boots, 1, 100)).expect("nobody else is there");
        let _successor = boots.meet(&met(&boots, 2, 200)).expect("it started later");
        drop(intruder);
        assert!(boots.meet(&met(&boots, 1, 100)).is_none());
    }

    #[test]
    fn a_clock_that_was_set_back_causes_no_permanent_lockout() {
        let boots = Boots::new(10);
        let before = boots.meet(&met(&boots, 1, 200)).expect("it is the first");
        assert!(boots.meet(&met(&boots, 2, 100)).is_none(), "the other is still connected");
        drop(before);
        let after = boots.meet(&met(&boots, 2, 100)).expect("the other has gone");
        // The previous incarnation's last handshake arrives only now.
        drop(boots.meet(&met(&boots, 1, 200)));
        drop(after);
        assert!(boots.meet(&met(&boots, 2, 100)).is_some());
    }

    #[test]
    fn remembered_incarnations_are_bounded() {
        let boots = Boots::new(3);
        let _connected = boots.meet(&met(&boots, 1, 1)).expect("it is the first");
        for number in 0..1000 {
            let node = NodeId::new(2 + number % 7);
            let boot = BootId::new(number);
            assert!(boots.meet(&Met { node, boot, started: number, arrival: boots.arrival() }).is_some());
        }
        let known = boots.lock();
        assert!(known.len() <= 3 && known.contains_key(&NodeId::new(1)), "who is connected is remembered");
        assert!(known.values().all(|known| known.replaced.len() <= REPLACED_KEPT));
    }
}
