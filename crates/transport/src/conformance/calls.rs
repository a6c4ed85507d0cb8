//! Clauses 9, 12 and 13: responses and deadlines.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::case::{Case, During, Verdict, cases, ensure};
use super::cluster::{Cluster, HANG};
use super::handlers::{Answerer, Ask, PROTOCOL, Recorder, number, register};
use super::steps::{answered, arrive, begin, call, load, pair, reach, rest};
use crate::{CallError, Lane, Message};

pub(super) fn cases() -> Vec<Case> {
    cases![
        9 answers_belong_to_their_requests,
        9 a_slow_call_holds_up_no_other,
        9 answers_come_in_the_order_of_being_ready,
        9 calls_go_both_ways_at_once,
        12 a_deadline_ends_a_call,
        12 a_deadline_ends_a_call_to_an_absent_peer,
        12 a_call_is_not_ended_before_its_deadline,
        12 the_longest_deadline_is_no_deadline,
        12 a_deadline_of_zero_sends_nothing,
        13 the_handler_of_a_call_is_told_what_remains,
        13 the_handler_of_a_message_is_told_what_remains,
        13 no_deadline_is_told_as_none,
    ]
}

/// Encodes a call number with a check value.
fn encode_mark(mark: u64) -> Vec<u8> {
    [mark.to_le_bytes(), (!mark).to_le_bytes()].concat()
}

/// Decodes the call number. Returns `None` for corruption, which clause 3 tests.
fn decode_mark(answer: &[u8]) -> Option<u64> {
    let (mark, check) = answer.split_at_checked(8)?;
    let mark = u64::from_le_bytes(mark.try_into().ok()?);
    (u64::from_le_bytes(check.try_into().ok()?) == !mark).then_some(mark)
}

/// Checks that a call has not received the response to another call.
fn check_answer(mark: u64, answer: &[u8]) -> Verdict {
    let found = decode_mark(answer);
    ensure(found.is_none_or(|found| found == mark), || format!("call {mark} got the answer of {found:?}"))
}

async fn answers_belong_to_their_requests(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let mut calls = JoinSet::new();
    for mark in 0..load(cluster, 200) {
        let one = one.clone();
        calls.spawn(async move {
            let message = Ask::Echo.message(mark, encode_mark(mark)).on_lane(Lane::ALL[mark as usize % 3]);
            (mark, answered(&*one, to, message).await)
        });
    }
    while let Some(joined) = calls.join_next().await {
        let (mark, answer) = joined.during("running a call")?;
        check_answer(mark, &answer?)?;
    }
    Ok(())
}

async fn a_slow_call_holds_up_no_other(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let slow = begin(&*one, to, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    tokio::select! {
        biased;
        answer = answered(&*one, to, Ask::Echo.message(2, "quick")) => answer.map(drop).map_err(Into::into),
        ended = slow => Err(format!("the slow call ended: {ended:?}").into()),
    }
}

async fn answers_come_in_the_order_of_being_ready(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let mut first = begin(&*one, to, Ask::Wait.message(1, encode_mark(1)), &mut answering.begun).await?;
    for mark in 2..10 {
        let second = tokio::select! {
            biased;
            ended = &mut first => return Err(format!("the waiting call ended: {ended:?}").into()),
            second = answered(&*one, to, Ask::Echo.message(mark, encode_mark(mark))) => second?,
        };
        ensure(decode_mark(&second).is_none_or(|found| found == mark), || {
            "answers were mixed up".to_owned()
        })?;
    }
    // Add several permits, because a duplicated call takes two.
    answering.gate.add_permits(10);
    match tokio::time::timeout(HANG, first).await {
        Ok(Ok(answer)) => {
            ensure(decode_mark(&answer).is_none_or(|found| found == 1), || "answers were mixed up".into())
        }
        other => Err(format!("the call that waited got {other:?}").into()),
    }
}

async fn calls_go_both_ways_at_once(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, _) = pair(cluster);
    let mut registered = Vec::new();
    for node in [&one, &two] {
        registered.push(register(&**node, Answerer::new().0)?);
    }
    let mut calls = JoinSet::new();
    for mark in 0..load(cluster, 100) {
        let (node, to) = if mark % 2 == 0 { (&one, &two) } else { (&two, &one) };
        let node = node.clone();
        let to = to.local().node;
        calls.spawn(
            async move { (mark, answered(&*node, to, Ask::Echo.message(mark, encode_mark(mark))).await) },
        );
    }
    while let Some(joined) = calls.join_next().await {
        let (mark, answer) = joined.during("running a call")?;
        check_answer(mark, &answer?)?;
    }
    Ok(())
}

