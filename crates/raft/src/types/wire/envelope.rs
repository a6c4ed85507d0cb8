//! The bytes of an envelope: a header, then a Raft message or a control message. The header of a snapshot chunk ends
//! with the chunk's CRC-32C.

#[cfg(test)]
mod frozen;
mod tag;
mod transcoding;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{BootId, NodeId, StoreId};

use super::configuration::{put_bytes, put_instances, put_list, put_optional, put_store};
use super::reader::{Reader, ReaderExt};
use super::{WireError, put_id, put_message};
use crate::types::envelope::{
    Comparison, Contents, Control, ControlMessage, Dispute, Envelope, Header, Hello, LogState, Obstacle,
    Profile, Pulse, Repair, StopCheck, Unfit,
};
use crate::types::identity::Instance;
use crate::types::membership::{Configuration, Replica, Report};
use crate::types::message::{Message, Payload};

impl Envelope {
    /// Encodes the message into one buffer.
    pub fn encode(&self) -> Bytes {
        let (head, mut parts) = self.encode_parts();
        if parts.is_empty() {
            return head;
        }
        parts.insert(0, head);
        parts.concat().into()
    }

    /// For a vectored write: the bytes of [`encode`](Self::encode) as a head and the payloads that follow it.
    /// No command or snapshot is copied.
    pub fn encode_parts(&self) -> (Bytes, Vec<Bytes>) {
        encode_envelope(self)
    }

    /// Decodes a message, which then shares the buffer of `bytes`.
    ///
    /// # Errors
    ///
    /// [`WireError`] unless the bytes are exactly one valid message.
    pub fn decode(bytes: Bytes) -> Result<Self, WireError> {
        decode_envelope(bytes)
    }
}

fn encode_envelope(envelope: &Envelope) -> (Bytes, Vec<Bytes>) {
    let mut head = BytesMut::with_capacity(144);
    let mut payloads = Vec::new();
    match &envelope.0 {
        Contents::Raft(header, message) => {
            let checksum = chunk_checksum(message);
            put_header(&mut head, header, if checksum.is_some() { Kind::Chunk } else { Kind::Raft });
            head.extend(checksum.iter().flat_map(|checksum| checksum.to_le_bytes()));
            put_message(message, &mut head, &mut payloads);
        }
        Contents::Control(header, message) => {
            put_header(&mut head, header, Kind::Control);
            head.put_u64_le(message.term);
            head.put_u128_le(message.store.get());
            put_control(&mut head, &message.control);
        }
    }
    (head.freeze(), payloads)
}

fn decode_envelope(bytes: Bytes) -> Result<Envelope, WireError> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        VERSION => {}
        // A Raft message without an envelope.
        super::VERSION => return Err(WireError::PeerTooOld),
        other => return Err(WireError::Version(other)),
    }
    let kind = reader.one_of(&[Kind::Raft, Kind::Control, Kind::Chunk], "envelope kind")?;
    let header = Header {
        instance: Instance::decode(reader.u64()?),
        log: reader.one_of(&[LogState::Empty, LogState::Unsynced, LogState::Durable], "log state")?,
        receiver: reader.store()?,
        acknowledged: reader.id()?,
        transfer: reader.flag("transfer flag")?,
        lease_ms: reader.u32()?,
        pulse: reader.one_of(&[Pulse::None, Pulse::Periodic, Pulse::Last], "heartbeat mark")?,
    };
    if kind != Kind::Control {
        let checksum = (kind == Kind::Chunk).then(|| reader.u32()).transpose()?;
        let message = super::decode(reader.rest())?;
        if checksum != chunk_checksum(&message) {
            return Err(WireError::Field("snapshot checksum"));
        }
        return Ok(Envelope(Contents::Raft(header, message)));
    }
    let term = reader.u64()?;
    let store = StoreId::new(reader.u128()?);
    let control = decode_control(&mut reader)?;
    reader.finish()?;
    Ok(Envelope(Contents::Control(header, Box::new(ControlMessage { term, store, control }))))
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Raft,
    Control,
    Chunk,
}

fn chunk_checksum(message: &Message) -> Option<u32> {
    let Payload::Snapshot { offset, data, .. } = &message.payload else { return None };
    Some(crc32c::crc32c_append(crc32c::crc32c(&offset.to_le_bytes()), data))
}

