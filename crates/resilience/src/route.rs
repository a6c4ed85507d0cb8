//! Lets a retry layer's attempts avoid each other's backends in `quorate-balance`. It is not part of the API.
//!
//! The balancer takes requests of any type, so the route cannot travel in the request. It is on the thread while the layer
//! calls its inner service.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;

/// Where one request has been sent. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Route(Arc<Mutex<Backends>>);

/// What the balancer records in a [`Route`].
#[derive(Debug, Default)]
pub struct Backends {
    /// The backends of the attempts, in order.
    pub tried: Vec<NodeId>,
    /// Whether the latest attempt left a backend untried.
    pub has_untried: bool,
    /// The only backend that the request may go to.
    pub required: Option<NodeId>,
}

thread_local! {
    static CURRENT: Cell<Option<Route>> = const { Cell::new(None) };
}

impl Route {
    /// The route of the request that a retry layer is sending on this thread. Only the outermost balancer gets it.
    #[inline]
    pub fn take() -> Option<Self> {
        CURRENT.take()
    }

    /// Offers the route to a balancer that `send` calls.
    pub fn offer<T>(&self, send: impl FnOnce() -> T) -> T {
        self.lock().has_untried = false;
        let outer = CURRENT.replace(Some(self.clone()));
        let result = send();
        CURRENT.set(outer);
        result
    }

    /// A route that leads only to the backend of the latest attempt.
    #[must_use]
    pub fn to_same_backend(&self) -> Self {
        let required = self.lock().tried.last().copied();
        Self(Arc::new(Mutex::new(Backends { required, ..Backends::default() })))
    }

    /// Its content.
    pub fn lock(&self) -> MutexGuard<'_, Backends> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
