//! Injected bugs for clauses 1 to 3 and 8.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_core::{BootId, NodeId};
use quorate_transport::error::Reason;
use quorate_transport::{
    Body, CallError, Handler, Lane, NodeIdentity, ProtocolId, SendError, Status, Transport,
};

use super::{Plant, fresh, plant};

pub(crate) fn plants() -> Vec<Plant> {
    vec![
        plant(1, "forges the sender of messages", fresh::<ForgesSenders>),
        plant(1, "forges the boot of callers", fresh::<ForgesCallers>),
        plant(1, "changes its identity", fresh::<ChangesIdentity>),
        plant(2, "talks to itself", fresh::<TalksToItself>),
        plant(2, "calls itself", fresh::<CallsItself>),
        plant(2, "takes messages to strangers", fresh::<TakesForStrangers>),
        plant(2, "calls strangers disconnected", fresh::<StrangersDisconnected>),
        plant(3, "flips a bit of every message", fresh::<FlipsBits>),
        plant(3, "cuts long answers", fresh::<CutsAnswers>),
        plant(3, "mixes up the chunks of a body", fresh::<MixesChunks>),
        plant(3, "cuts channels to 32 bits", fresh::<CutsChannels>),
        plant(3, "forgets the lane of messages", fresh::<ForgetsLanes>),
        plant(3, "sends copies elsewhere", fresh::<SendsCopies>),
        plant(3, "mixes up protocols", fresh::<MixesProtocols>),
        plant(8, "carries a kibibyte", fresh::<LowLimit>),
        plant(8, "refuses a body of the limit", fresh::<OffByOne>),
        plant(8, "takes oversized messages and drops them", fresh::<TakesOversized>),
        plant(8, "is disconnected by an oversized message", fresh::<BreaksOnOversized>),
        plant(8, "is unsure of an oversized call", fresh::<UnsureOfOversized>),
        plant(8, "cuts oversized answers", fresh::<CutsOversized>),
    ]
}

#[derive(Default)]
struct ForgesSenders;
hooks! {
    ForgesSenders:
    receive(self, _, handler, from, message) {
        handler.on_message(NodeIdentity { node: NodeId::new(77), ..from }, message);
    }
}

#[derive(Default)]
struct ForgesCallers;
hooks! {
    ForgesCallers:
    answer(self, _, handler, from, call) {
        handler.on_call(NodeIdentity { boot: BootId::new(1 << 60), ..from }, call).await
    }
}