fn put_header(out: &mut BytesMut, header: &Header, kind: Kind) {
    out.put_slice(&[VERSION, kind as u8]);
    out.put_u64_le(Instance::encode(header.instance));
    out.put_u8(header.log as u8);
    put_store(out, header.receiver);
    put_id(out, header.acknowledged);
    out.put_u8(header.transfer.into());
    out.put_u32_le(header.lease_ms);
    out.put_u8(header.pulse as u8);
}

fn put_control(out: &mut BytesMut, control: &Control) {
    match control {
        Control::Hello(hello) => put_hello(out, hello),
        Control::Query { boot, sequence } => {
            out.put_u8(tag::QUERY);
            out.put_u64_le(boot.get());
            out.put_u64_le(*sequence);
        }
        Control::Report { boot, sequence, report } => {
            out.put_u8(tag::REPORT);
            out.put_u64_le(boot.get());
            out.put_u64_le(*sequence);
            put_report(out, report);
        }
        Control::Configure(configuration) => {
            out.put_u8(tag::CONFIGURE);
            configuration.encode(out);
        }
        Control::Transfer(target) => {
            out.put_u8(tag::TRANSFER);
            out.put_u64_le(target.get());
        }
        Control::SnapshotWindow(bytes) => {
            out.put_u8(tag::SNAPSHOT_WINDOW);
            out.put_u64_le(*bytes);
        }
        Control::Duplicate(node) => {
            out.put_u8(tag::DUPLICATE);
            out.put_u64_le(node.get());
        }
        Control::Comparison(message) => put_comparison(out, *message),
        Control::Repair(repair) => put_repair(out, *repair),
        Control::StopCheck(number, step) => put_stop_check(out, *number, *step),
        Control::Dispute(message) => put_dispute(out, *message),
        Control::Vocabulary { boot, is_reply, bytes } => {
            out.put_u8(tag::VOCABULARY);
            out.put_u64_le(boot.get());
            out.put_u8((*is_reply).into());
            put_bytes(out, bytes);
        }
        Control::PartlyForwarded { boot, sequence, first, unfit } => {
            out.put_u8(tag::PARTLY_FORWARDED);
            out.put_u64_le(boot.get());
            out.put_u64_le(*sequence);
            put_optional(out, *first);
            put_list(out, unfit, |out, (position, Unfit { reason, members })| {
                out.put_u32_le(*position);
                put_bytes(out, reason.as_bytes());
                put_list(out, members, |out, node| out.put_u64_le(node.get()));
            });
        }
        Control::Transcoding(message) => {
            out.put_u8(tag::TRANSCODING);
            transcoding::put(out, message);
        }
        Control::Drain => out.put_u8(tag::DRAIN),
        Control::Drained => out.put_u8(tag::DRAINED),
        Control::Wake => out.put_u8(tag::WAKE),
        Control::TimeoutNow(last) => {
            out.put_u8(tag::TIMEOUT_NOW);
            out.put_u64_le(*last);
        }
        Control::Verify(index) => {
            out.put_u8(tag::VERIFY);
            out.put_u64_le(*index);
        }
        Control::Digest(index, digest) => {
            out.put_u8(tag::DIGEST);
            out.put_u64_le(*index);
            out.put_u8(digest.is_some().into());
            if let Some((application, digest)) = digest {
                out.put_u32_le(*application);
                out.put_u64_le(*digest);
            }
        }
        Control::Diverged(index, node) => {
            out.put_u8(tag::DIVERGED);
            out.put_u64_le(*index);
            out.put_u64_le(node.get());
        }
        Control::LeaseRead { boot, sequence } => {
            out.put_u8(tag::LEASE_READ);
            out.put_u64_le(boot.get());
            out.put_u64_le(*sequence);
        }
    }
}

fn put_hello(out: &mut BytesMut, hello: &Hello) {
    out.put_u8(if hello.profile.is_some() { tag::HELLO_WITH_PROFILE } else { tag::HELLO });
    out.put_slice(&[hello.is_reply.into(), hello.format]);
    out.put_u64_le(hello.version);
    put_bytes(out, hello.address.as_bytes());
    out.put_u8(hello.receiver_is_member.into());
    put_list(out, &hello.bootstrap, |out, node| out.put_u64_le(node.get()));
    put_optional(out, hello.awaits.map(NodeId::get));
    out.put_slice(&[hello.joining.into(), hello.has_leader.into()]);
    put_instances(out, &hello.predecessors);
    if let Some(profile) = hello.profile {
        out.put_u32_le(profile.application);
        put_optional(out, profile.wall);
    }
}

