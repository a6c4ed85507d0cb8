//! Clauses 14 and 15: cancellation and peer loss.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::Outcome;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::case::{Case, During, Verdict, cases, ensure};
use super::cluster::{Cluster, HANG};
use super::handlers::{Answerer, Answering, Ask, number, register};
use super::steps::{Calling, PATIENCE, after_loss, begin, collect, pair, poll_once, reach, rest};
use crate::{CallError, StatusCode};

pub(super) fn cases() -> Vec<Case> {
    cases![
        14 a_dropped_call_drops_its_handler,
        14 a_passed_deadline_drops_the_handler,
        14 a_call_dropped_in_its_queue_leaves_nothing_running,
        14 a_lost_caller_drops_its_handlers,
        14 many_dropped_calls_leave_the_peer_reachable,
        15 a_begun_call_to_a_lost_peer_is_indeterminate,
        15 a_call_to_an_absent_peer_ends,
        15 what_was_not_sent_was_not_begun,
        15 the_loss_of_one_peer_ends_no_call_to_another,
    ]
}

/// Waits, with a timeout, until a call's handler has started.
async fn has_begun(answering: &mut Answering, mark: u64) -> bool {
    let begun = async {
        while let Some((_, call)) = answering.begun.recv().await {
            if number(&call) == mark {
                return true;
            }
        }
        false
    };
    timeout(HANG, begun).await.unwrap_or(false)
}

/// Waits until the handler of a stuck call has been dropped.
pub(super) async fn dropped(answering: &mut Answering, mark: u64, within: Duration) -> Verdict {
    let dropped_in_time = async {
        while let Some(dropped) = answering.dropped.recv().await {
            if dropped == mark {
                return true;
            }
        }
        false
    };
    let dropped_in_time = timeout(within, dropped_in_time).await;
    ensure(dropped_in_time == Ok(true), || format!("its handler was still running after {within:?}"))
}

/// Waits for the end of a call whose handler had started when its peer was lost.
pub(super) async fn ends_unknown(call: Calling<'_>, within: Duration) -> Verdict {
    match timeout(within, call).await {
        Ok(Err(error)) if error.outcome() == Outcome::Unknown => Ok(()),
        Ok(other) => Err(format!("expected an unknown outcome for a started call, got {other:?}").into()),
        Err(_) => {
            Err(format!("the call was still pending after {within:?}; see Cluster::loss_detection").into())
        }
    }
}

async fn a_dropped_call_drops_its_handler(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    let call = begin(&*one, to, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    drop(call);
    dropped(&mut answering, 1, HANG).await
}

async fn a_passed_deadline_drops_the_handler(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    // Retry with a longer deadline if the call expires before its handler starts.
    for mark in 1..20 {
        let deadline = Duration::from_millis(50) * mark;
        let message = Ask::Stick.message(u64::from(mark), "").within(deadline);
        // The caller's error is tested by clause 12.
        let caller = one.clone();
        let call = tokio::spawn(async move { caller.call(to, message).await });
        let begun = has_begun(&mut answering, u64::from(mark)).await;
        if begun {
            let verdict = dropped(&mut answering, u64::from(mark), HANG).await;
            call.abort();
            return verdict;
        }
        call.abort();
    }
    Ok(())
}

async fn a_call_dropped_in_its_queue_leaves_nothing_running(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    for mark in 1..=20 {
        let mut call = one.call(to, Ask::Stick.message(mark, ""));
        let ended = poll_once(&mut call).await;
        ensure(ended.is_none(), || format!("the call ended at once: {ended:?}"))?;
    }
    // A transport with threads of its own may have begun some of them. `reach` has made the calls with
    // number 0.
    let begun: BTreeSet<u64> = rest(&mut answering.begun)
        .await
        .iter()
        .map(|(_, call)| number(call))
        .filter(|mark| *mark > 0)
        .collect();
    let ended: BTreeSet<u64> = collect(&mut answering.dropped, begun.len()).await.into_iter().collect();
    ensure(begun.is_subset(&ended), || {
        format!("{} of {} are still running", begun.len() - ended.len(), begun.len())
    })
}

async fn a_lost_caller_drops_its_handlers(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*one, answerer)?;
    let called = one.local().node;
    reach(&*one, to).await;
    let call = tokio::spawn(async move { two.call(called, Ask::Stick.message(1, "")).await });
    let begun = collect(&mut answering.begun, 1).await;
    ensure(!begun.is_empty(), || "the handler did not start".to_owned())?;
    // The call holds its transport, so it must end before the crash.
    call.abort();
    let _ = call.await;
    cluster.crash(1).await;
    dropped(&mut answering, 1, after_loss(cluster)).await
}

