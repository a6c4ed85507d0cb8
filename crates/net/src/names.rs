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
use tokio::time::{Instant, sleep_until, timeout};

pub(crate) use self::lookup::lookup;
pub use self::resolve::{Answer, Resolve, SystemResolver, Target};
use crate::handshake::Class;
use crate::race::race;
use crate::{Connector, Stream, waiter};

/// A [`Connector`] wrapper that adds DNS resolution and address failover (Happy Eyeballs).
///
/// Make it the outermost connector, around TLS. Numeric addresses such as `10.0.0.7:7000` bypass the resolver.
///
/// ```
/// use quorate_net::{Names, SystemResolver, Tcp};
///
/// let connector = Names::new(Tcp, SystemResolver);
/// ```
///
/// # Resolution
///
/// The name is resolved on each connection attempt. If the resolver fails or exceeds
/// [`resolve_max`](Self::resolve_max), the last good answer is used regardless of age. Without one, the attempt fails.
///
/// # Address order
///
/// Targets are ordered by priority, then randomly by weight (RFC 2782). Up to eight addresses are tried concurrently,
/// started 250 ms apart (RFC 8305, section 5). An address that does not complete the endpoint's handshake moves to the
/// back for the next attempt.
///
/// # Address changes
///
/// After a failed attempt, the name is resolved again at its TTL, clamped to 1–60 s (5 s if unknown). A new address
/// resets the reconnect backoff. Addresses that failed in the last five minutes do not count as new, so rotating
/// answers do not defeat the backoff.
#[doc(alias = "DNS", alias = "happy eyeballs")]
pub struct Names<C> {
    inner: Arc<C>,
    resolver: Arc<dyn Resolve>,
    resolve_max: Duration,
    state: Arc<Mutex<State>>,
}

struct State {
    rng: Rng,
    known: BTreeMap<(NodeId, String), Known>,
    /// Counts attempts, so that the oldest can be told.
    attempts: u64,
}

/// What was learnt of a peer's name.
struct Known {
    answer: Answer,
    /// When the answer's lifetime is over.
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
        let seed = getrandom::u64().unwrap_or(1);
        Self::with_seed(inner, resolver, seed)
    }

    /// Like [`new`](Self::new), with a fixed seed for the weighted choice of targets.
    pub fn with_seed(inner: C, resolver: impl Resolve, seed: u64) -> Self {
        let state = State { rng: Rng::from_seed(seed), known: BTreeMap::new(), attempts: 0 };
        Self {
            inner: Arc::new(inner),
            resolver: Arc::new(resolver),
            resolve_max: RESOLVE_MAX,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Sets the timeout of one resolution. Default: 1 s.
    ///
    /// A resolver that always takes longer prevents connecting. Keep the limit well below
    /// [`handshake_timeout`](crate::EndpointConfig::handshake_timeout), which covers the whole attempt. `DnsResolver`
    /// needs up to 900 ms.
    #[must_use]
    pub fn resolve_max(mut self, limit: Duration) -> Self {
        self.resolve_max = limit;
        self
    }

    /// Asks the resolver, within the limits of time and size.
    async fn ask(&self, address: &str) -> io::Result<Answer> {
        let asked = timeout(self.resolve_max, self.resolver.resolve(address)).await;
        let mut answer = asked.map_err(|_| {
            let text = format!(
                "{address} was not resolved within {:?}; check the resolver or raise `resolve_max`",
                self.resolve_max
            );
            io::Error::new(io::ErrorKind::TimedOut, text)
        })??;
        answer.bound();
        if answer.addresses().is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{address} resolved to no addresses; check its DNS records"),
            ));
        }
        Ok(answer)
    }

    /// The addresses to try, in order.
    async fn candidates(&self, node: NodeId, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(numeric) = address.parse() {
            return Ok(vec![numeric]);
        }
        let asked = self.ask(address).await;
        let mut state = self.lock();
        let key = (node, address.to_owned());
        match asked {
            Ok(answer) => state.learn(key.clone(), answer),
            Err(error) if !state.known.contains_key(&key) => return Err(error),
            Err(error) => {
                tracing::debug!(%address, %error, "name resolution failed; using the last good answer")
            }
        }
        let mut rng = state.rng.fork();
        let Some(known) = state.known.get_mut(&key) else { return Ok(Vec::new()) };
        known.used.insert(waiter::current(), known.version);
        let mut ordered = known.answer.ordered(&mut rng);
        // Stable: those that are no suspects keep their order, and among suspects the oldest comes first.
        ordered.sort_by_key(|candidate| known.suspects.get(candidate).map_or(0, |suspect| suspect.attempt));
        Ok(ordered)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Waits for another answer than the one that the last attempt used.
    async fn answer_changed(&self, node: NodeId, address: &str) {
        if address.parse::<SocketAddr>().is_ok() {
            return std::future::pending().await;
        }
        let key = (node, address.to_owned());
        let mut until = Instant::now() + LIFETIME_UNKNOWN;
        loop {
            if let Some(known) = self.lock().known.get(&key) {
                if known.used.get(&waiter::current()) != Some(&known.version) {
                    return;
                }
                until = known.until.max(Instant::now() + LIFETIME_LEAST);
            }
            sleep_until(until).await;
            match self.ask(address).await {
                // Whether it differs from what the last attempt used, if that got so far, is seen above.
                Ok(answer) => self.lock().learn(key.clone(), answer),
                Err(_) => until = Instant::now() + LIFETIME_UNKNOWN,
            }
        }
    }
}

