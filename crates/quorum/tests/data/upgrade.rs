use async_trait::async_trait;
use bytes::Bytes;
use quorate_quorum::error::{Error, StoreError};
use quorate_quorum::protocol::{Ask, Body};
use quorate_quorum::{Level, wire};
use quorate_transport::error::RegisterError;
use quorate_transport::memory::MemoryTransport;
use quorate_transport::{CallError, Handler, Message, NodeIdentity, ProtocolId, Registration, SendError};

use super::*;

#[tokio::test(start_paused = true)]
async fn new_features_wait_until_all_members_have_them_and_then_outlast_a_partition() {
    let mut cluster = Cluster::stopped(3);
    cluster.start(1, Start::Found).await;
    cluster.start(2, Start::Found).await;
    let mut config = cluster.config(3, Start::Found);
    config.keyspaces.retain(|id, _| ![CARTS, ORDERS, VIEWS].contains(id));
    cluster.start_on(Arc::new(Older(cluster.network.join(NodeId::new(3)))), config).await;
    cluster.ready().await;

    cluster.sessions(1).at(Level::ALL).put("ada", "value").await.unwrap();
    let views = cluster.store(1).counter(VIEWS).unwrap();
    for result in
        [cluster.sessions(1).put_with_ttl("ada", "", SECOND).await, views.increment("home", 1).await]
    {
        let Err(StoreError::Failed(Error::Unsupported { peer, .. })) = result else { panic!("{result:?}") };
        assert_eq!(peer, NodeId::new(3));
    }

    cluster.restart(3).await;
    views.increment("home", 1).await.unwrap();
    cluster.network.isolate(NodeId::new(3));
    cluster.restart(1).await;
    cluster.network.isolate(NodeId::new(1));
    cluster.restart(1).await;
    let views = cluster.store(1).counter(VIEWS).unwrap().at(Level::ONE);
    views.increment("home", 1).await.unwrap();
    assert_eq!(views.get("home").await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn an_older_release_joins_only_until_a_new_record_exists() {
    let mut cluster = Cluster::stopped(3);
    cluster.has_data_types = false;
    for node in 1..=3 {
        cluster.start(node, Start::Found).await;
    }
    cluster.ready().await;
    start_older(&mut cluster, 4).await;
    cluster.store(1).add_node(4).await.unwrap();
    cluster.store(1).remove_node(4).await.unwrap();
    cluster.stop(4).await;

    cluster.sessions(1).put_with_ttl("ada", "value", 3600 * SECOND).await.unwrap();
    start_older(&mut cluster, 5).await;
    assert!(cluster.store(5).add_node(5).await.is_err());
    let error = cluster.store(1).add_node(5).await.unwrap_err();
    assert!(error.to_string().contains("disagree on `release`"), "{error}");
    assert_eq!(cluster.store(1).view().nodes().len(), 3);

    cluster.stop(5).await;
    cluster.start(5, Start::Join).await;
    cluster.store(5).add_node(5).await.unwrap();
}

/// Starts a node that is not in the view.
async fn start_older(cluster: &mut Cluster, node: u64) {
    let transport = Arc::new(Older(cluster.network.join(NodeId::new(node))));
    cluster.start_on(transport, cluster.config(node, Start::Join)).await;
}

/// Ends each hello where release 0.1.3 does.
struct Older(MemoryTransport);

#[async_trait]
impl Transport for Older {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&self.0)
    }

    fn local(&self) -> &NodeIdentity {
        self.0.local()
    }

    fn try_send(&self, to: NodeId, mut message: Message) -> Result<(), SendError> {
        let mut decoded = wire::decode(message.body.to_bytes()).unwrap();
        if let Body::Request { call, ask: Ask::Write { record }, .. } = &mut decoded.body {
            let is_hello = call.attempt == u32::MAX && record[0] == 1;
            if is_hello {
                // The byte of support, and an empty list of keyspaces.
                record.truncate(record.len() - 5);
            }
        }
        message.body = wire::encode_whole(&decoded).into();
        self.0.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.0.call(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.0.register(protocol, handler)
    }
}
