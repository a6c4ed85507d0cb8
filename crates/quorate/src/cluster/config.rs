//! A node's settings, their validation, and the Raft config that follows from them. `settings` loads them.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::{Checkable, ClusterId, InvalidConfig, NodeId};
use quorate_net::tls::{Access, Secret};
use quorate_operator::layout;
use quorate_raft::Seed;
use quorate_raft::seed::Autopilot;

use super::settings::fields::required;
use super::wall_clock::WallClock;

/// A node's settings. All nodes can have the same, except for `zone`, `advertise` and `node`.
///
/// [`new`](Self::new) takes the four required fields. Most deployments then set only these:
///
/// | Field | Set it |
/// |---|---|
/// | [`size`](Self::size) | for another number of voters than three |
/// | [`zone`](Self::zone) | to spread votes and replicas over failure domains |
/// | [`client_secret`](Self::client_secret) | for clients in other processes |
/// | [`http`](Self::http) | for health checks, metrics and the status page |
/// | [`round_trip`](Self::round_trip) | if nodes are over 30 ms apart |
///
/// The [manual](super#settings) lists each field's environment variable. `Debug` prints no secret.
///
/// ```
/// use quorate::cluster::Config;
/// use quorate::core::Checkable;
///
/// # let secret = "1f".repeat(32);
/// let mut config =
///     Config::new("orders-prod", "/var/lib/orders", "orders.example.org:7000", secret);
/// config.zone = Some("eu-1a".to_owned());
/// config.check()?;
/// # Ok::<(), quorate::core::InvalidConfig>(())
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// The cluster's name, which no other deployment has: 1 to 253 ASCII letters, digits and `-_./:`.
    /// Required.
    pub name: String,
    /// The directory for all of this node's data. It is created if it is missing. Required.
    pub directory: PathBuf,
    /// A name that resolves to **all** nodes, including those that are down, or their addresses separated by
    /// commas. Required. If `listen` has port 0, an address with port 0 stands for this node.
    pub seed: String,
    /// The nodes' secret, of at least 32 random characters. During a rotation, it is a list separated by
    /// commas. Required, except with a transport of your own.
    pub secret: String,
    /// The secret of clients, in the same form. They can read and write, but neither administer nor pose as a
    /// node. Default none.
    pub client_secret: Option<String>,
    /// The address to listen on. Port 0 selects a free port at each start. Default `0.0.0.0:7000`.
    pub listen: String,
    /// The address at which peers reach this node. An IP address without a port gets that of `listen`. By
    /// default it is `listen`, or the seed's address for this node if that is `0.0.0.0` or `[::]`.
    pub advertise: Option<String>,
    /// How many nodes a new cluster waits for, and how many vote: 1 to 15. Default 3.
    pub size: usize,
    /// This node's failure domain, of 1 to 255 bytes. Votes and replicas are spread over zones. Default none.
    pub zone: Option<String>,
    /// Whether empty nodes create their services without [`init`](super::Cluster::init). It is for throwaway
    /// clusters, because a start without the volumes then gives an empty cluster that serves. Off by default.
    pub may_bootstrap: bool,
    /// The services that the next upgrade removes, or brings back with their data. Where they run, they do
    /// not count in the node's health and stop checks. It also takes the leaderless store's keyspaces that
    /// this release lacks, as after a rollback. Their records stay on disk. Default none.
    pub removing: Vec<String>,
    /// The ID of a lost node whose place this one takes. By default a new directory gets a new ID. No running
    /// node may have it.
    pub node: Option<NodeId>,
    /// The address for the [HTTP routes](super#routes), which need the feature `cluster-http`. Default none.
    pub http: Option<String>,
    /// How long a stop waits for the application to drain and then until it is safe to stop: at most a day.
    /// Keep this plus `stop_delay` 10 s below the time after which the supervisor kills the process. Default
    /// 20 s.
    pub stop_timeout: Duration,
    /// How long the application keeps accepting requests after SIGTERM while `/ready` fails, so that a load
    /// balancer notices first: at most a day. `stop_timeout` starts after it. Default 0 s.
    pub stop_delay: Duration,
    /// The longest usual round trip between two nodes: at most 1 s. Raft's timeouts follow from it, so a
    /// higher value also makes a failover slower. An election starts after 10 to 20 round trips. Default 30
    /// ms, and a lower value changes nothing.
    #[doc(alias("RTT", "latency", "election timeout"))]
    pub round_trip: Duration,
    /// The cache of each key-value store, in bytes: at least 1 MiB. Default 256 MiB. The leaderless store
    /// caches up to a quarter as much of its file.
    pub cache_bytes: usize,
    /// How many bytes of history each key-value store keeps, for watches and scans of earlier revisions. Each
    /// new leader sets its own value. The default, `None`, leaves the store's limit as it is, which is 64 MiB
    /// in a new store.
    pub history_bytes: Option<u64>,
    /// How long each key-value store keeps its history, within `history_bytes`: at least 1 s. The leader's
    /// value counts. By default, only the size limits the history.
    #[doc(alias("retention", "auto compaction"))]
    pub history_age: Option<Duration>,
    /// Changes the settings of each Raft group, after `round_trip` has been applied. It cannot be loaded.
    pub tune: fn(&mut quorate_raft::Config),
    pub(super) wall_clock: WallClock,
    /// Whether it comes from [`local`](Self::local), where a new service forms at once, in any order.
    pub(super) is_local: bool,
}

