use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use hickory_resolver::config::{NameServerConfigGroup, ResolveHosts, ResolverConfig};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::name_server::TokioConnectionProvider;
use hickory_resolver::proto::ProtoErrorKind;
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{RData, RecordType};
use hickory_resolver::{Name, ResolveError, ResolverBuilder, TokioResolver};
use tokio::time::{Instant, sleep};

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
/// ```no_run
/// use quorate_discovery::{Discovery, Dns};
/// # fn main() -> Result<(), quorate_discovery::Error> {
/// let watch = Discovery::new(Dns::system()?).watch("_http._tcp.orders.example.org")?;
/// # Ok(()) }
/// ```
#[doc(alias = "SRV")]
#[derive(Clone, Debug)]
pub struct Dns(TokioResolver);

/// The last good addresses of each host and record type.
type Addresses = BTreeMap<(Name, RecordType), Vec<IpAddr>>;

/// What one refresh has learned besides addresses.
struct Round {
    expires: Instant,
    error: Option<ResolveError>,
}

impl Dns {
    /// Uses the system's name servers, search domains and hosts file, which are read once.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the system's configuration cannot be read.
    pub fn system() -> Result<Self, Error> {
        Ok(Self::build(TokioResolver::builder_tokio().map_err(Error::unavailable)?))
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
        let mut group = NameServerConfigGroup::new();
        for server in servers {
            group.merge(NameServerConfigGroup::from_ips_clear(&[server.ip()], server.port(), true));
        }
        let config = ResolverConfig::from_parts(None, Vec::new(), group);
        let mut builder = TokioResolver::builder_with_config(config, TokioConnectionProvider::default());
        builder.options_mut().use_hosts_file = ResolveHosts::Never;
        Ok(Self::build(builder))
    }

    fn build(mut builder: ResolverBuilder<TokioConnectionProvider>) -> Self {
        let options = builder.options_mut();
        // Each watch is its own cache, and must reach the server when it refreshes.
        options.cache_size = 0;
        options.timeout = Duration::from_secs(2);
        options.attempts = 1;
        Self(builder.build())
    }

    /// Updates the addresses of `targets`, and forgets other hosts.
    async fn refresh(&self, targets: &[SRV], known: &mut Addresses, round: &mut Round) {
        let hosts: BTreeSet<Name> = targets.iter().map(|target| target.target().clone()).collect();
        known.retain(|(host, _), _| hosts.contains(host));
        let mut answers = stream::iter(hosts)
            .map(|host| async move {
                let ask = async |family| (family, self.0.lookup(host.clone(), family).await);
                let answers = tokio::join!(ask(RecordType::A), ask(RecordType::AAAA));
                (host, <[_; 2]>::from(answers))
            })
            .buffer_unordered(HOSTS_IN_FLIGHT_MAX);
        while let Some((host, answers)) = answers.next().await {
            let exists = answers.iter().any(|(_, answer)| answer.is_ok());
            for (family, answer) in answers {
                let key = (host.clone(), family);
                match answer {
                    Ok(lookup) => {
                        round.note(&lookup);
                        known.insert(key, lookup.iter().filter_map(RData::ip_addr).collect());
                    }
                    // Some servers never answer for a family that the host does not have.
                    Err(error) if exists && (is_absent(&error) || !known.contains_key(&key)) => {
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
            let targets = match port {
                Some(port) => Ok(vec![SRV::new(0, 1, port, name.clone())]),
                None => self.0.lookup(name.clone(), RecordType::SRV).await.map(|lookup| {
                    round.note(&lookup);
                    let records = lookup.iter().filter_map(RData::as_srv);
                    records.filter(|record| !record.target().is_root()).cloned().collect()
                }),
            };
            match targets {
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
    fn note(&mut self, lookup: &Lookup) {
        self.expires = self.expires.min(lookup.valid_until().into());
    }
}

/// The name to look up, and the port unless it names SRV records.
fn parse(service: &str) -> Result<(Name, Option<u16>), Error> {
    let invalid = || Error::invalid("service", service, "must be a DNS name:port or _service._proto.name");
    let (name, port) = match service.contains(':') {
        true => split_address("service", service).map(|(host, port)| (host, Some(port)))?,
        false if service.starts_with('_') => (service, None),
        false => return Err(invalid()),
    };
    if service.parse::<SocketAddr>().is_ok() {
        return Err(Error::invalid("service", service, "is an IP address; list it in the `Static` provider"));
    }
    Ok((Name::from_ascii(name).map_err(|_| invalid())?, port))
}

/// Whether the server said that there are no such records, as opposed to failing.
fn is_absent(error: &ResolveError) -> bool {
    matches!(
        error.proto().map(|error| error.kind()),
        Some(ProtoErrorKind::NoRecordsFound {
            response_code: ResponseCode::NoError | ResponseCode::NXDomain,
            ..
        })
    )
}

fn instances(targets: &[SRV], known: &Addresses) -> Vec<Instance> {
    // To a balancer, weight 0 means no requests. In RFC 2782 it means very few.
    let scale = if targets.iter().any(|target| target.weight() == 0) { 100 } else { 1 };
    let mut instances = Vec::new();
    for target in targets {
        let weight = (u32::from(target.weight()) * scale).max(1);
        for family in [RecordType::A, RecordType::AAAA] {
            for ip in known.get(&(target.target().clone(), family)).into_iter().flatten() {
                let address = SocketAddr::new(*ip, target.port()).to_string();
                instances.push(
                    Instance::new(&address, &address).with_weight(weight).with_priority(target.priority()),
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
const HOSTS_IN_FLIGHT_MAX: usize = 16;
