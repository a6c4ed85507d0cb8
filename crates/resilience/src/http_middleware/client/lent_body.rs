//! Shows whether reqwest has followed a redirect, for a body that it gets as bytes.
//!
//! reqwest reports a refused connection in the same way before and after a redirect, and bytes do not show whether they were
//! read. But reqwest keeps the bytes for as long as it may have to send them. It drops them when 301, 302 or 303 turns the
//! request into a GET, which are the redirects that may follow an effect.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;

/// Observes the bytes that one attempt has given to reqwest.
pub(super) struct LentBody {
    bytes: Weak<Bytes>,
    was_cloned: Arc<AtomicBool>,
}

struct Owner(Arc<Bytes>);

/// A request extension that notices a middleware's copy of the request, which would keep the bytes after a redirect.
struct CloneWatch(Arc<AtomicBool>);

impl LentBody {
    /// Begins to observe the request that has these extensions.
    pub(super) fn new(extensions: &mut http::Extensions) -> Self {
        let was_cloned = Arc::<AtomicBool>::default();
        extensions.insert(CloneWatch(was_cloned.clone()));
        Self { bytes: Weak::new(), was_cloned }
    }

    /// Makes the request's body.
    pub(super) fn lend(&mut self, bytes: Bytes) -> reqwest::Body {
        let bytes = Arc::new(bytes);
        self.bytes = Arc::downgrade(&bytes);
        Bytes::from_owner(Owner(bytes)).into()
    }

    /// Whether the original request still has the bytes.
    pub(super) fn is_kept(&self) -> bool {
        self.bytes.strong_count() > 0 && !self.was_cloned.load(Ordering::Relaxed)
    }
}

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Clone for CloneWatch {
    fn clone(&self) -> Self {
        self.0.store(true, Ordering::Relaxed);
        Self(self.0.clone())
    }
}
