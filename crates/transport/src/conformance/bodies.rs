//! Clauses 3 and 8: bytes arrive as they were sent, up to the limit.

use bytes::Bytes;

use super::case::{Case, During, Stop, Verdict, cases, ensure};
use super::cluster::Cluster;
use super::handlers::{Answerer, Ask, OTHER, PROTOCOL, Recorder, number, pattern, register};
use super::steps::{answer, answered, arrive, begin, call, collect, pair, poll_once, reach, rest};
use crate::transport::BODY_MAX_LEAST;
use crate::{Body, CallError, Lane, Message, SendError, Transport};

pub(super) fn cases() -> Vec<Case> {
    cases![
        3 bodies_of_messages_arrive_whole,
        3 bodies_of_calls_arrive_whole,
        3 answers_of_every_length_arrive_whole,
        3 channels_and_lanes_of_messages_arrive,
        3 channels_and_lanes_of_calls_arrive,
        3 a_message_reaches_no_other_node,
        3 a_message_reaches_no_other_protocol,
        8 the_limit_is_at_least_a_mebibyte,
        8 a_body_of_the_limit_is_carried,
        8 an_oversized_message_is_handed_back,
        8 an_oversized_call_is_refused,
        8 an_oversized_message_harms_no_other,
        8 an_oversized_answer_harms_only_its_call,
    ]
}

/// Patterned bodies of boundary lengths, in one chunk and in several.
fn bodies(max: usize) -> Vec<Body> {
    let lens = [0, 1, 2, 31, 32, 33, 255, 256, 4095, 4096, 4097, 65_535, 65_536, 65_537, 300_000];
    let mut bodies: Vec<Body> =
        lens.into_iter().filter(|len| *len <= max).map(|len| pattern(len).into()).collect();
    let slice = Bytes::from(pattern(9000));
    bodies
        .push(Body::with_slices(pattern(7), [slice.clone(), Bytes::new(), slice.slice(..1), slice.clone()]));
    bodies.push(Body::with_slices(Bytes::new(), (0..100).map(|at| slice.slice(at * 10..at * 10 + at))));
    bodies.retain(|body| body.len() <= max);
    bodies
}

async fn bodies_of_messages_arrive_whole(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    for (index, body) in bodies(one.body_max()).into_iter().enumerate() {
        for lane in Lane::ALL {
            let mark = (index * 4 + lane.index()) as u64;
            let message = Ask::Echo.message(mark, body.clone()).on_lane(lane);
            let (_, incoming) =
                arrive(&*one, to, message, &mut recording, |incoming| number(incoming) == mark).await?;
            ensure(body.to_bytes() == incoming.body, || format!("{body:?} was altered in transit"))?;
        }
    }
    Ok(())
}

async fn bodies_of_calls_arrive_whole(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    for (index, body) in bodies(one.body_max()).into_iter().enumerate() {
        for lane in Lane::ALL {
            let mark = (index * 4 + lane.index()) as u64;
            answered(&*one, to, Ask::Echo.message(mark, body.clone()).on_lane(lane)).await?;
            while let Ok((_, call)) = answering.begun.try_recv() {
                if number(&call) == mark {
                    ensure(call.body == body.to_bytes(), || format!("{body:?} was altered in transit"))?;
                }
            }
        }
    }
    Ok(())
}

async fn answers_of_every_length_arrive_whole(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    for len in [0, 1, 31, 32, 33, 4095, 4096, 4097, 65_535, 65_536, 65_537, 300_000] {
        for lane in Lane::ALL {
            if len > one.body_max() {
                continue;
            }
            let answer = answered(&*one, to, Ask::Sized.message(len as u64, "").on_lane(lane)).await;
            let answer = answer.map_err(|error| format!("asking for a response of {len} bytes: {error}"))?;
            ensure(answer == pattern(len), || format!("a response of {len} bytes was altered in transit"))?;
        }
    }
    Ok(())
}

/// Every channel number must be preserved, including those that the kit does not use. None of these asks a
/// handler to panic.
const CHANNELS: [u64; 6] = [0, 1, 0x1234, 0xffff_ffff, 0x1_0000_0000, u64::MAX];

