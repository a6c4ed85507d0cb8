//! Whatever takes a seed refuses a transport without `dial` at once.

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use quorate::cluster::{Client, Cluster, Config, Handle};
use quorate::membership::{self, Membership};
use quorate::raft::{self, Node, storage::Memory};
use quorate::replication::quorum::{self, MemoryStorage, Store};
use quorate::transport::error::RegisterError;
use quorate::transport::memory::MemoryTransport;
use quorate::transport::{
    CallError, ClusterId, Handler, MemoryNetwork, Message, NodeId, NodeIdentity, ProtocolId, Registration,
    SendError, Transport,
};
use tokio::time::Instant;

use crate::fixture::{Counter, soon};

const SEED: &str = "memory:1,memory:2,memory:3";
const ONE: NodeId = NodeId::new(1);

/// Has the four required methods, and perhaps an address.
struct Bare {
    inner: MemoryTransport,
    address: Option<String>,
}

#[async_trait]
impl Transport for Bare {
    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.inner.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.inner.call(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.inner.register(protocol, handler)
    }

    fn advertised_address(&self) -> Option<String> {
        self.address.clone()
    }
}

fn bare(cluster: ClusterId, node: NodeId) -> Arc<dyn Transport> {
    Arc::new(Bare { inner: MemoryNetwork::new(cluster).join(node), address: None })
}

#[track_caller]
fn assert_names_dial<T>(result: Result<T, impl Display>) {
    let Err(error) = result else { panic!("the transport was accepted") };
    assert!(error.to_string().contains("a seed needs `Transport::dial`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_and_its_client_name_the_missing_method() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = Config::new("test", directory.path(), SEED, "");
    config.may_bootstrap = true;
    let connect = async |cluster, node| Ok::<_, Infallible>(bare(cluster, node));
    assert_names_dial(Cluster::start_with(config, connect).await);

    let client = Client::with_transport(bare(ClusterId::new(1), ONE), SEED);
    assert_names_dial(client.kv("kv"));
    assert_names_dial(client.sharded::<crate::fixture::Counters>());
    assert_names_dial(client.discovery());
}

#[tokio::test(start_paused = true)]
async fn each_protocol_with_a_seed_names_the_missing_method() {
    let began = Instant::now();
    let transport = || bare(ClusterId::new(1), ONE);
    let config = raft::Config::new(ONE).seed(raft::Seed::new(SEED, 3));
    assert_names_dial(Node::start(config, Memory::new(1), Counter::<true>::default(), transport()).await);

    let store =
        || Store::builder(transport(), MemoryStorage::random().unwrap(), quorum::Config::for_node(ONE));
    assert_names_dial(store().seed(quorum::Seed::new(SEED, 3)).start().await);

    let inner = MemoryNetwork::new(ClusterId::new(1)).join(ONE);
    let advertising = Arc::new(Bare { address: inner.advertised_address(), inner });
    assert_names_dial(Membership::start(advertising, membership::Config::default().with_seeds(["memory:2"])));
    assert!(began.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn raft_with_a_list_of_members_needs_no_dial() {
    let config = raft::Config::new(ONE).members([(ONE, "memory:1")]);
    let transport = bare(ClusterId::new(1), ONE);
    let node = Node::start(config, Memory::new(1), Counter::<true>::default(), transport).await.unwrap();
    assert_eq!(soon(node.propose(2)).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_stored_members_restarts_without_dial() {
    let directory = tempfile::tempdir().unwrap();
    let start = async |network: &MemoryNetwork, id: u64, has_dial: bool| {
        let mut config = Config::new("test", directory.path().join(id.to_string()), SEED, "");
        config.may_bootstrap = true;
        config.node = Some(NodeId::new(id));
        let inner = network.join(NodeId::new(id));
        let transport: Arc<dyn Transport> = if has_dial {
            Arc::new(inner)
        } else {
            Arc::new(Bare { address: inner.advertised_address(), inner })
        };
        let connect = async |_, _| Ok::<_, Infallible>(transport);
        let cluster = Cluster::start_with(config, connect).await.unwrap();
        let kv = cluster.kv("kv").await.unwrap();
        cluster.ready().await.unwrap();
        (cluster, kv)
    };
    for has_dial in [true, false] {
        let network = MemoryNetwork::new(ClusterId::from_name("test").unwrap());
        let nodes = soon(join_all((1..=3).map(|id| start(&network, id, has_dial)))).await;
        let (clusters, stores): (Vec<_>, Vec<_>) = nodes.into_iter().unzip();
        if has_dial {
            stores[0].put("key", "value").await.unwrap();
        }
        assert_eq!(stores[1].get("key").await.unwrap().unwrap().value, "value");
        join_all(clusters.iter().map(Handle::shutdown)).await;
    }
}
