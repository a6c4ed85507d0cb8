//! The table that dispatches incoming messages and calls to their handlers.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::Poll;

use crate::error::RegisterError;
use crate::{Access, Body, Handler, Incoming, NodeIdentity, ProtocolId, Status, StatusCode};

/// A guard that unregisters a handler when dropped.
///
/// Handlers that are already running continue.
#[must_use = "dropping the registration unregisters the handler at once"]
pub struct Registration(Option<Box<dyn FnOnce() + Send + Sync>>);

impl Registration {
    /// Creates a guard that runs `unregister` when dropped. For transport implementers.
    pub fn new(unregister: impl FnOnce() + Send + Sync + 'static) -> Self {
        Self(Some(Box::new(unregister)))
    }

    /// Detaches the guard, keeping the handler registered for the life of the transport.
    #[doc(alias = "detach")]
    pub fn forever(mut self) {
        self.0 = None;
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(unregister) = self.0.take() {
            unregister();
        }
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Registration")
    }
}

/// A handler dispatch table, for transport implementers.
///
/// It catches handler panics and limits concurrent calls per protocol. A lookup takes a read lock, which is
/// released before the handler runs. Clones share the table.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use quorate_transport::backend::Registry;
/// use quorate_transport::{Body, Handler, Incoming, Message};
/// use quorate_transport::{NodeIdentity, ProtocolId, Status};
/// # use quorate_transport::backend::BootId;
/// # use quorate_transport::{ClusterId, NodeId};
/// # let from = NodeIdentity::new(ClusterId::new(1), NodeId::new(1), BootId::new(1));
///
/// struct Echo;
///
/// #[async_trait::async_trait]
/// impl Handler for Echo {
///     async fn on_call(&self, _from: NodeIdentity, call: Incoming) -> Result<Body, Status> {
///         Ok(call.body.into())
///     }
/// }
///
/// let registry = Registry::new(64);
/// let _registration = registry.register(ProtocolId::USER, Arc::new(Echo))?;
/// let call = Incoming::from(Message::new(ProtocolId::USER, "ping"));
/// assert_eq!(registry.answer(from, call).await?.into_bytes(), "ping");
/// # Ok(()) }
/// ```
#[doc(alias = "dispatcher", alias = "router")]
#[derive(Clone)]
pub struct Registry {
    table: Arc<RwLock<Table>>,
    calls_max: usize,
}

#[derive(Default)]
struct Table {
    /// The protocols that have a limit of their own in place of `calls_max`.
    limits: BTreeMap<ProtocolId, usize>,
    entries: BTreeMap<ProtocolId, Arc<Entry>>,
    closed: bool,
}

struct Entry {
    handler: Arc<dyn Handler>,
    /// A copy of [`Handler::needs_task`], so that the handler's code never runs under the lock.
    needs_task: bool,
    /// Calls in progress, each of which holds one [`Permit`].
    calls: AtomicUsize,
    calls_max: usize,
}

impl Entry {
    fn admits(&self, access: Access) -> bool {
        access == Access::Member || self.handler.accepts_clients()
    }
}

impl Registry {
    /// Creates a table that allows `calls_max` concurrent calls per protocol. Further calls get
    /// [`StatusCode::Overloaded`].
    pub fn new(calls_max: usize) -> Self {
        Self { table: Arc::default(), calls_max }
    }

    /// For `quorate-net`: a table in which some protocols have a limit of their own.
    #[doc(hidden)]
    pub fn with_limits(calls_max: usize, limits: BTreeMap<ProtocolId, usize>) -> Self {
        Self { table: Arc::new(RwLock::new(Table { limits, ..Table::default() })), calls_max }
    }

