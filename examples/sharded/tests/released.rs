//! The directories that each release's program wrote; see `tests/stored-data/run_examples.py`.

#[path = "../../../tests/stored-data/src/releases.rs"]
mod releases;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_example_sharded::metadata::Metadata;
use quorate_example_sharded::range::Span;
use quorate_example_sharded::{BoxError, Client, Settings, Start, serve};
use quorate_raft::{Log, Storage};
use quorate_transport::{
    AddressError, Bincode, CallError, Codec, Handler, MemoryNetwork, MemoryTransport, Message, NodeId,
    NodeIdentity, ProtocolId, RegisterError, Registration, SendError, Transport,
};
use tokio::task::JoinSet;

#[tokio::test]
async fn released_directories_keep_their_ranges_and_keys() -> Result<(), BoxError> {
    for data in releases::since("82db914") {
        tokio::time::timeout(PATIENCE, check(&data.path().join("sharded"))).await??;
    }
    Ok(())
}

async fn check(data: &Path) -> Result<(), BoxError> {
    let (network, mut nodes) = (MemoryNetwork::new(1.into()), JoinSet::new());
    for node in 1..=3 {
        let log = Log::open(data.join(format!("node-{node}")))?;
        let has_snapshot = |group: &u64| log.group(*group).recover().unwrap().snapshot.is_some();
        assert!(log.groups().iter().any(has_snapshot), "a range has a snapshot");
        let settings = Settings::new(node, Start::Restart, 1 << 16, node);
        nodes.spawn(serve(settings, Arc::new(ById(network.join(node.into()))), Arc::new(log)));
    }
    tokio::select! {
        Some(stopped) = nodes.join_next() => match stopped?? {},
        result = check_keys(&network) => result,
    }
}

async fn check_keys(network: &MemoryNetwork) -> Result<(), BoxError> {
    let transport = Arc::new(ById(network.join(9.into())));
    let client = loop {
        if let Ok(client) = Client::connect(transport.clone(), "memory:1", PATIENCE).await {
            break client;
        }
        tokio::task::yield_now().await;
    };
    let has_moved =
        |metadata: &Metadata| metadata.nodes.values().all(|node| node.address.starts_with("memory:"));
    client.wait(PATIENCE, |metadata, _| has_moved(metadata)).await?;
    assert_eq!(client.metadata().await?.groups.len(), 2);

    client.put("new", Some("value".into())).await?;
    let entry = |key: &str, value: &str| (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()));
    let mut expected = vec![entry("early", "in the snapshot")];
    expected.extend((0..8).map(|n| entry(&format!("key-{n}"), &n.to_string().repeat(9_000))));
    expected.extend([entry("late", "in the log"), entry("new", "value")]);
    assert!(client.scan(Span::default()).await? == expected, "the keys or values differ");
    Ok(())
}

/// The metadata group takes a snapshot too rarely for the directories to have one.
#[test]
fn the_layout_of_the_metadata_is_frozen() -> Result<(), BoxError> {
    let numbers =
        |numbers: &[u64]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<_>>();
    let nodes = [&numbers(&[1, 2, 1])[..], b"a", &numbers(&[3]), &[1, 0, 0, 0]].concat();
    let groups = [&numbers(&[1, 4, 5])[..], &[1], &numbers(&[6, 7, 1, 8, 9])].concat();
    let bytes = [&[0][..], &nodes, &groups, &numbers(&[10])].concat();
    assert_eq!(
        format!("{:?}", Bincode::default().decode::<Metadata>(&bytes)?),
        "Metadata { catalog: None, nodes: {2: Member { address: \"a\", boot: 3, state: Draining }}, groups: {4: Group { \
         id: 5, seed: Some(Seed { node: 6, boot: 7 }), replicas: {8: 9} }}, last_id: 10 }"
    );
    Ok(())
}

/// Finds peers by ID. The directories name TCP ports, which other programs may have by now.
struct ById(MemoryTransport);

#[async_trait]
impl Transport for ById {
    fn local(&self) -> &NodeIdentity {
        self.0.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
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

    fn advertised_address(&self) -> Option<String> {
        self.0.advertised_address()
    }

    fn set_peer_address(&self, _: NodeId, _: &str) -> Result<(), AddressError> {
        Ok(())
    }

    async fn dial(&self, address: &str) -> Result<NodeId, AddressError> {
        self.0.dial(address).await
    }
}

const PATIENCE: Duration = Duration::from_secs(60);
