//! Injected bugs for clauses 10, 11, 16 and 19.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_transport::error::RegisterError;
use quorate_transport::{
    CallError, Handler, Incoming, NodeIdentity, ProtocolId, Registration, Status, StatusCode, Transport,
};

use super::super::broken::{CALLS_MAX, Sound, locked};
use super::{ASKS_PANIC, Plant, asks, fresh, plant};

pub(crate) fn plants() -> Vec<Plant> {
    vec![
        plant(10, "calls every refusal a failure", fresh::<SwallowsCodes>),
        plant(10, "cuts the text of a status", fresh::<CutsTexts>),
        plant(10, "hangs on a panic", fresh::<HangsOnPanic>),
        plant(10, "loses the connection in a panic", fresh::<CutByPanic>),
        plant(10, "is deaf after a panic", fresh::<DeafAfterPanic>),
        plant(11, "hangs without a handler", fresh::<HangsWithoutHandler>),
        plant(11, "calls a missing handler a failure", fresh::<FailsWithoutHandler>),
        plant(11, "gives messages of no handler to another", fresh::<MisroutesUnregistered>),
        plant(16, "takes two handlers", fresh::<TakesTwoHandlers>),
        plant(16, "replaces the first handler", fresh::<ReplacesHandlers>),
        plant(16, "keeps handlers for ever", fresh::<KeepsHandlers>),
        Plant { calls_limit: 10_000, ..plant(19, "has no limit of calls", |_| Arc::new(Sound)) },
        plant(19, "calls an overload a failure", fresh::<FailsOnOverload>),
        plant(19, "counts the calls of all protocols together", fresh::<CountsTogether>),
    ]
}

/// The real statuses, mapped through `change`.
fn changed(
    answer: Result<Bytes, CallError>,
    change: impl FnOnce(Status) -> Status,
) -> Result<Bytes, CallError> {
    answer.map_err(|error| match error {
        CallError::Remote(status) => CallError::Remote(change(status)),
        other => other,
    })
}

#[derive(Default)]
struct SwallowsCodes;
hooks! {
    SwallowsCodes:
    call(self, end, to, message) {
        changed(end.inner.call(to, message).await, |status| match status.code() {
            StatusCode::Rejected => Status::new(StatusCode::Failed, status.text()),
            _ => status,
        })
    }
}

#[derive(Default)]
struct CutsTexts;
hooks! {
    CutsTexts:
    call(self, end, to, message) {
        changed(end.inner.call(to, message).await, |status| {
            Status::new(status.code(), status.text().chars().take(255).collect::<String>())
        })
    }
}

#[derive(Default)]
struct HangsOnPanic;
hooks! {
    HangsOnPanic:
    answer(self, _, handler, from, call) {
        if asks(call.channel) == ASKS_PANIC {
            return std::future::pending().await;
        }
        handler.on_call(from, call).await
    }
}

#[derive(Default)]
struct CutByPanic;
hooks! {
    CutByPanic:
    answer(self, end, handler, from, call) {
        if asks(call.channel) == ASKS_PANIC {
            let (here, network) = (end.inner.local().node, end.across.network.clone());
            network.cut(here, from.node);
            network.heal(here, from.node);
        }
        handler.on_call(from, call).await
    }
}

#[derive(Default)]
struct DeafAfterPanic(AtomicBool);
hooks! {
    DeafAfterPanic:
    receive(self, _, handler, from, message) {
        self.0.fetch_or(asks(message.channel) == ASKS_PANIC, Ordering::SeqCst);
        if !self.0.load(Ordering::SeqCst) {
            handler.on_message(from, message);
        }
    }
}

/// Whether a status is the transport's own report that the protocol has no handler.
fn is_unhandled(status: &Status) -> bool {
    status.code() == StatusCode::Unsupported && status.text().starts_with("protocol ")
}

#[derive(Default)]
struct HangsWithoutHandler;
hooks! {
    HangsWithoutHandler:
    call(self, end, to, message) {
        let deadline = message.deadline;
        match end.inner.call(to, message).await {
            Err(CallError::Remote(status)) if is_unhandled(&status) => {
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
struct FailsWithoutHandler;
hooks! {
    FailsWithoutHandler:
    call(self, end, to, message) {
        changed(end.inner.call(to, message).await, |status| {
            if is_unhandled(&status) { Status::new(StatusCode::Failed, "") } else { status }
        })
    }
}

/// Delivers an unregistered protocol to another protocol's handler.
#[derive(Default)]
struct MisroutesUnregistered;
hooks! {
    MisroutesUnregistered:
    register(self, end, protocol, handler) {
        struct MessagesOnly(Arc<dyn Handler>);
        impl Handler for MessagesOnly {
            fn on_message(&self, from: NodeIdentity, message: Incoming) {
                self.0.on_message(from, message);
            }
        }
        let registered = end.inner.register(protocol, handler.clone())?;
        if let Ok(nobodys) = end.inner.register(ProtocolId::new(0xfffe), Arc::new(MessagesOnly(handler))) {
            nobodys.forever();
        }
        Ok(registered)
    }
}

#[derive(Default)]
struct TakesTwoHandlers;
hooks! {
    TakesTwoHandlers:
    register(self, end, protocol, handler) {
        match end.inner.register(protocol, handler) {
            Err(RegisterError::Taken(_)) => Ok(Registration::new(|| ())),
            other => other,
        }
    }
}

/// Reports an error for a second handler, but replaces the first with it.
#[derive(Default)]
struct ReplacesHandlers(Arc<Mutex<BTreeMap<ProtocolId, Registration>>>);
hooks! {
    ReplacesHandlers:
    register(self, end, protocol, handler) {
        let before = locked(&self.0).remove(&protocol);
        let taken = before.is_some();
        drop(before);
        let registered = end.inner.register(protocol, handler)?;
        locked(&self.0).insert(protocol, registered);
        if taken {
            return Err(RegisterError::Taken(protocol));
        }
        let all = self.0.clone();
        Ok(Registration::new(move || {
            let registered = locked(&all).remove(&protocol);
            drop(registered);
        }))
    }
}

#[derive(Default)]
struct KeepsHandlers;
hooks! {
    KeepsHandlers:
    register(self, end, protocol, handler) {
        end.inner.register(protocol, handler)?.forever();
        Ok(Registration::new(|| ()))
    }
}

#[derive(Default)]
struct FailsOnOverload;
hooks! {
    FailsOnOverload:
    call(self, end, to, message) {
        changed(end.inner.call(to, message).await, |status| {
            if status.text().ends_with("calls are in progress") {
                return Status::new(StatusCode::Failed, status.text());
            }
            status
        })
    }
}

/// One limit for all protocols.
#[derive(Default)]
struct CountsTogether(Arc<AtomicUsize>);

/// Releases its slot on drop.
struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

hooks! {
    CountsTogether:
    answer(self, _, handler, from, call) {
        let before = self.0.fetch_add(1, Ordering::SeqCst);
        let _counted = Counted(self.0.clone());
        if before >= CALLS_MAX && call.protocol != ProtocolId::USER {
            return Err(Status::new(StatusCode::Overloaded, ""));
        }
        handler.on_call(from, call).await
    }
}
