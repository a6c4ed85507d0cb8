use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::{NodeId, Rng};
use quorate_discovery::conformance::{self, Fault, Harness};
use quorate_discovery::handle::Replicated;
use quorate_discovery::provider::{Lease, Renewal};
use quorate_discovery::registry::{
    Availability, Client, Config, Log, Memory, REGISTRY_PROTOCOL, RegistryEvent, Server,
};
use quorate_discovery::{Discovery, Error, Handle, Provider, Registration, Watch};
use quorate_raft::status::RoleKind;
use quorate_transport::{
    Body, CallError, Handler, Incoming, MemoryNetwork, Message, NodeIdentity, Status, Transport,
};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{TTL, expect, expect_no_change, ids, instance, until};

const SERVERS: [(u64, &str); 3] = [(1, "memory:1"), (2, "memory:2"), (3, "memory:3")];
const WATCHER: NodeId = NodeId::new(10);
const REGISTRAR: NodeId = NodeId::new(11);
const SECOND: Duration = Duration::from_secs(1);

struct RegistryServers {
    network: MemoryNetwork,
    disks: BTreeMap<u64, Memory>,
    servers: BTreeMap<u64, Server>,
    watcher: Arc<dyn Provider>,
    registrar: Arc<dyn Provider>,
}

impl RegistryServers {
    async fn start() -> Self {
        Self::start_with(|client| client).await
    }

    async fn start_with(configure: fn(Client) -> Client) -> Self {
        let network = MemoryNetwork::new(1.into());
        let client = |id| Arc::new(configure(Client::new(Arc::new(network.join(id)), SERVERS).unwrap()));
        let watcher = client(WATCHER);
        let registrar = client(REGISTRAR);
        let mut cluster =
            Self { network, disks: BTreeMap::new(), servers: BTreeMap::new(), watcher, registrar };
        for id in 1..=3 {
            cluster.boot(id).await;
        }
        cluster.leader().await;
        cluster
    }

    async fn boot(&mut self, id: u64) {
        let mut config = Config::new(id).members(SERVERS);
        (config.snapshot_after_bytes, config.snapshot_keep_entries) = (256, 0);
        let disk = self.disks.entry(id).or_insert_with(|| Memory::new(u128::from(id))).clone();
        let server = Server::start(config, disk, Arc::new(self.network.join(id.into()))).await.unwrap();
        self.servers.insert(id, server);
    }

    fn crash(&mut self, id: u64) {
        self.network.crash(id.into());
        self.disks.insert(id, self.disks[&id].crash());
        self.servers.remove(&id);
    }

    async fn leader(&self) -> u64 {
        let find = || {
            let statuses = self.servers.values().map(|server| server.raft().status());
            statuses.filter(|status| status.role == RoleKind::Leader).max_by_key(|status| status.term)
        };
        until(|| find().is_some()).await;
        find().unwrap().node.get()
    }

    fn watch(&self) -> Watch {
        Discovery::from(self.watcher.clone()).watch("s").unwrap()
    }

    async fn register(&self, id: &str) -> Registration {
        Discovery::from(self.registrar.clone()).register("s", instance(id), TTL).await.unwrap()
    }

    /// Registers an instance whose process then dies.
    async fn abandon(&self, id: &str) {
        self.registrar.put(&Lease::new("s", instance(id), TTL).unwrap()).await.unwrap();
    }

