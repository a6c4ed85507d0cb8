//! Injected bugs for clauses 4 to 6.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{BootId, NodeId};
use quorate_transport::{Incoming, Lane, Message, NodeIdentity, Transport};

use super::super::broken::locked;
use super::{ASKS_ECHO, Plant, asks, fresh, plant};

pub(crate) fn plants() -> Vec<Plant> {
    vec![
        plant(4, "repeats messages", fresh::<RepeatsMessages>),
        plant(4, "repeats calls", fresh::<RepeatsCalls>),
        plant(4, "loses messages", fresh::<LosesMessages>),
        plant(4, "loses calls", fresh::<LosesCalls>),
        plant(5, "swaps neighbouring messages", fresh::<SwapsNeighbours>),
        plant(5, "lets short messages overtake", fresh::<HoldsLong>),
        plant(5, "runs the handler of messages twice at a time", fresh::<Overlaps>),
        plant(6, "gives a later boot an earlier one's message", fresh::<ReplaysMessages>),
        plant(6, "gives a later boot an earlier one's call", fresh::<ReplaysCalls>),
    ]
}

#[derive(Default)]
struct RepeatsMessages;
hooks! {
    RepeatsMessages:
    send(self, end, to, message) {
        end.inner.try_send(to, message.clone())?;
        let _ = end.inner.try_send(to, message);
        Ok(())
    }
}

#[derive(Default)]
struct RepeatsCalls;
hooks! {
    RepeatsCalls:
    answer(self, _, handler, from, call) {
        tokio::join!(handler.on_call(from, call.clone()), handler.on_call(from, call)).0
    }
}

#[derive(Default)]
struct LosesMessages(AtomicUsize);
hooks! {
    LosesMessages:
    send(self, end, to, message) {
        // A message that would be refused is not dropped.
        if end.would_take(to, &message) && self.0.fetch_add(1, Ordering::SeqCst) % 7 == 3 {
            return Ok(());
        }
        end.inner.try_send(to, message)
    }
}

#[derive(Default)]
struct LosesCalls(AtomicUsize);
hooks! {
    LosesCalls:
    call(self, end, to, message) {
        if asks(message.channel) == ASKS_ECHO && self.0.fetch_add(1, Ordering::SeqCst) % 45 == 44 {
            return std::future::pending().await;
        }
        end.inner.call(to, message).await
    }
}

/// Every fifth message of a lane waits for the next one and goes after it.
#[derive(Default)]
struct SwapsNeighbours(Mutex<BTreeMap<(NodeId, Lane), Swapping>>);
#[derive(Default)]
struct Swapping {
    count: usize,
    held: Option<(Message, Option<BootId>)>,
}
hooks! {
    SwapsNeighbours:
    send(self, end, to, message) {
        let boot = end.across.boot(to);
        let mut lanes = locked(&self.0);
        let swapping = lanes.entry((to, message.lane)).or_default();
        swapping.count += 1;
        if message.body.len() < 1000 && end.would_take(to, &message) && swapping.count % 5 == 3 {
            swapping.held = Some((message, boot));
            return Ok(());
        }
        let held = swapping.held.take().filter(|(_, meant)| *meant == boot);
        end.inner.try_send(to, message)?;
        if let Some((held, _)) = held {
            let _ = end.inner.try_send(to, held);
        }
        Ok(())
    }
}

/// Messages of one length go a moment after those of others.
#[derive(Default)]
struct HoldsLong;
hooks! {
    HoldsLong:
    send(self, end, to, message) {
        if message.body.len() != 100_000 {
            return end.inner.try_send(to, message);
        }
        let inner = end.inner.clone();
        tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(2)).await;
            let _ = inner.try_send(to, message);
        });
        Ok(())
    }
}

/// Two messages of a lane that come soon after each other are handled by two threads.
#[derive(Default)]
struct Overlaps(Arc<Mutex<Option<(NodeIdentity, Incoming)>>>);
hooks! {
    Overlaps:
    receive(self, _, handler, from, message) {
        let held = locked(&self.0).take();
        if asks(message.channel) != ASKS_ECHO {
            if let Some((first, held)) = held {
                handler.on_message(first, held);
            }
            return handler.on_message(from, message);
        }
        if let Some((first, held)) = held {
            if held.lane == message.lane {
                std::thread::scope(|scope| {
                    scope.spawn(|| handler.on_message(first, held));
                    handler.on_message(from, message);
                });
                return;
            }
            handler.on_message(first, held);
        }
        *locked(&self.0) = Some((from, message));
        let (held, handler) = (self.0.clone(), handler.clone());
        tokio::spawn(async move {
            for _ in 0..3 {
                tokio::task::yield_now().await;
            }
            let held = locked(&held).take();
            if let Some((from, held)) = held {
                handler.on_message(from, held);
            }
        });
    }
}

#[derive(Default)]
struct ReplaysMessages;
hooks! {
    ReplaysMessages:
    receive(self, end, handler, from, message) {
        let local = end.inner.local();
        locked(&end.across.last).insert((local.node, false), (local.boot, from, message.clone()));
        handler.on_message(from, message);
    }

    register(self, end, protocol, handler) {
        let local = end.inner.local();
        let last = locked(&end.across.last).get(&(local.node, false)).cloned();
        if let Some((_, from, message)) = last.filter(|(boot, ..)| *boot != local.boot) {
            handler.on_message(from, message);
        }
        end.inner.register(protocol, handler)
    }
}

#[derive(Default)]
struct ReplaysCalls;
hooks! {
    ReplaysCalls:
    answer(self, end, handler, from, call) {
        let local = end.inner.local();
        locked(&end.across.last).insert((local.node, true), (local.boot, from, call.clone()));
        handler.on_call(from, call).await
    }

    register(self, end, protocol, handler) {
        let local = end.inner.local();
        let last = locked(&end.across.last).get(&(local.node, true)).cloned();
        if let Some((_, from, call)) = last.filter(|(boot, ..)| *boot != local.boot) {
            let handler = handler.clone();
            tokio::spawn(async move { handler.on_call(from, call).await });
        }
        end.inner.register(protocol, handler)
    }
}
