//! Formats messages and writes for the trace, and passes messages through the wire format.

use std::hash::{Hash, Hasher};

use bytes::BytesMut;
use quorate_core::{Fingerprint, NodeId, Rng};
use quorate_raft::engine::Envelope;
use quorate_raft::storage::Write;
use quorate_raft::wire::Payload;
use quorate_sim::Violation;

use super::clients::OperationId;

/// A message as a line.
pub(super) fn describe(envelope: &Envelope) -> String {
    let Some(message) = envelope.message() else { return format!("{envelope:?}") };
    let term = message.term;
    match &message.payload {
        Payload::Append { previous, commit, entries } => {
            let last = entries.last().map_or(*previous, |entry| entry.id);
            let count = entries.len();
            format!("t{term} Append {previous}..{last} ({count} entries) commit {commit}")
        }
        Payload::Snapshot { meta, total, offset, data } => {
            format!("t{term} Snapshot {} bytes {offset}+{} of {total}", meta.last, data.len())
        }
        Payload::Forward { sequence, commands, .. } => {
            let names: Vec<_> = commands.iter().filter_map(|c| OperationId::of(c)).map(|id| id.0).collect();
            format!("t{term} Forward #{sequence} of {names:?}")
        }
        payload => format!("t{term} {payload:?}"),
    }
}

/// A cheap hash of a message, enough to distinguish two runs.
pub(super) fn digest(envelope: &Envelope) -> u64 {
    let Some(message) = envelope.message() else { return 0 };
    let mut digest = Fingerprint::default();
    digest.write_u64(message.term);
    match &message.payload {
        Payload::Append { previous, commit, entries } => {
            let last = entries.last().map_or(*previous, |entry| entry.id);
            for word in [previous.term, previous.index, *commit, entries.len() as u64, last.term] {
                digest.write_u64(word);
            }
        }
        Payload::Snapshot { meta, total, offset, data } => {
            for word in [meta.last.term, meta.last.index, *total, *offset, data.len() as u64] {
                digest.write_u64(word);
            }
        }
        Payload::Forward { sequence, commands, .. } => {
            digest.write_u64(*sequence);
            commands.iter().filter_map(|c| OperationId::of(c)).for_each(|id| digest.write_u64(id.0));
        }
        Payload::AppendAccepted { matched } => digest.write_u64(*matched),
        Payload::VoteReply { granted } => digest.write_u64(u64::from(*granted)),
        payload => digest.write_u64(discriminant(payload)),
    }
    digest.finish()
}

/// Which kind of payload it is.
fn discriminant(payload: &Payload) -> u64 {
    let mut digest = Fingerprint::default();
    std::mem::discriminant(payload).hash(&mut digest);
    digest.finish()
}

/// A write as a line.
pub(super) fn outline(write: &Write) -> String {
    let mut parts = vec![format!("#{}", write.id.sequence)];
    if let Some(hard) = &write.hard_state {
        parts.push(format!("t{} vote {:?}", hard.term, hard.vote.map(NodeId::get)));
    }
    parts.extend(write.snapshot.as_ref().map(|snapshot| format!("snapshot {}", snapshot.meta.last)));
    parts.extend(write.restart_after.map(|after| format!("restart after {after}")));
    parts.extend(write.discard_before.map(|first| format!("discard before {first}")));
    parts.extend(write.truncate_from.map(|from| format!("truncate from {from}")));
    if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) {
        parts.push(format!("entries {}..{}", first.id, last.id));
    }
    parts.join(" ")
}

/// Encodes and decodes: what arrives must be what was sent.
pub(super) fn through_the_wire(message: Envelope) -> Result<Envelope, Violation> {
    match Envelope::decode(message.encode()) {
        Ok(decoded) if decoded == message => Ok(decoded),
        other => Err(Violation::new("the wire keeps messages", format!("{message:?} became {other:?}"))),
    }
}

/// Encodes, flips some bits and decodes. Any result is allowed, except a panic.
pub(super) fn damaged_on_the_wire(message: &Envelope, rng: &mut Rng) {
    let mut bytes = BytesMut::from(message.encode());
    for _ in 0..rng.range(1..4) {
        let place = rng.index(bytes.len());
        if let Some(byte) = bytes.get_mut(place) {
            *byte ^= 1 << rng.index(8);
        }
    }
    let _ = Envelope::decode(bytes.freeze());
}
