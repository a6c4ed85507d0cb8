//! Name resolution and failover between a peer's addresses.

mod lookup;
mod resolve;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::{NodeId, Rng};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) use self::lookup::lookup;
pub use self::resolve::{Answer, Resolve, SystemResolver, Target};
use crate::address::{clean, numeric};
use crate::frame::Class;
use crate::race::race;
use crate::stream::{Connector, Stream};
use crate::waiter;

/// A [`Connector`] wrapper that adds DNS resolution and address failover (Happy Eyeballs).
///
/// Make it the outermost connector, around TLS. Numeric addresses such as `10.0.0.7:7000` bypass the
/// resolver.
///
/// ```
/// use quorate_net::resolve::{Names, SystemResolver};
/// use quorate_net::Tcp;
///
/// let connector = Names::new(Tcp, SystemResolver);
/// ```
///
/// # Resolution
///
/// The name is resolved on each connection attempt. If the resolver fails or exceeds
/// [`resolve_max`](Self::resolve_max), the last good answer is used regardless of age. A late answer serves
/// the next attempt, so a slow resolver delays the first connection but does not prevent it.
///
/// # Address order
///
/// Targets are ordered by priority, then randomly by weight (RFC 2782). Up to eight addresses are tried
/// concurrently, started 250 ms apart (RFC 8305, section 5). An address that does not complete the endpoint's
/// handshake moves to the back for the next attempt.
///
/// # Address changes
///
/// After a failed attempt, the name is resolved again at its TTL, clamped to 1–60 s (5 s if unknown). A new
/// address resets the reconnect backoff. Addresses that failed in the last five minutes do not count as new,
/// so rotating answers do not defeat the backoff.
#[doc(alias = "DNS", alias = "happy eyeballs")]
pub struct Names<C> {
    inner: Arc<C>,
    resolver: Arc<dyn Resolve>,
    resolve_max: Option<Duration>,
    state: Arc<Mutex<State>>,
    queries: Mutex<JoinSet<()>>,
}

/// A node, or `None` for a seed, and its address.
type Key = (Option<NodeId>, String);

struct State {
    rng: Rng,
    known: BTreeMap<Key, Known>,
    /// Numbers the attempts, so that the oldest can be found.
    attempts: u64,
}

/// The cached resolution of a peer's name.
struct Known {
    answer: Answer,
    /// When the answer's TTL ends.
    until: Instant,
    /// Addresses that haven't led to a connection since they were last tried, or since they appeared.
    suspects: BTreeMap<SocketAddr, Suspect>,
    /// Counts the answers with a new address.
    version: u64,
    /// The version that each link's last attempt used.
    used: BTreeMap<Class, u64>,
    attempt: u64,
}

struct Suspect {
    /// The number of the attempt; zero before the first.
    attempt: u64,
    /// When the address was last tried or in an answer.
    seen: Instant,
}

impl<C: Connector> Names<C> {
    /// Wraps `inner`, which receives only numeric addresses.
    pub fn new(inner: C, resolver: impl Resolve) -> Self {
        // The seed only balances load, so a fixed fallback is harmless.
        let seed = quorate_driver::simulation::random().map_or_else(getrandom::u64, Ok).unwrap_or(1);
        Self::with_seed(inner, resolver, seed)
    }

