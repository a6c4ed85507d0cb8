//! Raft groups that their config has held at format 1 and at format 2.0. Their commands and snapshots are in
//! bincode.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use quorate_raft::recovery::convert_format_1;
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

/// Adds a command, checks that each member has exactly it and `stored` earlier ones, and stops the group.
async fn finish(nodes: Vec<Node<Orders>>, stored: u32) -> Result {
    nodes[0].propose(order(stored)).await?;
    for node in &nodes {
        assert_eq!(node.read(|state| state.orders.clone()).await?, Vec::from_iter((0..=stored).map(order)));
    }
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

/// Node 1 has missed half of the commands. The last leader has one more command, which is not committed.
#[tokio::test(start_paused = true)]
async fn a_released_group_in_format_1_keeps_each_acknowledged_command_of_its_unequal_logs() -> Result {
    crate::since("f2b00856", async |data| {
        let group = data.join("raft-format-1");
        let last = check_format(&group, 1)?;
        assert!(last[0] < last[1].min(last[2]) && last[1] != last[2], "{last:?}");
        let refusal = start(&group, Config::new).await.err().ok_or("a node has started in format 1")?;
        assert!(refusal.to_string().contains("quorate-admin convert"), "{refusal}");
        let log = |id: u64| Log::open(group.join(id.to_string())).map(|log| (id, log));
        assert!(convert_format_1([log(2)?]).is_err(), "one of three is no majority");
        assert_eq!(check_format(&group, 1)?, last);
        convert_format_1([log(1)?, log(2)?, log(3)?])?;
        let nodes = start(&group, Config::new).await?;
        nodes[0].wait(|status| status.format_version == 2 && status.format_revision == 1).await?;
        let stored = nodes[0].read(|state| state.orders.len() as u32).await?;
        assert!(stored == COMMANDS || stored == COMMANDS + 1, "{stored}");
        finish(nodes, stored).await?;
        finish(start(&group, Config::new).await?, stored + 1).await
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_released_group_in_format_2_0_keeps_its_commands_and_its_session() -> Result {
    crate::since("f2b00856", async |data| {
        let group = data.join("raft-format-2.0");
        check_format(&group, 2)?;
        let session = fs::read_to_string(group.join("session"))?.parse()?;
        for stored in [COMMANDS, COMMANDS + 1] {
            let nodes = start(&group, Config::new).await?;
            nodes[0].wait(|status| status.format_revision == 1).await?;
            assert_eq!(nodes[0].propose_once(session, 1, order(0)).await?, 1, "the first response");
            finish(nodes, stored).await?;
        }
        Ok(())
    })
    .await
}
