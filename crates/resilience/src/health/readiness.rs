//! A runtime-independent watch channel.

mod changes;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

pub use self::changes::{EndpointChange, EndpointChanges};
use crate::sync::{Mutex, hold};

/// Creates a watch channel that publishes the latest value, such as endpoint health or server readiness.
///
/// A new receiver treats the current value as seen. Receivers may skip intermediate values, so a slow one
/// does not block the publisher. The channel stores one value, plus one waker per receiver. Values are
/// compared, cloned and dropped with no lock held.
///
/// With the `stream` feature, a receiver is a `Stream`. [`EndpointChanges`] adapts one for a load balancer.
///
/// ```
/// use quorate_resilience::health::readiness;
///
/// let (publisher, mut follower) = readiness("starting");
/// assert_eq!(follower.current(), "starting");
/// publisher.publish("ready");
/// publisher.publish("draining");
/// assert_eq!(
///     follower.take_change(),
///     Some("draining"),
///     "only the latest value is delivered"
/// );
/// assert_eq!(follower.take_change(), None);
/// ```
#[doc(alias("watch"))]
pub fn readiness<T: Clone + PartialEq>(initial: T) -> (ReadinessPublisher<T>, Readiness<T>) {
    let value = Arc::new(initial);
    let wakers = BTreeMap::new();
    let state = State { value, version: 0, is_closed: false, followers: 0, wakers };
    let shared = Arc::new(Mutex::new(state));
    let publisher = ReadinessPublisher { shared };
    let follower = publisher.follow();
    (publisher, follower)
}

struct State<T> {
    value: Arc<T>,
    version: u64,
    is_closed: bool,
    /// Counter for receiver IDs.
    followers: u64,
    wakers: BTreeMap<u64, Waker>,
}

/// The sending half of a watch channel created by [`readiness`]. Dropping it closes the channel.
pub struct ReadinessPublisher<T> {
    shared: Arc<Mutex<State<T>>>,
}

impl<T: Clone + PartialEq> ReadinessPublisher<T> {
    /// Replaces the value and wakes receivers, unless it equals the current value.
    pub fn publish(&self, value: T) {
        let value = Arc::new(value);
        loop {
            let (seen, version) = {
                let state = hold(&self.shared);
                (state.value.clone(), state.version)
            };
            // Comparing runs user code, so it happens outside the lock. If the version has changed meanwhile,
            // compare again.
            if *seen == *value {
                return;
            }
            let (old, wakers) = {
                let mut state = hold(&self.shared);
                if state.version != version {
                    continue;
                }
                state.version += 1;
                (std::mem::replace(&mut state.value, value), std::mem::take(&mut state.wakers))
            };
            drop(old);
            for waker in wakers.into_values() {
                waker.wake();
            }
            return;
        }
    }

    /// Creates another receiver.
    #[doc(alias("subscribe"))]
    pub fn follow(&self) -> Readiness<T> {
        follow(&self.shared)
    }
}

impl<T> Drop for ReadinessPublisher<T> {
    fn drop(&mut self) {
        let wakers = {
            let mut state = hold(&self.shared);
            state.is_closed = true;
            std::mem::take(&mut state.wakers)
        };
        for waker in wakers.into_values() {
            waker.wake();
        }
    }
}

impl<T> fmt::Debug for ReadinessPublisher<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReadinessPublisher(version {})", hold(&self.shared).version)
    }
}

fn follow<T>(shared: &Arc<Mutex<State<T>>>) -> Readiness<T> {
    let mut state = hold(shared);
    state.followers += 1;
    Readiness { shared: shared.clone(), id: state.followers, seen: state.version }
}

/// The receiving half of a watch channel created by [`readiness`]. A clone treats the current value as seen.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_resilience::health::readiness;
///
/// let (publisher, mut ready) = readiness(false);
/// tokio::spawn(async move { publisher.publish(true) });
/// assert_eq!(ready.changed().await, Some(true));
/// assert_eq!(ready.changed().await, None, "the publisher is dropped");
/// assert!(ready.current());
/// # Ok(()) }
/// ```
pub struct Readiness<T> {
    shared: Arc<Mutex<State<T>>>,
    id: u64,
    seen: u64,
}

impl<T: Clone + PartialEq> Readiness<T> {
    /// Returns the current value without marking it seen.
    pub fn current(&self) -> T {
        let value = hold(&self.shared).value.clone();
        (*value).clone()
    }

    /// Returns the value and marks it seen, if it has changed.
    pub fn take_change(&mut self) -> Option<T> {
        self.change().map(|value| (*value).clone())
    }

    fn change(&mut self) -> Option<Arc<T>> {
        let state = hold(&self.shared);
        if state.version == self.seen {
            return None;
        }
        self.seen = state.version;
        Some(state.value.clone())
    }

    /// Polls for an unseen value. Yields `None` once the publisher is dropped and its last value was seen.
    pub fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut waker = None;
        loop {
            if let Some(value) = self.change() {
                return Poll::Ready(Some((*value).clone()));
            }
            let old = {
                let mut state = hold(&self.shared);
                if state.version != self.seen {
                    continue;
                }
                if state.is_closed {
                    return Poll::Ready(None);
                }
                match waker.take() {
                    Some(waker) => state.wakers.insert(self.id, waker),
                    None => {
                        let registered = state.wakers.get(&self.id);
                        if registered.is_some_and(|registered| registered.will_wake(context.waker())) {
                            return Poll::Pending;
                        }
                        // Cloning a waker runs user code, so release the lock and start over.
                        drop(state);
                        waker = Some(context.waker().clone());
                        continue;
                    }
                }
            };
            drop(old);
            return Poll::Pending;
        }
    }

    /// Waits for an unseen value. Returns `None` once the publisher is dropped and its last value was seen.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a value is marked seen only when the future completes.
    pub fn changed(&mut self) -> impl Future<Output = Option<T>> + '_ {
        Changed { follower: self }
    }
}

struct Changed<'a, T> {
    follower: &'a mut Readiness<T>,
}

impl<T: Clone + PartialEq> Future for Changed<'_, T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.follower.poll_change(context)
    }
}

/// Ends once the publisher is dropped and its last value was seen.
#[cfg(feature = "stream")]
impl<T: Clone + PartialEq> futures_core::Stream for Readiness<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.poll_change(context)
    }
}

impl<T> Clone for Readiness<T> {
    fn clone(&self) -> Self {
        follow(&self.shared)
    }
}

impl<T> Drop for Readiness<T> {
    fn drop(&mut self) {
        let waker = hold(&self.shared).wakers.remove(&self.id);
        drop(waker);
    }
}

impl<T> fmt::Debug for Readiness<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Readiness(version {} seen)", self.seen)
    }
}
