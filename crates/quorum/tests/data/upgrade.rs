use async_trait::async_trait;
use bytes::Bytes;
use quorate_quorum::Level;
use quorate_test_support::warnings::Warnings;
use quorate_transport::error::RegisterError;
use quorate_transport::memory::MemoryTransport;
use quorate_transport::{CallError, Handler, Message, NodeIdentity, ProtocolId, Registration, SendError};

use super::*;

#[tokio::test(start_paused = true)]
async fn an_outdated_member_is_rejected_until_it_is_upgraded() {
    let log = Warnings::capture();
    let mut cluster = Cluster::new(3).await;
    cluster.stop(3).await;
    start_outdated(&mut cluster, 3).await;
    tokio::time::sleep(10 * SECOND).await;
    assert_eq!(cluster.store(1).progress().mismatches, [(NodeId::new(3), "release")]);
    assert!(log.contains(&format!("rejected node 3: {STEP}")));

    let error = cluster.sessions(1).at(Level::ALL).put("ada", "value").await.unwrap_err();
    assert!(error.to_string().ends_with(STEP), "{error}");
    assert!(cluster.sessions(3).put("ada", "value").await.is_err());
    let views = cluster.store(1).counter(VIEWS).unwrap();
    views.increment("home", 1).await.unwrap();

    cluster.restart(3).await;
    assert_eq!(views.at(Level::ALL).get("home").await, Ok(1));
    // The progress is published every 100 ms.
    tokio::time::sleep(SECOND).await;
    assert_eq!(cluster.store(1).progress().mismatches, []);
}

#[tokio::test(start_paused = true)]
async fn a_counter_needs_no_handshake_after_a_restart_in_a_partition() {
    let mut cluster = Cluster::new(3).await;
    cluster.store(1).counter(VIEWS).unwrap().increment("home", 1).await.unwrap();
    cluster.network.isolate(NodeId::new(1));
    cluster.restart(1).await;
    let views = cluster.store(1).counter(VIEWS).unwrap().at(Level::ONE);
    views.increment("home", 1).await.unwrap();
    assert_eq!(views.get("home").await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_value_has_a_time_to_live_while_a_member_has_never_answered() {
    let mut cluster = Cluster::stopped(3);
    cluster.start(1, Start::Found).await;
    cluster.start(2, Start::Found).await;
    tokio::time::sleep(10 * SECOND).await;
    cluster.sessions(1).put_with_ttl("ada", "", SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_outdated_node_is_not_added() {
    let mut cluster = Cluster::new(3).await;
    start_outdated(&mut cluster, 5).await;
    assert!(cluster.store(5).add_node(5).await.is_err());
    let error = cluster.store(1).add_node(5).await.unwrap_err();
    assert!(error.to_string().ends_with(STEP), "{error}");
    assert_eq!(cluster.store(1).view().nodes().len(), 3);

    cluster.stop(5).await;
    cluster.start(5, Start::Join).await;
    cluster.store(5).add_node(5).await.unwrap();
}

const STEP: &str =
    "that node runs a release before 0.1.5, so upgrade all nodes to 0.1.5 first, and then to this release";

async fn start_outdated(cluster: &mut Cluster, node: u64) {
    let transport = Arc::new(Outdated(cluster.network.join(NodeId::new(node))));
    cluster.start_on(transport, cluster.config(node, Start::Join)).await;
}

/// Ends each hello before its support for record format 2.
struct Outdated(MemoryTransport);

#[async_trait]
impl Transport for Outdated {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&self.0)
    }

    fn local(&self) -> &NodeIdentity {
        self.0.local()
    }

    fn try_send(&self, to: NodeId, mut message: Message) -> Result<(), SendError> {
        let mut bytes = message.body.to_bytes().to_vec();
        // A request with the reserved call ID, whose record begins at byte 68 and is a hello.
        if bytes[1] == 1 && bytes[50..54] == [0xff; 4] && bytes[68] == 1 {
            // The byte of support, and the list of three keyspaces with a data type.
            bytes.truncate(bytes.len() - (1 + 4 + 3 * 13));
            let length = bytes.len() as u32 - 68;
            bytes[64..68].copy_from_slice(&length.to_le_bytes());
        }
        message.body = Bytes::from(bytes).into();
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