/// Changes its boot ID at its first call.
#[derive(Default)]
struct ChangesIdentity(AtomicBool, OnceLock<NodeIdentity>);
hooks! {
    ChangesIdentity:
    local(self, end) {
        let first = end.inner.local();
        let second = self.1.get_or_init(|| NodeIdentity { boot: BootId::new(1 << 60), ..*first });
        if self.0.load(Ordering::SeqCst) { second } else { first }
    }

    call(self, end, to, message) {
        self.0.store(true, Ordering::SeqCst);
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct TalksToItself;
hooks! {
    TalksToItself:
    send(self, end, to, message) {
        if to == end.inner.local().node { Ok(()) } else { end.inner.try_send(to, message) }
    }
}

#[derive(Default)]
struct CallsItself;
hooks! {
    CallsItself:
    call(self, end, to, message) {
        if to == end.inner.local().node {
            return Ok(message.body.into_bytes());
        }
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct TakesForStrangers;
hooks! {
    TakesForStrangers:
    send(self, end, to, message) {
        if end.is_stranger(to) { Ok(()) } else { end.inner.try_send(to, message) }
    }
}

#[derive(Default)]
struct StrangersDisconnected;
hooks! {
    StrangersDisconnected:
    call(self, end, to, message) {
        if end.is_stranger(to) {
            return Err(CallError::NotSent(Reason::Disconnected));
        }
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct FlipsBits;
hooks! {
    FlipsBits:
    receive(self, _, handler, from, mut message) {
        let mut bytes = message.body.to_vec();
        if let Some(byte) = bytes.last_mut() {
            *byte ^= 1;
        }
        message.body = bytes.into();
        handler.on_message(from, message);
    }
}

#[derive(Default)]
struct CutsAnswers;
hooks! {
    CutsAnswers:
    call(self, end, to, message) {
        let answer = end.inner.call(to, message).await?;
        // Spare responses of the maximum length, which another clause tests.
        let cut = if answer.len() < 1 << 20 { answer.len().min(65_536) } else { answer.len() };
        Ok(answer.slice(..cut))
    }
}

#[derive(Default)]
struct MixesChunks;
hooks! {
    MixesChunks:
    send(self, end, to, mut message) {
        let mut chunks: Vec<Bytes> = message.body.chunks().cloned().collect();
        chunks.reverse();
        message.body = Body::with_slices(Bytes::new(), chunks);
        end.inner.try_send(to, message)
    }
}

#[derive(Default)]
struct CutsChannels;
hooks! {
    CutsChannels:
    send(self, end, to, message) {
        let channel = message.channel & 0xffff_ffff;
        end.inner.try_send(to, message.on_channel(channel))
    }
}

#[derive(Default)]
struct ForgetsLanes;
hooks! {
    ForgetsLanes:
    receive(self, _, handler, from, mut message) {
        message.lane = Lane::Normal;
        handler.on_message(from, message);
    }
}

#[derive(Default)]
struct SendsCopies;
hooks! {
    SendsCopies:
    send(self, end, to, message) {
        if to == NodeId::new(2) && message.body.len() < 1000 {
            let _ = end.inner.try_send(NodeId::new(3), message.clone());
        }
        end.inner.try_send(to, message)
    }
}

/// Gives one-way messages of every protocol to the handler of one.
#[derive(Default)]
struct MixesProtocols(OnceLock<Arc<dyn Handler>>);
hooks! {
    MixesProtocols:
    receive(self, _, handler, from, mut message) {
        // The stored handler is itself wrapped in this hook, so the message passes through here again.
        let is_its_own = std::mem::replace(&mut message.protocol, ProtocolId::USER) == ProtocolId::USER;
        let first = if is_its_own { None } else { self.0.get() };
        first.unwrap_or(handler).on_message(from, message);
    }

    register(self, end, protocol, handler) {
        if protocol == ProtocolId::USER {
            let _ = self.0.set(handler.clone());
        }
        end.inner.register(protocol, handler)
    }
}

#[derive(Default)]
struct LowLimit;
hooks! {
    LowLimit:
    send(self, end, to, message) {
        if message.body.len() > self.body_max(end) {
            return Err(SendError::TooLarge { message, max: self.body_max(end) });
        }
        end.inner.try_send(to, message)
    }

    call(self, end, to, message) {
        let (len, max) = (message.body.len(), self.body_max(end));
        if len > max {
            return Err(CallError::TooLarge { len, max });
        }
        end.inner.call(to, message).await
    }

    answer(self, end, handler, from, call) {
        let answer = handler.on_call(from, call).await?;
        if answer.len() > self.body_max(end) {
            return Err(Status::new(quorate_transport::StatusCode::Failed, "too long"));
        }
        Ok(answer)
    }

    body_max(self, _) {
        1024
    }
}

#[derive(Default)]
struct OffByOne;
hooks! {
    OffByOne:
    call(self, end, to, message) {
        let (len, max) = (message.body.len(), end.inner.body_max());
        if len >= max {
            return Err(CallError::TooLarge { len, max });
        }
        end.inner.call(to, message).await
    }
}

#[derive(Default)]
struct TakesOversized;
hooks! {
    TakesOversized:
    send(self, end, to, message) {
        match end.inner.try_send(to, message) {
            Err(SendError::TooLarge { .. }) => Ok(()),
            other => other,
        }
    }
}

#[derive(Default)]
struct BreaksOnOversized(AtomicBool);
hooks! {
    BreaksOnOversized:
    send(self, end, to, message) {
        if message.body.len() > end.inner.body_max() {
            self.0.store(true, Ordering::SeqCst);
        } else if self.0.swap(false, Ordering::SeqCst) {
            return Err(SendError::Disconnected(message));
        }
        end.inner.try_send(to, message)
    }
}

#[derive(Default)]
struct UnsureOfOversized;
hooks! {
    UnsureOfOversized:
    call(self, end, to, message) {
        match end.inner.call(to, message).await {
            Err(CallError::TooLarge { .. }) => Err(CallError::Indeterminate(Reason::ProtocolViolation)),
            other => other,
        }
    }
}

#[derive(Default)]
struct CutsOversized;
hooks! {
    CutsOversized:
    answer(self, end, handler, from, call) {
        let answer = handler.on_call(from, call).await?.into_bytes();
        Ok(answer.slice(..answer.len().min(end.inner.body_max())).into())
    }
}
