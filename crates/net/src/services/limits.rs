use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use quorate_core::NodeId;
use quorate_transport::{Lane, ProtocolId, Status, StatusCode};

use crate::config::EndpointConfig;

/// Per-protocol and per-peer limits on calls in progress. Clones share the counts.
#[derive(Clone)]
pub(crate) struct CallLimits(Arc<Inner>);

struct Inner {
    protocols: BTreeMap<ProtocolId, Arc<Limit>>,
    /// The usage of each connected peer.
    peers: Mutex<BTreeMap<NodeId, Weak<Share>>>,
    peer_calls_max: usize,
    peer_bytes_max: usize,
}

struct Limit {
    calls: AtomicUsize,
    max: usize,
}

/// A permit for one call under its protocol's limit.
pub(crate) struct Place(Option<Arc<Limit>>);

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
        let limit = |max: &usize| Arc::new(Limit { calls: AtomicUsize::new(0), max: *max });
        Self(Arc::new(Inner {
            protocols: config.calls_in_of.iter().map(|(protocol, max)| (*protocol, limit(max))).collect(),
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

    /// Acquires a permit for a call of this protocol, if one is free.
    #[inline]
    pub(crate) fn place(&self, protocol: ProtocolId) -> Result<Place, Status> {
        let Some(limit) = self.0.protocols.get(&protocol) else { return Ok(Place(None)) };
        let place = Place(Some(limit.clone()));
        if limit.calls.fetch_add(1, Ordering::Relaxed) < limit.max {
            Ok(place)
        } else {
            let text = format!(
                "{} calls of protocol {protocol} are in progress (calls_in_of); retry later",
                limit.max
            );
            Err(Status::new(StatusCode::Overloaded, text))
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(limit) = &self.0 {
            limit.calls.fetch_sub(1, Ordering::Relaxed);
        }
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
