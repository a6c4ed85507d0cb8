//! Clauses 4, 14, 15, 17 and 18 when both nodes keep running but cannot reach each other.

use std::collections::BTreeSet;

use tokio::time::sleep;

use super::case::{Case, Stop, Verdict, cases, ensure};
use super::cluster::Cluster;
use super::ends::{dropped, ends_unknown};
use super::handlers::{Answerer, Ask, Recorder, number, register};
use super::life::Watch;
use super::steps::{PAUSE, after_loss, begin, pair, reach, reach_again, rest};
use crate::PeerEvent;

pub(super) fn cases() -> Vec<Case> {
    cases![
        4 no_message_arrives_twice_across_a_partition,
        14 a_partition_drops_the_handlers_of_its_calls,
        15 a_partition_makes_a_begun_call_indeterminate,
        17 peers_reconnect_after_a_partition,
        18 a_partition_emits_down_and_then_up,
    ]
}

/// Separates nodes 0 and 1, or stops the case if the fixture cannot.
async fn partition(cluster: &mut dyn Cluster) -> Verdict {
    if cluster.partition(0, 1).await { Ok(()) } else { Err(Stop::NoPartitions) }
}

async fn no_message_arrives_twice_across_a_partition(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    for mark in 0..30 {
        match mark {
            10 => partition(cluster).await?,
            20 => cluster.heal(0, 1).await,
            _ => sleep(PAUSE).await,
        }
        // Refusals and losses are allowed.
        let _ = one.try_send(to, Ask::Echo.message(mark, ""));
    }
    reach_again(cluster, &*one, to).await;
    let mut seen = BTreeSet::new();
    for mark in rest(&mut recording.messages).await.iter().map(|(_, message)| number(message)) {
        ensure(seen.insert(mark), || format!("message {mark} arrived twice"))?;
    }
    Ok(())
}

async fn a_partition_drops_the_handlers_of_its_calls(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let _call = begin(&*one, to, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    partition(cluster).await?;
    dropped(&mut answering, 1, after_loss(cluster)).await
}

async fn a_partition_makes_a_begun_call_indeterminate(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let call = begin(&*one, to, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    partition(cluster).await?;
    ends_unknown(call, cluster.loss_detection()).await
}

async fn peers_reconnect_after_a_partition(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let _registered = (register(&*one, Answerer::new().0)?, register(&*two, Answerer::new().0)?);
    reach(&*one, to).await;
    // One partition that may go unnoticed, and one that cannot.
    for length in [PAUSE, cluster.loss_detection()] {
        partition(cluster).await?;
        let _ = one.try_send(to, Ask::Echo.message(1, ""));
        sleep(length).await;
        cluster.heal(0, 1).await;
        for (from, to) in [(&one, to), (&two, one.local().node)] {
            ensure(reach_again(cluster, &**from, to).await, || {
                format!("node {to} was unreachable after a partition of {length:?}")
            })?;
        }
    }
    Ok(())
}

async fn a_partition_emits_down_and_then_up(cluster: &mut dyn Cluster) -> Verdict {
    let mut watch = Watch::start(cluster).await?;
    let watched = watch.peer;
    reach(&*cluster.node(0), watched.node).await;
    partition(cluster).await?;
    while !matches!(watch.next().await?, PeerEvent::Down { peer, .. } if peer == watched) {}
    cluster.heal(0, 1).await;
    reach_again(cluster, &*cluster.node(0), watched.node).await;
    let event = watch.next().await?;
    ensure(event == PeerEvent::Up { peer: watched }, || {
        format!("{event:?} was emitted when {watched} was reachable again")
    })
}