async fn channels_and_lanes_of_messages_arrive(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    for (index, channel) in CHANNELS.into_iter().enumerate() {
        for lane in Lane::ALL {
            // The length identifies the message.
            let len = index * 4 + lane.index();
            let message = Message::new(PROTOCOL, pattern(len)).on_channel(channel).on_lane(lane);
            let (_, incoming) =
                arrive(&*one, to, message, &mut recording, |incoming| incoming.body.len() == len).await?;
            check_labels(&incoming, channel, lane)?;
        }
    }
    Ok(())
}

async fn channels_and_lanes_of_calls_arrive(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    for (index, channel) in CHANNELS.into_iter().enumerate() {
        // The lowest byte asks the handler for an echo.
        let channel = channel & !0xff;
        for lane in Lane::ALL {
            let len = index * 4 + lane.index();
            let message = Message::new(PROTOCOL, pattern(len)).on_channel(channel).on_lane(lane);
            answered(&*one, to, message).await?;
            while let Ok((_, call)) = answering.begun.try_recv() {
                if call.body.len() == len {
                    check_labels(&call, channel, lane)?;
                }
            }
        }
    }
    Ok(())
}

/// Checks the protocol, channel and lane with which a message has arrived.
fn check_labels(incoming: &crate::Incoming, channel: u64, lane: Lane) -> Verdict {
    ensure(incoming.protocol == PROTOCOL, || {
        format!("the message was delivered to protocol {}", incoming.protocol)
    })?;
    ensure(incoming.channel == channel, || format!("channel {channel} arrived as {}", incoming.channel))?;
    ensure(incoming.lane == lane, || format!("{lane:?} arrived as {:?}", incoming.lane))
}

async fn a_message_reaches_no_other_node(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let three = cluster.node(2);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    let (recorder, mut elsewhere) = Recorder::new();
    let _elsewhere = register(&*three, recorder)?;
    let (recorder, mut back) = Recorder::new();
    let _back = register(&*one, recorder)?;
    reach(&*one, three.local().node).await;
    for mark in 0..20 {
        arrive(&*one, to, Ask::Echo.message(mark, ""), &mut recording, |found| number(found) == mark).await?;
    }
    for (name, wrong) in [("a third node", &mut elsewhere), ("its sender", &mut back)] {
        let misdelivered = rest(&mut wrong.messages).await.len();
        ensure(misdelivered == 0, || format!("{misdelivered} messages were misdelivered to {name}"))?;
    }
    Ok(())
}

async fn a_message_reaches_no_other_protocol(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut first) = Recorder::new();
    let _first = register(&*two, recorder)?;
    let (recorder, mut second) = Recorder::new();
    let _second =
        two.register(OTHER, std::sync::Arc::new(recorder)).during("registering a second protocol")?;
    for mark in 0..20 {
        let mut message = Ask::Echo.message(mark, "");
        let recording = if mark % 2 == 0 { &mut first } else { &mut second };
        message.protocol = if mark % 2 == 0 { PROTOCOL } else { OTHER };
        arrive(&*one, to, message, recording, |incoming| number(incoming) == mark).await?;
    }
    for (mark, recording) in [(0, &mut first), (1, &mut second)] {
        for (_, incoming) in rest(&mut recording.messages).await {
            ensure(number(&incoming) % 2 == mark, || {
                format!("the message was delivered to protocol {} instead", incoming.protocol)
            })?;
        }
    }
    Ok(())
}

async fn the_limit_is_at_least_a_mebibyte(cluster: &mut dyn Cluster) -> Verdict {
    let max = cluster.node(0).body_max();
    ensure(max >= BODY_MAX_LEAST, || format!("body_max is {max} bytes, expected at least 1 MiB"))
}

async fn a_body_of_the_limit_is_carried(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let max = one.body_max().min(BODY_BYTES_MAX);
    match answer(&*one, to, Ask::Echo.message(1, vec![7; max]).on_lane(Lane::Bulk)).await? {
        Ok(answer) => ensure(answer.len() == max, || format!("{} of {max} bytes arrived", answer.len())),
        Err(error) => Err(format!("{max} bytes were refused: {error}").into()),
    }
}

