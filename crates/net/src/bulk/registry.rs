use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use quorate_transport::error::RegisterError;
use quorate_transport::{ProtocolId, Registration};

use super::BulkHandler;

/// The handlers of bulk streams. Clones share one table.
#[derive(Clone, Default)]
pub(crate) struct BulkRegistry(Arc<RwLock<Table>>);

#[derive(Default)]
struct Table {
    handlers: BTreeMap<ProtocolId, Arc<dyn BulkHandler>>,
    closed: bool,
}

impl BulkRegistry {
    pub(crate) fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn BulkHandler>,
    ) -> Result<Registration, RegisterError> {
        let mut table = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if table.closed {
            return Err(RegisterError::Closed);
        }
        if table.handlers.contains_key(&protocol) {
            return Err(RegisterError::Taken(protocol));
        }
        table.handlers.insert(protocol, handler);
        let table = Arc::downgrade(&self.0);
        Ok(Registration::new(move || {
            let removed = table.upgrade().and_then(|table| {
                table.write().unwrap_or_else(PoisonError::into_inner).handlers.remove(&protocol)
            });
            // The handler's own destructor runs without the lock.
            drop(removed);
        }))
    }

    pub(crate) fn handler(&self, protocol: ProtocolId) -> Option<Arc<dyn BulkHandler>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).handlers.get(&protocol).cloned()
    }

    /// Drops all handlers and rejects new ones.
    pub(crate) fn close(&self) {
        let handlers = {
            let mut table = self.0.write().unwrap_or_else(PoisonError::into_inner);
            table.closed = true;
            std::mem::take(&mut table.handlers)
        };
        drop(handlers);
    }
}
