//! Members in memory, on the paused clock. Node `n` is at `memory:n`.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_kv::raft::status::Event;
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Config, Handle, Kv, Member, ServerConfig, Store};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Cut, Faults, Faulty};
use tokio::time::{sleep, timeout};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const SEED: &str = "memory:seed";

pub(crate) struct KvCluster {
    pub(crate) network: MemoryNetwork,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) transports: BTreeMap<u64, Arc<Faulty>>,
    pub(crate) disks: BTreeMap<u64, Memory>,
    pub(crate) feed_bytes_max: usize,
    pub(crate) store: fn() -> Store,
    /// The first report of a divergence, which a repair would hide from the answers.
    pub(crate) divergence: Arc<OnceLock<Event>>,
    serial: u64,
}

impl KvCluster {
    pub(crate) async fn formed() -> Self {
        Self::with(0, 1 << 20).await
    }

    pub(crate) async fn with(seed: u64, feed_bytes_max: usize) -> Self {
        let (network, (members, transports, disks, divergence)) =
            (MemoryNetwork::new(1.into()), Default::default());
        network.set_seed(SEED, ["memory:1", "memory:2", "memory:3"]);
        let mut cluster = Self {
            network,
            members,
            transports,
            disks,
            feed_bytes_max,
            store: Store::in_memory,
            divergence,
            serial: seed << 16,
        };
        for id in 1..=3 {
            cluster.start(id).await;
        }
        cluster.settle().await;
        cluster
    }

    pub(crate) async fn start(&mut self, id: u64) {
        let mut config = Config::new(id).members((1..=3u64).map(|id| (id, format!("memory:{id}"))));
        (config.snapshot_after_entries, config.snapshot_keep_entries) = (Some(40), 5);
        (config.snapshot_on_thread, config.feed_bytes_max) = (false, self.feed_bytes_max);
        let transport = self.join(id);
        let disk = self.disks.entry(id).or_insert(Memory::new(u128::from(self.serial))).clone();
        let member =
            Member::start_with(config, disk, transport, (self.store)(), ServerConfig::default().with_admin());
        self.members.insert(id, member.await.unwrap());
        let (mut events, divergence) = (self.members[&id].events(), self.divergence.clone());
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if let Ok(event @ Event::Diverged { .. }) = event {
                    divergence.get_or_init(|| event);
                }
            }
        });
    }

    pub(crate) fn client(&mut self, id: u64) -> Kv {
        Kv::connect(self.join(id), SEED).unwrap()
    }

    fn join(&mut self, id: u64) -> Arc<Faulty> {
        self.serial += 1;
        let transport = Arc::new(Faulty::new(Arc::new(self.network.join(id.into())), self.serial));
        self.transports.insert(id, transport.clone());
        transport
    }

    pub(crate) fn crash(&mut self, id: u64) {
        self.network.crash(id.into());
        self.disks.entry(id).and_modify(|disk| *disk = disk.crash());
        self.members.remove(&id);
    }

    /// The node accepts connections, and nothing passes.
    pub(crate) fn freeze(&self, id: u64) {
        let mut faults = Faults::default();
        faults.cut = Cut::Both;
        self.transports[&id].set(faults);
    }

    pub(crate) fn delay(&self, id: u64, delay: Duration) {
        let mut faults = Faults::default();
        faults.delay = delay;
        self.transports[&id].set(faults);
    }

    /// All members are down for this long.
    pub(crate) async fn outage(&mut self, time: Duration) {
        (1..=3).for_each(|id| self.crash(id));
        sleep(time).await;
        for id in 1..=3 {
            self.start(id).await;
        }
    }

    pub(crate) fn heal(&self) {
        self.network.heal_all();
        self.transports.values().for_each(|transport| transport.set(Faults::default()));
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        let statuses = self.members.values().map(Handle::status);
        statuses
            .filter(|status| status.leader == Some(status.node))
            .max_by_key(|status| status.term)
            .map(|it| it.node.get())
    }

    async fn is_settled(&self) -> bool {
        let Some(member) = self.members.values().next() else { return true };
        self.members.values().all(|member| member.health().is_ok() && member.status().voter)
            && member.node().members().await.is_ok_and(|members| {
                let mut running = members.nodes.iter().filter(|it| self.members.contains_key(&it.id.get()));
                running.all(|member| member.lag.is_some())
            })
    }

    /// Waits until each running member is healthy and votes, and the leader hears from it.
    pub(crate) async fn settle(&self) {
        let settled = async {
            while !self.is_settled().await {
                sleep(SECOND / 20).await;
            }
        };
        assert!(
            timeout(120 * SECOND, settled).await.is_ok(),
            "{:#?}",
            Vec::from_iter(self.members.values().map(Member::node))
        );
    }
}

/// The config of a cluster's only member, which forms it at once.
pub(crate) fn config_alone(id: u64) -> Config {
    let mut config = Config::new(id).members([(id, "")]);
    config.bootstrap_wait = Duration::ZERO;
    config
}
