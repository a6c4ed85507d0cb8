//! Clauses 7 and 20: bounded queues and lane priority.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use tokio::time::Instant;

use super::bandwidth::allowance;
use super::case::{Case, Stop, Verdict, cases, ensure};
use super::cluster::{Cluster, HANG};
use super::handlers::{Ask, Holder, Recorder, numbered, numbered_parts, register};
use super::steps::{Refused, collect, fill, pair, poll_once, reach, rest};
use crate::error::Reason;
use crate::{CallError, Lane, Message, SendError, Transport};

pub(super) fn cases() -> Vec<Case> {
    cases![
        7 every_queue_is_bounded_in_bytes,
        7 no_queue_is_bounded_by_count_alone,
        7 every_queue_is_bounded_in_messages,
        7 a_full_queue_hands_the_message_back,
        7 a_full_queue_takes_messages_again,
        7 a_queue_full_on_one_lane_leaves_room_on_others,
        7 a_queue_full_to_one_peer_leaves_room_to_others,
        7 a_call_into_a_full_queue_is_refused,
        20 control_passes_what_waits_on_other_lanes,
        20 normal_passes_what_waits_on_bulk,
        20 long_bulk_does_not_hold_control_up,
    ]
}

/// Fills the queue of a lane.
fn fill_lane(
    one: &Arc<dyn Transport>,
    to: NodeId,
    lane: Lane,
    body: Bytes,
    most: usize,
) -> Result<Refused, Stop> {
    let make = move |number: usize| Message { body: body.clone().into(), ..numbered(number as u64, lane) };
    fill(one, to, make, most)
}

/// A body large enough for a few dozen messages to fill a queue.
fn long_body(one: &Arc<dyn Transport>) -> Bytes {
    Bytes::from(vec![5; one.body_max().min(256 << 10)])
}

async fn every_queue_is_bounded_in_bytes(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (holder, _hold) = Holder::new();
    let _registered = register(&*two, holder)?;
    for lane in Lane::ALL {
        let Refused { error, .. } = fill_lane(&one, to, lane, long_body(&one), MESSAGES_MAX)?;
        ensure(matches!(error, SendError::Full(_)), || format!("expected Full, got: {error}"))?;
    }
    Ok(())
}

/// A queue that is full of the largest bodies shows a byte limit in one of two ways: it still accepts a tiny
/// message, or it accepted far fewer messages than a queue of small ones.
async fn no_queue_is_bounded_by_count_alone(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let three = cluster.node(2);
    let (first, _first) = Holder::new();
    let (second, _second) = Holder::new();
    let _registered = (register(&*two, first)?, register(&*three, second)?);
    // An odd length leaves some room under a round limit.
    let large = Bytes::from(vec![5; one.body_max().clamp(64 << 10, 4 << 20) - 4099]);
    let len = large.len();
    let most = QUEUE_BYTES_MAX / large.len() + 1;
    for lane in Lane::ALL {
        let Refused { accepted, .. } = fill_lane(&one, to, lane, large.clone(), most)?;
        if accepted * len <= QUEUE_BYTES_HARMLESS || one.try_send(to, numbered(0, lane)).is_ok() {
            continue;
        }
        let Refused { accepted: accepted_small, .. } =
            fill_lane(&one, three.local().node, lane, large.slice(..16 << 10), 10 * MESSAGES_MAX)?;
        ensure(accepted_small >= 2 * accepted, || {
            format!(
                "the {lane:?} queue accepted {accepted} bodies of {len} bytes and {accepted_small} of 16 KiB; \
                 limit its bytes"
            )
        })?;
    }
    Ok(())
}

async fn every_queue_is_bounded_in_messages(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (holder, _hold) = Holder::new();
    let _registered = register(&*two, holder)?;
    // One-byte messages take memory too.
    let Refused { error, .. } =
        fill_lane(&one, to, Lane::Normal, Bytes::from_static(b"x"), 10 * MESSAGES_MAX)?;
    ensure(matches!(error, SendError::Full(_)), || format!("expected Full, got: {error}"))
}

async fn a_full_queue_hands_the_message_back(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (holder, _hold) = Holder::new();
    let _registered = register(&*two, holder)?;
    for lane in Lane::ALL {
        let Refused { message, error, .. } = fill_lane(&one, to, lane, long_body(&one), MESSAGES_MAX)?;
        ensure(error.into_message() == message, || {
            "the error does not contain the original message".to_owned()
        })?;
    }
    Ok(())
}

async fn a_full_queue_takes_messages_again(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (holder, hold) = Holder::new();
    let _registered = register(&*two, holder)?;
    fill_lane(&one, to, Lane::Normal, long_body(&one), MESSAGES_MAX)?;
    drop(hold);
    // The queue has room once its first message has left.
    let pause = Duration::from_millis(2) + allowance(long_body(&one).len()) / DRAIN_TRIES;
    for _ in 0..DRAIN_TRIES {
        tokio::time::sleep(pause).await;
        if one.try_send(to, numbered(0, Lane::Normal)).is_ok() {
            return Ok(());
        }
    }
    Err("a queue that was full once stays full".into())
}

