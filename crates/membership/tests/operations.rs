//! Seed names, joining and removing at run time, and metadata keys.
#![allow(clippy::unwrap_used)]

use futures_util::StreamExt;
use quorate_membership::{Config, Error, Event, METADATA_MAX, Membership};
use tokio::time::sleep;

use crate::handle::{SECOND, cluster, converge, network, start};

#[tokio::test(start_paused = true)]
async fn a_name_that_lists_the_joiners_first_leads_to_the_members() {
    for joiners in [&[4][..], &[4, 5]] {
        let network = network();
        let mut nodes = cluster(&network, 3).await;
        network.set_seed("memory:all", joiners.iter().chain(&[1, 2, 3]).map(|id| format!("memory:{id}")));
        nodes.extend(
            joiners.iter().map(|id| start(&network, *id, Config::default().with_seeds(["memory:all"]))),
        );
        nodes[3].joined(SECOND).await.unwrap();
        assert!(nodes[3].members().len() > 1);
        converge(&nodes, 2 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_join_merges_two_clusters_before_it_returns() {
    let network = network();
    let mut nodes = cluster(&network, 3).await;
    nodes.extend([4, 5].map(|id| start(&network, id, Config::default().with_seeds(["memory:4"]))));
    converge(&nodes[3..], 2 * SECOND).await;
    assert!(matches!(nodes[4].join("memory:9").await, Err(Error::Join { .. })));
    assert!(matches!(nodes[4].join("").await, Err(Error::Config(_))));
    assert_eq!(nodes[4].join("memory:2").await.unwrap().get(), 2);
    assert_eq!(nodes[4].members().len(), 5);
    assert!(nodes[1].members().member(5.into()).is_some());
    converge(&nodes, 5 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_leaves_at_once_and_returns_only_if_it_runs() {
    let network = network();
    let mut nodes = cluster(&network, 5).await;
    let mut events = nodes[0].events();
    network.crash(nodes.pop().unwrap().id());
    nodes[3].remove(5).await.unwrap();
    network.crash(nodes.pop().unwrap().id());
    assert!(matches!(events.next().await, Some(Event::Left(member)) if member.id().get() == 5));
    converge(&nodes, 60 * SECOND).await;

    let mut events = nodes[0].events();
    for _ in 0..2 {
        nodes[1].remove(4).await.unwrap();
    }
    assert!(matches!(events.next().await, Some(Event::Left(member)) if member.id().get() == 4));
    for unknown in [2, 9] {
        assert!(matches!(nodes[1].remove(unknown).await, Err(Error::UnknownNode(_))));
    }
    nodes[0].remove(3).await.unwrap();
    converge(&nodes, 60 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn each_key_has_one_owner_and_keeps_the_other_metadata() {
    let network = network();
    let nodes = cluster(&network, 2).await;
    let seen = async |node: &Membership| {
        node.flush().await.unwrap();
        let member = nodes[1].members().member(node.id()).cloned().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (text(member.metadata()), member.value("a").map(text), member.value("b").map(text))
    };
    let (a, b) = (nodes[0].claim_key("a").unwrap(), nodes[0].claim_key("b").unwrap());
    assert!(matches!(nodes[0].claim_key("a"), Err(Error::KeyTaken(_))));
    a.set("1").unwrap();
    nodes[0].set_metadata("plain").unwrap();
    b.set("2").unwrap();
    assert!(matches!(b.set(vec![0; METADATA_MAX - 10]), Err(Error::MetadataTooLarge { .. })));
    assert_eq!(seen(&nodes[0]).await, ("plain".into(), Some("1".into()), Some("2".into())));
    drop(a);
    assert_eq!(seen(&nodes[0]).await, ("plain".into(), None, Some("2".into())));
    drop(nodes[0].claim_key("a").unwrap());

    network.isolate(nodes[0].id());
    b.set("3").unwrap();
    assert!(matches!(nodes[0].flush().await, Err(Error::Unacknowledged)));
    network.heal_all();
    sleep(5 * SECOND).await;
    converge(&nodes, SECOND).await;
}
