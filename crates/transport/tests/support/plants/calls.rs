//! Injected bugs for clauses 9 and 12 to 15.

use std::future::poll_fn;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Status, StatusCode, Transport};

use super::super::broken::locked;
use super::{ASKS_ECHO, ASKS_PANIC, Plant, asks, fresh, plant};

pub(crate) fn plants() -> Vec<Plant> {
    vec![
        plant(9, "mixes up answers", fresh::<MixesAnswers>),
        plant(9, "makes one call at a time", fresh::<OneAtATime>),
        plant(12, "forgets the deadline", fresh::<ForgetsDeadlines>),
        plant(12, "ends calls before their deadline", fresh::<EarlyDeadlines>),
        plant(12, "calls a passed deadline a lost connection", fresh::<MisnamesDeadlines>),
        plant(12, "sends what has no time", fresh::<SendsAtZero>),
        plant(12, "takes the longest deadline for the shortest", fresh::<OverflowingDeadlines>),
        plant(12, "waits for absent peers past the deadline", fresh::<WaitsForAbsent>),
        plant(13, "tells calls more than remains", fresh::<TellsMore>),
        plant(13, "tells messages more than remains", fresh::<TellsMessagesMore>),
        plant(13, "tells no deadline", fresh::<TellsNone>),
        plant(13, "tells a deadline where none is", fresh::<TellsSome>),
        plant(14, "doesn't cancel calls", fresh::<NeverCancels>),
        plant(14, "lets handlers run on", fresh::<DetachesHandlers>),
        plant(15, "says not sent after sending", fresh::<ClaimsNotSent>),
        plant(15, "hangs when the peer is lost", fresh::<HangsOnLoss>),
        plant(15, "ends all calls with one peer", fresh::<LosesAllWithOne>),
    ]
}

/// With many calls in flight, each gets the response of the one that ended before it.
#[derive(Default)]
struct MixesAnswers {
    under_way: AtomicUsize,
    before: Mutex<Option<Bytes>>,
}
hooks! {
    MixesAnswers:
    call(self, end, to, message) {
        if asks(message.channel) != ASKS_ECHO {
            return end.inner.call(to, message).await;
        }
        let many = self.under_way.fetch_add(1, Ordering::SeqCst) > 10;
        let answer = end.inner.call(to, message).await;
        self.under_way.fetch_sub(1, Ordering::SeqCst);
        let answer = answer?;
        let before = locked(&self.before).replace(answer.clone());
        Ok(before.filter(|_| many).unwrap_or(answer))
    }
}

