use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use quorate_core::NodeId;
use quorate_transport::{Lane, Status, StatusCode};

use crate::config::EndpointConfig;

/// Per-peer limits on calls in progress. Clones share the counts. The registry has the protocols' limits.
#[derive(Clone)]
pub(crate) struct CallLimits(Arc<Inner>);

struct Inner {
    /// The usage of each connected peer.
    peers: Mutex<BTreeMap<NodeId, Weak<Share>>>,
    peer_calls_max: usize,
    peer_bytes_max: usize,
}

/// One peer's usage across its connections. Control calls are counted separately so that others cannot starve
/// them.
pub(crate) struct Share {
    control: Counts,
    others: Counts,
    calls_max: usize,
    bytes_max: usize,
}

#[derive(Default)]
struct Counts {
    calls: AtomicUsize,
    bytes: AtomicUsize,
}

/// One handler's part of that usage, released on drop.
pub(crate) struct Taken {
    share: Arc<Share>,
    lane: Lane,
    len: usize,
}

impl CallLimits {
    pub(crate) fn new(config: &EndpointConfig) -> Self {
        Self(Arc::new(Inner {
            peers: Mutex::default(),
            peer_calls_max: config.peer_calls_max,
            peer_bytes_max: config.peer_bytes_max,
        }))
    }

    /// Returns a peer's usage, which all its connections share.
    pub(crate) fn share(&self, peer: NodeId) -> Arc<Share> {
        let mut peers = self.0.peers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(share) = peers.get(&peer).and_then(Weak::upgrade) {
            return share;
        }
        peers.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Share {
            control: Counts::default(),
            others: Counts::default(),
            calls_max: self.0.peer_calls_max,
            bytes_max: self.0.peer_bytes_max,
        });
        peers.insert(peer, Arc::downgrade(&share));
        share
    }
}

impl Share {
    fn counts(&self, lane: Lane) -> &Counts {
        if lane == Lane::Control { &self.control } else { &self.others }
    }

    /// Checks that the peer may start another call of this length on this lane. A call that alone exceeds the
    /// byte limit may run only when no other does.
    #[inline]
    pub(crate) fn check(&self, lane: Lane, len: usize) -> Result<(), Status> {
        let Counts { calls, bytes } = self.counts(lane);
        let calls = calls.load(Ordering::Relaxed);
        let bytes = bytes.load(Ordering::Relaxed);
        let has_room = bytes == 0 || bytes.saturating_add(len) <= self.bytes_max;
        if calls < self.calls_max && has_room {
            return Ok(());
        }
        let text = format!(
            "per-peer limit reached with {calls} of {} calls (peer_calls_max) and {bytes} of {} bytes \
             (peer_bytes_max) in progress; retry later",
            self.calls_max, self.bytes_max
        );
        Err(Status::new(StatusCode::Overloaded, text))
    }

    /// Counts a call whose handler is pending. Handlers that are immediately ready are not counted.
    pub(crate) fn take(self: &Arc<Self>, lane: Lane, len: usize) -> Taken {
        let counts = self.counts(lane);
        counts.calls.fetch_add(1, Ordering::Relaxed);
        counts.bytes.fetch_add(len, Ordering::Relaxed);
        Taken { share: self.clone(), lane, len }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let counts = self.share.counts(self.lane);
        counts.calls.fetch_sub(1, Ordering::Relaxed);
        counts.bytes.fetch_sub(self.len, Ordering::Relaxed);
    }
}
