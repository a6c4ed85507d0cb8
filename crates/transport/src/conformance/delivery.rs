//! Clauses 4 to 6: at-most-once delivery, ordering and incarnation fencing.

use std::collections::{BTreeMap, BTreeSet};

use tokio::task::JoinSet;

use super::case::{Case, During, Verdict, cases, ensure};
use super::cluster::{Cluster, HANG};
use super::handlers::{
    Answerer, Ask, PROTOCOL, Recorder, Recording, number, numbered, numbered_parts, register,
};
use super::steps::{PAUSE, call_once, collect, load, pair, poll_once, push, reach, rest};
use crate::{Incoming, Lane, Message, NodeIdentity};

pub(super) fn cases() -> Vec<Case> {
    cases![
        4 a_message_arrives_once,
        4 a_call_is_begun_once,
        4 no_message_is_lost_while_the_connection_lasts,
        4 no_call_is_lost_while_the_connection_lasts,
        5 each_lane_keeps_its_order,
        5 short_messages_don_t_overtake_long_ones,
        5 each_sender_has_its_own_order,
        5 messages_of_a_lane_come_one_at_a_time,
        6 a_later_boot_gets_no_message_of_an_earlier_one,
        6 a_later_boot_gets_no_call_of_an_earlier_one,
    ]
}

/// The messages that a recorder has received, with their senders.
type Arrivals = Vec<(NodeIdentity, Incoming)>;

/// Sends in bursts that fit any queue, and returns everything that arrived.
async fn send_bursts(cluster: &dyn Cluster, recording: &mut Recording) -> Result<Arrivals, String> {
    let (one, _two, to) = pair(cluster);
    reach(&*one, to).await;
    let mut arrivals = Vec::new();
    for burst in 0..BURSTS {
        for number in burst * BURST..(burst + 1) * BURST {
            for lane in Lane::ALL {
                push(&*one, to, numbered(number, lane)).await?;
            }
        }
        arrivals.append(&mut collect(&mut recording.messages, BURST as usize * 3).await);
    }
    arrivals.append(&mut rest(&mut recording.messages).await);
    Ok(arrivals)
}

async fn a_message_arrives_once(cluster: &mut dyn Cluster) -> Verdict {
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*cluster.node(1), recorder)?;
    let mut counts = BTreeMap::new();
    for (_, incoming) in send_bursts(cluster, &mut recording).await? {
        *counts.entry(numbered_parts(&incoming)).or_insert(0) += 1;
    }
    match counts.iter().find(|(_, count)| **count > 1) {
        Some(((number, lane), count)) => {
            Err(format!("message {number} on {lane:?} arrived {count} times").into())
        }
        None => Ok(()),
    }
}

async fn no_message_is_lost_while_the_connection_lasts(cluster: &mut dyn Cluster) -> Verdict {
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*cluster.node(1), recorder)?;
    let arrivals = send_bursts(cluster, &mut recording).await?;
    let arrivals: BTreeSet<_> = arrivals.iter().map(|(_, incoming)| numbered_parts(incoming)).collect();
    let sent = (BURSTS * BURST * 3) as usize;
    ensure(arrivals.len() == sent, || format!("{} of {sent} messages arrived", arrivals.len()))
}

async fn a_call_is_begun_once(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    for mark in 1..=30 {
        // This case does not check the response.
        let _ = call_once(&*one, to, Ask::Echo.message(mark, "").on_lane(Lane::ALL[mark as usize % 3])).await;
    }
    let mut counts = BTreeMap::new();
    // `reach` has made the calls with number 0.
    for (_, call) in rest(&mut answering.begun).await.into_iter().filter(|(_, call)| number(call) > 0) {
        *counts.entry(number(&call)).or_insert(0) += 1;
    }
    match counts.iter().find(|(_, count)| **count > 1) {
        Some((call, count)) => Err(format!("call {call} was handled {count} times").into()),
        None => Ok(()),
    }
}

async fn no_call_is_lost_while_the_connection_lasts(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let mut calls = JoinSet::new();
    for mark in 0..load(cluster, 60) {
        let one = one.clone();
        calls.spawn(async move { call_once(&*one, to, Ask::Echo.message(mark, "")).await });
    }
    while let Some(joined) = calls.join_next().await {
        let ended = joined.during("running a call")?;
        ensure(ended.is_some(), || format!("a call had neither answer nor error after {HANG:?}"))?;
        ensure(matches!(ended, Some(Ok(_))), || format!("a call ended with {ended:?}"))?;
    }
    Ok(())
}

