//! Gossip membership.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::group::{End, Group, STEPS};
use crate::protocol::{Network, Request, Role};

#[tokio::test]
#[ignore = "needs the release's program"]
async fn a_rolling_upgrade_of_gossip_members_spreads_each_change() {
    let mut group = Group::start(Role::Gossip, Network::Tcp).await;
    let mut members = spread_metadata(&group, "the start").await;
    for step in STEPS {
        // A member that stops announces that. The others must detect a killed one.
        group.end(step).await;
        let id = group.settings[step.node].id.as_mut().unwrap();
        members.remove(id);
        if step.end == End::LoseDisk {
            *id += 10;
        }
        for node in group.others(step) {
            node.until_answer(Request::Members, &members).await;
        }
        group.restart(step).await;
        members = spread_metadata(&group, step.name).await;
    }
    group.finish().await;
}

/// Gives each member new metadata, and waits until all know it. Returns the metadata by ID.
async fn spread_metadata(group: &Group, phase: &str) -> BTreeMap<u64, String> {
    let mut members = BTreeMap::new();
    for (node, settings) in group.nodes.iter().zip(&group.settings) {
        let metadata = format!("{} after {phase}", node.name);
        node.insist::<()>(Request::SetMetadata(metadata.clone())).await;
        members.insert(settings.id.unwrap(), metadata);
    }
    for node in &group.nodes {
        node.until_answer(Request::Members, &members).await;
    }
    join_all(group.nodes.iter().map(|node| node.insist::<()>(Request::Probe))).await;
    group.until_healthy().await;
    members
}
