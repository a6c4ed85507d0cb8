use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::select;
use futures_util::{StreamExt, stream};
use quorate_net::DnsResolver;
use tokio::time::{Instant, sleep, timeout};

use crate::discovery::jittered;
use crate::instance::split_address;
use crate::provider::{Provider, Publisher};
use crate::{Error, Instance};

/// A read-only provider that resolves DNS records again when their TTL ends.
///
/// The service's name selects the records:
///
/// - `host:port` gives an instance for each A and AAAA record.
/// - `_service._proto.name` gives one for each address of each SRV target (RFC 2782), with the record's port,
///   priority and weight.
///
/// An instance's ID is its address. TTLs are held between one second and one hour. A timeout, a server failure or a
/// name without records keeps the last good addresses. Only the SRV target `.` empties a list.
///
/// Queries have the timeouts of `quorate_net::DnsResolver`.
///
/// ```no_run
/// use quorate_discovery::{Discovery, Dns};
/// # fn main() -> Result<(), quorate_discovery::Error> {
/// let watch = Discovery::new(Dns::system()?).watch("_http._tcp.orders.example.org")?;
/// # Ok(()) }
/// ```
#[doc(alias = "SRV")]
#[derive(Clone, Debug)]
pub struct Dns(DnsResolver);

/// An SRV record, or its equivalent for `host:port`.
struct Target {
    host: String,
    port: u16,
    priority: u16,
    weight: u16,
}

/// The last good addresses of each host and family. `true` is IPv6.
type Addresses = BTreeMap<(String, bool), Vec<IpAddr>>;

/// A family, and its addresses with their TTL.
type Answer = (bool, io::Result<(Vec<IpAddr>, Duration)>);

/// What one refresh has learned besides addresses.
struct Round {
    expires: Instant,
    error: Option<io::Error>,
}

impl Dns {
    /// Uses the system's name servers, search domains and hosts file, which are read once.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the system's configuration cannot be read.
    pub fn system() -> Result<Self, Error> {
        Ok(Self::new(&DnsResolver::system().map_err(Error::unavailable)?))
    }

    /// Queries `servers` over UDP, and over TCP for large answers. It uses no search domains or hosts file.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if there is no server.
    pub fn with_servers(servers: &[SocketAddr]) -> Result<Self, Error> {
        if servers.is_empty() {
            return Err(Error::invalid("servers", "", "must name at least one server"));
        }
        Ok(Self::new(&DnsResolver::with_servers(servers)))
    }

    fn new(resolver: &DnsResolver) -> Self {
        // Each watch is its own cache, and must reach the server when it refreshes.
        Self(resolver.uncached())
    }

    async fn targets(&self, name: &str, port: Option<u16>, round: &mut Round) -> io::Result<Vec<Target>> {
        if let Some(port) = port {
            return Ok(vec![Target { host: name.to_owned(), port, priority: 0, weight: 1 }]);
        }
        let (records, ttl) = self.0.query_srv(name).await?;
        round.note(ttl);
        let targets = records.iter().map(|record| Target {
            host: record.host(),
            port: record.port,
            priority: record.priority,
            weight: record.weight,
        });
        Ok(targets.collect())
    }

    async fn both_families(&self, host: &str) -> [Answer; 2] {
        let query = async |is_ipv6| (is_ipv6, self.0.query_addresses(host, is_ipv6).await);
        let (ipv4, ipv6) = (pin!(query(false)), pin!(query(true)));
        let (first, other) = select(ipv4, ipv6).await.into_inner();
        let limit = if first.1.is_ok() { OTHER_FAMILY_MAX } else { Duration::MAX };
        let second = timeout(limit, other).await.unwrap_or_else(|elapsed| (!first.0, Err(elapsed.into())));
        [first, second]
    }