#[derive(Default)]
struct OneAtATime(tokio::sync::Mutex<()>);
hooks! {
    OneAtATime:
    call(self, end, to, message) {
        let deadline = message.deadline.unwrap_or(Duration::from_secs(1 << 20));
        let turn = tokio::time::timeout(deadline, self.0.lock()).await;
        let Ok(_turn) = turn else { return Err(CallError::DeadlineExceeded { sent: false }) };
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct ForgetsDeadlines;
hooks! {
    ForgetsDeadlines:
    call(self, end, to, message) {
        match end.inner.call(to, message).await {
            Err(CallError::DeadlineExceeded { .. }) => std::future::pending().await,
            other => other,
        }
    }
}

/// Fires only short deadlines early, because another clause checks the deadline that the handler sees.
#[derive(Default)]
struct EarlyDeadlines;
hooks! {
    EarlyDeadlines:
    call(self, end, to, mut message) {
        if let Some(deadline) = message.deadline.as_mut().filter(|deadline| deadline.as_secs() == 0) {
            *deadline /= 2;
        }
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct MisnamesDeadlines;
hooks! {
    MisnamesDeadlines:
    call(self, end, to, message) {
        match end.inner.call(to, message).await {
            Err(CallError::DeadlineExceeded { .. }) => Err(CallError::Indeterminate(Reason::Disconnected)),
            other => other,
        }
    }
}

#[derive(Default)]
struct SendsAtZero;
hooks! {
    SendsAtZero:
    call(self, end, to, mut message) {
        if message.deadline == Some(Duration::ZERO) {
            message.deadline = Some(Duration::from_millis(5));
        }
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct OverflowingDeadlines;
hooks! {
    OverflowingDeadlines:
    call(self, end, to, message) {
        if message.deadline > Some(Duration::from_secs(1 << 30)) {
            return Err(CallError::DeadlineExceeded { sent: false });
        }
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct WaitsForAbsent;
hooks! {
    WaitsForAbsent:
    call(self, end, to, message) {
        let has_deadline = message.deadline.is_some();
        match end.inner.call(to, message).await {
            Err(CallError::NotSent(Reason::Disconnected)) if has_deadline => std::future::pending().await,
            other => other,
        }
    }
}

const MORE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct TellsMore;
hooks! {
    TellsMore:
    answer(self, _, handler, from, mut call) {
        call.deadline = call.deadline.map(|told| told.saturating_add(MORE));
        handler.on_call(from, call).await
    }
}

#[derive(Default)]
struct TellsMessagesMore;
hooks! {
    TellsMessagesMore:
    receive(self, _, handler, from, mut message) {
        message.deadline = message.deadline.map(|told| told.saturating_add(MORE));
        handler.on_message(from, message);
    }
}

#[derive(Default)]
struct TellsNone;
hooks! {
    TellsNone:
    answer(self, _, handler, from, mut call) {
        call.deadline = None;
        handler.on_call(from, call).await
    }
}

#[derive(Default)]
struct TellsSome;
hooks! {
    TellsSome:
    answer(self, _, handler, from, mut call) {
        call.deadline.get_or_insert(Duration::from_secs(30));
        handler.on_call(from, call).await
    }
}

#[derive(Default)]
struct NeverCancels;
hooks! {
    NeverCancels:
    call(self, end, to, message) {
        let inner = end.inner.clone();
        let mut call = Box::pin(async move { inner.call(to, message).await });
        // Poll inline, so that the call is queued immediately and needs no task if it is ready.
        if let Poll::Ready(ended) = poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await {
            return ended;
        }
        tokio::spawn(call).await.unwrap_or(Err(CallError::Indeterminate(Reason::Closed)))
    }
}

#[derive(Default)]
struct DetachesHandlers;
hooks! {
    DetachesHandlers:
    answer(self, _, handler, from, call) {
        if asks(call.channel) == ASKS_PANIC {
            return handler.on_call(from, call).await;
        }
        let handler = handler.clone();
        let running = tokio::spawn(async move { handler.on_call(from, call).await });
        running.await.unwrap_or_else(|_| Err(Status::new(StatusCode::Failed, "")))
    }
}

#[derive(Default)]
struct ClaimsNotSent;
hooks! {
    ClaimsNotSent:
    call(self, end, to, message) {
        match end.inner.call(to, message).await {
            Err(CallError::Indeterminate(why)) => Err(CallError::NotSent(why)),
            other => other,
        }
    }
}

#[derive(Default)]
struct HangsOnLoss;
hooks! {
    HangsOnLoss:
    call(self, end, to, message) {
        let deadline = message.deadline;
        match end.inner.call(to, message).await {
            Err(CallError::Indeterminate(_) | CallError::NotSent(Reason::Disconnected)) => {
                match deadline {
                    Some(deadline) => tokio::time::sleep(deadline).await,
                    None => std::future::pending().await,
                }
                Err(CallError::DeadlineExceeded { sent: true })
            }
            other => other,
        }
    }
}

#[derive(Default)]
struct LosesAllWithOne;
hooks! {
    LosesAllWithOne:
    call(self, end, to, message) {
        tokio::select! {
            biased;
            ended = end.inner.call(to, message) => ended,
            () = end.across.crash.notified() => Err(CallError::Indeterminate(Reason::Disconnected)),
        }
    }
}
