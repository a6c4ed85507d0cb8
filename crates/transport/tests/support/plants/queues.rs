//! Injected bugs for clauses 7 and 20.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use quorate_core::{BootId, NodeId};
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Lane, Message, SendError, Transport};
use tokio::sync::Notify;

use super::super::broken::{End, locked};
use super::{Plant, fresh, plant};

pub(crate) fn plants() -> Vec<Plant> {
    vec![
        plant(7, "drops what finds no room", fresh::<DropsWhenFull>),
        plant(7, "hands back another message", fresh::<HandsBackAnother>),
        plant(7, "waits for room", fresh::<WaitsForRoom>),
        plant(7, "stays full", fresh::<StaysFull>),
        plant(7, "bounds all lanes together", fresh::<SharesAmongLanes>),
        plant(7, "bounds all peers together", fresh::<SharesAmongPeers>),
        plant(7, "is unsure of a call that finds no room", fresh::<UnsureWhenFull>),
        plant(20, "has one queue for all lanes", |end| Arc::new(OneQueue::start(end))),
    ]
}

#[derive(Default)]
struct DropsWhenFull;
hooks! {
    DropsWhenFull:
    send(self, end, to, message) {
        match end.inner.try_send(to, message) {
            Err(SendError::Full(_)) => Ok(()),
            other => other,
        }
    }
}

#[derive(Default)]
struct HandsBackAnother;
hooks! {
    HandsBackAnother:
    send(self, end, to, message) {
        end.inner.try_send(to, message).map_err(|error| match error {
            SendError::Full(message) => SendError::Full(Message::new(message.protocol, "")),
            other => other,
        })
    }
}

/// Blocks only on the most urgent lane, so that not every case has to wait for the timeout.
#[derive(Default)]
struct WaitsForRoom;
hooks! {
    WaitsForRoom:
    send(self, end, to, mut message) {
        loop {
            match end.inner.try_send(to, message) {
                Err(SendError::Full(back)) if back.lane == Lane::Control => message = back,
                other => return other,
            }
            std::thread::yield_now();
        }
    }
}

#[derive(Default)]
struct StaysFull(AtomicBool);
hooks! {
    StaysFull:
    send(self, end, to, message) {
        if self.0.load(Ordering::SeqCst) {
            return Err(SendError::Full(message));
        }
        let sent = end.inner.try_send(to, message);
        self.0.fetch_or(matches!(sent, Err(SendError::Full(_))), Ordering::SeqCst);
        sent
    }
}

/// Which queue is full, for as long as it has been seen to be.
#[derive(Default)]
struct FullAt(Mutex<Option<(NodeId, Lane)>>);

impl FullAt {
    fn send(
        &self,
        end: &End,
        to: NodeId,
        message: Message,
        shared: impl Fn((NodeId, Lane), (NodeId, Lane)) -> bool,
    ) -> Result<(), SendError> {
        let mut full = locked(&self.0);
        let at = (to, message.lane);
        if full.is_some_and(|full| shared(full, at)) {
            return Err(SendError::Full(message));
        }
        let sent = end.inner.try_send(to, message);
        if matches!(sent, Err(SendError::Full(_))) {
            *full = Some(at);
        } else if *full == Some(at) {
            *full = None;
        }
        sent
    }
}

#[derive(Default)]
struct SharesAmongLanes(FullAt);
hooks! {
    SharesAmongLanes:
    send(self, end, to, message) {
        self.0.send(end, to, message, |full, at| full.0 == at.0 && full.1 != at.1)
    }
}

#[derive(Default)]
struct SharesAmongPeers(FullAt);
hooks! {
    SharesAmongPeers:
    send(self, end, to, message) {
        self.0.send(end, to, message, |full, at| full.0 != at.0)
    }
}

#[derive(Default)]
struct UnsureWhenFull;
hooks! {
    UnsureWhenFull:
    call(self, end, to, message) {
        match end.inner.call(to, message).await {
            Err(CallError::NotSent(Reason::Full)) => Err(CallError::Indeterminate(Reason::Full)),
            other => other,
        }
    }
}

/// One queue for all lanes, which is passed on in the order of sending.
struct OneQueue {
    waiting: Arc<Mutex<Waiting>>,
    filled: Arc<Notify>,
}

#[derive(Default)]
struct Waiting {
    messages: VecDeque<(NodeId, Option<BootId>, Message)>,
    /// The bytes in each queue, with 8 KiB added per message.
    loads: BTreeMap<(NodeId, Lane), usize>,
}

impl Waiting {
    fn pop(&mut self) -> Option<(NodeId, Option<BootId>, Message)> {
        let next = self.messages.pop_front()?;
        *self.loads.entry((next.0, next.2.lane)).or_default() -= 8192 + next.2.body.len();
        Some(next)
    }
}

impl OneQueue {
    fn start(end: &End) -> Self {
        let (waiting, filled) = (Arc::new(Mutex::new(Waiting::default())), Arc::new(Notify::new()));
        let (inner, across) = (Arc::downgrade(&end.inner), end.across.clone());
        let (queue, notified) = (waiting.clone(), filled.clone());
        tokio::spawn(async move {
            loop {
                let next = locked(&queue).pop();
                let Some((to, boot, message)) = next else {
                    notified.notified().await;
                    continue;
                };
                let Some(inner) = inner.upgrade() else { return };
                if across.boot(to) == boot {
                    let _ = inner.try_send(to, message);
                }
                drop(inner);
                // Until the network has delivered it.
                for _ in 0..4 {
                    tokio::task::yield_now().await;
                }
            }
        });
        Self { waiting, filled }
    }
}

hooks! {
    OneQueue:
    send(self, end, to, message) {
        if !end.would_take(to, &message) {
            return end.inner.try_send(to, message);
        }
        let mut waiting = locked(&self.waiting);
        let load = waiting.loads.entry((to, message.lane)).or_default();
        if *load >= 8 << 20 {
            return Err(SendError::Full(message));
        }
        *load += 8192 + message.body.len();
        waiting.messages.push_back((to, end.across.boot(to), message));
        drop(waiting);
        self.filled.notify_one();
        Ok(())
    }
}