fn put_report(out: &mut BytesMut, report: &Report) {
    report.configuration.encode(out);
    put_list(out, &report.replicas, |out, (node, replica)| {
        out.put_u64_le(node.get());
        out.put_u128_le(replica.store.get());
        put_optional(out, replica.lag);
        out.put_u8(replica.caught_up.into());
        if report.configuration.revision.is_some() {
            put_optional(out, replica.application.map(u64::from));
        }
    });
}

fn put_comparison(out: &mut BytesMut, message: Comparison) {
    let (kind, index) = match message {
        Comparison::Request(index) => (tag::COMPARISON_REQUEST, index),
        Comparison::Passed(index) => (tag::COMPARISON_PASSED, index),
        Comparison::Running(index) => (tag::COMPARISON_RUNNING, index),
        Comparison::Agreed(index, _) => (tag::COMPARISON_AGREED, index),
        Comparison::Unmatched(index) => (tag::COMPARISON_UNMATCHED, index),
    };
    out.put_u8(kind);
    out.put_u64_le(index);
    if let Comparison::Agreed(_, (application, digest)) = message {
        out.put_u32_le(application);
        out.put_u64_le(digest);
    }
}

fn put_repair(out: &mut BytesMut, repair: Repair) {
    let (kind, word) = match repair {
        Repair::Contradicted(index) => (tag::CONTRADICTED, index),
        Repair::Quarantined(index) => (tag::QUARANTINED, index),
        Repair::Extend(index) => (tag::EXTEND, index),
        Repair::LogDamaged(boot) => (tag::LOG_DAMAGED, boot.get()),
        Repair::Confirmed(boot) => (tag::CONFIRMED, boot.get()),
        Repair::MajorityLost(boot) => (tag::MAJORITY_LOST, boot.get()),
    };
    out.put_u8(kind);
    out.put_u64_le(word);
}

fn decode_control(reader: &mut Reader) -> Result<Control, WireError> {
    Ok(match reader.u8()? {
        kind @ (tag::HELLO | tag::HELLO_WITH_PROFILE) => Control::Hello(Hello {
            is_reply: reader.flag("reply flag")?,
            format: reader.u8()?,
            version: reader.u64()?,
            address: reader.address()?,
            receiver_is_member: reader.flag("member flag")?,
            bootstrap: reader.list(Reader::node)?,
            awaits: reader.optional_u64("vote")?.map(NodeId::new),
            joining: reader.flag("joining flag")?,
            has_leader: reader.flag("leader flag")?,
            predecessors: reader.instances()?,
            profile: match kind {
                tag::HELLO => None,
                _ => Some(Profile { application: reader.u32()?, wall: reader.optional_u64("wall clock")? }),
            },
        }),
        tag::QUERY => Control::Query { boot: BootId::new(reader.u64()?), sequence: reader.u64()? },
        tag::REPORT => {
            let boot = BootId::new(reader.u64()?);
            let sequence = reader.u64()?;
            let configuration = Configuration::decode(reader)?;
            let replicas = reader.list(|reader| {
                let node = reader.node()?;
                let store = StoreId::new(reader.u128()?);
                let lag = reader.optional_u64("lag")?;
                let caught_up = reader.flag("catch-up flag")?;
                let reported =
                    configuration.revision.map_or(Ok(None), |_| reader.optional_u64(APPLICATION))?;
                let application =
                    reported.map(u32::try_from).transpose().or(Err(WireError::Field(APPLICATION)))?;
                Ok((node, Replica { store, lag, caught_up, application }))
            })?;
            Control::Report { boot, sequence, report: Report { configuration, replicas } }
        }
        tag::CONFIGURE => Control::Configure(Configuration::decode(reader)?),
        tag::TRANSFER => Control::Transfer(reader.node()?),
        tag::SNAPSHOT_WINDOW => Control::SnapshotWindow(reader.u64()?),
        tag::DUPLICATE => Control::Duplicate(reader.node()?),
        tag::DRAIN => Control::Drain,
        tag::DRAINED => Control::Drained,
        tag::TIMEOUT_NOW => Control::TimeoutNow(reader.u64()?),
        tag::LEASE_READ => Control::LeaseRead { boot: BootId::new(reader.u64()?), sequence: reader.u64()? },
        tag::WAKE => Control::Wake,
        tag::VERIFY => Control::Verify(reader.u64()?),
        tag::DIGEST => {
            Control::Digest(reader.u64()?, reader.optional(|reader| Ok((reader.u32()?, reader.u64()?)))?)
        }
        tag::DIVERGED => Control::Diverged(reader.u64()?, reader.node()?),
        tag::CONTRADICTED => Control::Repair(Repair::Contradicted(reader.u64()?)),
        tag::QUARANTINED => Control::Repair(Repair::Quarantined(reader.u64()?)),
        tag::EXTEND => Control::Repair(Repair::Extend(reader.u64()?)),
        tag::LOG_DAMAGED => Control::Repair(Repair::LogDamaged(BootId::new(reader.u64()?))),
        tag::CONFIRMED => Control::Repair(Repair::Confirmed(BootId::new(reader.u64()?))),
        tag::MAJORITY_LOST => Control::Repair(Repair::MajorityLost(BootId::new(reader.u64()?))),
        tag::COMPARISON_REQUEST => Control::Comparison(Comparison::Request(reader.u64()?)),
        tag::COMPARISON_PASSED => Control::Comparison(Comparison::Passed(reader.u64()?)),
        tag::COMPARISON_RUNNING => Control::Comparison(Comparison::Running(reader.u64()?)),
        tag::COMPARISON_AGREED => {
            Control::Comparison(Comparison::Agreed(reader.u64()?, (reader.u32()?, reader.u64()?)))
        }
        tag::STOP_CHECK => Control::StopCheck(reader.u64()?, decode_stop_check(reader)?),
        tag::COMPARISON_UNMATCHED => Control::Comparison(Comparison::Unmatched(reader.u64()?)),
        tag::DISPUTE => Control::Dispute(decode_dispute(reader)?),
        tag::VOCABULARY => Control::Vocabulary {
            boot: BootId::new(reader.u64()?),
            is_reply: reader.flag("reply flag")?,
            bytes: reader.counted_bytes()?,
        },
        tag::PARTLY_FORWARDED => Control::PartlyForwarded {
            boot: BootId::new(reader.u64()?),
            sequence: reader.u64()?,
            first: reader.optional_u64("first index")?,
            unfit: reader.list(|reader| Ok((reader.u32()?, decode_unfit(reader)?)))?,
        },
        tag::TRANSCODING => Control::Transcoding(transcoding::decode(reader)?),
        _ => return Err(WireError::Field("kind")),
    })
}

