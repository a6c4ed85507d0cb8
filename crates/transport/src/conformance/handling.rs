//! Clauses 10, 11, 16 and 19: statuses, registration and overload.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;

use super::case::{Case, During, Stop, Verdict, cases, ensure};
use super::cluster::Cluster;
use super::handlers::{
    Answerer, Ask, OTHER, PROTOCOL, REASON, Recorder, UNREGISTERED, long_text, number, register,
};
use super::steps::{answer, answered, arrive, begin, call, collect, pair, poll_once, push, reach, rest};
use crate::error::RegisterError;
use crate::{CallError, Incoming, Message, StatusCode};

pub(super) fn cases() -> Vec<Case> {
    cases![
        10 every_code_of_a_status_arrives,
        10 the_text_of_a_status_arrives_whole,
        10 a_panic_fails_its_own_call,
        10 a_panic_harms_no_other_call,
        10 a_panic_over_a_message_harms_no_other,
        11 a_call_without_a_handler_is_unsupported,
        11 a_message_without_a_handler_is_dropped,
        11 a_call_without_a_handler_harms_no_other,
        16 a_second_handler_is_refused,
        16 a_refused_handler_leaves_the_first_in_place,
        16 a_dropped_registration_ends_its_handler,
        16 a_dropped_registration_makes_room,
        16 handlers_of_several_nodes_are_independent,
        19 an_overload_is_refused_as_such,
        19 an_overload_spares_other_protocols,
        19 an_overload_ends_with_the_calls_under_way,
    ]
}

async fn every_code_of_a_status_arrives(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    for (ask, code) in Ask::STATUSES {
        match answer(&*one, to, ask.message(1, "")).await? {
            Err(CallError::Remote(status)) if status.code() == code => {}
            other => return Err(format!("{code} arrived as {other:?}").into()),
        }
    }
    Ok(())
}

async fn the_text_of_a_status_arrives_whole(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    for (ask, text) in [(Ask::Rejected, REASON.to_owned()), (Ask::LongText, long_text())] {
        match answer(&*one, to, ask.message(1, "")).await? {
            Err(CallError::Remote(status)) if status.text() == text => {}
            other => return Err(format!("{text:?} arrived as {other:?}").into()),
        }
    }
    Ok(())
}

async fn a_panic_fails_its_own_call(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, _answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    match call(&*one, to, Ask::Panic.message(1, "")).await {
        Some(Err(CallError::Remote(status))) if status.code() == StatusCode::Failed => Ok(()),
        other => Err(format!("unexpected result: {other:?}").into()),
    }
}

