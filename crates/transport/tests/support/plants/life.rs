//! Injected bugs for clauses 17 and 18.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use quorate_core::{BootId, NodeId};
use quorate_transport::backend::PeerEventSender;
use quorate_transport::error::Reason;
use quorate_transport::{CallError, NodeIdentity, PeerEvent, PeerEvents, SendError, Transport};

use super::super::broken::{End, locked, translated};
use super::{Plant, fresh, plant};

pub(crate) fn plants() -> Vec<Plant> {
    vec![
        plant(17, "never calls a lost peer again", |end| Arc::new(NeverCallsAgain(Lost::watch(end)))),
        plant(17, "never sends to a lost peer again", |end| Arc::new(NeverSendsAgain(Lost::watch(end)))),
        plant(17, "reconnects only to a restarted peer", fresh::<NeedsRestart>),
        plant(18, "tells down before up", fresh::<DownBeforeUp>),
        plant(18, "tells up with another boot", fresh::<WrongBoot>),
        plant(18, "never tells down", fresh::<NeverDown>),
        plant(18, "tells the first listeners alone", |_| {
            Arc::new(FirstListeners(AtomicUsize::new(0), PeerEventSender::new(1)))
        }),
        plant(18, "tells late listeners of changes alone", fresh::<ChangesAlone>),
    ]
}

/// The peers that were lost once.
struct Lost(Mutex<(PeerEvents, BTreeSet<NodeId>)>);

impl Lost {
    fn watch(end: &End) -> Self {
        Self(Mutex::new((end.inner.events(), BTreeSet::new())))
    }

    fn has(&self, node: NodeId) -> bool {
        let (events, lost) = &mut *locked(&self.0);
        loop {
            let next = std::pin::pin!(events.next());
            match next.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(PeerEvent::Down { peer, .. })) => drop(lost.insert(peer.node)),
                Poll::Ready(Some(_)) => {}
                _ => return lost.contains(&node),
            }
        }
    }
}

struct NeverCallsAgain(Lost);
hooks! {
    NeverCallsAgain:
    call(self, end, to, message) {
        if self.0.has(to) {
            return Err(CallError::NotSent(Reason::Disconnected));
        }
        end.inner.call(to, message).await
    }
}

struct NeverSendsAgain(Lost);
hooks! {
    NeverSendsAgain:
    send(self, end, to, message) {
        if self.0.has(to) {
            return Err(SendError::Disconnected(message));
        }
        end.inner.try_send(to, message)
    }
}

/// Remembers the incarnations that it could not send to, so only a partition exposes it.
#[derive(Default)]
struct NeedsRestart(Mutex<BTreeSet<Option<BootId>>>);
hooks! {
    NeedsRestart:
    send(self, end, to, message) {
        end.inner.try_send(to, message).inspect_err(|error| {
            if matches!(error, SendError::Disconnected(_)) {
                locked(&self.0).insert(end.across.boot(to));
            }
        })
    }
    call(self, end, to, message) {
        if locked(&self.0).contains(&end.across.boot(to)) {
            return Err(CallError::NotSent(Reason::Disconnected));
        }
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct DownBeforeUp;
hooks! {
    DownBeforeUp:
    events(self, end) {
        translated(end, |event| match event {
            PeerEvent::Up { peer } => vec![PeerEvent::Down { peer, why: Reason::Disconnected }, event],
            _ => vec![event],
        })
    }
}

#[derive(Default)]
struct WrongBoot;
hooks! {
    WrongBoot:
    events(self, end) {
        translated(end, |event| match event {
            PeerEvent::Up { peer } => {
                vec![PeerEvent::Up { peer: NodeIdentity { boot: BootId::new(1 << 60), ..peer } }]
            }
            _ => vec![event],
        })
    }
}

#[derive(Default)]
struct NeverDown;
hooks! {
    NeverDown:
    events(self, end) {
        translated(end, |event| match event {
            PeerEvent::Down { .. } => Vec::new(),
            _ => vec![event],
        })
    }
}

/// Only the first subscribers get events.
struct FirstListeners(AtomicUsize, PeerEventSender);
hooks! {
    FirstListeners:
    events(self, end) {
        if self.0.fetch_add(1, Ordering::SeqCst) < 3 { end.inner.events() } else { self.1.listen() }
    }
}

#[derive(Default)]
struct ChangesAlone;
hooks! {
    ChangesAlone:
    events(self, end) {
        let mut events = end.inner.events();
        while std::pin::pin!(events.next()).poll(&mut Context::from_waker(Waker::noop())).is_ready() {}
        events
    }
}