    /// Writes until each running server has dropped the log that it has now.
    async fn compact(&self) {
        let last = self.servers.values().map(|server| server.raft().status().last.index).max().unwrap();
        let registrar = Discovery::from(self.registrar.clone());
        while self.servers.values().any(|server| server.raft().status().first <= last) {
            registrar.register("filler", instance("x"), TTL).await.unwrap().deregister().await.unwrap();
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[async_trait]
impl Harness for RegistryServers {
    async fn watcher(&mut self) -> Arc<dyn Provider> {
        self.watcher.clone()
    }

    async fn registrar(&mut self) -> Option<Arc<dyn Provider>> {
        Some(self.registrar.clone())
    }

    async fn inject(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::Disconnect => self.network.isolate(WATCHER),
            Fault::Reconnect => self.network.heal_all(),
            Fault::Compact => self.compact().await,
            Fault::ChangeLeader => self.crash(self.leader().await),
            _ => return false,
        }
        true
    }

    fn delay_max(&self) -> Duration {
        TTL + SECOND
    }
}

#[tokio::test(start_paused = true)]
async fn conforms() {
    assert_eq!(conformance::run(&mut RegistryServers::start().await).await.unwrap(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_instance_leaves_just_after_its_lease() {
    let cluster = RegistryServers::start().await;
    let mut watch = cluster.watch();
    cluster.abandon("dead").await;
    expect(&mut watch, &["dead"]).await;
    let started = Instant::now();
    expect(&mut watch, &[]).await;
    assert!((TTL..TTL + SECOND).contains(&started.elapsed()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_full_restart_keeps_the_live_and_expires_the_dead() {
    let mut cluster = RegistryServers::start().await;
    let (mut watch, _live) = (cluster.watch(), cluster.register("live").await);
    cluster.compact().await;
    cluster.abandon("dead").await;
    expect(&mut watch, &["dead", "live"]).await;
    (1..=3).for_each(|id| cluster.crash(id));
    expect_no_change(&mut watch, TTL * 5).await;
    assert!(watch.error().is_some());
    for id in 1..=3 {
        cluster.boot(id).await;
    }
    cluster.leader().await;
    let started = Instant::now();
    assert_eq!(ids(&watch.next().await.unwrap()), ["live"]);
    assert!(started.elapsed() < TTL + SECOND);
    expect_no_change(&mut watch, TTL * 3).await;
}

/// Wipes a registry that has a live and a dead instance, and keeps one client away from the new one.
/// Otherwise the jitter of their retries would decide which client returns first.
async fn wipe_without(late: NodeId) -> (RegistryServers, Watch, Registration) {
    let mut cluster = RegistryServers::start_with(Client::following_another_cluster).await;
    let mut watch = cluster.watch();
    let live = cluster.register("live").await;
    cluster.abandon("dead").await;
    expect(&mut watch, &["dead", "live"]).await;
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.disks.clear();
    for id in 1..=3 {
        cluster.boot(id).await;
    }
    cluster.network.isolate(late);
    until(|| watch.error().is_some()).await;
    (cluster, watch, live)
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_reaches_a_wiped_registry_after_the_instances_drops_the_dead_at_once() {
    let (cluster, watch, _live) = wipe_without(WATCHER).await;
    until(|| cluster.servers[&1].status().instances == 1).await;
    cluster.network.heal_all();
    until(|| watch.error().is_none()).await;
    assert_eq!(ids(&watch.current().unwrap()), ["live"]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_reaches_a_wiped_registry_first_drops_the_dead_after_the_grace_period() {
    let (cluster, mut watch, _live) = wipe_without(REGISTRAR).await;
    until(|| watch.error().is_none()).await;
    cluster.network.heal_all();
    expect_no_change(&mut watch, 29 * SECOND).await;
    assert_eq!(cluster.servers[&1].status().instances, 1);
    assert_eq!(ids(&timeout(2 * SECOND, watch.next()).await.unwrap().unwrap()), ["live"]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_on_a_lagging_replica_resynchronises_from_a_snapshot() {
    let mut cluster = RegistryServers::start().await;
    let id = cluster.leader().await % 3 + 1;
    let mut watch = Discovery::new(cluster.servers[&id].client()).watch("s").unwrap();
    let old = cluster.register("old").await;
    expect(&mut watch, &["old"]).await;
    cluster.network.isolate(id.into());
    let _lagging = cluster.servers.remove(&id);
    old.deregister().await.unwrap();
    let _new = cluster.register("new").await;
    cluster.compact().await;
    until(|| watch.error().is_some()).await;
    cluster.network.heal_all();
    assert_eq!(ids(&watch.next().await.unwrap()), ["new"]);
}

#[tokio::test(start_paused = true)]
async fn leader_failures_at_any_moment_expire_no_live_instance() {
    let mut cluster = RegistryServers::start().await;
    let (mut watch, mut rng) = (cluster.watch(), Rng::from_seed(1));
    let _live = (cluster.register("a").await, cluster.register("b").await);
    expect(&mut watch, &["a", "b"]).await;
    for round in 0..30 {
        let leader = cluster.leader().await;
        match round % 3 {
            0 => cluster.crash(leader),
            1 => cluster.network.isolate(leader.into()),
            _ => (1..=3)
                .filter(|id| *id != leader)
                .for_each(|id| cluster.network.cut(id.into(), leader.into())),
        }
        expect_no_change(&mut watch, rng.duration(Duration::ZERO..TTL * 2)).await;
        cluster.network.heal_all();
        if round % 3 == 0 {
            cluster.boot(leader).await;
        }
        expect_no_change(&mut watch, rng.duration(Duration::ZERO..TTL * 2)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_not_noticed_its_isolation_expires_nothing() {
    let mut cluster = RegistryServers::start().await;
    // Server 1 leads, and does not step down by itself.
    cluster.crash(1);
    let mut config = Config::new(1).members(SERVERS);
    config.check_quorum = false;
    let transport = Arc::new(cluster.network.join(1.into()));
    cluster.servers.insert(1, Server::start(config, cluster.disks[&1].clone(), transport).await.unwrap());
    let (mut watch, _live) = (cluster.watch(), cluster.register("live").await);
    expect(&mut watch, &["live"]).await;
    expect_no_change(&mut watch, TTL).await;
    // The others elect a new leader, or cannot.
    for isolated in [&[1][..], &[1, 2, 11]] {
        cluster.servers[&1].raft().transfer_leadership(1).await.unwrap();
        expect_no_change(&mut watch, TTL * 2).await;
        isolated.iter().for_each(|id| cluster.network.isolate(NodeId::new(*id)));
        expect_no_change(&mut watch, TTL * 2).await;
        assert_eq!(cluster.servers[&1].raft().status().role, RoleKind::Leader);
        // The servers meet again before the registrar reaches one.
        (2..=3).for_each(|id| cluster.network.heal(1.into(), id.into()));
        cluster.network.heal(WATCHER, 1.into());
        expect_no_change(&mut watch, TTL / 4).await;
        cluster.network.heal_all();
        expect_no_change(&mut watch, TTL * 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_leader_does_not_count_the_pause() {
    let network = MemoryNetwork::new(1.into());
    let mut config = Config::new(1).members([(1, "")]);
    config.bootstrap_wait = Duration::ZERO;
    let server = Server::start(config, Memory::new(1), Arc::new(network.join(1.into())));
    let server = server.await.unwrap();
    let mut watch = Discovery::new(server.client()).watch("s").unwrap();
    server.client().put(&Lease::new("s", instance("a"), TTL).unwrap()).await.unwrap();
    expect(&mut watch, &["a"]).await;
    sleep(TTL / 4).await;
    tokio::time::advance(TTL * 10).await;
    expect_no_change(&mut watch, TTL / 2).await;
    expect(&mut watch, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_reaches_only_a_follower_stays_registered() {
    let cluster = RegistryServers::start().await;
    let leader = cluster.leader().await;
    cluster.network.cut(11.into(), leader.into());
    let (mut watch, _live) = (cluster.watch(), cluster.register("live").await);
    expect(&mut watch, &["live"]).await;
    expect_no_change(&mut watch, TTL * 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_service_refuses_more_and_can_still_be_watched() {
    let cluster = RegistryServers::start().await;
    let lease =
        |n: usize| Lease::new("s", instance(&n.to_string()).with_metadata("k", "v".repeat(4000)), TTL * 99);
    let mut count = 0;
    let error = loop {
        match cluster.registrar.put(&lease(count).unwrap()).await {
            Ok(()) => count += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(&error, Error::Refused(why) if why.contains("full")), "{error}");
    cluster.registrar.put(&lease(0).unwrap()).await.unwrap();
    assert_eq!(cluster.watch().next().await.unwrap().instances().len(), count);
}

#[tokio::test(start_paused = true)]
async fn bad_requests_and_server_lists_are_refused() {
    let cluster = RegistryServers::start().await;
    let transport: Arc<dyn Transport> = Arc::new(cluster.network.join(12.into()));
    for body in ["", "\x01", "\x01\x09", "\x02\x04"] {
        let answer = transport.call(1.into(), Message::new(REGISTRY_PROTOCOL, body)).await;
        assert!(matches!(answer, Err(CallError::Remote(_))), "{answer:?}");
    }
    let mut lease = Lease::new("s", instance("a"), TTL).unwrap();
    lease.instance.address.clear();
    assert!(matches!(cluster.registrar.put(&lease).await, Err(Error::Refused(_))));
    for servers in [&[][..], &[(12, "memory:1")], &[(1, "no-port")]] {
        assert!(matches!(
            Client::new(transport.clone(), servers.iter().copied::<(u64, &str)>()),
            Err(Error::Invalid { .. })
        ));
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_server_stops_its_raft_node() {
    let mut cluster = RegistryServers::start().await;
    let server = cluster.servers.remove(&cluster.leader().await).unwrap();
    let (mut status, watch) = (server.raft().watch(), Discovery::new(server.client()).watch("s").unwrap());
    until(|| watch.current().is_some()).await;
    drop(server);
    timeout(TTL, async { while status.changed().await.is_ok() {} }).await.unwrap();
    until(|| watch.error().is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_leaves_time_to_renew_a_short_lease_at_another() {
    struct Silent;
    #[async_trait]
    impl Handler for Silent {
        async fn on_call(&self, _: NodeIdentity, _: Incoming) -> Result<Body, Status> {
            std::future::pending().await
        }
    }
    let cluster = RegistryServers::start().await;
    let frozen = cluster.network.join(4.into());
    let _handler = frozen.register(REGISTRY_PROTOCOL, Arc::new(Silent)).unwrap();
    let transport = Arc::new(cluster.network.join(12.into()));
    let client = Client::new(transport, [(4, "memory:4"), SERVERS[0]]).unwrap();
    let lease = Lease::new("s", instance("a"), SECOND).unwrap();
    cluster.registrar.put(&lease).await.unwrap();
    sleep(SECOND / 3).await;
    let error = client.renew(&lease).await.unwrap_err().to_string();
    assert!(error.contains("registry server 4"), "{error}");
    assert_eq!(client.renew(&lease).await.unwrap(), Renewal::Current);
}

#[tokio::test(start_paused = true)]
async fn a_server_reports_its_changes_and_is_unhealthy_without_a_majority() {
    let mut cluster = RegistryServers::start().await;
    let leader = cluster.leader().await;
    let server = cluster.servers.remove(&leader).unwrap();
    let mut events = server.events();
    let mut next = async || events.next().await.unwrap().unwrap();
    cluster.register("a").await.deregister().await.unwrap();
    assert!(matches!(next().await, RegistryEvent::Registered { id, .. } if id == "a"));
    assert!(matches!(next().await, RegistryEvent::Deregistered { id, .. } if id == "a"));
    cluster.abandon("b").await;
    assert!(matches!(next().await, RegistryEvent::Registered { .. }));
    let status = server.status();
    assert_eq!((status.leader, status.services, status.instances), (Some(leader.into()), 1, 1));
    assert!(matches!(next().await, RegistryEvent::Expired { id, .. } if id == "b"));
    assert_eq!((server.health(), server.status().instances), (Ok(()), 0));

    (1..=3).filter(|id| *id != leader).for_each(|id| cluster.crash(id));
    sleep(10 * SECOND).await;
    assert!(server.health().is_err_and(|why| !why.is_stopped()));
    assert_eq!(server.status().leader, None);
}

#[tokio::test(start_paused = true)]
async fn a_servers_watch_yields_when_it_becomes_healthy() {
    let mut cluster = RegistryServers::start().await;
    let follower = cluster.leader().await % 3 + 1;
    cluster.crash(follower);
    cluster.compact().await;
    cluster.boot(follower).await;
    let transport = Arc::new(MemoryNetwork::new(2.into()).join(1.into()));
    let single =
        Server::start(Config::new(1).members([SERVERS[0]]), Memory::new(9), transport).await.unwrap();
    let until_ready = async |server: &Server| {
        let mut changes = server.watch();
        while changes.next().await.unwrap().availability != Availability::Ready {}
        assert_eq!(server.health(), Ok(()));
    };
    let both = async { tokio::join!(until_ready(&single), until_ready(&cluster.servers[&follower])) };
    timeout(30 * SECOND, both).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_stopped_server_frees_its_transport_while_its_handle_lives() {
    let (transport, disk) = (Arc::new(MemoryNetwork::new(1.into()).join(1.into())), Memory::new(1));
    let start = || Server::start(Config::new(1).members([SERVERS[0]]), disk.clone(), transport.clone());
    let old = start().await.unwrap();
    Handle::shutdown(&old).await;
    let new = start().await.unwrap();
    drop(old);
    until(|| new.health().is_ok()).await;
}

#[tokio::test]
async fn a_failed_start_unlocks_the_log() {
    struct Occupant;
    impl Handler for Occupant {}

    let directory = tempfile::tempdir().unwrap();
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let _occupant = transport.register(REGISTRY_PROTOCOL, Arc::new(Occupant)).unwrap();
    let (config, log) = (Config::new(1).members([SERVERS[0]]), Log::open(directory.path()).unwrap());
    let error = Server::start(config, log, transport).await.unwrap_err();
    assert!(matches!(error, quorate_raft::error::StartError::Transport(_)), "{error}");
    Log::open(directory.path()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_service_can_start_first_and_a_wiped_registry_empties_no_list() {
    let mut cluster = RegistryServers::start_with(Client::following_another_cluster).await;
    let wipe = |cluster: &mut RegistryServers| {
        (1..=3).for_each(|id| cluster.crash(id));
        cluster.disks.clear();
    };
    wipe(&mut cluster);
    let registrar = Discovery::from(cluster.registrar.clone());
    let live = registrar.register_in_background("s", instance("live"), 10 * SECOND).unwrap();
    let mut watch =
        Discovery::from(cluster.watcher.clone()).with_grace_period(10 * SECOND).watch("s").unwrap();
    sleep(15 * SECOND).await;
    assert!(live.error().is_some());
    for id in 1..=3 {
        cluster.boot(id).await;
    }
    expect(&mut watch, &["live"]).await;
    // The watcher may get its response before the registrar does.
    timeout(SECOND, until(|| live.error().is_none())).await.unwrap();

    cluster.registrar.put(&Lease::new("s", instance("dead"), 60 * SECOND).unwrap()).await.unwrap();
    expect(&mut watch, &["dead", "live"]).await;
    wipe(&mut cluster);
    for id in 1..=3 {
        cluster.boot(id).await;
    }
    expect_no_change(&mut watch, 10 * SECOND).await;
    assert_eq!(ids(&watch.next().await.unwrap()), ["live"]);
}

#[tokio::test(start_paused = true)]
async fn by_default_a_list_that_is_empty_after_an_outage_is_held_back_for_a_time() {
    let mut cluster = RegistryServers::start_with(Client::following_another_cluster).await;
    cluster.registrar.put(&Lease::new("s", instance("lost"), 600 * SECOND).unwrap()).await.unwrap();
    let mut watch = Discovery::from(cluster.watcher.clone()).watch("s").unwrap();
    expect(&mut watch, &["lost"]).await;
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.disks.clear();
    for id in 1..=3 {
        cluster.boot(id).await;
    }
    expect_no_change(&mut watch, 30 * SECOND).await;
    assert!(ids(&watch.next().await.unwrap()).is_empty());
}

#[tokio::test(start_paused = true)]
async fn one_of_three_servers_may_stop() {
    let cluster = RegistryServers::start().await;
    let tolerates = |count| cluster.servers.values().any(|it| it.status().fault_tolerance == Some(count));
    until(|| tolerates(1)).await;
    cluster.servers[&3].shutdown_when_safe(10 * SECOND).await.unwrap();
    assert!(cluster.servers[&2].safe_to_stop().await.unwrap_err().reason().contains("node 3"));
    until(|| tolerates(0)).await;
}
