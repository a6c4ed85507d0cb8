//! A node that this endpoint sends to: its addresses, links and connection state.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::BootId;
use quorate_transport::error::Refusal;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::EndpointConfig;
use crate::frame::Class;
use crate::link::Link;
use crate::reach::Reach;
use crate::stream::Stream;

pub(crate) struct Peer {
    location: Mutex<Location>,
    /// The state of the main link.
    pub(crate) attempt: watch::Sender<Attempt>,
    pub(crate) reach: Reach,
    /// While the peer is suspended: when it was last suspended or dialled.
    suspended: Mutex<Option<Instant>>,
    main: Arc<Link>,
    bulk: Arc<Link>,
}

/// The ways to connect to a peer.
#[derive(Default)]
pub(crate) struct Location {
    /// `None` for a node that is known only because it is connected to this one.
    pub(crate) address: Option<String>,
    /// Whether reverse connections are ruled out.
    pub(crate) is_pinned: bool,
    /// Where `dial` found the peer, if that is not `address`. It is tried first.
    pub(crate) found: Option<String>,
    /// The stream on which `dial` found the peer. Behind a load balancer, a new one could lead to another
    /// node.
    pub(crate) opened: Option<Stream>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Attempt {
    Pending,
    Up(BootId),
    Refused(Refusal),
    Failed(String),
}

impl Peer {
    pub(crate) fn new(location: Location, reach: Reach, config: &EndpointConfig) -> Self {
        let link = || Arc::new(Link::new(config));
        let attempt = watch::Sender::new(Attempt::Pending);
        Self {
            location: Mutex::new(location),
            attempt,
            reach,
            suspended: Mutex::default(),
            main: link(),
            bulk: link(),
        }
    }

    pub(crate) fn location(&self) -> MutexGuard<'_, Location> {
        self.location.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn address(&self) -> Option<String> {
        self.location().address.clone()
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspended().is_some()
    }

    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        let mut suspended = self.suspended();
        *suspended = is_suspended.then(Instant::now);
        self.main.set_suspended(is_suspended);
    }

    pub(crate) fn note_use(&self) {
        if let Some(used) = &mut *self.suspended() {
            *used = Instant::now();
        }
    }

    /// When a peer that is suspended and not connected was last used.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let used = *self.suspended();
        used.filter(|_| !matches!(*self.attempt.borrow(), Attempt::Up(_)))
    }

    fn suspended(&self) -> MutexGuard<'_, Option<Instant>> {
        self.suspended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn link(&self, class: Class) -> &Arc<Link> {
        match class {
            Class::Main => &self.main,
            Class::Bulk => &self.bulk,
        }
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        [&self.main, &self.bulk].into_iter()
    }
}