fn decode_unfit(reader: &mut Reader) -> Result<Unfit, WireError> {
    let reason = String::from_utf8(reader.counted_bytes()?.into()).or(Err(WireError::Field("reason")))?;
    Ok(Unfit { reason, members: reader.list(Reader::node)? })
}

fn put_stop_check(out: &mut BytesMut, number: u64, step: StopCheck) {
    out.put_u8(tag::STOP_CHECK);
    out.put_u64_le(number);
    match step {
        StopCheck::Request { reserves } => out.put_slice(&[0, reserves.into()]),
        StopCheck::Ready { origin, leader, version, commit, last, applied } => {
            out.put_u8(1);
            [origin.get(), leader.get(), version, commit, last, applied]
                .into_iter()
                .for_each(|word| out.put_u64_le(word));
        }
        StopCheck::Heard(node) => {
            out.put_u8(2);
            out.put_u64_le(node.get());
        }
        StopCheck::Unready(obstacle) => out.put_slice(&[3, obstacle as u8]),
        StopCheck::Absent => out.put_u8(4),
    }
}

fn decode_stop_check(reader: &mut Reader) -> Result<StopCheck, WireError> {
    use Obstacle::{Changing, Reserving, Stopping, Unhealthy};
    Ok(match reader.u8()? {
        0 => StopCheck::Request { reserves: reader.one_of(&[false, true], "reserves")? },
        1 => StopCheck::Ready {
            origin: reader.node()?,
            leader: reader.node()?,
            version: reader.u64()?,
            commit: reader.u64()?,
            last: reader.u64()?,
            applied: reader.u64()?,
        },
        2 => StopCheck::Heard(reader.node()?),
        3 => StopCheck::Unready(reader.one_of(&[Unhealthy, Changing, Reserving, Stopping], "obstacle")?),
        4 => StopCheck::Absent,
        _ => return Err(WireError::Field("step")),
    })
}

fn put_dispute(out: &mut BytesMut, message: Dispute) {
    let (step, word) = match message {
        Dispute::Open => (0, 0),
        Dispute::BackUp(number) => (1, number),
        Dispute::BackedUp(number) => (2, number),
        Dispute::BackupFailed(number) => (3, number),
        Dispute::Rebuild(index) => (4, index),
        Dispute::Resolved => (5, 0),
    };
    out.put_slice(&[tag::DISPUTE, step]);
    out.put_u64_le(word);
}

