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

#[tokio::test]
async fn a_released_log_keeps_its_snapshot_entries_and_hard_state() -> Result {
    use quorate_raft::storage::{EntryPayload, Standing, Storage};

    crate::for_each_release(async |data| {
        let mut logs = Vec::new();
        for id in 1..=3 {
            let directory = data.join(format!("raft-{id}"));
            let format = quorate_wal::Log::open(&directory)?.state(0.into()).ok_or("no hard state")?[0];
            let mut log = Log::open(directory)?;
            let recovered = log.recover()?;
            // In format 2, the configuration says who votes.
            assert_eq!(
                recovered.hard_state.standing,
                if format == 1 { Standing::Voter } else { Standing::Standby }
            );
            assert!(recovered.hard_state.vote.is_some());
            assert_ne!(recovered.before_first, Default::default(), "the log was compacted");
            let snapshot = log.snapshot()?.ok_or("the snapshot is missing")?;
            // In format 2, a leader that stops hands over, which adds terms and blank entries.
            let later_terms = recovered.hard_state.term.checked_sub(snapshot.meta.last.term);
            assert!(matches!((format, later_terms), (1, Some(0)) | (2, Some(0..=3))));
            let mut entries = log.entries(snapshot.meta.last.index + 1, recovered.last + 1, usize::MAX)?;
            entries.retain(|entry| matches!(entry.payload, EntryPayload::Command(_)));
            assert!(!entries.is_empty());
            assert_eq!(snapshot.data.len() + entries.len(), usize::from(COMMANDS));
            logs.push(entries.last().cloned());
        }
        assert!(logs.iter().all(|last| *last == logs[0]));
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_released_cluster_restarts_with_every_command_and_accepts_more() -> Result {
    crate::for_each_release(async |data| {
        // Only the first release's group is in format 1. For the others, this changes nothing.
        let log = |id: u64| Log::open(data.join(format!("raft-{id}"))).map(|log| (id, log));
        quorate_raft::recovery::convert_format_1([log(1)?, log(2)?, log(3)?])?;
        for next in [COMMANDS, COMMANDS + 1] {
            let nodes = start(data, Config::new).await?;
            nodes[0].propose(next).await?;
            finish(&nodes, next + 1).await?;
        }
        Ok(())
    })
    .await
}
