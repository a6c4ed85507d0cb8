//! A DNS resolver with SRV and TTL support.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use hickory_resolver::config::{
    LookupIpStrategy, NameServerConfigGroup, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::lookup_ip::LookupIp;
use hickory_resolver::name_server::TokioConnectionProvider;
use hickory_resolver::{Name, TokioResolver};
use quorate_core::Outcome;
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::{Answer, Resolve, Target, address};

/// A caching DNS resolver with SRV support.
///
/// It accepts two address forms:
///
/// - `host:port` resolves A and AAAA records and interleaves the two families.
/// - `_service._proto.name` resolves SRV records (RFC 2782). Up to 32 targets are followed. Targets without an address
///   and the target `.` are skipped; if none remains, resolution fails.
///
/// Answers are cached for their TTL, up to 60 s. Queries use the system's timeout and retries, by default 5 s and
/// two. A resolution ends after 20 s, or 400 ms after its first address if other queries are unanswered.
///
/// ```no_run
/// use quorate_net::{DnsResolver, Names, NodeId, Tcp};
/// # fn build(builder: quorate_net::Builder) -> Result<(), Box<dyn std::error::Error>> {
/// let connector = Names::new(Tcp, DnsResolver::system()?);
/// let builder = builder.peer(NodeId::new(2), "_quorate._tcp.node-2.example.org");
/// # Ok(()) }
/// ```
#[doc(alias = "SRV")]
#[derive(Clone, Debug)]
pub struct DnsResolver {
    /// One resolver per IP version. The IPv4 one also handles SRV queries.
    fourth: TokioResolver,
    sixth: TokioResolver,
}

/// The system DNS configuration could not be read.
#[derive(Debug, Error)]
#[error("cannot read the system DNS configuration: {0}; fix it or use `DnsResolver::with_servers`")]
pub struct DnsError(#[source] io::Error);

impl DnsError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

impl DnsResolver {
    /// Creates a resolver from the system's name servers and hosts file.
    ///
    /// The configuration is read once. To follow changes, create a new resolver or use
    /// [`SystemResolver`](crate::SystemResolver).
    ///
    /// # Errors
    ///
    /// [`DnsError`] if the configuration cannot be read.
    pub fn system() -> Result<Self, DnsError> {
        let resolver = |family| {
            let mut builder = TokioResolver::builder_tokio().map_err(|error| DnsError(error.into()))?;
            tune(builder.options_mut(), family);
            Ok(builder.build())
        };
        Ok(Self {
            fourth: resolver(LookupIpStrategy::Ipv4Only)?,
            sixth: resolver(LookupIpStrategy::Ipv6Only)?,
        })
    }

    /// Creates a resolver that queries `servers` over UDP, with TCP for large answers. It uses no search domains or
    /// hosts file.
    pub fn with_servers(servers: &[SocketAddr]) -> Self {
        let mut group = NameServerConfigGroup::new();
        for server in servers {
            let one = NameServerConfigGroup::from_ips_clear(&[server.ip()], server.port(), true);
            group.merge(one);
        }
        let config = ResolverConfig::from_parts(None, Vec::new(), group);
        let resolver = |family| {
            let provider = TokioConnectionProvider::default();
            let mut builder = TokioResolver::builder_with_config(config.clone(), provider);
            tune(builder.options_mut(), family);
            builder.options_mut().use_hosts_file = ResolveHosts::Never;
            builder.build()
        };
        Self { fourth: resolver(LookupIpStrategy::Ipv4Only), sixth: resolver(LookupIpStrategy::Ipv6Only) }
    }

    /// Returns the addresses found by `until`. The families are queried separately because some servers ignore one.
    async fn addresses(self, host: Name, until: Instant) -> io::Result<(Vec<IpAddr>, Duration)> {
        let mut questions = JoinSet::new();
        for resolver in [self.sixth, self.fourth] {
            let host = host.clone();
            questions.spawn(async move { resolver.lookup_ip(host).await.map_err(io::Error::other) });
        }
        let found = gathered(questions, until).await?;
        let ttl = found.iter().map(|found| remaining(found.as_lookup())).min().unwrap_or_default();
        Ok((in_turn(found.iter().flat_map(LookupIp::iter)), ttl))
    }

    async fn service(&self, name: Name, until: Instant) -> io::Result<Answer> {
        let asked = timeout_at(until, self.fourth.srv_lookup(name.clone())).await.map_err(|_| timed_out())?;
        let found = asked.map_err(io::Error::other)?;
        let ttl = remaining(found.as_lookup());
        if found.iter().all(|record| record.target().is_root()) {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{name} has no SRV target; check its DNS records"),
            ));
        }
        let mut questions = JoinSet::new();
        for record in found.iter().filter(|record| !record.target().is_root()).take(TARGETS_MAX) {
            let (priority, weight, port) = (record.priority(), record.weight(), record.port());
            let asked = self.clone().addresses(record.target().clone(), until);
            questions.spawn(async move {
                let (addresses, ttl) = asked.await?;
                let addresses = addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect();
                Ok::<_, io::Error>((Target { priority, weight, addresses }, ttl))
            });
        }
        let (targets, lifetimes): (Vec<_>, Vec<_>) = gathered(questions, until).await?.into_iter().unzip();
        Ok(Answer { targets, ttl: lifetimes.into_iter().chain([ttl]).min() })
    }
}