/// A body over the limit, and the limit.
fn oversized(one: &dyn Transport) -> Result<(Body, usize), Stop> {
    let max = one.body_max();
    if max >= OVERSIZED_MAX {
        return Err(Stop::NotApplicable(format!(
            "body_max of {max} bytes is too high to test an oversized request"
        )));
    }
    Ok((vec![1; max + 1].into(), max))
}

/// The breach of a transport that has carried a body over its limit.
fn oversized_accepted(what: &str, one: &dyn Transport) -> Stop {
    let max = one.body_max();
    let mut breach = format!("{what} over the limit of {max} bytes was accepted");
    if max == BODY_MAX_LEAST && one.wrapped().is_none() {
        breach.push_str("; that limit is the default, so implement `body_max`, or `wrapped` in a wrapper");
    }
    breach.into()
}

async fn an_oversized_message_is_handed_back(cluster: &mut dyn Cluster) -> Verdict {
    let (one, _two, to) = pair(cluster);
    let (body, max) = oversized(&*one)?;
    for lane in Lane::ALL {
        let message = Ask::Echo.message(1, body.clone()).on_lane(lane);
        match one.try_send(to, message.clone()) {
            Err(SendError::TooLarge { message: back, max: reported })
                if back == message && reported == max => {}
            Err(error) => {
                return Err(format!("expected TooLarge with the original message, got: {error}").into());
            }
            Ok(()) => return Err(oversized_accepted("a message", &*one)),
        }
    }
    Ok(())
}

async fn an_oversized_call_is_refused(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let (body, max) = oversized(&*one)?;
    let ended = call(&*one, to, Ask::Echo.message(1, body)).await;
    if let Some(Ok(_)) = ended {
        return Err(oversized_accepted("a request", &*one));
    }
    let expected = Err(CallError::TooLarge { len: max + 1, max });
    ensure(ended.as_ref() == Some(&expected), || format!("expected TooLarge, got {ended:?}"))?;
    reach(&*one, to).await;
    while let Ok((_, call)) = answering.begun.try_recv() {
        ensure(number(&call) != 1, || "the handler ran for an oversized request".to_owned())?;
    }
    Ok(())
}

async fn an_oversized_message_harms_no_other(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    let (body, _) = oversized(&*one)?;
    // Send three times, so that a single loss is not mistaken for a failure.
    let mut arrived = 0;
    for round in 0..3u64 {
        let send = |mark: u64, body: Body| one.try_send(to, Ask::Echo.message(round * 2 + mark, body));
        send(0, "before".into()).during("sending before")?;
        // Another case checks that this is refused.
        let _ = send(0, body.clone());
        send(1, "after".into()).during("sending after")?;
        let mut received = collect(&mut recording.messages, 2).await;
        received.append(&mut rest(&mut recording.messages).await);
        arrived += usize::from(received.iter().any(|(_, incoming)| number(incoming) == round * 2 + 1));
    }
    ensure(arrived > 0, || "messages after an oversized one were lost".to_owned())
}

async fn an_oversized_answer_harms_only_its_call(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let (body, max) = oversized(&*one)?;
    // The length travels as the number of the request, which has 24 bits.
    if max + 1 >= 1 << 24 {
        return Err(Stop::NotApplicable(format!(
            "body_max of {max} bytes is too high to test an oversized response"
        )));
    }
    let oversized = || Ask::Sized.message(body.len() as u64, "");
    match call(&*one, to, oversized()).await {
        Some(Err(_)) => {}
        Some(Ok(_)) => return Err(oversized_accepted("a response", &*one)),
        None => return Err("a call whose response is over the limit did not end".into()),
    }
    let mut in_flight = begin(&*one, to, Ask::Stick.message(2, ""), &mut answering.begun).await?;
    let _ = call(&*one, to, oversized()).await;
    let harmed = poll_once(&mut in_flight).await;
    ensure(harmed.is_none(), || format!("an unrelated call ended: {harmed:?}"))?;
    drop(in_flight);
    answered(&*one, to, Ask::Echo.message(3, "after")).await?;
    Ok(())
}

/// The longest body to send, which keeps the kit fast.
const BODY_BYTES_MAX: usize = 4 << 20;
/// No oversized body is built for a limit above this.
const OVERSIZED_MAX: usize = 64 << 20;
