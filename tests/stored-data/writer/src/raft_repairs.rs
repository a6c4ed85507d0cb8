//! What a Raft node records when something goes wrong: a panic, a quarantine and a dropped field.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use quorate_raft::status::Availability;
use quorate_raft::{ApplyContext, Config, Log, Node, SerdeStateMachine};
use quorate_transport::MemoryNetwork;
use serde::{Deserialize, Serialize};

use crate::ledger::{Identity, Ledger};
use crate::raft_state::start;
use crate::{Result, find_file};

const TOTAL: u64 = 5;

/// The last command in the log has made the node panic.
pub(crate) async fn write_panic(data: &Path) -> Result {
    let log = data.join("raft-panic");
    let node = start(log.clone(), Ledger::default()).await?;
    node.propose(TOTAL).await?;
    assert!(node.propose(u64::MAX).await.is_err());
    node.stopped().await;
    assert_eq!(fs::read(find_file(&log, "poison")?)?.last_chunk::<17>().map(|record| record[0]), Some(1));
    Ok(fs::write(data.join("panic.index"), node.status().last.index.to_string())?)
}

async fn start_member(
    data: &Path,
    network: &MemoryNetwork,
    config: Config,
    state: Ledger,
) -> Result<Node<Ledger>> {
    let log = Log::open(data.join(format!("quarantine-{}", config.node)))?;
    let transport = Arc::new(network.join(config.node));
    Ok(Node::start(config, log, state, transport).await?)
}

fn with_quarantine(id: u64) -> Config {
    let mut config = Config::new(id);
    config.quarantine = true;
    config
}

/// Node 3 has a wrong total in its snapshot. It has stopped after its quarantine began, and before it was
/// rebuilt.
pub(crate) async fn write_quarantine(data: &Path) -> Result {
    let network = MemoryNetwork::new(1.into());
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let state = Ledger { total: if id == 3 { 1000 } else { 0 }, ..Ledger::default() };
        nodes.push(start_member(data, &network, Config::new(id).bootstrap([1, 2, 3]), state).await?);
    }
    nodes[0].wait(|status| status.leader.is_some()).await?;
    nodes[0].propose(TOTAL).await?;
    assert_eq!(nodes[2].read(|ledger| ledger.total).await?, 1000 + TOTAL);
    nodes[2].snapshot().await?;
    for node in nodes {
        node.shutdown().await;
    }

    let network = MemoryNetwork::new(1.into());
    let one = start_member(data, &network, with_quarantine(1), Ledger::default()).await?;
    let two = start_member(data, &network, with_quarantine(2), Ledger::default()).await?;
    one.wait(|status| status.availability == Availability::Ready).await?;
    let three = start_member(data, &network, with_quarantine(3), Ledger::default()).await?;
    three.wait(|status| status.availability == Availability::Quarantined).await?;
    network.isolate(3.into());
    for node in [three, two, one] {
        node.shutdown().await;
    }
    assert!(Identity::read(Log::open(data.join("quarantine-3"))?)?.is_quarantined);
    Ok(())
}

/// A [`Ledger`] without its owner, and with a lenient schema.
#[derive(Default, Serialize, Deserialize)]
struct Anonymous {
    total: u64,
}

impl SerdeStateMachine for Anonymous {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
        self.total += amount;
        self.total
    }
}

/// A program without the field `owner` has replaced the snapshot, so only the backup beside the log has the
/// field.
pub(crate) async fn write_dropped_field(data: &Path) -> Result {
    let log = data.join("raft-dropped-field");
    let node = start(log.clone(), Ledger { total: 0, owner: "ada".to_owned() }).await?;
    node.propose(TOTAL).await?;
    node.snapshot().await?;
    node.shutdown().await;

    let node = start(log.clone(), Anonymous::default()).await?;
    node.propose(1_u64).await?;
    node.snapshot().await?;
    node.shutdown().await;
    find_file(&log, "+owner.backup").map(drop)
}