    /// Updates the addresses of `targets`, and forgets other hosts.
    async fn refresh(&self, targets: &[Target], known: &mut Addresses, round: &mut Round) {
        let hosts: BTreeSet<String> = targets.iter().map(|target| target.host.clone()).collect();
        known.retain(|(host, _), _| hosts.contains(host));
        let mut answers = stream::iter(hosts)
            .map(|host| async move { (self.both_families(&host).await, host) })
            .buffer_unordered(HOSTS_IN_FLIGHT_MAX);
        while let Some((answers, host)) = answers.next().await {
            let exists = answers.iter().any(|(_, answer)| answer.is_ok());
            for (family, answer) in answers {
                let key = (host.clone(), family);
                match answer {
                    Ok((addresses, ttl)) => {
                        round.note(ttl);
                        known.insert(key, addresses);
                    }
                    // Some servers never answer for a family that the host does not have.
                    Err(error) if exists && (DnsResolver::is_absent(&error) || !known.contains_key(&key)) => {
                        known.remove(&key);
                    }
                    Err(error) => round.error = Some(error),
                }
            }
        }
    }
}

#[async_trait]
impl Provider for Dns {
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
        let (name, port) = parse(service)?;
        let mut known = Addresses::new();
        let mut backoff = jittered(2 * TTL_MIN, RETRY_MAX);
        loop {
            let mut round = Round { expires: Instant::now() + TTL_MAX, error: None };
            match self.targets(name, port, &mut round).await {
                Ok(targets) => {
                    self.refresh(&targets, &mut known, &mut round).await;
                    if targets.is_empty() || !known.is_empty() {
                        publisher.publish(instances(&targets, &known));
                    }
                }
                Err(error) => round.error = Some(error),
            }
            // Refresh up to a tenth early, so that clients that started together drift apart.
            let ttl = round.expires.saturating_duration_since(Instant::now());
            let mut pause = ttl - ttl / 5 + backoff.jittered(ttl / 5);
            if let Some(error) = round.error {
                publisher.fail(Error::unavailable(error));
                pause = pause.min(backoff.next_pause());
            } else {
                backoff.reset();
            }
            sleep(pause.max(TTL_MIN)).await;
        }
    }

    fn check_service(&self, service: &str) -> Result<(), Error> {
        parse(service).map(drop)
    }
}

impl Round {
    fn note(&mut self, ttl: Duration) {
        self.expires = self.expires.min(Instant::now() + ttl);
    }
}

/// The name to look up, and the port unless it names SRV records.
fn parse(service: &str) -> Result<(&str, Option<u16>), Error> {
    let invalid = || Error::invalid("service", service, "must be a DNS name:port or _service._proto.name");
    let (name, port) = match service.contains(':') {
        true => split_address("service", service).map(|(host, port)| (host, Some(port)))?,
        false if service.starts_with('_') => (service, None),
        false => return Err(invalid()),
    };
    if service.parse::<SocketAddr>().is_ok() {
        return Err(Error::invalid("service", service, "is an IP address; list it in the `Static` provider"));
    }
    if DnsResolver::is_name(name) { Ok((name, port)) } else { Err(invalid()) }
}

fn instances(targets: &[Target], known: &Addresses) -> Vec<Instance> {
    // To a balancer, weight 0 means no requests. In RFC 2782 it means very few.
    let scale = if targets.iter().any(|target| target.weight == 0) { 100 } else { 1 };
    let mut instances = Vec::new();
    for target in targets {
        let weight = (u32::from(target.weight) * scale).max(1);
        for family in [false, true] {
            for ip in known.get(&(target.host.clone(), family)).into_iter().flatten() {
                let address = SocketAddr::new(*ip, target.port).to_string();
                instances.push(
                    Instance::new(&address, &address).with_weight(weight).with_priority(target.priority),
                );
            }
        }
    }
    // Servers rotate their records. Of two with one address, the preferred one must come last each time.
    instances.sort_by_key(|instance| (std::cmp::Reverse(instance.priority), instance.weight));
    instances
}

const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(3600);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// How long the answer for one address family waits for the other.
const OTHER_FAMILY_MAX: Duration = Duration::from_secs(4);
const HOSTS_IN_FLIGHT_MAX: usize = 16;
