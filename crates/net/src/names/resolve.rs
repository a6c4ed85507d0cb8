use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::Rng;

use super::lookup;

/// A name resolver for [`Names`](crate::names::Names). Implement it for another name service or for tests.
///
/// ```
/// use std::{collections::BTreeMap, io, net::SocketAddr};
/// use quorate_net::resolve::{Answer, Resolve};
///
/// struct Hosts(BTreeMap<String, SocketAddr>);
///
/// #[async_trait::async_trait]
/// impl Resolve for Hosts {
///     async fn resolve(&self, address: &str) -> io::Result<Answer> {
///         Ok(Answer::of([*self.0.get(address).ok_or(io::ErrorKind::NotFound)?]))
///     }
/// }
/// ```
#[async_trait]
pub trait Resolve: Send + Sync + 'static {
    /// Resolves a peer's configured address. It runs on each connection attempt; caching is up to the
    /// resolver.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future must cancel the query.
    ///
    /// # Errors
    ///
    /// Any I/O error. The last good answer is then used, if there is one.
    async fn resolve(&self, address: &str) -> io::Result<Answer>;

    /// Checks the syntax of an address, without I/O. The default accepts any text.
    ///
    /// # Errors
    ///
    /// An error that says what is wrong with the address.
    fn check_address(&self, address: &str) -> io::Result<()> {
        let _ = address;
        Ok(())
    }
}

/// The result of resolving a name.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Answer {
    /// The targets, in any order. Only the first 32 are used.
    pub targets: Vec<Target>,
    /// The time to live, or `None` if unknown.
    pub ttl: Option<Duration>,
}

/// A resolved host with its SRV priority and weight (RFC 2782).
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Target {
    /// Targets with lower values are tried first.
    pub priority: u16,
    /// The relative chance of being tried first among targets of equal priority.
    pub weight: u16,
    /// The addresses in order of preference. Only the first 64 are used.
    pub addresses: Vec<SocketAddr>,
}

impl Answer {
    /// Creates an answer without a TTL from addresses in order of preference.
    pub fn of(addresses: impl IntoIterator<Item = SocketAddr>) -> Self {
        let addresses = addresses.into_iter().take(ADDRESSES_MAX).collect();
        Self { targets: vec![Target { priority: 0, weight: 0, addresses }], ttl: None }
    }

    /// The distinct addresses.
    pub(super) fn addresses(&self) -> BTreeSet<SocketAddr> {
        self.targets.iter().flat_map(|target| target.addresses.iter().copied()).collect()
    }

    /// Truncates the answer, which is untrusted input.
    pub(super) fn bound(&mut self) {
        self.targets.truncate(TARGETS_MAX);
        for target in &mut self.targets {
            target.addresses.truncate(ADDRESSES_MAX);
        }
    }

    /// The addresses in the order in which to try them: RFC 2782, "Usage rules".
    pub(super) fn ordered(&self, rng: &mut Rng) -> Vec<SocketAddr> {
        let mut priorities: BTreeMap<u16, Vec<&Target>> = BTreeMap::new();
        for target in &self.targets {
            priorities.entry(target.priority).or_default().push(target);
        }
        let mut ordered = Vec::new();
        for mut equals in priorities.into_values() {
            // Targets of weight zero go first, so that they are chosen when the random number is zero.
            equals.sort_by_key(|target| target.weight > 0);
            while !equals.is_empty() {
                let sum: u64 = equals.iter().map(|target| u64::from(target.weight)).sum();
                let mut drawn = rng.range(0..sum + 1);
                let chosen = equals.iter().position(|target| {
                    let reached = drawn <= u64::from(target.weight);
                    drawn = drawn.saturating_sub(u64::from(target.weight));
                    reached
                });
                // A target is always found, because the random number is at most the sum of the weights.
                ordered.extend(&equals.remove(chosen.unwrap_or(0)).addresses);
            }
        }
        let mut seen = BTreeSet::new();
        ordered.retain(|address| seen.insert(*address));
        ordered
    }
}

/// The operating system's resolver, for `host:port` addresses.
///
/// It supports neither TTLs nor SRV records. Lookups block a thread and cannot be cancelled, so at most 32
/// run at once per process.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_net::resolve::{Resolve, SystemResolver};
///
/// // A numeric address needs no lookup. A name such as "db1:7000" goes to the operating system.
/// let answer = SystemResolver.resolve("192.0.2.1:7000").await?;
/// assert_eq!(answer.targets[0].addresses[0].to_string(), "192.0.2.1:7000");
/// assert_eq!(answer.ttl, None);
/// # Ok(()) }
/// ```
#[doc(alias = "getaddrinfo")]
#[derive(Clone, Copy, Default, Debug)]
pub struct SystemResolver;

#[async_trait]
impl Resolve for SystemResolver {
    async fn resolve(&self, address: &str) -> io::Result<Answer> {
        Ok(Answer::of(lookup(address).await?))
    }

    fn check_address(&self, address: &str) -> io::Result<()> {
        crate::address::check(address)
    }
}

const TARGETS_MAX: usize = 32;
const ADDRESSES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn target(priority: u16, weight: u16, ports: &[u16]) -> Target {
        let addresses = ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect();
        Target { priority, weight, addresses }
    }

    fn ports(answer: &Answer, rng: &mut Rng) -> Vec<u16> {
        answer.ordered(rng).iter().map(SocketAddr::port).collect()
    }

    #[test]
    fn lower_priorities_come_first_whatever_their_weight() {
        let targets = vec![target(20, 9, &[3]), target(10, 0, &[1, 2]), target(30, 65535, &[4])];
        let answer = Answer { targets, ttl: None };
        assert_eq!(ports(&answer, &mut Rng::from_seed(1)), [1, 2, 3, 4]);
    }

    #[test]
    fn within_a_priority_the_weights_are_the_shares() {
        let targets = vec![target(1, 30, &[1]), target(1, 10, &[2]), target(1, 0, &[3])];
        let answer = Answer { targets, ttl: None };
        let mut rng = Rng::from_seed(7);
        let mut firsts = [0u32; 4];
        for _ in 0..4100 {
            let ordered = ports(&answer, &mut rng);
            assert_eq!(ordered.len(), 3);
            firsts[usize::from(ordered[0])] += 1;
        }
        // Of the 41 possible numbers, 30 select the first target, 10 the second and 1 the third.
        assert!(firsts[1].abs_diff(3000) < 150 && firsts[2].abs_diff(1000) < 150, "{firsts:?}");
        assert!(firsts[3] > 40, "{firsts:?}");
    }

    #[test]
    fn an_address_is_tried_once_though_it_is_named_twice() {
        let answer = Answer { targets: vec![target(1, 0, &[1, 2]), target(2, 0, &[2, 3])], ttl: None };
        assert_eq!(ports(&answer, &mut Rng::from_seed(1)), [1, 2, 3]);
    }

    #[test]
    fn an_oversized_answer_is_truncated() {
        let mut answer = Answer { targets: vec![target(1, 1, &[1; 1000]); 1000], ttl: None };
        answer.bound();
        assert_eq!((answer.targets.len(), answer.targets[0].addresses.len()), (TARGETS_MAX, ADDRESSES_MAX));
    }
}