/// Checks the order per sender and lane. Loss and duplicates are tested by clause 4.
fn check_order(arrivals: &Arrivals) -> Verdict {
    let mut last = BTreeMap::new();
    for (from, incoming) in arrivals {
        let (number, lane) = numbered_parts(incoming);
        let before = last.insert((from.node, lane), number).unwrap_or(0);
        ensure(number >= before, || {
            format!("on {lane:?}, {number} of node {} came after {before}", from.node)
        })?;
    }
    Ok(())
}

async fn each_lane_keeps_its_order(cluster: &mut dyn Cluster) -> Verdict {
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*cluster.node(1), recorder)?;
    check_order(&send_bursts(cluster, &mut recording).await?)
}

async fn short_messages_don_t_overtake_long_ones(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    for number in 0..30u64 {
        for lane in Lane::ALL {
            let len = if number % 3 == 0 { one.body_max().min(100_000) } else { 8 };
            let message = Message { body: vec![3; len].into(), ..numbered(number, lane) };
            push(&*one, to, message).await?;
        }
    }
    check_order(&collect(&mut recording.messages, 90).await)
}

async fn each_sender_has_its_own_order(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let three = cluster.node(2);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    reach(&*three, to).await;
    for number in 0..50 {
        for node in [&one, &three] {
            push(&**node, to, numbered(number, Lane::Normal)).await?;
        }
    }
    let mut arrivals = collect(&mut recording.messages, 100).await;
    // Another clause tests the sender's identity.
    arrivals.retain(|(from, _)| [&one, &three].iter().any(|node| *from == *node.local()));
    check_order(&arrivals)
}

async fn messages_of_a_lane_come_one_at_a_time(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::lingering();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    for number in 0..20 {
        push(&*one, to, numbered(number, Lane::Normal)).await?;
    }
    let _ = collect(&mut recording.messages, 20).await;
    let overlaps = recording.overlaps();
    ensure(overlaps == 0, || format!("{overlaps} times the handler was entered while it was busy"))
}

async fn a_later_boot_gets_no_message_of_an_earlier_one(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    let (recorder, mut recording) = Recorder::new();
    register(&*cluster.node(1), recorder)?.forever();
    reach(&*one, to).await;
    push(&*one, to, numbered(0, Lane::Normal)).await?;
    let _ = collect(&mut recording.messages, 1).await;
    for number in 1..200 {
        // Refusals are allowed. Only what the next incarnation receives matters.
        let _ = one.try_send(to, numbered(number, Lane::ALL[number as usize % 3]));
    }
    cluster.crash(1).await;
    cluster.restart(1).await;
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*cluster.node(1), recorder)?;
    let mut reached = [false; 3];
    // Another clause tests whether the new incarnation is reached.
    for _ in 0..ATTEMPTS {
        for lane in Lane::ALL {
            let _ = one.try_send(to, numbered(NEW, lane));
        }
        tokio::time::sleep(PAUSE).await;
        while let Ok((_, incoming)) = recording.messages.try_recv() {
            let (number, lane) = numbered_parts(&incoming);
            ensure(number == NEW, || {
                format!("message {number} for the previous incarnation reached the restarted peer")
            })?;
            reached[lane.index()] = true;
        }
        if reached == [true; 3] {
            break;
        }
    }
    Ok(())
}

async fn a_later_boot_gets_no_call_of_an_earlier_one(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    let (answerer, mut answering) = Answerer::new();
    register(&*cluster.node(1), answerer)?.forever();
    reach(&*one, to).await;
    let mut calls = Vec::new();
    for mark in 1..=20 {
        // Poll the call, so that it starts before the crash.
        let mut call = one.call(to, Ask::Stick.message(mark, ""));
        let _ = poll_once(&mut call).await;
        calls.push(call);
    }
    let _ = collect(&mut answering.begun, 5).await;
    cluster.crash(1).await;
    cluster.restart(1).await;
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*cluster.node(1), answerer)?;
    reach(&*one, to).await;
    for (_, call) in rest(&mut answering.begun).await {
        ensure(call.protocol == PROTOCOL && number(&call) == 0, || {
            format!("call {} for the previous incarnation reached the restarted peer", number(&call))
        })?;
    }
    Ok(())
}

/// The messages per lane to send before waiting for the receiver.
const BURST: u64 = 25;
const BURSTS: u64 = 4;
/// Marks the messages for a new incarnation.
const NEW: u64 = 1 << 20;
/// How often to send to a restarted peer, until each lane has reached it.
const ATTEMPTS: usize = 1000;
