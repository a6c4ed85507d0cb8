//! Calls on an embedded `Cluster` itself.

use super::calls::{Sample, repeat};
use super::store::Store;
use super::table::Table;
use crate::load::CLIENTS;
use crate::node::services::{ECHO, Order};

pub(super) async fn rows(table: &mut Table<Store>) {
    table.alone("cluster/call", ("items", 10), call).await;
    table.alone("cluster/status", ("callers", 10), status).await;
}

/// Another node echoes a typed request.
async fn call(store: &mut Store, items: usize) -> Sample {
    let cluster = store.ours().cluster();
    let members = cluster.members().await.expect("the cluster serves").nodes;
    let peer = members.iter().find(|member| member.id != cluster.node_id()).expect("there are three nodes");
    let order = &Order::with_items(items);
    repeat(0..CLIENTS, async |_| {
        assert_eq!(&cluster.call(ECHO, peer.id, order).await.expect("the call succeeds"), order);
    })
    .await
}

async fn status(store: &mut Store, callers: usize) -> Sample {
    let cluster = store.ours().cluster();
    repeat(0..callers, async |_| {
        assert!(cluster.status_json().await.expect("the node runs").contains("verdict"));
    })
    .await
}
