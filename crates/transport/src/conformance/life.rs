//! Clauses 17 and 18: reconnection and peer events.

use std::time::Duration;

use tokio::time::timeout;

use super::case::{Case, Stop, Verdict, cases, ensure};
use super::cluster::Cluster;
use super::handlers::{Answerer, Ask, Recorder, number, register};
use super::steps::{PAUSE, after_loss, pair, reach, reach_again};
use crate::{NodeIdentity, PeerEvent, PeerEvents};

pub(super) fn cases() -> Vec<Case> {
    cases![
        17 a_peer_that_comes_back_is_called_again,
        17 a_peer_that_comes_back_gets_messages_again,
        17 a_peer_that_comes_back_reaches_others,
        17 a_peer_that_was_long_away_is_reached,
        17 a_peer_that_comes_back_has_a_new_boot,
        18 a_loss_is_told_with_the_boot_that_was_there,
        18 a_return_is_told_with_the_new_boot,
        18 up_is_told_before_down,
        18 every_listener_is_told,
        18 a_late_listener_is_told_who_is_up,
    ]
}

/// Crashes and restarts the second node, with a handler that responds.
async fn restart_with_handler(cluster: &mut dyn Cluster) -> Verdict {
    cluster.crash(1).await;
    cluster.restart(1).await;
    register(&*cluster.node(1), Answerer::new().0)?.forever();
    Ok(())
}

/// Restarts the second node and calls it until the new incarnation handles a call. A response alone could
/// still come from the old one.
async fn restart_and_reach(cluster: &mut dyn Cluster) -> Result<bool, Stop> {
    cluster.crash(1).await;
    cluster.restart(1).await;
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    register(&*two, answerer)?.forever();
    for _ in 0..STALE_RESPONSES_MAX {
        if !reach_again(cluster, &*one, to).await {
            break;
        }
        if answering.begun.try_recv().is_ok() {
            return Ok(true);
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(false)
}

async fn a_peer_that_comes_back_is_called_again(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    reach(&*one, to).await;
    for round in 0..3 {
        ensure(restart_and_reach(cluster).await?, || {
            format!("after crash {round}, the restarted peer was unreachable")
        })?;
    }
    Ok(())
}

async fn a_peer_that_comes_back_gets_messages_again(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    reach(&*one, to).await;
    cluster.crash(1).await;
    cluster.restart(1).await;
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*cluster.node(1), recorder)?;
    for _ in 0..after_loss(cluster).as_millis() / PAUSE.as_millis() {
        let _ = one.try_send(to, Ask::Echo.message(1, ""));
        if let Ok(Some(_)) = timeout(PAUSE, recording.messages.recv()).await {
            return Ok(());
        }
    }
    Err("no message reached the restarted peer".into())
}

async fn a_peer_that_comes_back_reaches_others(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = one.local().node;
    let _registered = register(&*one, Answerer::new().0)?;
    reach(&*cluster.node(1), to).await;
    restart_with_handler(cluster).await?;
    ensure(reach_again(cluster, &*cluster.node(1), to).await, || {
        "the restarted node cannot reach its peer".to_owned()
    })
}

async fn a_peer_that_was_long_away_is_reached(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    cluster.crash(1).await;
    for _ in 0..10 {
        let _ = one.try_send(to, Ask::Echo.message(1, ""));
        tokio::time::sleep(Duration::from_millis(40)).await;
    }
    cluster.restart(1).await;
    register(&*cluster.node(1), Answerer::new().0)?.forever();
    ensure(reach_again(cluster, &*one, to).await, || "the restarted peer was unreachable".to_owned())
}

async fn a_peer_that_comes_back_has_a_new_boot(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let before = *cluster.node(1).local();
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*one, answerer)?;
    reach(&*cluster.node(1), one.local().node).await;
    cluster.crash(1).await;
    cluster.restart(1).await;
    let after = *cluster.node(1).local();
    ensure(after.node == before.node, || "the node ID changed on restart".to_owned())?;
    ensure(after.boot != before.boot, || "the boot ID did not change on restart".to_owned())?;
    while let Ok((from, call)) = answering.begun.try_recv() {
        ensure(number(&call) > 0 || from.node == before.node, || format!("{before} appears as {from}"))?;
    }
    Ok(())
}

/// One node's events about one peer.
pub(super) struct Watch {
    events: PeerEvents,
    /// The peer's incarnation when the watch started.
    pub(super) peer: NodeIdentity,
    /// How long to wait for an event.
    patience: Duration,
}