async fn many_dropped_calls_leave_the_peer_reachable(cluster: &mut dyn Cluster) -> Verdict {
    let (one, two, to) = pair(cluster);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*two, answerer)?;
    reach(&*one, to).await;
    for mark in 1..=100 {
        // Half of them are dropped in the queue and half at the other end.
        if mark % 2 == 0 {
            let _ = poll_once(&mut one.call(to, Ask::Stick.message(mark, ""))).await;
        } else {
            drop(begin(&*one, to, Ask::Stick.message(mark, ""), &mut answering.begun).await?);
        }
    }
    let ended = collect(&mut answering.dropped, 50).await.len();
    ensure(ended >= 50, || format!("of 50 dropped calls, only {ended} ended"))
}

async fn a_begun_call_to_a_lost_peer_is_indeterminate(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    let (answerer, mut answering) = Answerer::new();
    register(&*cluster.node(1), answerer)?.forever();
    let call = begin(&*one, to, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    cluster.crash(1).await;
    ends_unknown(call, cluster.loss_detection()).await
}

async fn a_call_to_an_absent_peer_ends(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    reach(&*one, to).await;
    cluster.crash(1).await;
    for attempt in 1..=5 {
        let ended = timeout(after_loss(cluster), one.call(to, Ask::Echo.message(1, ""))).await.ok();
        let is_allowed = match &ended {
            Some(Err(CallError::NotSent(_) | CallError::Indeterminate(_))) => true,
            // A peer may reject calls while shutting down, but must eventually disconnect.
            Some(Err(CallError::Remote(status))) => status.code() == StatusCode::Rejected && attempt < 5,
            _ => false,
        };
        ensure(is_allowed, || format!("the call returned {ended:?}"))?;
        if matches!(ended, Some(Err(CallError::Remote(_)))) {
            // On a busy machine, all attempts could otherwise precede the end of the peer's tasks.
            sleep(PATIENCE).await;
        }
    }
    Ok(())
}

async fn what_was_not_sent_was_not_begun(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let to = cluster.node(1).local().node;
    let (answerer, mut answering) = Answerer::new();
    register(&*cluster.node(1), answerer)?.forever();
    reach(&*one, to).await;
    let mut calls = JoinSet::new();
    for mark in 1..=100 {
        let one = one.clone();
        let wait = after_loss(cluster);
        calls.spawn(
            async move { (mark, timeout(wait, one.call(to, Ask::Wait.message(mark, ""))).await.ok()) },
        );
    }
    let mut begun: BTreeSet<u64> =
        collect(&mut answering.begun, 10).await.iter().map(|(_, call)| number(call)).collect();
    cluster.crash(1).await;
    let mut unsent = BTreeSet::new();
    while let Some(joined) = calls.join_next().await {
        let (mark, ended) = joined.during("running a call")?;
        if matches!(ended, Some(Err(error)) if error.outcome() == Outcome::NotDone) {
            unsent.insert(mark);
        }
    }
    begun.extend(rest(&mut answering.begun).await.iter().map(|(_, call)| number(call)));
    match begun.intersection(&unsent).next() {
        Some(call) => Err(format!("call {call} reached its handler but was reported as not done").into()),
        None => Ok(()),
    }
}

async fn the_loss_of_one_peer_ends_no_call_to_another(cluster: &mut dyn Cluster) -> Verdict {
    let one = cluster.node(0);
    let three = cluster.node(2);
    let (answerer, mut answering) = Answerer::new();
    let _registered = register(&*three, answerer)?;
    reach(&*one, cluster.node(1).local().node).await;
    let call = begin(&*one, three.local().node, Ask::Stick.message(1, ""), &mut answering.begun).await?;
    cluster.crash(1).await;
    tokio::select! {
        ended = call => Err(format!("the call ended with {ended:?}").into()),
        () = tokio::time::sleep(Duration::from_millis(50)) => Ok(()),
    }
}