fn decode_dispute(reader: &mut Reader) -> Result<Dispute, WireError> {
    let step = reader.u8()?;
    let word = reader.u64()?;
    Ok(match (step, word) {
        (0, 0) => Dispute::Open,
        (1, number) => Dispute::BackUp(number),
        (2, number) => Dispute::BackedUp(number),
        (3, number) => Dispute::BackupFailed(number),
        (4, index) => Dispute::Rebuild(index),
        (5, 0) => Dispute::Resolved,
        _ => return Err(WireError::Field("step")),
    })
}

const VERSION: u8 = 2;
const APPLICATION: &str = "application version";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_stop_check_has_a_frozen_layout(number: u64, words: [u64; 6], cut: prop::sample::Index) {
            let [origin, leader, version, commit, last, applied] = words;
            let ready = StopCheck::Ready { origin: origin.into(), leader: leader.into(), version, commit, last, applied };
            let heard = StopCheck::Heard(words[0].into());
            let fields = words.map(u64::to_le_bytes).concat();
            let request = StopCheck::Request { reserves: true };
            let unready = StopCheck::Unready(Obstacle::Stopping);
            let steps = [(request, &[1][..]), (ready, &fields), (heard, &fields[..8]), (unready, &[3]), (StopCheck::Absent, &[])];
            for (kind, (step, fields)) in (0..).zip(steps) {
                let mut out = BytesMut::new();
                put_stop_check(&mut out, number, step);
                let bytes = out.freeze();
                prop_assert_eq!(&bytes, &[&[33][..], &number.to_le_bytes(), &[kind], fields].concat());
                prop_assert!(decode_control(&mut Reader::new(bytes.slice(..cut.index(bytes.len())))).is_err());
                prop_assert_eq!(decode_control(&mut Reader::new(bytes)), Ok(Control::StopCheck(number, step)));
            }
        }

        #[test]
        fn a_dispute_message_decodes_only_from_its_own_bytes(step in 0..8u8, word in prop_oneof![Just(0), any::<u64>()], cut in 0..10usize) {
            let bytes = Bytes::from([&[35, step][..], &word.to_le_bytes()].concat());
            prop_assert!(decode_control(&mut Reader::new(bytes.slice(..cut))).is_err());
            let decoded = decode_control(&mut Reader::new(bytes.clone()));
            prop_assert_eq!(decoded.is_ok(), matches!((step, word), (1..=4, _) | (0 | 5, 0)));
            if let Ok(control) = decoded {
                let mut out = BytesMut::new();
                put_control(&mut out, &control);
                prop_assert_eq!(out.freeze(), bytes);
            }
        }

        #[test]
        fn an_agreed_digest_has_a_frozen_layout(index: u64, application: u32, digest: u64, cut in 0..21usize) {
            let control = Control::Comparison(Comparison::Agreed(index, (application, digest)));
            let mut out = BytesMut::new();
            put_control(&mut out, &control);
            let bytes = out.freeze();
            prop_assert_eq!(&bytes, &[&[32][..], &index.to_le_bytes(), &application.to_le_bytes(), &digest.to_le_bytes()].concat());
            prop_assert!(decode_control(&mut Reader::new(bytes.slice(..cut))).is_err());
            prop_assert_eq!(decode_control(&mut Reader::new(bytes)), Ok(control));
        }

        #[test]
        fn the_messages_of_a_repair_are_a_frozen_kind_and_a_word(word: u64) {
            let indexed = [Repair::Contradicted, Repair::Quarantined, Repair::Extend].map(|new| new(word));
            let others = [Repair::LogDamaged, Repair::Confirmed, Repair::MajorityLost].map(|new| new(BootId::new(word)));
            let repairs = indexed.into_iter().chain(others).map(Control::Repair);
            let comparisons = [Comparison::Request, Comparison::Passed, Comparison::Running, Comparison::Unmatched].map(|new| new(word));
            for (kind, control) in (22..28).chain(29..32).chain([34]).zip(repairs.chain(comparisons.map(Control::Comparison))) {
                let word = if kind == 28 { 0 } else { word };
                let mut out = BytesMut::new();
                put_control(&mut out, &control);
                let bytes = out.freeze();
                prop_assert_eq!(&bytes, &[&[kind][..], &word.to_le_bytes()].concat());
                prop_assert!(decode_control(&mut Reader::new(bytes.slice(..8))).is_err());
                prop_assert_eq!(decode_control(&mut Reader::new(bytes)), Ok(control));
            }
        }
    }
}
