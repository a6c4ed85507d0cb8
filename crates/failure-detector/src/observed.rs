//! Reports a transport's application traffic to the detector, so that it can replace heartbeats.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::task::{Context, Poll, Wake, Waker, ready};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_transport::error::RegisterError;
use quorate_transport::{
    Body, CallError, Handler, Incoming, Lane, Message, NodeIdentity, ProtocolId, Registration, SendError,
    Status, Transport,
};

use crate::driver::Shared;

/// A transport wrapper that reports traffic to a failure detector. See
/// [`FailureDetector::observe`](crate::FailureDetector::observe).
///
/// ```
/// use std::sync::Arc;
/// use std::time::Duration;
/// use quorate_core::{ClusterId, NodeId};
/// use quorate_failure_detector::{Config, FailureDetector};
/// use quorate_transport::{MemoryNetwork, Transport};
///
/// # tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
/// let network = MemoryNetwork::new(ClusterId::new(1));
/// let transport: Arc<dyn Transport> = Arc::new(network.join(NodeId::new(1)));
/// let config = Config::for_detection_within(Duration::from_secs(2));
/// let detector = FailureDetector::start(transport.clone(), config)?;
/// // Give the wrapped transport to the application's protocols.
/// let transport: Arc<dyn Transport> = Arc::new(detector.observe(transport));
/// # drop(transport);
/// # Ok::<_, Box<dyn std::error::Error>>(()) })?; Ok::<_, Box<dyn std::error::Error>>(())
/// ```
///
/// After the detector stops, it only forwards to the inner transport.
pub struct Observed {
    inner: Arc<dyn Transport>,
    shared: Arc<Shared>,
}

impl Observed {
    pub(crate) fn new(inner: Arc<dyn Transport>, shared: Arc<Shared>) -> Self {
        Self { inner, shared }
    }
}

#[async_trait]
impl Transport for Observed {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&*self.inner)
    }

    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        let lane = message.lane;
        self.inner.try_send(to, message)?;
        if lane == Lane::Control {
            self.shared.sent(to, self.shared.now());
        }
        Ok(())
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let began = self.shared.now();
        let (answer, answered_at) = self.with_wake_time(self.inner.call(to, message)).await;
        if matches!(answer, Ok(_) | Err(CallError::Remote(_))) {
            self.shared.received(to, None, answered_at);
            // A success proves that the request arrived after `began`. A rejected request may not have been
            // counted.
            if answer.is_ok() {
                self.shared.sent(to, began);
            }
        }
        answer
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        let shared = self.shared.clone();
        self.inner.register(protocol, Arc::new(ObservedHandler { handler, shared }))
    }
}

impl Observed {
    /// Returns the future's output and its wake-up time, which excludes the task's scheduling delay.
    async fn with_wake_time<T>(&self, mut future: Pin<Box<dyn Future<Output = T> + Send + '_>>) -> (T, Time) {
        let state = Mutex::new(WakeState { task: Waker::noop().clone(), woken_at: None });
        let timing = Arc::new(TimingWaker { shared: self.shared.clone(), state });
        let waker = Waker::from(timing.clone());
        poll_fn(|context| {
            let woken_at = {
                let mut state = timing.lock();
                state.task.clone_from(context.waker());
                state.woken_at.take()
            };
            let output = ready!(future.as_mut().poll(&mut Context::from_waker(&waker)));
            Poll::Ready((output, woken_at.unwrap_or_else(|| self.shared.now())))
        })
        .await
    }
}

impl fmt::Debug for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observed").field("local", self.inner.local()).finish_non_exhaustive()
    }
}

struct ObservedHandler {
    handler: Arc<dyn Handler>,
    shared: Arc<Shared>,
}

impl Handler for ObservedHandler {
    fn accepts_clients(&self) -> bool {
        self.handler.accepts_clients()
    }

    fn needs_task(&self) -> bool {
        self.handler.needs_task()
    }

    fn on_message(&self, from: NodeIdentity, message: Incoming) {
        self.shared.received(from.node, Some(from.boot), self.shared.now());
        self.handler.on_message(from, message);
    }

    // Expanded by hand instead of by async-trait, so that the call counts on arrival, not on the first poll.
    fn on_call<'a, 'b>(
        &'a self,
        from: NodeIdentity,
        call: Incoming,
    ) -> Pin<Box<dyn Future<Output = Result<Body, Status>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        self.shared.received(from.node, Some(from.boot), self.shared.now());
        self.handler.on_call(from, call)
    }
}

/// A waker that records when it was first woken.
struct TimingWaker {
    shared: Arc<Shared>,
    state: Mutex<WakeState>,
}

struct WakeState {
    /// The waker of the task that polls the future.
    task: Waker,
    /// The first wake-up since the last poll.
    woken_at: Option<Time>,
}

impl TimingWaker {
    fn lock(&self) -> MutexGuard<'_, WakeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for TimingWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let now = self.shared.now();
        let waker = {
            let mut state = self.lock();
            state.woken_at.get_or_insert(now);
            state.task.clone()
        };
        waker.wake();
    }
}

/// Limits watcher updates to one per peer, direction and time step.
pub(crate) struct Throttles {
    /// Nanoseconds.
    step: u64,
    peers: RwLock<BTreeMap<NodeId, Throttle>>,
}

/// The earliest time at which the next message is reported, in nanoseconds. Relaxed ordering is enough: the
/// times protect no other memory, and reporting two messages at once does no harm.
#[derive(Default)]
struct Throttle {
    received: AtomicU64,
    sent: AtomicU64,
}

impl Throttles {
    pub(crate) fn new(step: u64) -> Self {
        Self { step, peers: RwLock::default() }
    }

    pub(crate) fn add(&self, node: NodeId) {
        self.peers.write().unwrap_or_else(PoisonError::into_inner).entry(node).or_default();
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.peers.write().unwrap_or_else(PoisonError::into_inner).remove(&node);
    }

    pub(crate) fn clear(&self) {
        self.peers.write().unwrap_or_else(PoisonError::into_inner).clear();
    }

    pub(crate) fn admits_received(&self, from: NodeId, now: Time) -> bool {
        self.admits(from, now, |throttle| &throttle.received)
    }

    pub(crate) fn admits_sent(&self, to: NodeId, at: Time) -> bool {
        self.admits(to, at, |throttle| &throttle.sent)
    }

    fn admits(&self, node: NodeId, at: Time, which: impl Fn(&Throttle) -> &AtomicU64) -> bool {
        let peers = self.peers.read().unwrap_or_else(PoisonError::into_inner);
        let Some(next) = peers.get(&node).map(which) else { return false };
        let passes = at.as_nanos() >= next.load(Ordering::Relaxed);
        if passes {
            next.store(at.as_nanos().saturating_add(self.step), Ordering::Relaxed);
        }
        passes
    }
}