#[async_trait]
impl<C: Connector> Connector for Names<C> {
    async fn connect(&self, node: NodeId, address: &str) -> io::Result<Stream> {
        let candidates = self.candidates(node, address).await?;
        let (inner, state) = (self.inner.clone(), self.state.clone());
        let key = (node, address.to_owned());
        let tried = (state.clone(), key.clone());
        let (found, stream) = race(candidates, move |candidate| {
            let inner = inner.clone();
            // Before anything can fail, or be given up for want of time.
            lock(&tried.0).suspect(&tried.1, candidate);
            async move { Ok((candidate, inner.connect(node, &candidate.to_string()).await?)) }
        })
        .await?;
        Ok(stream.when_established(move || lock(&state).clear(&key, found)))
    }

    async fn changed(&self, node: NodeId, address: &str) {
        tokio::select! {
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
    fn learn(&mut self, key: (NodeId, String), answer: Answer) {
        let lifetime = answer.ttl.unwrap_or(LIFETIME_UNKNOWN).clamp(LIFETIME_LEAST, LIFETIME_MOST);
        let until = Instant::now() + lifetime;
        self.attempts += 1;
        let attempt = self.attempts;
        if let Some(known) = self.known.get_mut(&key) {
            let (before, addresses) = (known.answer.addresses(), answer.addresses());
            known.forget_suspects(&addresses);
            let is_new =
                |address: &SocketAddr| !before.contains(address) && !known.suspects.contains_key(address);
            let new: Vec<_> = addresses.iter().filter(|address| is_new(address)).copied().collect();
            known.version += u64::from(!new.is_empty());
            // One that is shown and gone again before it is tried is no news either when it comes back.
            let seen = Instant::now();
            known.suspects.extend(new.into_iter().map(|address| (address, Suspect { attempt: 0, seen })));
            (known.answer, known.until, known.attempt) = (answer, until, attempt);
            return;
        }
        if self.known.len() >= KNOWN_MAX {
            let oldest = self.known.iter().min_by_key(|(_, known)| known.attempt);
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.known.remove(&oldest);
            }
        }
        let (suspects, used) = (BTreeMap::new(), BTreeMap::new());
        self.known.insert(key, Known { answer, until, suspects, version: 0, used, attempt });
    }

    /// The address is tried, and hasn't shown that it is a good one.
    fn suspect(&mut self, key: &(NodeId, String), address: SocketAddr) {
        self.attempts += 1;
        if let Some(known) = self.known.get_mut(key) {
            known.suspects.insert(address, Suspect { attempt: self.attempts, seen: Instant::now() });
        }
    }

    /// The address is a good one.
    fn clear(&mut self, key: &(NodeId, String), address: SocketAddr) {
        if let Some(known) = self.known.get_mut(key) {
            known.suspects.remove(&address);
        }
    }
}

impl Known {
    /// Forgets those that haven't been seen for long, and of too many all that aren't among the present ones.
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

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

const RESOLVE_MAX: Duration = Duration::from_secs(1);
/// The lifetime of an answer that doesn't tell it, and the bounds of what others tell.
const LIFETIME_UNKNOWN: Duration = Duration::from_secs(5);
const LIFETIME_LEAST: Duration = Duration::from_secs(1);
const LIFETIME_MOST: Duration = Duration::from_secs(60);
/// How many peers' names are remembered; beyond that, the one that was resolved the longest ago is forgotten.
const KNOWN_MAX: usize = 4096;
/// For how long after it was last in an answer an address that led nowhere is remembered.
const SUSPECT_FOR: Duration = Duration::from_secs(300);
/// How many such addresses of one name are remembered beyond those of its present answer.
const SUSPECTS_MAX: usize = 1024;
