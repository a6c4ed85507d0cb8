//! A DNS resolver with SRV and TTL support. It is the only user of hickory: `quorate-discovery` queries
//! through it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use hickory_resolver::config::{
    LookupIpStrategy, NameServerConfigGroup, ResolveHosts, ResolverConfig, ResolverOpts,
};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::name_server::TokioConnectionProvider;
use hickory_resolver::proto::ProtoErrorKind;
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::system_conf::read_system_conf;
use hickory_resolver::{Name, ResolveError, TokioResolver};
use quorate_core::Outcome;
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::address;
use crate::names::{Answer, Resolve, Target};

/// A caching DNS resolver with SRV support.
///
/// It accepts two address forms:
///
/// - `host:port` resolves A and AAAA records and interleaves the two families.
/// - A name without a port, such as `_service._proto.name` or `db.service.consul`, resolves SRV records (RFC
///   2782). Up to 32 targets are followed. Targets without an address and the target `.` are skipped; if none
///   remains, resolution fails.
///
/// Answers are cached for their TTL, up to 60 s. Queries use the system's timeout and retries, by default 5 s
/// and two. A resolution ends after 20 s, or 400 ms after its first address if other queries are unanswered.
///
/// ```no_run
/// use quorate_net::resolve::{DnsResolver, Names};
/// use quorate_net::{NodeId, Tcp};
/// # fn build(builder: quorate_net::Builder) -> Result<(), Box<dyn std::error::Error>> {
/// let connector = Names::new(Tcp, DnsResolver::system()?);
/// let builder = builder.peer(NodeId::new(2), "_quorate._tcp.node-2.example.org");
/// # Ok(()) }
/// ```
#[doc(alias = "SRV")]
#[derive(Clone, Debug)]
pub struct DnsResolver {
    /// One resolver per IP version. The IPv4 one also handles SRV queries.
    ipv4: TokioResolver,
    ipv6: TokioResolver,
}

/// An SRV record.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Srv {
    pub priority: u16,
    pub weight: u16,
    pub port: u16,
    target: Name,
}

impl Srv {
    pub fn host(&self) -> String {
        self.target.to_lowercase().to_ascii()
    }
}

/// Records, and the time for which they stay valid.
type Records<T> = io::Result<(Vec<T>, Duration)>;

/// The system DNS configuration could not be read.
#[derive(Debug, Error)]
#[error("cannot read the system DNS configuration: {0}; fix it or use `DnsResolver::with_servers`")]
pub struct DnsError(io::Error);

impl DnsError {
    /// Always [`Outcome::NotDone`].
    pub const fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

quorate_core::impl_has_outcome!(DnsError);

impl DnsResolver {
    /// Creates a resolver from the system's name servers and hosts file.
    ///
    /// The configuration is read once. To follow changes, create a new resolver or use
    /// [`SystemResolver`](crate::names::SystemResolver).
    ///
    /// # Errors
    ///
    /// [`DnsError`] if the configuration cannot be read.
    pub fn system() -> Result<Self, DnsError> {
        let (config, options) = read_system_conf().map_err(|error| DnsError(error.into()))?;
        Ok(Self::new(&config, cached(options)))
    }

    /// Creates a resolver that queries `servers` over UDP, with TCP for large answers. It uses no search
    /// domains or hosts file.
    pub fn with_servers(servers: &[SocketAddr]) -> Self {
        let mut group = NameServerConfigGroup::new();
        for server in servers {
            let one = NameServerConfigGroup::from_ips_clear(&[server.ip()], server.port(), true);
            group.merge(one);
        }
        let mut options = ResolverOpts::default();
        options.use_hosts_file = ResolveHosts::Never;
        Self::new(&ResolverConfig::from_parts(None, Vec::new(), group), cached(options))
    }

    fn new(config: &ResolverConfig, options: ResolverOpts) -> Self {
        let [ipv4, ipv6] = [LookupIpStrategy::Ipv4Only, LookupIpStrategy::Ipv6Only].map(|family| {
            let mut options = options.clone();
            options.ip_strategy = family;
            let builder =
                TokioResolver::builder_with_config(config.clone(), TokioConnectionProvider::default());
            builder.with_options(options).build()
        });
        Self { ipv4, ipv6 }
    }