    /// Registers the handler for a protocol.
    ///
    /// # Errors
    ///
    /// [`RegisterError::Taken`] if it already has one, or [`RegisterError::Closed`] after
    /// [`close`](Self::close).
    pub fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        let needs_task = handler.needs_task();
        let mut table = self.write();
        if table.closed {
            return Err(RegisterError::Closed);
        }
        if table.entries.contains_key(&protocol) {
            return Err(RegisterError::Taken(protocol));
        }
        let calls_max = table.limits.get(&protocol).copied().unwrap_or(self.calls_max);
        let entry = Entry { handler, needs_task, calls: AtomicUsize::new(0), calls_max };
        table.entries.insert(protocol, Arc::new(entry));
        let registry = Arc::downgrade(&self.table);
        Ok(Registration::new(move || {
            let removed = registry.upgrade().and_then(|table| {
                table.write().unwrap_or_else(PoisonError::into_inner).entries.remove(&protocol)
            });
            // The handler's own destructor runs without the lock.
            drop(removed);
        }))
    }

    /// Dispatches a one-way message, or drops it if the protocol has no handler that accepts its sender.
    pub fn deliver(&self, from: NodeIdentity, message: Incoming) {
        let Some(entry) = self.entry(message.protocol) else { return };
        if !entry.admits(message.access) {
            return;
        }
        // The handler is responsible for its own state after a panic. The panic hook has already reported it.
        let _ = catch_unwind(AssertUnwindSafe(|| entry.handler.on_message(from, message)));
    }

    /// Dispatches a request. The returned future runs the handler, and dropping it cancels the handler.
    ///
    /// # Errors
    ///
    /// The handler's status, or [`StatusCode::Unsupported`] without a handler, [`StatusCode::Overloaded`] at
    /// the limit, [`StatusCode::Failed`] after a panic, or [`StatusCode::Rejected`] after
    /// [`close`](Self::close) and for a client that the handler does not accept.
    pub fn answer(
        &self,
        from: NodeIdentity,
        call: Incoming,
    ) -> impl Future<Output = Result<Body, Status>> + Send + use<> {
        let protocol = call.protocol;
        let permit = match self.entry(protocol) {
            // A connection may outlive the table for a moment.
            None if self.read().closed => {
                Err(Status::new(StatusCode::Rejected, "the node is shutting down; use another node"))
            }
            None => {
                let text = format!("protocol {protocol} has no handler; register one on the peer");
                Err(Status::new(StatusCode::Unsupported, text))
            }
            Some(entry) if !entry.admits(call.access) => {
                let text =
                    format!("protocol {protocol} is for members, but the caller has a client's credential");
                Err(Status::new(StatusCode::Rejected, text))
            }
            Some(entry) => Permit::take(entry, protocol),
        };
        async move {
            let permit = permit?;
            let panicked = || {
                let text =
                    format!("the handler of protocol {protocol} panicked; see the peer's panic output");
                Status::new(StatusCode::Failed, text)
            };
            // A hand-written handler may panic before it returns its future.
            let handler = &permit.0.handler;
            let mut answer =
                catch_unwind(AssertUnwindSafe(|| handler.on_call(from, call))).map_err(|_| panicked())?;
            poll_fn(|cx| {
                catch_unwind(AssertUnwindSafe(|| answer.as_mut().poll(cx)))
                    .unwrap_or_else(|_| Poll::Ready(Err(panicked())))
            })
            .await
        }
    }

    /// Whether a call of this protocol [needs a task](Handler::needs_task) while it waits.
    pub fn needs_task(&self, protocol: ProtocolId) -> bool {
        self.read().entries.get(&protocol).is_none_or(|entry| entry.needs_task)
    }

    /// Drops all handlers and rejects further registrations.
    pub fn close(&self) {
        let mut table = self.write();
        table.closed = true;
        let entries = std::mem::take(&mut table.entries);
        drop(table);
        drop(entries);
    }

    fn entry(&self, protocol: ProtocolId) -> Option<Arc<Entry>> {
        self.read().entries.get(&protocol).cloned()
    }

    fn read(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Table> {
        self.table.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.read().entries.keys()).finish()
    }
}

/// One slot in a protocol's concurrency limit.
struct Permit(Arc<Entry>);

impl Permit {
    fn take(entry: Arc<Entry>, protocol: ProtocolId) -> Result<Self, Status> {
        let max = entry.calls_max;
        if entry.calls.fetch_add(1, Ordering::Relaxed) >= max {
            entry.calls.fetch_sub(1, Ordering::Relaxed);
            let text = format!("protocol {protocol} is busy, retry later: {max} calls are in progress");
            return Err(Status::new(StatusCode::Overloaded, text));
        }
        Ok(Self(entry))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}