async fn a_panic_harms_no_other_call(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let mut in_flight = begin(&*one, to, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    let _ = call(&*one, to, Ask::Panic.message(2, "")).await;
    let ended = poll_once(&mut in_flight).await;
    ensure(ended.is_none(), || format!("an unrelated call ended with {ended:?}"))?;
    drop(in_flight);
    answered(&*one, to, Ask::Echo.message(3, "")).await?;
    Ok(())
}

async fn a_panic_over_a_message_harms_no_other(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    for mark in 0..5 {
        push(&*one, to, Ask::Panic.message(mark, "")).await?;
        arrive(&*one, to, Ask::Echo.message(mark, ""), &mut recording, |found| number(found) == mark).await?;
    }
    Ok(())
}

async fn a_call_without_a_handler_is_unsupported(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    // A handler that only accepts one-way messages gives the same status.
    let (recorder, _recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    for protocol in [UNREGISTERED, PROTOCOL] {
        match call(&*one, to, Message::new(protocol, "")).await {
            Some(Err(CallError::Remote(status))) if status.code() == StatusCode::Unsupported => {}
            other => return Err(format!("unexpected result: {other:?}").into()),
        }
    }
    Ok(())
}

async fn a_message_without_a_handler_is_dropped(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (recorder, mut recording) = Recorder::new();
    let _registered = register(&*two, recorder)?;
    reach(&*one, to).await;
    for _ in 0..5 {
        push(&*one, to, Message { protocol: UNREGISTERED, ..Ask::Echo.message(1, "") }).await?;
    }
    let misdelivered = AtomicBool::new(false);
    let is_second = |incoming: &Incoming| {
        misdelivered.fetch_or(number(incoming) == 1, Ordering::SeqCst);
        number(incoming) == 2
    };
    arrive(&*one, to, Ask::Echo.message(2, ""), &mut recording, is_second).await?;
    let later = rest(&mut recording.messages).await.iter().any(|(_, incoming)| number(incoming) == 1);
    let misdelivered = later || misdelivered.load(Ordering::SeqCst);
    ensure(!misdelivered, || "the message reached the handler of another protocol".to_owned())
}

async fn a_call_without_a_handler_harms_no_other(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    let mut in_flight = begin(&*one, to, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    let _ = tokio::time::timeout(SHORT, one.call(to, Message::new(UNREGISTERED, ""))).await;
    let ended = poll_once(&mut in_flight).await;
    ensure(ended.is_none(), || format!("an unrelated call ended with {ended:?}"))?;
    drop(in_flight);
    answered(&*one, to, Ask::Echo.message(2, "")).await?;
    Ok(())
}

async fn a_second_handler_is_refused(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let _registered = register(&*one, Recorder::new().0)?;
    match one.register(PROTOCOL, Arc::new(Recorder::new().0)) {
        Err(RegisterError::Taken(PROTOCOL)) => Ok(()),
        other => Err(format!("unexpected result: {other:?}").into()),
    }
}

async fn a_refused_handler_leaves_the_first_in_place(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    drop(two.register(PROTOCOL, Arc::new(Recorder::new().0)));
    reach(&*one, to).await;
    let _ = call(&*one, to, Ask::Echo.message(1, "")).await;
    let was_called = rest(&mut answering.begun).await.iter().any(|(_, call)| number(call) == 1);
    ensure(was_called, || "the first handler no longer receives calls".to_owned())
}

async fn a_dropped_registration_ends_its_handler(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    drop(registered);
    let _ = tokio::time::timeout(SHORT, one.call(to, Ask::Echo.message(1, ""))).await;
    for (_, call) in rest(&mut answering.begun).await {
        ensure(number(&call) != 1, || "an unregistered handler received a call".to_owned())?;
    }
    Ok(())
}

async fn a_dropped_registration_makes_room(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    for mark in 1..4 {
        let (answerer, mut answering) = Answerer::new();
        let registered = register(&*two, answerer)?;
        answered(&*one, to, Ask::Echo.message(mark, "")).await?;
        let was_called = collect(&mut answering.begun, 1).await.iter().any(|(_, call)| number(call) == mark);
        ensure(was_called, || "the new handler receives no calls".to_owned())?;
        drop(registered);
    }
    Ok(())
}

async fn handlers_of_several_nodes_are_independent(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (elsewhere, _elsewhere) = Answerer::new();
    let first = register(&*one, elsewhere)?;
    let (answerer, _answering) = Answerer::new();
    let _second = register(&*two, answerer)?;
    drop(first);
    answered(&*one, to, Ask::Echo.message(1, "")).await?;
    Ok(())
}

/// Starts as many calls as a protocol may have in flight. Returns the calls and their count.
async fn saturate(
    cluster: &dyn Cluster,
    answering: &mut super::handlers::Answering,
) -> Result<(JoinSet<()>, usize), Stop> {
    let Some(max) = cluster.calls_max() else {
        return Err(Stop::NotApplicable("Cluster::calls_max is not set".to_owned()));
    };
    let (one, _two, to) = pair(cluster);
    reach(&*one, to).await;
    let mut calls = JoinSet::new();
    for mark in 1..=max as u64 {
        let one = one.clone();
        calls.spawn(async move { drop(one.call(to, Ask::Stick.message(mark, "")).await) });
    }
    let mut begun = BTreeSet::new();
    while begun.len() < max {
        match collect(&mut answering.begun, 1).await.first() {
            // `reach` has made the calls with number 0.
            Some((_, call)) if number(call) == 0 => {}
            Some((_, call)) => {
                begun.insert(number(call));
            }
            None => {
                let begun = begun.len();
                return Err(Stop::NotApplicable(format!("only {begun} of {max} calls ran concurrently")));
            }
        }
    }
    Ok((calls, max))
}

async fn an_overload_is_refused_as_such(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let (_calls, max) = saturate(cluster, &mut answering).await?;
    let mark = max as u64 + 1;
    match call(&*one, to, Ask::Echo.message(mark, "")).await {
        Some(Err(CallError::Remote(status))) if status.code() == StatusCode::Overloaded => {}
        other => return Err(format!("beside {max} others, a call got {other:?}").into()),
    }
    for (_, call) in rest(&mut answering.begun).await {
        ensure(number(&call) != mark, || {
            "the handler ran for a call that was rejected as overloaded".to_owned()
        })?;
    }
    Ok(())
}

async fn an_overload_spares_other_protocols(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let _other = two.register(OTHER, Arc::new(Answerer::new().0)).during("registering a second protocol")?;
    let _calls = saturate(cluster, &mut answering).await?;
    let ended = call(&*one, to, Message { protocol: OTHER, ..Ask::Echo.message(1, "") }).await;
    ensure(matches!(ended, Some(Ok(_))), || format!("a call of another protocol got {ended:?}"))
}

async fn an_overload_ends_with_the_calls_under_way(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let (mut calls, max) = saturate(cluster, &mut answering).await?;
    calls.shutdown().await;
    let ended = collect(&mut answering.dropped, max).await.len();
    if ended < max {
        return Err(Stop::NotApplicable(format!("only {ended} of {max} dropped calls were cancelled")));
    }
    // A slot is released when its handler is dropped, which may be a moment later.
    for _ in 0..50 {
        match call(&*one, to, Ask::Echo.message(0, "")).await {
            Some(Err(CallError::Remote(status))) if status.code() == StatusCode::Overloaded => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            _ => return Ok(()),
        }
    }
    Err("calls are refused after all others have ended".into())
}

/// How long to wait for a call whose result the case ignores.
const SHORT: Duration = Duration::from_millis(40);