async fn a_queue_full_on_one_lane_leaves_room_on_others(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (holder, _hold) = Holder::new();
    let _registered = register(&*two, holder)?;
    for (at, lane) in [Lane::Bulk, Lane::Normal, Lane::Control].into_iter().enumerate() {
        let Refused { accepted, .. } = fill_lane(&one, to, lane, long_body(&one), MESSAGES_MAX)?;
        ensure(accepted > 0, || format!("{lane:?} was full after {at} other lanes were filled"))?;
    }
    Ok(())
}

async fn a_queue_full_to_one_peer_leaves_room_to_others(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (holder, _hold) = Holder::new();
    let _registered = register(&*two, holder)?;
    let other = cluster.node(2).local().node;
    for lane in Lane::ALL {
        fill_lane(&one, to, lane, long_body(&one), MESSAGES_MAX)?;
        let sent = one.try_send(other, numbered(0, lane));
        ensure(sent.is_ok(), || format!("the queue of {lane:?} to another peer refused: {sent:?}"))?;
    }
    Ok(())
}

async fn a_call_into_a_full_queue_is_refused(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (holder, hold) = Holder::new();
    let _registered = register(&*two, holder)?;
    fill_lane(&one, to, Lane::Normal, long_body(&one), MESSAGES_MAX)?;
    drop(hold);
    let message = Message { body: long_body(&one).into(), ..Ask::Echo.message(0, "") };
    let mut call = one.call(to, message);
    // If the queue has room by now, the call is queued or already answered. Both are allowed.
    match poll_once(&mut call).await {
        None | Some(Ok(_) | Err(CallError::NotSent(Reason::Full) | CallError::Remote(_))) => Ok(()),
        Some(other) => Err(format!("the call ended with {other:?}").into()),
    }
}

/// A body of 8 KiB.
fn short_body(cluster: &dyn Cluster) -> Bytes {
    Bytes::from(vec![1; cluster.node(0).body_max().min(8192)])
}

/// Queues low-priority messages, then a high-priority one, and checks that it does not arrive last. Repeats
/// because a fast receiver may empty the queues first.
async fn overtakes(
    cluster: &dyn Cluster,
    slow_lanes: &[Lane],
    urgent: Lane,
    body: Bytes,
    count: u64,
) -> Verdict {
    if !cluster.lanes_apart() {
        return Err(Stop::NotApplicable("Cluster::lanes_apart is false".to_owned()));
    }
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    let mut late = 0;
    let began = Instant::now();
    // On a busy machine, the woken receiver can preempt the sender many times in a row.
    for round in 0..10 * ROUNDS {
        if round >= ROUNDS && began.elapsed() >= HANG {
            break;
        }
        let mut sent = 0;
        for number in 0..count {
            for lane in slow_lanes {
                let message = Message { body: body.clone().into(), ..numbered(number, *lane) };
                sent += usize::from(one.try_send(to, message).is_ok());
            }
        }
        let mark = count + round;
        // Use the same length as the others, or a link that batches short messages would hide the reordering.
        let message = Message { body: body.clone().into(), ..numbered(mark, urgent) };
        if one.try_send(to, message).is_err() {
            // Queue capacity is tested by clause 7.
            return Ok(());
        }
        let arrived = collect(&mut recording.messages, sent + 1).await;
        let place = arrived.iter().position(|(_, incoming)| numbered_parts(incoming) == (mark, urgent));
        match place {
            Some(place) if place + 1 < arrived.len() => return Ok(()),
            Some(_) => late += 1,
            // It was lost.
            None => {}
        }
        let _ = rest(&mut recording.messages).await;
    }
    ensure(late == 0, || format!("{urgent:?} came last behind {count} messages each of {slow_lanes:?}"))
}

async fn control_passes_what_waits_on_other_lanes(cluster: &mut dyn Cluster) -> Verdict {
    overtakes(cluster, &[Lane::Normal, Lane::Bulk], Lane::Control, short_body(cluster), 60).await
}

async fn normal_passes_what_waits_on_bulk(cluster: &mut dyn Cluster) -> Verdict {
    overtakes(cluster, &[Lane::Bulk], Lane::Normal, short_body(cluster), 60).await
}

async fn long_bulk_does_not_hold_control_up(cluster: &mut dyn Cluster) -> Verdict {
    let max = cluster.node(0).body_max().min(1 << 20) / 2;
    overtakes(cluster, &[Lane::Bulk], Lane::Control, Bytes::from(vec![1; max]), 3).await
}

/// The most messages to offer to one queue. At 256 KiB each, they are 10 GB.
const MESSAGES_MAX: usize = 40_000;
/// A queue that accepts more has no useful byte limit.
const QUEUE_BYTES_MAX: usize = 1 << 30;
/// A queue that stops below this needs no separate byte limit.
const QUEUE_BYTES_HARMLESS: usize = 16 << 20;
/// How often to offer a message to a queue that was full.
const DRAIN_TRIES: u32 = 2000;
/// The minimum number of times that a control message is sent behind others.
const ROUNDS: u64 = 6;
