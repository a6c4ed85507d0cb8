//! The services that the nodes can run.

use std::collections::BTreeMap;

use quorate::cluster::{Cluster, Error};
use quorate::raft::client::Queryable;
use quorate::raft::{ApplyContext, SerdeStateMachine};
use quorate::replication::quorum::{Keyspace, KeyspaceId};
use quorate::transport::{ProtocolId, Rpc};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Service {
    /// A key-value store. The nodes also answer [`ECHO`].
    Kv,
    /// A leaderless store with [`KEYSPACES`].
    Leaderless,
    /// A Raft group with [`Balances`].
    Machine,
    /// The key-value store as a sharded service.
    Sharded,
}

/// Starts the [`Service`] whose variant has this name. The cluster keeps it running.
pub(super) async fn start(cluster: &Cluster, service: &str) -> Result<(), Error> {
    match service {
        "Kv" => {
            cluster.serve(ECHO, async |_, order| Ok(order))?;
            cluster.kv("kv").await.map(drop)
        }
        "Leaderless" => cluster.quorum("quorum", KEYSPACES).await.map(drop),
        "Machine" => cluster.raft("machine", Balances::default()).await.map(drop),
        "Sharded" => cluster.sharded::<quorate_kv::sharded::Range>("sharded").await.map(drop),
        _ => panic!("no service is named {service}"),
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Balances {
    accounts: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Open { accounts: Vec<String> },
    Deposit { account: String, amount: u64 },
}

impl Balances {
    pub(crate) fn balance(&self, account: &str) -> Option<u64> {
        self.accounts.get(account).copied()
    }
}

impl SerdeStateMachine for Balances {
    type Command = Command;
    /// The number of accounts.
    type Response = usize;

    fn apply(&mut self, command: Command, _: &ApplyContext) -> usize {
        match command {
            Command::Open { accounts } => self.accounts.extend(accounts.into_iter().map(|name| (name, 0))),
            Command::Deposit { account, amount } => *self.accounts.entry(account).or_default() += amount,
        }
        self.accounts.len()
    }
}

impl Queryable for Balances {
    type Query = String;
    type Answer = Option<u64>;

    fn query(&self, account: String) -> Option<u64> {
        self.balance(&account)
    }
}

/// A typed value of any size.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    items: Vec<Item>,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Item {
    product: String,
    quantity: usize,
}

impl Order {
    pub(crate) fn with_items(count: usize) -> Self {
        let item = |quantity| Item { product: format!("product-{quantity}"), quantity };
        Self { items: (0..count).map(item).collect() }
    }
}

pub(crate) const ECHO: Rpc<Order, Order> = Rpc::named(ProtocolId::USER);
pub(crate) const KEYSPACE: KeyspaceId = KeyspaceId::new(1);
pub(crate) const SETS: KeyspaceId = KeyspaceId::new(2);
pub(crate) const MAPS: KeyspaceId = KeyspaceId::new(3);
pub(crate) const COUNTERS: KeyspaceId = KeyspaceId::new(4);
pub(crate) const KEYSPACES: [(KeyspaceId, Keyspace); 4] = [
    (KEYSPACE, Keyspace::LAST_WRITER),
    (SETS, Keyspace::SET),
    (MAPS, Keyspace::MAP),
    (COUNTERS, Keyspace::COUNTER),
];
