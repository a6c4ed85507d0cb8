//! The four stores of the comparison, each as three processes, and their clients.

use std::process::Command;
use std::time::Duration;

use quorate::replication::quorum::Level;
use quorate::replication::quorum::keyspace::LastWriter;
use quorate_kv::Kv;
use tokio::time::{Instant, sleep};

use crate::Etcd;
use crate::etcd::Connection;
use crate::failover::etcd::{Failover, Members, attempt_timeout};
use crate::failover::{self, Cluster, healthy_leader};
use crate::load::{CLIENTS, Client};
use crate::node::{Nodes, Service};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Store {
    /// The leaderless store at `QUORUM`.
    Quorum,
    /// The leaderless store at `ONE`.
    One,
    Kv,
    Etcd,
}

/// A healthy cluster, which is killed when this is dropped.
pub(super) struct Running {
    pub(super) store: Store,
    client: Remote,
    processes: Processes,
}

enum Processes {
    Leaderless(Nodes),
    Kv(Nodes),
    Etcd(Members),
}

/// A client that repeats each put until it succeeds. The time of a put includes all its attempts.
#[derive(Clone)]
pub(super) enum Remote {
    Leaderless(LastWriter),
    Kv(Kv),
    /// Both start at the leader, which is etcd's fastest member.
    Etcd {
        puts: Box<Failover>,
        gets: Connection,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Signal {
    Kill,
    Stop,
}

impl Store {
    pub(super) const ALL: [Self; 4] = [Self::Quorum, Self::One, Self::Kv, Self::Etcd];

    pub(super) fn name(self) -> String {
        match self {
            Self::Quorum => "level=quorum".to_owned(),
            Self::One => "level=one".to_owned(),
            Self::Kv => "quorate-kv".to_owned(),
            Self::Etcd => Etcd::name(),
        }
    }
}

impl Running {
    pub(super) async fn start(store: Store) -> Self {
        match store {
            Store::Quorum => Self::start_leaderless(store, Level::QUORUM).await,
            Store::One => Self::start_leaderless(store, Level::ONE).await,
            Store::Kv => {
                let nodes = Nodes::start();
                healthy_leader(&nodes).await;
                Self { store, client: Remote::Kv(nodes.connect(0)), processes: Processes::Kv(nodes) }
            }
            Store::Etcd => {
                let members = Members::start();
                let leader = healthy_leader(&members).await;
                let client = Remote::Etcd {
                    puts: Box::new(members.connect(leader)),
                    gets: members.connect_to(leader),
                };
                Self { store, client, processes: Processes::Etcd(members) }
            }
        }
    }

    async fn start_leaderless(store: Store, level: Level) -> Self {
        let nodes = Nodes::start_service(Service::Leaderless);
        let keyspace = nodes.last_writer();
        // A read at `ALL` succeeds once all three nodes serve.
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = keyspace.clone().at(Level::ALL).get("key").await {
            assert!(Instant::now() < deadline, "the store has not formed: {error}");
            sleep(RETRY_PAUSE).await;
        }
        // A put that is stuck on a paused node is repeated as soon as one to etcd.
        let client = Remote::Leaderless(keyspace.at(level).within(attempt_timeout()));
        Self { store, client, processes: Processes::Leaderless(nodes) }
    }

    /// The callers, which share one client.
    pub(super) fn clients(&self) -> Vec<Remote> {
        vec![self.client.clone(); CLIENTS]
    }

    /// Callers whose puts reach all replicas, so that a get at `ONE` finds each key.
    pub(super) fn fillers(&self) -> Vec<Remote> {
        match &self.client {
            Remote::Leaderless(keyspace) => {
                vec![Remote::Leaderless(keyspace.clone().at(Level::ALL).within(PATIENCE)); CLIENTS]
            }
            _ => self.clients(),
        }
    }

    /// The process whose loss costs most: the leader, if there is one. The leaderless client uses all nodes
    /// alike.
    pub(super) async fn victim(&self) -> u32 {
        match &self.processes {
            Processes::Leaderless(nodes) => nodes.pids()[0],
            Processes::Kv(nodes) => nodes.pids()[healthy_leader(nodes).await],
            Processes::Etcd(members) => members.pids()[healthy_leader(members).await],
        }
    }
}

impl Client for Remote {
    async fn put(&mut self, key: &[u8], value: &[u8]) {
        match self {
            Self::Leaderless(keyspace) => {
                let deadline = Instant::now() + PATIENCE;
                while let Err(error) = keyspace.put(key.to_vec(), value.to_vec()).await {
                    assert!(Instant::now() < deadline, "a put keeps failing: {error}");
                    sleep(RETRY_PAUSE).await;
                }
            }
            Self::Kv(kv) => failover::Client::put(kv, key, value).await,
            Self::Etcd { puts, .. } => failover::Client::put(&**puts, key, value).await,
        }
    }

    async fn get(&mut self, key: &[u8]) -> usize {
        match self {
            Self::Leaderless(keyspace) => {
                let value = keyspace.clone().within(PATIENCE).get(key.to_vec()).await;
                value.expect("the read succeeds").map_or(0, |value| value.len())
            }
            Self::Kv(kv) => Client::get(kv, key).await,
            Self::Etcd { gets, .. } => gets.get(key).await,
        }
    }
}

impl Signal {
    /// Sends it to a child of this process. The child is not reaped before its cluster is dropped, so the ID
    /// is still its own.
    pub(super) async fn send(self, pid: u32) {
        let name = if self == Self::Kill { "KILL" } else { "STOP" };
        let send = move || Command::new("sh").arg("-c").arg(format!("kill -s {name} {pid}")).status();
        let status = tokio::task::spawn_blocking(send).await.expect("no panic").expect("sh runs");
        assert!(status.success(), "the process {pid} takes SIG{name}");
    }
}

const PATIENCE: Duration = Duration::from_secs(60);
/// As for etcd.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