    async fn address_records(&self, host: Name, is_ipv6: bool) -> Records<IpAddr> {
        let found = bounded(if is_ipv6 { &self.ipv6 } else { &self.ipv4 }.lookup_ip(host)).await?;
        Ok((found.iter().collect(), remaining(found.as_lookup())))
    }

    /// Returns the addresses found by `until`. The families are queried separately because some servers
    /// ignore one.
    async fn addresses(self, host: Name, until: Instant) -> Records<IpAddr> {
        let mut queries = JoinSet::new();
        for is_ipv6 in [true, false] {
            let resolver = self.clone();
            let host = host.clone();
            queries.spawn(async move { resolver.address_records(host, is_ipv6).await });
        }
        let (families, ttls): (Vec<_>, Vec<_>) = gathered(queries, until).await?.into_iter().unzip();
        Ok((interleaved(families.into_iter().flatten()), ttls.into_iter().min().unwrap_or_default()))
    }

    async fn service(&self, name: &str, until: Instant) -> io::Result<Answer> {
        let (records, ttl) = self.query_srv(name).await?;
        if records.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("{name} has no SRV target; check its DNS records"),
            ));
        }
        let mut queries = JoinSet::new();
        for Srv { priority, weight, port, target } in records.into_iter().take(TARGETS_MAX) {
            let query = self.clone().addresses(target, until);
            queries.spawn(async move {
                let (addresses, ttl) = query.await?;
                let addresses = addresses.into_iter().map(|address| SocketAddr::new(address, port)).collect();
                Ok::<_, io::Error>((Target { priority, weight, addresses }, ttl))
            });
        }
        let (targets, ttls): (Vec<_>, Vec<_>) = gathered(queries, until).await?.into_iter().unzip();
        Ok(Answer { targets, ttl: ttls.into_iter().chain([ttl]).min() })
    }
}

/// Single queries, for `quorate-discovery`. They are not part of the public API.
#[doc(hidden)]
impl DnsResolver {
    /// The same resolver without a cache and without a limit on TTLs.
    #[must_use]
    pub fn uncached(&self) -> Self {
        let mut options = self.ipv4.options().clone();
        options.cache_size = 0;
        options.positive_max_ttl = None;
        Self::new(self.ipv4.config(), options)
    }

    /// The A or AAAA records of a host.
    pub async fn query_addresses(&self, host: &str, is_ipv6: bool) -> Records<IpAddr> {
        self.address_records(name(host)?, is_ipv6).await
    }

    /// The SRV records of a service, without those for the target `.`.
    pub async fn query_srv(&self, service: &str) -> Records<Srv> {
        let found = bounded(self.ipv4.srv_lookup(name(service)?)).await?;
        let records = found.iter().filter(|record| !record.target().is_root()).map(|record| Srv {
            priority: record.priority(),
            weight: record.weight(),
            port: record.port(),
            target: record.target().clone(),
        });
        Ok((records.collect(), remaining(found.as_lookup())))
    }

    /// Whether a query can be made for `text`.
    pub fn is_name(text: &str) -> bool {
        name(text).is_ok()
    }

    /// If a query failed because the server said that there are no such records, how long that answer stays
    /// valid. It is zero without an SOA record (RFC 2308, section 5).
    pub fn negative_ttl(error: &io::Error) -> Option<Duration> {
        match kind_of(error)? {
            // NS records without an SOA record are a referral (section 2.2).
            ProtoErrorKind::NoRecordsFound {
                response_code: ResponseCode::NoError,
                soa: None,
                ns: Some(_),
                ..
            } => None,
            ProtoErrorKind::NoRecordsFound {
                response_code: ResponseCode::NoError | ResponseCode::NXDomain,
                soa,
                ..
            } => Some(Duration::from_secs(
                soa.as_ref().map_or(0, |soa| soa.ttl().min(soa.data().minimum())).into(),
            )),
            _ => None,
        }
    }

