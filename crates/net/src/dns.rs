//! A DNS resolver with SRV and TTL support.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{
    LookupIpStrategy, NameServerConfigGroup, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::lookup_ip::LookupIp;
use hickory_resolver::name_server::TokioConnectionProvider;
use quorate_core::Outcome;
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::{Answer, Resolve, Target};

/// A caching DNS resolver with SRV support.
///
/// It accepts two address forms:
///
/// - `host:port` resolves A and AAAA records and interleaves the two families.
/// - `_service._proto.name` resolves SRV records (RFC 2782). Up to 32 targets are followed. Targets without an address
///   and the target `.` are skipped; if none remains, resolution fails.
///
/// Answers are cached for their TTL, up to 60 s. A resolution returns the addresses found within 900 ms. Each query
/// times out after 400 ms, so use [`SystemResolver`](crate::SystemResolver) with slower name servers.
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
    async fn addresses(self, host: String, until: Instant) -> io::Result<(Vec<IpAddr>, Duration)> {
        let mut questions = JoinSet::new();
        for resolver in [self.sixth, self.fourth] {
            let host = host.clone();
            questions.spawn(async move { resolver.lookup_ip(host).await.map_err(io::Error::other) });
        }
        let found = gathered(questions, until).await?;
        let ttl = found.iter().map(|found| remaining(found.as_lookup())).min().unwrap_or_default();
        Ok((in_turn(found.iter().flat_map(LookupIp::iter)), ttl))
    }

    async fn service(&self, name: &str, until: Instant) -> io::Result<Answer> {
        let asked = timeout_at(until, self.fourth.srv_lookup(name)).await.map_err(|_| timed_out())?;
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
            let asked = self.clone().addresses(record.target().to_ascii(), until);
            questions.spawn(async move {
                let (addresses, ttl) = asked.await?;
                let addresses = addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect();
                Ok::<_, io::Error>((Target { priority, weight, addresses }, ttl))
            });
        }
        // The hosts' own questions end at that time, and what came of them is still to be heard.
        let (targets, lifetimes): (Vec<_>, Vec<_>) =
            gathered(questions, until + MARGIN).await?.into_iter().unzip();
        Ok(Answer { targets, ttl: lifetimes.into_iter().chain([ttl]).min() })
    }
}

/// Collects the results that arrive by `until`, or fails if there are none. Dropping the future cancels the queries.
async fn gathered<T: 'static>(mut questions: JoinSet<io::Result<T>>, until: Instant) -> io::Result<Vec<T>> {
    let (mut found, mut failed) = (Vec::new(), None);
    while let Ok(Some(answered)) = timeout_at(until, questions.join_next()).await {
        match answered.map_err(io::Error::other).and_then(|answered| answered) {
            Ok(answer) => found.push(answer),
            Err(error) => failed = Some(error),
        }
    }
    if found.is_empty() { Err(failed.unwrap_or_else(timed_out)) } else { Ok(found) }
}

fn timed_out() -> io::Error {
    let text = format!("no DNS answer within {ANSWER_MAX:?}; check the servers or use `SystemResolver`");
    io::Error::new(io::ErrorKind::TimedOut, text)
}

#[async_trait]
impl Resolve for DnsResolver {
    async fn resolve(&self, address: &str) -> io::Result<Answer> {
        let until = Instant::now() + ANSWER_MAX;
        if address.starts_with('_') {
            return self.service(address, until).await;
        }
        let malformed = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("address {address:?} is not a valid host:port"),
            )
        };
        let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
        let port = port.parse::<u16>().map_err(|_| malformed())?;
        let (addresses, ttl) = self.clone().addresses(host.to_owned(), until).await?;
        let answer = Answer::of(addresses.into_iter().map(|address| SocketAddr::new(address, port)));
        Ok(Answer { ttl: Some(ttl), ..answer })
    }
}

fn tune(options: &mut ResolverOpts, family: LookupIpStrategy) {
    options.timeout = Duration::from_millis(400);
    // After the first.
    options.attempts = 1;
    options.cache_size = 1024;
    options.ip_strategy = family;
    // Failures are forgotten soon: a peer that has just got its name is to be dialled.
    options.negative_max_ttl = Some(Duration::from_secs(1));
    // No record binds the cluster to an address for long, whatever lifetime it claims.
    options.positive_max_ttl = Some(POSITIVE_MAX);
}

/// For how long an answer still holds.
fn remaining(lookup: &Lookup) -> Duration {
    lookup.valid_until().saturating_duration_since(Instant::now().into_std())
}

/// Interleaves the families, IPv6 first (RFC 8305, section 4), so that a broken family costs only one attempt.
fn in_turn(addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    // A numeric host is the answer to both questions.
    let mut seen = BTreeSet::new();
    let (sixth, fourth): (Vec<_>, Vec<_>) =
        addresses.filter(|address| seen.insert(*address)).partition(IpAddr::is_ipv6);
    let longer = sixth.len().max(fourth.len());
    (0..longer).flat_map(|at| [sixth.get(at), fourth.get(at)]).flatten().copied().collect()
}

const TARGETS_MAX: usize = 32;
/// How long an answer may take: two attempts at a question, below the time that [`Names`](crate::Names) waits.
const ANSWER_MAX: Duration = Duration::from_millis(850);
/// How much longer an answer may take that is put together of others.
const MARGIN: Duration = Duration::from_millis(50);
/// The longest that an answer is kept.
const POSITIVE_MAX: Duration = Duration::from_secs(60);
