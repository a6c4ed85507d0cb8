//! A task-local that tells a connector which link (main or bulk) is dialling.
//!
//! Both links share a connector, node and address. Connectors track [changes](crate::stream::Connector::changed) per
//! link, so that one link's attempt does not hide a change from the other.

#[cfg(feature = "tls")]
use std::collections::BTreeMap;
use std::future::Future;
#[cfg(feature = "tls")]
use std::sync::{Mutex, MutexGuard, PoisonError};

#[cfg(feature = "tls")]
use quorate_core::NodeId;

use crate::frame::Class;

tokio::task_local! {
    static WAITER: Class;
}

/// Runs `work` on behalf of `link`.
pub(crate) fn working_for<F: Future>(link: Class, work: F) -> impl Future<Output = F::Output> {
    WAITER.scope(link, work)
}

/// The dialling link. Defaults to main outside an endpoint's tasks.
pub(crate) fn current() -> Class {
    WAITER.try_with(|link| *link).unwrap_or(Class::Main)
}

/// The configuration generation that each link last used.
#[cfg(feature = "tls")]
#[derive(Default, Debug)]
pub(crate) struct Used(Mutex<BTreeMap<(NodeId, Class), u64>>);

#[cfg(feature = "tls")]
impl Used {
    /// Records that the current link uses `generation` for a node. At the limit, evicts the oldest
    /// generation.
    pub(crate) fn note(&self, node: NodeId, generation: u64) {
        let mut used = self.lock();
        let key = (node, current());
        if used.len() >= USED_MAX && !used.contains_key(&key) {
            let oldest = used.iter().min_by_key(|(_, generation)| **generation).map(|(key, _)| *key);
            oldest.and_then(|oldest| used.remove(&oldest));
        }
        used.insert(key, generation);
    }

    /// The generation that the current link last used for a node.
    pub(crate) fn last(&self, node: NodeId) -> Option<u64> {
        self.lock().get(&(node, current())).copied()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(NodeId, Class), u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The maximum number of links tracked: two for each cached name.
#[cfg(feature = "tls")]
const USED_MAX: usize = 8192;

#[cfg(all(test, feature = "tls"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_links_attempt_does_not_consume_another_links_change() {
        let used = Used::default();
        let node = NodeId::new(1);
        working_for(Class::Main, async { used.note(node, 1) }).await;
        working_for(Class::Bulk, async { used.note(node, 2) }).await;
        assert_eq!(working_for(Class::Main, async { used.last(node) }).await, Some(1));
        assert_eq!(working_for(Class::Bulk, async { used.last(node) }).await, Some(2));
        assert_eq!(used.last(node), Some(1), "without a link it is the main one");
        assert_eq!(used.last(NodeId::new(2)), None);
    }

    #[test]
    fn nodes_are_bounded_and_evicted_oldest_first() {
        let used = Used::default();
        for node in 0..2 * USED_MAX as u64 {
            used.note(NodeId::new(node), node);
        }
        assert_eq!(used.lock().len(), USED_MAX);
        assert_eq!(used.last(NodeId::new(0)), None);
        assert_eq!(used.last(NodeId::new(2 * USED_MAX as u64 - 1)), Some(2 * USED_MAX as u64 - 1));
    }
}