    /// Whether a query failed because no server answered in time.
    pub fn is_timeout(error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::TimedOut || matches!(kind_of(error), Some(ProtoErrorKind::Timeout))
    }
}

fn kind_of(error: &io::Error) -> Option<&ProtoErrorKind> {
    Some(error.get_ref()?.downcast_ref::<ResolveError>()?.proto()?.kind())
}

async fn bounded<T>(query: impl Future<Output = Result<T, ResolveError>>) -> io::Result<T> {
    timeout(ANSWER_MAX, query).await.map_err(|_| timed_out())?.map_err(io::Error::other)
}

/// Collects results until [`STRAGGLERS_MAX`] after the first one, or fails if there are none. Dropping the
/// future cancels the queries.
async fn gathered<T: 'static>(
    mut queries: JoinSet<io::Result<(T, Duration)>>,
    mut until: Instant,
) -> io::Result<Vec<(T, Duration)>> {
    let mut found = Vec::new();
    let mut failed = None;
    while let Ok(Some(answered)) = timeout_at(until, queries.join_next()).await {
        match answered.map_err(io::Error::other).and_then(|answered| answered) {
            Ok(answer) => {
                found.push(answer);
                until = until.min(Instant::now() + STRAGGLERS_MAX);
            }
            // A failure says more than a missing record.
            Err(error) if failed.is_some() && DnsResolver::negative_ttl(&error).is_some() => {}
            Err(error) => failed = Some(error),
        }
    }
    if found.is_empty() {
        return Err(failed.unwrap_or_else(timed_out));
    }
    if let Some(error) = failed.filter(|error| DnsResolver::negative_ttl(error).is_none()) {
        tracing::warn!(%error, "a DNS answer is incomplete; using the part that arrived, and asking again soon");
        found.iter_mut().for_each(|(_, ttl)| *ttl = Duration::ZERO);
    }
    Ok(found)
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
            return self.service(service, until).await;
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
    // A single label or an IP address is more likely to lack its port by mistake.
    let is_service =
        |name: &str| name.starts_with('_') || (name.contains('.') && name.parse::<IpAddr>().is_err());
    Some(address::clean(address)).filter(|name| !name.contains(':') && is_service(name))
}

/// Allows underscores, which Docker Compose puts in host names.
fn name(text: &str) -> io::Result<Name> {
    Name::from_str_relaxed(text)
        .map_err(|error| address::invalid(format!("{text:?} is not a DNS name: {error}")))
}

fn cached(mut options: ResolverOpts) -> ResolverOpts {
    options.cache_size = 1024;
    // A peer whose name has just been created must be reachable soon.
    options.negative_max_ttl = Some(Duration::from_secs(1));
    options.positive_max_ttl = Some(POSITIVE_MAX);
    options
}

/// The rest of an answer's TTL.
#[expect(
    clippy::disallowed_methods,
    reason = "hickory dates its answers by the system's clock, not by Tokio's"
)]
fn remaining(lookup: &Lookup) -> Duration {
    lookup.valid_until().saturating_duration_since(std::time::Instant::now())
}

/// Interleaves the families, IPv6 first (RFC 8305, section 4), so that a broken family costs only one
/// attempt.
fn interleaved(addresses: impl Iterator<Item = IpAddr>) -> Vec<IpAddr> {
    let mut seen = BTreeSet::new();
    let (ipv6, ipv4): (Vec<_>, Vec<_>) =
        addresses.filter(|address| seen.insert(*address)).partition(IpAddr::is_ipv6);
    let longer = ipv6.len().max(ipv4.len());
    (0..longer).flat_map(|at| [ipv6.get(at), ipv4.get(at)]).flatten().copied().collect()
}

const TARGETS_MAX: usize = 32;
/// How long a resolution may take, with all its retries and search domains.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// How long to wait for the other IP version and other SRV targets once there is an address.
const STRAGGLERS_MAX: Duration = Duration::from_millis(400);
/// The maximum time for which an answer is cached.
const POSITIVE_MAX: Duration = Duration::from_secs(60);
