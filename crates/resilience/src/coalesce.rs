//! Request coalescing (single flight): concurrent calls for one key share one execution.
//!
//! Use it in front of a cache miss or another read that many callers make at once.
//!
//! # Example
//!
//! ```
//! use std::{io, sync::Arc, time::Duration};
//! use quorate_resilience::coalesce::Coalescer;
//! use tokio::time::timeout;
//!
//! // Each caller gets a clone of the result, so the error is in an `Arc`.
//! type User = Result<String, Arc<io::Error>>;
//!
//! async fn user(users: &Coalescer<u64, User>, id: u64) -> User {
//!     // The timeout is part of the execution, so it ends a hung fetch for all callers.
//!     let fetch = async move { timeout(Duration::from_secs(2), fetch_user(id)).await? };
//!     users.run(id, || async move { fetch.await.map_err(Arc::new) }).await
//! }
//! # async fn fetch_user(id: u64) -> io::Result<String> { Ok(format!("user {id}")) }
//! ```

mod execution;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::future::poll_fn;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use self::execution::Execution;

/// Lets concurrent calls for one key share one execution. Share it by reference or in an `Arc`.
///
/// See the [module documentation](self#example) for an example.
///
/// # Guarantees
///
/// - A call joins the running execution for its key, or else starts one. Each caller gets a clone of the
///   result.
/// - Nothing is cached: a call that begins after an execution has ended starts another.
/// - Any caller that is polled drives the execution. Dropping a caller, or no longer polling it, does not
///   affect the others, even if it started the execution.
/// - The execution is dropped when its last caller is.
///
/// Put a timeout inside the execution, as the example does. While calls overlap, each new one joins an
/// execution that hangs, and keeps it alive.
///
/// A call can join an execution that began before the caller's own write, and so return older data. Put a
/// version in the key if that matters.
///
/// # Cost
///
/// It spawns no task and needs no runtime. Memory is proportional to the calls in progress. Each time the
/// execution can advance, all its callers are woken.
#[doc(alias("singleflight", "single flight", "request collapsing", "deduplication", "cache stampede"))]
pub struct Coalescer<K, V> {
    running: Mutex<HashMap<K, Running<V>>>,
}

struct Running<V> {
    execution: Arc<Execution<V>>,
    callers: usize,
}

impl<K: Hash + Eq + Clone, V: Clone> Coalescer<K, V> {
    /// Creates a coalescer with no running execution.
    pub fn new() -> Self {
        Self { running: Mutex::default() }
    }

    /// Returns the result of the running execution for `key`. If there is none, `start` makes it.
    ///
    /// The future is `'static`, because it outlives this call if others still wait for it. It must not call
    /// `run` with its own key, which would wait for itself.
    ///
    /// # Panics
    ///
    /// If the execution panics, so do all its callers. The next call starts another execution.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future affects no other caller, so a timeout around a call does not end the execution.
    pub async fn run<Fut>(&self, key: K, start: impl FnOnce() -> Fut) -> V
    where
        Fut: Future<Output = V> + Send + 'static,
    {
        let caller = self.join(key);
        if caller.is_first {
            caller.execution.start(|| Box::pin(start()));
        }
        poll_fn(|context| caller.execution.poll(caller.id, context)).await
    }

    /// Returns the number of keys that have callers.
    pub fn in_flight(&self) -> usize {
        self.lock().len()
    }

    fn join(&self, key: K) -> Caller<'_, K, V> {
        let mut running = self.lock();
        let entry = running.entry(key.clone()).or_insert_with(Running::new);
        // The callers of an execution that has ended may not have taken its result yet.
        let ended =
            if entry.execution.has_ended() { Some(std::mem::replace(entry, Running::new())) } else { None };
        let is_first = entry.callers == 0;
        entry.callers += 1;
        let execution = Arc::clone(&entry.execution);
        // A result's destructor is the user's code, so it runs without the lock.
        drop(running);
        drop(ended);
        Caller { coalescer: self, key, id: execution.next_caller_id(), execution, is_first }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<K, Running<V>>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Hash + Eq + Clone, V: Clone> Default for Coalescer<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> fmt::Debug for Coalescer<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coalescer").finish_non_exhaustive()
    }
}

impl<V: Clone> Running<V> {
    fn new() -> Self {
        Self { execution: Arc::new(Execution::new()), callers: 0 }
    }
}

/// One call's part in an execution.
struct Caller<'a, K: Hash + Eq + Clone, V: Clone> {
    coalescer: &'a Coalescer<K, V>,
    key: K,
    execution: Arc<Execution<V>>,
    id: u64,
    is_first: bool,
}

impl<K: Hash + Eq + Clone, V: Clone> Drop for Caller<'_, K, V> {
    fn drop(&mut self) {
        self.execution.forget_caller(self.id);
        let mut running = self.coalescer.lock();
        let Entry::Occupied(mut entry) = running.entry(self.key.clone()) else { return };
        if !Arc::ptr_eq(&entry.get().execution, &self.execution) {
            return;
        }
        entry.get_mut().callers -= 1;
        if entry.get().callers == 0 {
            // This caller still holds the execution, so the user's future is dropped after the lock is
            // released.
            entry.remove();
        }
    }
}