impl Watch {
    /// The case does not apply to a transport without events.
    pub(super) async fn start(cluster: &dyn Cluster) -> Result<Self, Stop> {
        let (one, two, _) = pair(cluster);
        if let Ok(None) = timeout(Duration::ZERO, one.events().next()).await {
            return Err(Stop::NotApplicable("the transport emits no events".to_owned()));
        }
        Ok(Self { events: one.events(), peer: *two.local(), patience: after_loss(cluster) })
    }

    /// Returns the next event about the peer.
    pub(super) async fn next(&mut self) -> Result<PeerEvent, Stop> {
        let patience = self.patience;
        let next = async {
            loop {
                match self.events.next().await {
                    None => return Err("the events ended".to_owned()),
                    Some(event) if is_about(&event, &self.peer) => return Ok(event),
                    Some(_) => {}
                }
            }
        };
        match timeout(patience, next).await {
            Ok(event) => Ok(event?),
            Err(_) => Err(format!("no event was emitted within {patience:?}").into()),
        }
    }
}

fn is_about(event: &PeerEvent, watched: &NodeIdentity) -> bool {
    matches!(event, PeerEvent::Up { peer } | PeerEvent::Down { peer, .. } if peer.node == watched.node)
}

async fn a_loss_is_told_with_the_boot_that_was_there(cluster: &mut dyn Cluster) -> Verdict {
    let mut watch = Watch::start(cluster).await?;
    let one = cluster.node(0);
    let before = watch.peer;
    reach(&*one, before.node).await;
    cluster.crash(1).await;
    loop {
        match watch.next().await? {
            PeerEvent::Up { peer } if peer == before => {}
            PeerEvent::Down { peer, .. } if peer == before => return Ok(()),
            other => return Err(format!("{other:?} was emitted for {before}").into()),
        }
    }
}

async fn a_return_is_told_with_the_new_boot(cluster: &mut dyn Cluster) -> Verdict {
    let mut watch = Watch::start(cluster).await?;
    let one = cluster.node(0);
    let before = watch.peer;
    reach(&*one, before.node).await;
    restart_and_reach(cluster).await?;
    let after = *cluster.node(1).local();
    loop {
        match watch.next().await? {
            PeerEvent::Up { peer } if peer == after => return Ok(()),
            PeerEvent::Up { peer } | PeerEvent::Down { peer, .. } if peer == before => {}
            other => return Err(format!("{other:?} was emitted for {after}").into()),
        }
    }
}

async fn up_is_told_before_down(cluster: &mut dyn Cluster) -> Verdict {
    let mut watch = Watch::start(cluster).await?;
    let one = cluster.node(0);
    let before = watch.peer;
    reach(&*one, before.node).await;
    // The first incarnation may have connected before the subscription, but later ones cannot have.
    for _ in 0..2 {
        restart_and_reach(cluster).await?;
    }
    cluster.crash(1).await;
    let mut last_up = None;
    let mut new_incarnations = 0;
    while new_incarnations < 2 {
        match watch.next().await? {
            PeerEvent::Up { peer } => {
                new_incarnations += usize::from(peer != before);
                last_up = Some(peer);
            }
            PeerEvent::Down { peer, .. } => {
                let known = peer == before || last_up == Some(peer);
                ensure(known, || format!("Down was emitted before Up for {peer}"))?;
            }
            _ => {}
        }
    }
    Ok(())
}

async fn every_listener_is_told(cluster: &mut dyn Cluster) -> Verdict {
    let mut watches = [Watch::start(cluster).await?, Watch::start(cluster).await?];
    let one = cluster.node(0);
    let before = watches[0].peer;
    reach(&*one, before.node).await;
    cluster.crash(1).await;
    for watch in &mut watches {
        while !matches!(watch.next().await?, PeerEvent::Down { peer, .. } if peer == before) {}
    }
    Ok(())
}

async fn a_late_listener_is_told_who_is_up(cluster: &mut dyn Cluster) -> Verdict {
    let mut early = Watch::start(cluster).await?;
    let one = cluster.node(0);
    let peer = early.peer;
    reach(&*one, peer.node).await;
    while early.next().await? != (PeerEvent::Up { peer }) {}
    let mut late = Watch::start(cluster).await?;
    let first = late.next().await?;
    ensure(first == PeerEvent::Up { peer }, || {
        format!("{first:?} was the first event for {peer}, which was up")
    })
}

/// How often a crashed incarnation may respond in place of the new one.
const STALE_RESPONSES_MAX: usize = 600;
