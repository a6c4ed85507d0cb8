//! The key-value store or etcd, and the calls that several topics share.

use prost::Message;
use quorate::Cluster;
use quorate_kv::{Keys, Kv, Op, Txn};

use super::calls::{TTL, eventually, for_each, key, value};
use super::table::{Interface, Table};
use crate::etcd::Connection;
use crate::etcd_messages::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseResponse, RangeRequest, RangeResponse,
    RequestOp, TxnRequest,
};
use crate::failover::etcd::Members;
use crate::failover::{Cluster as _, healthy_leader};
use crate::node::Nodes;

/// Three nodes, and one client that all callers share.
pub(super) enum Store {
    Ours(Ours),
    Etcd(Etcd),
}

pub(super) struct Ours {
    pub(super) kv: Kv,
    /// The node in this process, for [`Interface::Embedded`].
    pub(super) embedded: Option<Cluster>,
    pub(super) nodes: Nodes,
}

pub(super) struct Etcd {
    /// It leads to the leader, which is etcd's fastest member.
    pub(super) connection: Connection,
    pub(super) members: Members,
}

/// A table whose stores `load` has filled. Only remote callers have etcd as their peer.
pub(super) fn table(
    interface: Interface,
    scales: Vec<usize>,
    load: impl AsyncFn(&Store) + Copy + 'static,
) -> Table<Store> {
    let mut table = Table::new(interface, scales, async move {
        let store = Store::Ours(Ours::start(interface).await);
        load(&store).await;
        store
    });
    if interface == Interface::Remote {
        table.add_etcd(async move {
            let members = Members::start();
            let connection = members.connect_to(healthy_leader(&members).await);
            let mut store = Store::Etcd(Etcd { connection, members });
            load(&store).await;
            store.connect_to_leader().await;
            store
        });
    }
    table
}

impl Ours {
    async fn start(interface: Interface) -> Self {
        if interface == Interface::Embedded {
            let (nodes, cluster, member) = Nodes::embedded().await;
            return Self { kv: Kv::clone(&member), embedded: Some(cluster), nodes };
        }
        let nodes = Nodes::start();
        nodes.ready().await;
        let kv = nodes.connect(0);
        // The first write connects, and opens a session.
        eventually(async || kv.delete("absent").await).await;
        Self { kv, embedded: None, nodes }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        self.embedded.as_ref().expect("the row is embedded")
    }
}

impl Etcd {
    pub(super) async fn call<R: Message + Default + 'static>(
        &self,
        method: &'static str,
        request: impl Message + 'static,
    ) -> R {
        let response = self.connection.clone().call(method, request).await;
        response.unwrap_or_else(|error| panic!("{method} failed: {error}"))
    }

    /// Returns the ID of a lease that outlasts a turn.
    pub(super) async fn grant(&self) -> i64 {
        let request = LeaseGrantRequest { ttl: TTL.as_secs() as i64 };
        self.call::<LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", request).await.id
    }
}

impl Store {
    /// For the rows without etcd.
    pub(super) fn ours(&self) -> &Ours {
        match self {
            Self::Ours(ours) => ours,
            Self::Etcd(_) => panic!("etcd has no such operation"),
        }
    }

    /// A heavy load or a restart can move etcd's leader. Our client follows the leader by itself.
    pub(super) async fn connect_to_leader(&mut self) {
        if let Self::Etcd(etcd) = self {
            etcd.connection = etcd.members.connect_to(healthy_leader(&etcd.members).await);
        }
    }

    pub(super) async fn put(&self, key: &str, value: &[u8]) {
        match self {
            Self::Ours(ours) => {
                ours.kv.put(key, value).await.expect("the put succeeds");
            }
            Self::Etcd(etcd) => etcd.connection.clone().write(key.as_bytes(), value).await,
        }
    }

    /// Returns whether the key existed.
    pub(super) async fn delete(&self, key: &str) -> bool {
        match self {
            Self::Ours(ours) => ours.kv.delete(key).await.expect("the delete succeeds") == 1,
            Self::Etcd(etcd) => {
                let request = DeleteRangeRequest { key: key.into(), range_end: Vec::new() };
                etcd.call::<DeleteRangeResponse>(DELETE, request).await.deleted == 1
            }
        }
    }

    pub(super) async fn count(&self, prefix: &str) -> usize {
        match self {
            Self::Ours(ours) => {
                ours.kv.count(Keys::prefix(prefix)).await.expect("the count succeeds") as usize
            }
            Self::Etcd(etcd) => {
                let request = RangeRequest { count_only: true, ..range(prefix) };
                etcd.call::<RangeResponse>(RANGE, request).await.count as usize
            }
        }
    }

    /// Writes the keys with the numbers below `count`, in the largest transactions that both stores take.
    pub(super) async fn fill(&self, prefix: &str, count: usize, value_bytes: usize) {
        let write = async |batch: usize| {
            let numbers = batch * TXN_OPS_MAX..count.min((batch + 1) * TXN_OPS_MAX);
            let pairs = numbers.map(|number| (key(prefix, number), value(number, value_bytes)));
            match self {
                Self::Ours(ours) => {
                    let txn = pairs.fold(Txn::new(), |txn, (key, value)| txn.then(Op::put(key, value)));
                    eventually(async || ours.kv.txn(txn.clone()).await).await;
                }
                Self::Etcd(etcd) => {
                    let success = pairs.map(|(key, value)| RequestOp::put(&key, &value)).collect();
                    let txn = TxnRequest { success, ..TxnRequest::default() };
                    eventually(async || etcd.connection.clone().call::<()>(TXN, txn.clone()).await).await;
                }
            }
        };
        for_each(0..count.div_ceil(TXN_OPS_MAX), 8, write).await;
    }
}

/// etcd's request for the keys with a prefix.
pub(super) fn range(prefix: &str) -> RangeRequest {
    let range_end = Keys::prefix(prefix).end().expect("the prefix is text").to_vec();
    RangeRequest { key: prefix.into(), range_end, ..RangeRequest::default() }
}

pub(super) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub(super) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(super) const TXN: &str = "/etcdserverpb.KV/Txn";
const TXN_OPS_MAX: usize = 128;