impl Config {
    /// The required settings, and the defaults.
    pub fn new(
        name: impl Into<String>,
        directory: impl Into<PathBuf>,
        seed: impl Into<String>,
        secret: impl Into<String>,
    ) -> Self {
        Self {
            name: name.into(),
            directory: directory.into(),
            seed: seed.into(),
            secret: secret.into(),
            client_secret: None,
            listen: "0.0.0.0:7000".to_owned(),
            advertise: None,
            size: 3,
            zone: None,
            may_bootstrap: false,
            removing: Vec::new(),
            node: None,
            http: None,
            stop_timeout: Duration::from_secs(20),
            stop_delay: Duration::ZERO,
            round_trip: DEFAULT_ROUND_TRIP,
            cache_bytes: 256 << 20,
            history_bytes: None,
            history_age: None,
            tune: |_| {},
            wall_clock: WallClock::default(),
            is_local: false,
        }
    }

    pub(super) fn cluster_id(&self) -> Result<ClusterId, InvalidConfig> {
        required("name", &self.name)?;
        ClusterId::from_name(&self.name)
            .map_err(|error| InvalidConfig::new("name", &self.name, error.allowed()))
    }

    pub(super) fn secrets(&self) -> Result<Secret, InvalidConfig> {
        let invalid = |field, error| {
            InvalidConfig::new(field, format_args!("not shown"), format_args!("a valid secret ({error})"))
        };
        required("secret", &self.secret)?;
        let secret = Secret::new(&self.secret).map_err(|error| invalid("secret", error))?;
        match &self.client_secret {
            Some(text) => {
                secret.with_clients(Access::Write, text).map_err(|error| invalid("client_secret", error))
            }
            None => Ok(secret),
        }
    }

    /// Checks `advertise`, and adds the port of `listen` if it has none.
    pub(super) fn advertised(&self) -> Result<Option<String>, InvalidConfig> {
        let Some(address) = &self.advertise else { return Ok(None) };
        let address = match address.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(ip) => SocketAddr::new(ip, port("listen", &self.listen)?).to_string(),
            Err(_) => address.clone(),
        };
        let is_unspecified = address.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_unspecified());
        // The endpoint replaces port 0 with the port that it has bound.
        let has_port = port("advertise", &address)? > 0 || self.has_any_port();
        let is_reachable = has_port && !is_unspecified;
        InvalidConfig::require(is_reachable, "advertise", &address, "an address that peers can reach")?;
        let is_ipv4 = |address: &str| address.parse::<SocketAddr>().ok().map(|it| it.is_ipv4());
        let is_listened_on = !(is_ipv4(&self.listen) == Some(true) && is_ipv4(&address) == Some(false));
        InvalidConfig::require(
            is_listened_on,
            "advertise",
            &address,
            "an IPv4 address, unless `listen` is one of IPv6 such as [::]:7000",
        )?;
        Ok(Some(address))
    }

    /// Whether the system selects the port to listen on.
    fn has_any_port(&self) -> bool {
        port("listen", &self.listen) == Ok(0)
    }

    /// Replaces port 0 in the seed with the port of `bound`, the address on which the endpoint listens.
    pub(super) fn set_bound_port(&mut self, bound: &str) {
        let Ok(bound) = port("listen", bound) else { return };
        let complete = |address: &String| match address.strip_suffix(":0") {
            Some(host) => format!("{host}:{bound}"),
            None => address.clone(),
        };
        self.seed = Vec::from_iter(Seed::new(&self.seed, 1).addresses.iter().map(complete)).join(",");
    }

    /// The config of a Raft group, with all safe forms on.
    pub(super) fn raft(&self, node: NodeId, group: u64) -> quorate_raft::Config {
        let mut seed = Seed::new(&self.seed, self.size).with_autopilot(Autopilot::default());
        seed.zone = self.zone.clone();
        seed.may_bootstrap = self.may_bootstrap;
        let mut config = quorate_raft::Config::new(node).group(group).seed(seed);
        // Raft follows Tokio's clock by itself, so it needs only a clock that a test has set ahead.
        if !self.wall_clock.ahead().is_zero() {
            config.start_time = Some(self.wall_clock.now());
        }
        scale_timeouts(&mut config, self.round_trip);
        (self.tune)(&mut config);
        config
    }

    /// The rules that hold for any transport.
    pub(super) fn check_common(&self) -> Result<(), InvalidConfig> {
        self.cluster_id()?;
        required("directory", &self.directory.to_string_lossy())?;
        required("seed", &self.seed)?;
        InvalidConfig::require((1..=15).contains(&self.size), "size", self.size, "1 to 15")?;
        if let Some(zone) = &self.zone {
            InvalidConfig::require((1..=255).contains(&zone.len()), "zone", zone, "1 to 255 bytes")?;
        }
        if let Some(http) = &self.http {
            InvalidConfig::require(
                cfg!(feature = "cluster-http"),
                "http",
                http,
                "none without the feature `cluster-http`",
            )?;
            port("http", http)?;
        }
        for name in &self.removing {
            group_of(name).map_err(|error| InvalidConfig::new("removing", name, error.allowed()))?;
        }
        for (field, time) in [("stop_timeout", self.stop_timeout), ("stop_delay", self.stop_delay)] {
            InvalidConfig::require(time <= Duration::from_secs(24 * 3600), field, time, "at most a day")?;
        }
        InvalidConfig::require(
            self.round_trip <= Duration::from_secs(1),
            "round_trip",
            self.round_trip,
            "at most 1s",
        )?;
        InvalidConfig::require(
            self.cache_bytes >= 1 << 20,
            "cache_bytes",
            self.cache_bytes,
            "at least 1048576",
        )?;
        if let Some(age) = self.history_age {
            InvalidConfig::require(age >= Duration::from_secs(1), "history_age", age, "at least 1s")?;
        }
        Checkable::check(&self.raft(NodeId::new(1), 0))
    }
}