/// Collects results until [`STRAGGLERS_MAX`] after the first one, or fails if there are none. Dropping the future
/// cancels the queries.
async fn gathered<T: 'static>(
    mut questions: JoinSet<io::Result<T>>,
    mut until: Instant,
) -> io::Result<Vec<T>> {
    let (mut found, mut failed) = (Vec::new(), None);
    while let Ok(Some(answered)) = timeout_at(until, questions.join_next()).await {
        match answered.map_err(io::Error::other).and_then(|answered| answered) {
            Ok(answer) => {
                found.push(answer);
                until = until.min(Instant::now() + STRAGGLERS_MAX);
            }
            Err(error) => failed = Some(error),
        }
    }
    if found.is_empty() { Err(failed.unwrap_or_else(timed_out)) } else { Ok(found) }
}

fn timed_out() -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        format!("no DNS answer within {ANSWER_MAX:?}; check the name servers"),
    )
}

#[async_trait]
impl Resolve for DnsResolver {
    async fn resolve(&self, address: &str) -> io::Result<Answer> {
        let until = Instant::now() + ANSWER_MAX;
        if let Some(service) = service_in(address) {
            return self.service(name(service)?, until).await;
        }
        let (host, port) = address::split(address)?;
        // With the `ndots:5` of Kubernetes, hickory would first look an IP address up in each search domain.
        if let Ok(ip) = host.parse() {
            return Ok(Answer::of([SocketAddr::new(ip, port)]));
        }
        let (addresses, ttl) = self.clone().addresses(name(host)?, until).await?;
        let answer = Answer::of(addresses.into_iter().map(|address| SocketAddr::new(address, port)));
        Ok(Answer { ttl: Some(ttl), ..answer })
    }

    fn check_address(&self, address: &str) -> io::Result<()> {
        service_in(address).map_or_else(|| address::check(address), |service| name(service).map(drop))
    }
}

/// The SRV name, if the address is one.
fn service_in(address: &str) -> Option<&str> {
    Some(address::clean(address)).filter(|name| name.starts_with('_') && !name.contains(':'))
}

/// Allows underscores, which Docker Compose puts in host names.
fn name(text: &str) -> io::Result<Name> {
    Name::from_str_relaxed(text)
        .map_err(|error| address::invalid(format!("{text:?} is not a DNS name: {error}")))
}

fn tune(options: &mut ResolverOpts, family: LookupIpStrategy) {
    options.cache_size = 1024;
    options.ip_strategy = family;
    // Failures are forgotten soon: a peer that has just got its name is to be dialled.
    options.negative_max_ttl = Some(Duration::from_secs(1));
    // No record binds the cluster to an address for long, whatever lifetime it claims.
    options.positive_max_ttl = Some(POSITIVE_MAX);
}

/// For how long an answer still holds.
#[expect(
    clippy::disallowed_methods,
    reason = "hickory dates its answers by the system's clock, not by Tokio's"
)]
fn remaining(lookup: &Lookup) -> Duration {
    lookup.valid_until().saturating_duration_since(std::time::Instant::now())
}

/// Interleaves the families, IPv6 first (RFC 8305, section 4), so that a broken family costs only one attempt.
fn in_turn(addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let mut seen = BTreeSet::new();
    let (sixth, fourth): (Vec<_>, Vec<_>) =
        addresses.filter(|address| seen.insert(*address)).partition(IpAddr::is_ipv6);
    let longer = sixth.len().max(fourth.len());
    (0..longer).flat_map(|at| [sixth.get(at), fourth.get(at)]).flatten().copied().collect()
}

const TARGETS_MAX: usize = 32;
/// How long a resolution may take, with all its retries and search domains.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// How long the other IP version and other SRV targets are waited for once there is an address.
const STRAGGLERS_MAX: Duration = Duration::from_millis(400);
/// The longest that an answer is kept.
const POSITIVE_MAX: Duration = Duration::from_secs(60);