async fn a_deadline_ends_a_call(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    for lane in Lane::ALL {
        let began = Instant::now();
        let ended = call(&*one, to, Ask::Stick.message(1, "").on_lane(lane).within(SHORT)).await;
        let took = began.elapsed();
        ensure(matches!(ended, Some(Err(CallError::DeadlineExceeded { .. }))), || {
            format!("the call returned {ended:?}")
        })?;
        ensure(took >= SHORT, || format!("the call ended after {took:?}"))?;
        ensure(took < SHORT + TOLERANCE, || format!("the call ended only after {took:?}"))?;
    }
    Ok(())
}

async fn a_deadline_ends_a_call_to_an_absent_peer(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    reach(&*one, to).await;
    cluster.crash(1).await;
    for _ in 0..3 {
        let began = Instant::now();
        let ended = call(&*one, to, Ask::Echo.message(1, "").within(SHORT)).await;
        let took = began.elapsed();
        ensure(ended.is_some() && took < SHORT + TOLERANCE, || {
            format!("the call was still pending after {took:?}")
        })?;
    }
    Ok(())
}

async fn a_call_is_not_ended_before_its_deadline(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let mut call =
        begin(&*one, to, Ask::Wait.message(1, "").within(Duration::from_secs(600)), &mut answering.begun)
            .await?;
    tokio::select! {
        ended = &mut call => return Err(format!("the call ended long before its deadline: {ended:?}").into()),
        () = tokio::time::sleep(SHORT) => {}
    }
    answering.gate.add_permits(10);
    let ended = tokio::time::timeout(HANG, call).await;
    ensure(matches!(ended, Ok(Ok(_))), || format!("the call ended with {ended:?}"))
}

async fn the_longest_deadline_is_no_deadline(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    for longest in [Duration::MAX, Duration::from_secs(u64::from(u32::MAX)), Duration::from_secs(1 << 40)] {
        let ended = call(&*one, to, Ask::Echo.message(1, "").within(longest)).await;
        let early = matches!(ended, Some(Err(CallError::DeadlineExceeded { .. })));
        ensure(!early, || format!("a deadline of {longest:?} expired immediately"))?;
    }
    Ok(())
}

async fn a_deadline_of_zero_sends_nothing(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let ended = call(&*one, to, Ask::Echo.message(1, "").within(Duration::ZERO)).await;
    let expected = Some(Err(CallError::DeadlineExceeded { sent: false }));
    ensure(ended == expected, || format!("the call returned {ended:?}"))?;
    answered(&*one, to, Ask::Echo.message(2, "after")).await?;
    for (_, call) in rest(&mut answering.begun).await {
        ensure(number(&call) != 1, || "the handler ran despite a zero deadline".to_owned())?;
    }
    Ok(())
}

/// Checks that the handler's deadline is close to the caller's and, rounded to milliseconds, not longer.
fn check_deadline_passed_on(set: Duration, seen: Option<Duration>) -> Verdict {
    let most = Duration::from_millis(u64::try_from(set.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX));
    let Some(seen) = seen else {
        return Err(format!("{set:?} was set, but the handler saw no deadline").into());
    };
    ensure(seen <= most, || format!("{set:?} was set, but the handler saw {seen:?}"))?;
    ensure(seen + TOLERANCE > set, || format!("{set:?} was set, but the handler saw only {seen:?}"))
}

/// A deadline that is no whole number of milliseconds, and longer ones.
const DEADLINES: [Duration; 3] =
    [Duration::from_micros(5_000_300), Duration::from_secs(10), Duration::from_secs(3600)];

async fn the_handler_of_a_call_is_told_what_remains(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    for (mark, set) in DEADLINES.into_iter().enumerate() {
        answered(&*one, to, Ask::Echo.message(mark as u64, "").within(set)).await?;
        while let Ok((_, call)) = answering.begun.try_recv() {
            if number(&call) == mark as u64 {
                check_deadline_passed_on(set, call.deadline)?;
            }
        }
    }
    Ok(())
}

async fn the_handler_of_a_message_is_told_what_remains(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    for (mark, set) in DEADLINES.into_iter().enumerate() {
        let message = Ask::Echo.message(mark as u64, "").within(set);
        let found = arrive(&*one, to, message, &mut recording, |incoming| number(incoming) == mark as u64);
        check_deadline_passed_on(set, found.await?.1.deadline)?;
    }
    Ok(())
}

async fn no_deadline_is_told_as_none(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    answered(&*one, to, Message::new(PROTOCOL, "")).await?;
    while let Ok((_, call)) = answering.begun.try_recv() {
        ensure(call.deadline.is_none(), || {
            format!("no deadline was set, but the handler saw {:?}", call.deadline)
        })?;
    }
    Ok(())
}

/// A deadline that a case waits out.
const SHORT: Duration = Duration::from_millis(40);
/// How late a loaded machine may be.
const TOLERANCE: Duration = Duration::from_secs(4);
