//! The key-value store's member.

use std::sync::Arc;

use quorate_kv::raft::members::Change;
use quorate_kv::raft::storage::Memory;
use quorate_kv::{Config, Member};
use quorate_transport::MemoryNetwork;

use super::contract::{check, check_closed_transport};

async fn start(network: &MemoryNetwork) -> Member {
    Member::start(Config::new(1).bootstrap([1]), Memory::new(1), Arc::new(network.join(1.into())))
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn member() {
    let network = MemoryNetwork::new(1.into());
    let member = start(&network).await;
    let change = Change::new().set_address(1, "memory:moved");
    check(&member, async || drop(member.admin().change_members(change).await.unwrap())).await;
    check_closed_transport(&start(&network).await, async || network.crash(1.into())).await;
}