    /// Like [`new`](Self::new), with a fixed seed for the weighted choice of targets.
    pub fn with_seed(inner: C, resolver: impl Resolve, seed: u64) -> Self {
        let state = State { rng: Rng::from_seed(seed), known: BTreeMap::new(), attempts: 0 };
        Self {
            inner: Arc::new(inner),
            resolver: Arc::new(resolver),
            resolve_max: None,
            queries: Mutex::default(),
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Sets how long a connection attempt waits for the resolver.
    ///
    /// By default it waits 1 s if there is an earlier answer to fall back on, and otherwise until
    /// [`handshake_timeout`](crate::EndpointConfig::handshake_timeout) ends the attempt. In either case the
    /// query continues for up to 30 s, and later attempts use its answer.
    #[must_use]
    pub fn resolve_max(mut self, limit: Duration) -> Self {
        self.resolve_max = Some(limit);
        self
    }

    /// Connects to `node`, or to any node.
    async fn open(&self, node: Option<NodeId>, address: &str) -> io::Result<Stream> {
        let key = (node, clean(address).to_owned());
        let candidates = self.candidates(&key).await?;
        let (found, stream) = race(candidates, |candidate| {
            let inner = self.inner.clone();
            // Mark it first, before the attempt can fail or time out.
            self.lock().suspect(&key, candidate);
            async move {
                let address = candidate.to_string();
                let connecting = match node {
                    Some(node) => inner.connect(node, &address),
                    None => inner.connect_seed(&address),
                };
                Ok((candidate, connecting.await?))
            }
        })
        .await?;
        let state = self.state.clone();
        // A seed stays suspect, so that repeated dials visit all the nodes behind its name.
        let established = move || node.into_iter().for_each(|_| lock(&state).clear(&key, found));
        Ok(stream.resolved_to(Some(found)).when_established(established))
    }

    /// Starts a query that records its answer even if the caller stops waiting.
    fn query(&self, key: &Key) -> oneshot::Receiver<io::Result<()>> {
        let resolver = self.resolver.clone();
        let state = self.state.clone();
        let key = key.clone();
        let limit = QUERY_MAX.max(self.resolve_max.unwrap_or_default());
        let (done, result) = oneshot::channel();
        let mut queries = self.queries.lock().unwrap_or_else(PoisonError::into_inner);
        while queries.try_join_next().is_some() {}
        queries.spawn(async move {
            let answered = ask(&*resolver, &key.1, limit).await;
            let _ = done.send(answered.map(|answer| lock(&state).learn(key, answer)));
        });
        result
    }

    /// Resolves the name again, waiting as [`resolve_max`](Self::resolve_max) describes.
    async fn refresh(&self, key: &Key) -> io::Result<()> {
        let mut query = self.query(key);
        let limit = self.resolve_max.unwrap_or(RESOLVE_MAX);
        loop {
            if let Ok(result) = timeout(limit, &mut query).await {
                return result.map_err(io::Error::other)?;
            }
            if self.resolve_max.is_some() || self.lock().known.contains_key(key) {
                return Err(timed_out(&key.1, limit));
            }
        }
    }

    /// The addresses to try, in order.
    async fn candidates(&self, key: &Key) -> io::Result<Vec<SocketAddr>> {
        let address = &key.1;
        if let Some(numeric) = numeric(address) {
            return Ok(vec![numeric]);
        }
        let refreshed = self.refresh(key).await;
        let mut state = self.lock();
        match refreshed {
            Ok(()) => {}
            Err(error) if !state.known.contains_key(key) => return Err(error),
            Err(error) => {
                tracing::debug!(%address, %error, "name resolution failed; using the last good answer")
            }
        }
        let mut rng = state.rng.fork();
        let Some(known) = state.known.get_mut(key) else { return Ok(Vec::new()) };
        known.used.insert(waiter::current(), known.version);
        let mut ordered = known.answer.ordered(&mut rng);
        // The sort is stable: unsuspected addresses keep their order, and suspects follow, oldest first.
        ordered.sort_by_key(|candidate| known.suspects.get(candidate).map_or(0, |suspect| suspect.attempt));
        Ok(ordered)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Waits for another answer than the one that the last attempt used.
    async fn answer_changed(&self, node: NodeId, address: &str) {
        if numeric(address).is_some() {
            return std::future::pending().await;
        }
        let key = (Some(node), clean(address).to_owned());
        let mut until = Instant::now() + TTL_DEFAULT;
        loop {
            if let Some(known) = self.lock().known.get(&key) {
                if known.used.get(&waiter::current()) != Some(&known.version) {
                    return;
                }
                until = known.until.max(Instant::now() + TTL_MIN);
            }
            sleep_until(until).await;
            if self.refresh(&key).await.is_err() {
                until = Instant::now() + TTL_DEFAULT;
            }
        }
    }
}

#[async_trait]
impl<C: Connector> Connector for Names<C> {
    async fn connect(&self, node: NodeId, address: &str) -> io::Result<Stream> {
        self.open(Some(node), address).await
    }

    async fn connect_seed(&self, address: &str) -> io::Result<Stream> {
        self.open(None, address).await
    }

    async fn resolve_seed(&self, address: &str) -> io::Result<Vec<String>> {
        if let Some(numeric) = numeric(address) {
            return Ok(vec![numeric.to_string()]);
        }
        let answer = ask(&*self.resolver, clean(address), QUERY_MAX).await?;
        Ok(answer.ordered(&mut self.lock().rng).iter().map(ToString::to_string).collect())
    }

    fn check_address(&self, address: &str) -> io::Result<()> {
        match numeric(address) {
            Some(numeric) => self.inner.check_address(&numeric.to_string()),
            None => self.resolver.check_address(clean(address)),
        }
    }

    async fn shutdown(&self) {
        self.inner.shutdown().await;
    }

    async fn changed(&self, node: NodeId, address: &str) {
        tokio::select! {
            biased;
            () = self.answer_changed(node, address) => {}
            () = self.inner.changed(node, address) => {}
        }
    }
}

impl<C> fmt::Debug for Names<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Names").field("resolve_max", &self.resolve_max).finish_non_exhaustive()
    }
}

impl State {
    fn learn(&mut self, key: Key, answer: Answer) {
        let lifetime = answer.ttl.unwrap_or(TTL_DEFAULT).clamp(TTL_MIN, TTL_MAX);
        let until = Instant::now() + lifetime;
        self.attempts += 1;
        let attempt = self.attempts;
        if let Some(known) = self.known.get_mut(&key) {
            let before = known.answer.addresses();
            let addresses = answer.addresses();
            known.forget_suspects(&addresses);
            let is_new =
                |address: &SocketAddr| !before.contains(address) && !known.suspects.contains_key(address);
            let new: Vec<_> = addresses.iter().filter(|address| is_new(address)).copied().collect();
            known.version += u64::from(!new.is_empty());
            // An address that disappears before it is tried does not count as new when it returns.
            let seen = Instant::now();
            known.suspects.extend(new.into_iter().map(|address| (address, Suspect { attempt: 0, seen })));
            known.answer = answer;
            known.until = until;
            known.attempt = attempt;
            return;
        }
        if self.known.len() >= KNOWN_MAX {
            let oldest = self.known.iter().min_by_key(|(_, known)| known.attempt);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.known.remove(&oldest);
            }
        }
        let suspects = BTreeMap::new();
        let used = BTreeMap::new();
        self.known.insert(key, Known { answer, until, suspects, version: 0, used, attempt });
    }

