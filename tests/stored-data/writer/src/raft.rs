//! Three Raft nodes, each with a snapshot, a compacted log and entries after the snapshot.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_raft::state_machine::{RestoreError, Typed};
use quorate_raft::{Config, Log, Node, StateMachine};
use quorate_transport::MemoryNetwork;

use crate::Result;

const COMMANDS: u8 = 100;

/// Every command applied, in order.
struct Applied(Vec<u8>);

impl StateMachine for Applied {
    type Command = Typed<u8>;
    type Response = ();

    fn apply(&mut self, batch: Vec<Typed<u8>>) -> Vec<()> {
        batch.into_iter().map(|Typed(command)| self.0.push(command)).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.0.clone().into()
    }

    fn restore(&mut self, snapshot: Bytes) -> std::result::Result<(), RestoreError> {
        self.0 = snapshot.into();
        Ok(())
    }
}

async fn start(data: &Path, config: impl Fn(u64) -> Config) -> Result<Vec<Node<Applied>>> {
    let network = MemoryNetwork::new(1.into());
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let log = Log::open(data.join(format!("raft-{id}")))?;
        nodes.push(
            Node::start(config(id), log, Applied(Vec::new()), Arc::new(network.join(id.into()))).await?,
        );
    }
    for node in &nodes {
        node.wait(|status| status.leader.is_some()).await?;
    }
    Ok(nodes)
}

/// Checks that every node has applied exactly `0..count`, then stops them all.
async fn finish(nodes: &[Node<Applied>], count: u8) -> Result {
    for node in nodes {
        assert_eq!(node.read(|applied| applied.0.clone()).await?, Vec::from_iter(0..count));
    }
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

pub(crate) async fn write(data: &Path) -> Result {
    let config = |id| {
        let mut config = Config::new(id).bootstrap([1, 2, 3]);
        config.snapshot_after_bytes = 60 * (quorate_raft::storage::ENTRY_OVERHEAD_BYTES as u64 + 1);
        config.snapshot_keep_entries = 5;
        config
    };
    let nodes = start(data, config).await?;
    for command in 0..COMMANDS {
        nodes[0].propose(command).await?;
    }
    finish(&nodes, COMMANDS).await
}