/// Applies the rules of [`Cluster::start`](super::Cluster::start).
impl Checkable for Config {
    fn check(&self) -> Result<(), InvalidConfig> {
        self.check_common()?;
        let mut bound = self.clone();
        if port("listen", &self.listen)? == 0 {
            // The port is not known before the bind, and any port will do to check the seed.
            bound.set_bound_port("any:1");
        }
        check_seed(&bound.seed)?;
        self.advertised()?;
        self.secrets().map(drop)
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("name", &self.name)
            .field("directory", &self.directory)
            .field("seed", &self.seed)
            .field("listen", &self.listen)
            .field("advertise", &self.advertise)
            .field("size", &self.size)
            .field("zone", &self.zone)
            .field("may_bootstrap", &self.may_bootstrap)
            .field("removing", &self.removing)
            .field("node", &self.node)
            .field("http", &self.http)
            .field("stop_timeout", &self.stop_timeout)
            .field("stop_delay", &self.stop_delay)
            .field("round_trip", &self.round_trip)
            .field("cache_bytes", &self.cache_bytes)
            .field("history_bytes", &self.history_bytes)
            .field("history_age", &self.history_age)
            .finish_non_exhaustive()
    }
}

/// Raises each of Raft's default timeouts that is too short for this round trip.
fn scale_timeouts(config: &mut quorate_raft::Config, round_trip: Duration) {
    let raise = |time: &mut Duration, round_trips: u32| *time = (*time).max(round_trip * round_trips);
    raise(&mut config.heartbeat_interval, 2);
    raise(&mut config.election_timeout_min, 10);
    raise(&mut config.election_timeout_max, 20);
    raise(&mut config.disk_stall_max, 40);
    // A call must outlast an election that needs a second round.
    raise(&mut config.proposal_timeout, 60);
    raise(&mut config.read_timeout, 60);
    let Some(seed) = &mut config.seed else { return };
    raise(&mut seed.interval, 4);
    if let Some(autopilot) = &mut seed.autopilot {
        raise(&mut autopilot.stable_after, 60);
    }
}

/// Checks a seed for TCP.
pub(super) fn check_seed(seed: &str) -> Result<(), InvalidConfig> {
    required("seed", seed)?;
    for address in &Seed::new(seed, 1).addresses {
        InvalidConfig::require(port("seed", address)? > 0, "seed", address, "a port above 0")?;
    }
    Ok(())
}

/// Checks the form of an address, and returns its port. An error names `field`.
pub(super) fn port(field: &'static str, address: &str) -> Result<u16, InvalidConfig> {
    let is_host = |host: &str| {
        let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        !host.is_empty() && (is_name || (host.starts_with('[') && host.ends_with(']')))
    };
    let invalid = || InvalidConfig::new(field, address, "host:port, or [address]:port for IPv6");
    match address.trim().trim_start_matches("tcp://").rsplit_once(':') {
        Some((host, port)) if is_host(host) => port.parse().map_err(|_| invalid()),
        _ => Err(invalid()),
    }
}

/// A service's Raft group, if its name is valid.
pub(super) fn group_of(service: &str) -> Result<u64, InvalidConfig> {
    let allowed = "1 to 64 lower-case ASCII letters, digits, - and _";
    InvalidConfig::require(layout::is_service_name(service), "service", service, allowed)?;
    Ok(layout::group_of(service))
}

/// The longest round trip that Raft's default timeouts suit.
pub(super) const DEFAULT_ROUND_TRIP: Duration = Duration::from_millis(30);