    /// Marks an address as tried and not yet successful.
    fn suspect(&mut self, key: &Key, address: SocketAddr) {
        self.attempts += 1;
        if let Some(known) = self.known.get_mut(key) {
            known.suspects.insert(address, Suspect { attempt: self.attempts, seen: Instant::now() });
        }
    }

    /// Marks an address as working.
    fn clear(&mut self, key: &Key, address: SocketAddr) {
        if let Some(known) = self.known.get_mut(key) {
            known.suspects.remove(&address);
        }
    }
}

impl Known {
    /// Evicts suspects not seen recently and, above the limit, all that are not in the current answer.
    fn forget_suspects(&mut self, present: &BTreeSet<SocketAddr>) {
        let now = Instant::now();
        let is_full = self.suspects.len() >= SUSPECTS_MAX;
        self.suspects.retain(|address, suspect| {
            let is_present = present.contains(address);
            if is_present {
                suspect.seen = now;
            }
            is_present || !is_full && now.duration_since(suspect.seen) <= SUSPECT_FOR
        });
    }
}

/// Queries the resolver, with limits on time and size.
async fn ask(resolver: &dyn Resolve, address: &str, limit: Duration) -> io::Result<Answer> {
    let mut answer =
        timeout(limit, resolver.resolve(address)).await.map_err(|_| timed_out(address, limit))??;
    answer.bound();
    if answer.addresses().is_empty() {
        let text = format!("{address} resolved to no addresses; check its DNS records");
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    }
    Ok(answer)
}

fn timed_out(address: &str, limit: Duration) -> io::Error {
    let text =
        format!("{address} was not resolved within {limit:?}; check the resolver or raise `resolve_max`");
    io::Error::new(io::ErrorKind::TimedOut, text)
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

const RESOLVE_MAX: Duration = Duration::from_secs(1);
/// How long a query may continue after its attempt has ended.
const QUERY_MAX: Duration = Duration::from_secs(30);
/// The default TTL for an answer without one, and the bounds on reported TTLs.
const TTL_DEFAULT: Duration = Duration::from_secs(5);
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(60);
/// The maximum number of cached names. The least recently resolved is evicted.
const KNOWN_MAX: usize = 4096;
/// How long a failed address is remembered after it was last in an answer.
const SUSPECT_FOR: Duration = Duration::from_secs(300);
/// The maximum number of failed addresses remembered per name, beyond those in its current answer.
const SUSPECTS_MAX: usize = 1024;
