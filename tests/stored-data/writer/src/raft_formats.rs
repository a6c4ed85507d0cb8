//! Raft groups that their config has held at format 1 and at format 2.0. Their commands and snapshots are in
//! bincode.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_raft::storage::Storage;
use quorate_raft::{ApplyContext, Config, Log, Node, SerdeStateMachine};
use quorate_transport::MemoryNetwork;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::bincode_values::{Order, order};

/// The commands that were acknowledged.
const COMMANDS: u32 = 30;

/// Each command, in order. The response is their number.
#[derive(Default, Serialize, Deserialize)]
struct Orders {
    orders: Vec<Order>,
}

impl SerdeStateMachine for Orders {
    type Command = Order;
    type Response = usize;

    fn apply(&mut self, order: Order, _: &ApplyContext) -> usize {
        self.orders.push(order);
        self.orders.len()
    }
}

/// Starts three members. The log of node N is in the folder `N` of `group`.
async fn start(group: &Path, config: impl Fn(u64) -> Config) -> Result<Vec<Node<Orders>>> {
    let network = MemoryNetwork::new(1.into());
    let mut nodes = Vec::new();
    for id in 1..=3_u64 {
        let log = Log::open(group.join(id.to_string()))?;
        nodes.push(Node::start(config(id), log, Orders::default(), Arc::new(network.join(id.into()))).await?);
    }
    for node in &nodes {
        node.wait(|status| status.leader.is_some()).await?;
    }
    Ok(nodes)
}

/// Checks that all members have the format and no self-describing value. Returns their last indexes.
fn check_format(group: &Path, format: u8) -> Result<Vec<u64>> {
    let mut last_indexes = Vec::new();
    for id in ["1", "2", "3"] {
        let log = group.join(id);
        assert_eq!(quorate_wal::Log::open(&log)?.state(0.into()).ok_or("no hard state")?[0], format);
        assert_eq!(crate::occurrences(&log, b"\xffQSD")?, 0);
        last_indexes.push(Log::open(log)?.recover()?.last);
    }
    Ok(last_indexes)
}

/// Node 1 has missed half of the commands. Nodes 2 and 3 have a snapshot and all commands, and their leader
/// has one more command that is not committed.
pub(crate) async fn write_format_1(data: &Path) -> Result {
    let group = data.join("raft-format-1");
    let config = |id| {
        let mut config = Config::new(id).bootstrap([1, 2, 3]);
        config.format_version = 1;
        config.snapshot_after_entries = Some(20);
        config.snapshot_keep_entries = 0;
        if id == 1 {
            // Its stop must not interrupt a proposal, so it never leads.
            config.election_timeout_min *= 10;
            config.election_timeout_max *= 10;
            config.disk_stall_max *= 10;
        }
        config
    };
    let nodes = start(&group, config).await?;
    for number in 0..COMMANDS {
        if number == COMMANDS / 2 {
            nodes[0].read(|_| ()).await?;
            nodes[0].shutdown().await;
        }
        nodes[1].propose(order(number)).await?;
    }
    for node in &nodes[1..] {
        node.wait(|status| status.snapshot.index > 0).await?;
    }
    let leads_second = nodes[1].status().leader == Some(2.into());
    let (leader, follower) = if leads_second { (&nodes[1], &nodes[2]) } else { (&nodes[2], &nodes[1]) };
    follower.shutdown().await;
    let proposed = tokio::time::timeout(Duration::from_secs(1), leader.propose(order(COMMANDS))).await;
    assert!(!matches!(proposed, Ok(Ok(_))));
    leader.shutdown().await;
    drop(nodes);
    let last = check_format(&group, 1)?;
    assert!(last[0] < last[1].min(last[2]) && last[1] != last[2], "{last:?}");
    Ok(())
}

/// Each member has a snapshot with a session, and commands after it.
pub(crate) async fn write_format_2_0(data: &Path) -> Result {
    let group = data.join("raft-format-2.0");
    let config = |id| {
        let mut config = Config::new(id).members([(1, "memory:1"), (2, "memory:2"), (3, "memory:3")]);
        config.format_revision = 0;
        config.snapshot_after_entries = Some(20);
        config.snapshot_keep_entries = 0;
        config
    };
    let nodes = start(&group, config).await?;
    let session = nodes[0].open_session().await?;
    fs::write(group.join("session"), session.to_string())?;
    nodes[0].propose_once(session, 1, order(0)).await?;
    for number in 1..COMMANDS {
        nodes[0].propose(order(number)).await?;
    }
    for node in &nodes {
        node.read(|_| ()).await?;
        let status = node.wait(|status| status.snapshot.index > 0).await?;
        assert_eq!((status.format_version, status.format_revision), (2, 0));
    }
    for node in nodes {
        node.shutdown().await;
    }
    check_format(&group, 2).map(drop)
}
