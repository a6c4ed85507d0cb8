//! The bytes of the envelopes. A change needs a new format version.

use bytes::Bytes;
use quorate_core::{BootId, NodeId, StoreId};

use super::{decode_envelope, encode_envelope};
use crate::types::entry::{EntryId, Membership};
use crate::types::envelope::{
    Comparison, Contents, Control, ControlMessage, Dispute, Envelope, Header, Hello, LogState, Obstacle,
    Profile, Program, Pulse, Repair, StopCheck, Transcoded, Transcoding,
};
use crate::types::identity::Instance;
use crate::types::membership::{Configuration, Goal, MemberRecord, Replica, Report, Revision, Voters};
use crate::types::message::{Message, Payload};
use crate::types::stored::{SnapshotMeta, Standing};
use crate::types::wire::frozen::assert_frozen;

#[test]
fn headers_are_frozen() {
    let envelope = |header, payload| {
        let message = Message { term: 1, store: StoreId::new(2), standing: Standing::Voter, payload };
        Envelope(Contents::Raft(header, message))
    };
    let accepted = || Payload::AppendAccepted { matched: 3 };
    let accepted_bytes = "01 06 01 00 0100000000000000 02000000000000000000000000000000 0300000000000000";
    let full = Header {
        instance: Instance::decode(4),
        log: LogState::Unsynced,
        receiver: Some(StoreId::new(5)),
        acknowledged: EntryId::new(6, 7),
        transfer: true,
        lease_ms: 8,
        pulse: Pulse::Last,
    };
    let periodic = Header { log: LogState::Empty, pulse: Pulse::Periodic, ..Header::default() };
    let meta = SnapshotMeta { last: EntryId::new(3, 4), membership: Membership::default() };
    let chunk = Payload::Snapshot { meta, total: 6, offset: 5, data: "d".into() };
    assert_frozen(
        "",
        encode,
        decode,
        &[
            (
                envelope(full, accepted()),
                &format!(
                    "02 00 0400000000000000 01 01 05000000000000000000000000000000 0600000000000000 \
                     0700000000000000 01 08000000 02 {accepted_bytes}"
                ),
            ),
            (
                envelope(periodic, accepted()),
                &format!(
                    "02 00 0000000000000000 00 00 0000000000000000 0000000000000000 00 00000000 01 \
                     {accepted_bytes}"
                ),
            ),
            // The header of a chunk ends with a checksum.
            (
                envelope(Header::default(), chunk),
                "02 02 0000000000000000 02 00 0000000000000000 0000000000000000 00 00000000 00 \
                 a5784837 01 0b 01 00 0100000000000000 02000000000000000000000000000000 \
                 0300000000000000 0400000000000000 0600000000000000 0500000000000000 04000000 \
                 01000000 00000000 64",
            ),
        ],
    );
}

#[test]
fn hellos_are_frozen() {
    let first = Hello {
        is_reply: true,
        format: Hello::WITH_VOCABULARY,
        version: 3,
        address: "a".to_owned(),
        receiver_is_member: false,
        bootstrap: vec![NodeId::new(4)],
        awaits: Some(NodeId::new(5)),
        joining: true,
        has_leader: false,
        predecessors: vec![Instance::decode(6).unwrap()],
        profile: None,
    };
    let with_clock = Hello {
        is_reply: false,
        format: Hello::WITHOUT_VOCABULARY,
        receiver_is_member: true,
        bootstrap: Vec::new(),
        awaits: None,
        predecessors: Vec::new(),
        profile: Some(Profile { application: 7, wall: Some(8) }),
        ..first.clone()
    };
    let without_clock = Hello {
        joining: false,
        has_leader: true,
        profile: Some(Profile { application: 7, wall: None }),
        ..with_clock.clone()
    };
    assert_controls(&[
        (
            Control::Hello(first),
            "01 01 05 0300000000000000 01000000 61 00 01000000 0400000000000000 01 \
             0500000000000000 01 00 01000000 0600000000000000",
        ),
        (
            Control::Hello(with_clock),
            "0b 00 03 0300000000000000 01000000 61 01 00000000 00 0000000000000000 01 00 \
             00000000 07000000 01 0800000000000000",
        ),
        (
            Control::Hello(without_clock),
            "0b 00 03 0300000000000000 01000000 61 01 00000000 00 0000000000000000 00 01 \
             00000000 07000000 00 0000000000000000",
        ),
    ]);
}

/// A node without a vocabulary sends format 3, with its profile or without.
#[test]
fn a_hello_of_format_3_is_frozen_and_supported() {
    let bare = Hello {
        is_reply: false,
        format: Hello::WITHOUT_VOCABULARY,
        version: 0,
        address: "a".to_owned(),
        receiver_is_member: false,
        bootstrap: vec![NodeId::new(4)],
        awaits: None,
        joining: false,
        has_leader: false,
        predecessors: Vec::new(),
        profile: None,
    };
    assert!(bare.has_supported_format() && !bare.has_vocabulary());
    let with_profile = Hello { profile: Some(Profile { application: 7, wall: Some(8) }), ..bare.clone() };
    let fields =
        "00 03 0000000000000000 01000000 61 00 01000000 0400000000000000 00 0000000000000000 00 00 00000000";
    assert_controls(&[
        (Control::Hello(bare), &format!("01 {fields}")),
        (Control::Hello(with_profile), &format!("0b {fields} 07000000 01 0800000000000000")),
    ]);
}

#[test]
fn configurations_and_reports_are_frozen() {
    let voter = MemberRecord {
        address: "a".to_owned(),
        address_is_explicit: true,
        metadata: "m".into(),
        goal: Goal::Voter,
        pending: Some(6),
    };
    let learner = MemberRecord { goal: Goal::Learner, ..MemberRecord::default() };
    let removed = MemberRecord { goal: Goal::Removed, ..MemberRecord::default() };
    let members = [(NodeId::new(1), voter), (NodeId::new(2), learner), (NodeId::new(3), removed)];
    let plain = Configuration {
        instance: Instance::decode(4),
        version: 5,
        members: members.into_iter().collect(),
        voters: Voters::from_iter([(NodeId::new(1), Some(StoreId::new(7)))]),
        outgoing: Voters::from_iter([(NodeId::new(3), None)]),
        format_1_stores: Voters::from_iter([(NodeId::new(2), None)]),
        changes: vec![8],
        predecessors: vec![Instance::decode(9).unwrap()],
        revision: None,
    };
    let fields = "0400000000000000 0500000000000000 03000000 \
                  0100000000000000 01000000 61 01 01000000 6d 00 01 0600000000000000 \
                  0200000000000000 00000000 00 00000000 01 00 0000000000000000 \
                  0300000000000000 00000000 00 00000000 02 00 0000000000000000 \
                  01000000 0100000000000000 01 07000000000000000000000000000000 \
                  01000000 0300000000000000 00 \
                  01000000 0200000000000000 00 \
                  01000000 0800000000000000 \
                  01000000 0900000000000000";
    let revised = Configuration { revision: Some(Revision { since: 10, application: 11 }), ..plain.clone() };
    let report = |configuration: &Configuration, replica| {
        let report =
            Report { configuration: configuration.clone(), replicas: [(NodeId::new(1), replica)].into() };
        Control::Report { boot: BootId::new(12), sequence: 13, report }
    };
    let silent = Replica { store: StoreId::new(14), lag: None, caught_up: false, application: None };
    let current = Replica { lag: Some(15), caught_up: true, application: Some(16), ..silent };
    assert_controls(&[
        (Control::Configure(plain.clone()), &format!("04 02 {fields}")),
        (Control::Configure(revised.clone()), &format!("04 03 {fields} 0a00000000000000 0b000000")),
        (
            report(&plain, silent),
            &format!(
                "03 0c00000000000000 0d00000000000000 02 {fields} \
                 01000000 0100000000000000 0e000000000000000000000000000000 00 0000000000000000 00"
            ),
        ),
        (
            report(&revised, current),
            &format!(
                "03 0c00000000000000 0d00000000000000 03 {fields} 0a00000000000000 0b000000 \
                 01000000 0100000000000000 0e000000000000000000000000000000 01 0f00000000000000 01 \
                 01 1000000000000000"
            ),
        ),
    ]);
}

#[test]
fn short_control_messages_are_frozen() {
    let boot = BootId::new(3);
    let node = NodeId::new(4);
    assert_controls(&[
        (Control::Query { boot, sequence: 5 }, "02 0300000000000000 0500000000000000"),
        (Control::Transfer(node), "05 0400000000000000"),
        (Control::Drain, "06"),
        (Control::Drained, "07"),
        (Control::TimeoutNow(5), "08 0500000000000000"),
        (Control::LeaseRead { boot, sequence: 5 }, "09 0300000000000000 0500000000000000"),
        (Control::Wake, "0a"),
        (Control::Verify(5), "0c 0500000000000000"),
        (Control::Digest(5, None), "0d 0500000000000000 00"),
        (Control::Digest(5, Some((6, 7))), "0d 0500000000000000 01 06000000 0700000000000000"),
        (Control::Diverged(5, node), "0e 0500000000000000 0400000000000000"),
        (Control::SnapshotWindow(5), "14 0500000000000000"),
        (Control::Duplicate(node), "15 0400000000000000"),
    ]);
}

#[test]
fn repairs_and_comparisons_are_frozen() {
    let boot = BootId::new(3);
    assert_controls(&[
        (Control::Repair(Repair::Contradicted(5)), "16 0500000000000000"),
        (Control::Repair(Repair::Quarantined(5)), "17 0500000000000000"),
        (Control::Repair(Repair::Extend(5)), "18 0500000000000000"),
        (Control::Repair(Repair::LogDamaged(boot)), "19 0300000000000000"),
        (Control::Repair(Repair::Confirmed(boot)), "1a 0300000000000000"),
        (Control::Repair(Repair::MajorityLost(boot)), "1b 0300000000000000"),
        (Control::Comparison(Comparison::Request(5)), "1d 0500000000000000"),
        (Control::Comparison(Comparison::Passed(5)), "1e 0500000000000000"),
        (Control::Comparison(Comparison::Running(5)), "1f 0500000000000000"),
        (Control::Comparison(Comparison::Agreed(5, (6, 7))), "20 0500000000000000 06000000 0700000000000000"),
        (Control::Comparison(Comparison::Unmatched(5)), "22 0500000000000000"),
    ]);
}

#[test]
fn disputes_are_frozen() {
    assert_controls(&[
        (Control::Dispute(Dispute::Open), "23 00 0000000000000000"),
        (Control::Dispute(Dispute::BackUp(5)), "23 01 0500000000000000"),
        (Control::Dispute(Dispute::BackedUp(5)), "23 02 0500000000000000"),
        (Control::Dispute(Dispute::BackupFailed(5)), "23 03 0500000000000000"),
        (Control::Dispute(Dispute::Rebuild(5)), "23 04 0500000000000000"),
        (Control::Dispute(Dispute::Resolved), "23 05 0000000000000000"),
    ]);
}

#[test]
fn stop_checks_are_frozen() {
    let check = |step| Control::StopCheck(3, step);
    let ready = StopCheck::Ready {
        origin: NodeId::new(4),
        leader: NodeId::new(5),
        version: 6,
        commit: 7,
        last: 8,
        applied: 9,
    };
    assert_controls(&[
        (check(StopCheck::Request { reserves: false }), "21 0300000000000000 00 00"),
        (check(StopCheck::Request { reserves: true }), "21 0300000000000000 00 01"),
        (
            check(ready),
            "21 0300000000000000 01 0400000000000000 0500000000000000 0600000000000000 \
             0700000000000000 0800000000000000 0900000000000000",
        ),
        (check(StopCheck::Heard(NodeId::new(4))), "21 0300000000000000 02 0400000000000000"),
        (check(StopCheck::Unready(Obstacle::Unhealthy)), "21 0300000000000000 03 00"),
        (check(StopCheck::Unready(Obstacle::Changing)), "21 0300000000000000 03 01"),
        (check(StopCheck::Unready(Obstacle::Reserving)), "21 0300000000000000 03 02"),
        (check(StopCheck::Unready(Obstacle::Stopping)), "21 0300000000000000 03 03"),
        (check(StopCheck::Absent), "21 0300000000000000 04"),
    ]);
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Control) = |control| match control {
    Control::Hello(_)
    | Control::Query { .. }
    | Control::Report { .. }
    | Control::Configure(_)
    | Control::Transfer(_)
    | Control::Drain
    | Control::Drained
    | Control::TimeoutNow(_)
    | Control::LeaseRead { .. }
    | Control::Wake
    | Control::Verify(_)
    | Control::Digest(..)
    | Control::Diverged(..)
    | Control::SnapshotWindow(_)
    | Control::Duplicate(_)
    | Control::Vocabulary { .. }
    | Control::PartlyForwarded { .. } => {}
    Control::Transcoding(step) => match step {
        Transcoding::Returned { .. }
        | Transcoding::Request { .. }
        | Transcoding::Reply { .. }
        | Transcoding::Forward { .. } => {}
    },
    Control::Repair(repair) => match repair {
        Repair::Contradicted(_)
        | Repair::Quarantined(_)
        | Repair::Extend(_)
        | Repair::LogDamaged(_)
        | Repair::Confirmed(_)
        | Repair::MajorityLost(_) => {}
    },
    Control::Comparison(comparison) => match comparison {
        Comparison::Request(_)
        | Comparison::Passed(_)
        | Comparison::Running(_)
        | Comparison::Agreed(..)
        | Comparison::Unmatched(_) => {}
    },
    Control::Dispute(dispute) => match dispute {
        Dispute::Open
        | Dispute::BackUp(_)
        | Dispute::BackedUp(_)
        | Dispute::BackupFailed(_)
        | Dispute::Rebuild(_)
        | Dispute::Resolved => {}
    },
    Control::StopCheck(_, step) => match step {
        StopCheck::Request { .. } | StopCheck::Ready { .. } | StopCheck::Heard(_) | StopCheck::Absent => {}
        StopCheck::Unready(
            Obstacle::Unhealthy | Obstacle::Changing | Obstacle::Reserving | Obstacle::Stopping,
        ) => {}
    },
};

#[track_caller]
fn assert_controls(cases: &[(Control, &str)]) {
    // The header, the term and the store.
    let prefix = "02 01 0000000000000000 02 00 0000000000000000 0000000000000000 00 00000000 00 \
                  0100000000000000 02000000000000000000000000000000";
    assert_frozen(prefix, encode_control, decode_control, cases);
}

fn encode_control(control: &Control) -> Bytes {
    let message = ControlMessage { term: 1, store: StoreId::new(2), control: control.clone() };
    encode(&Envelope(Contents::Control(Header::default(), Box::new(message))))
}

fn decode_control(bytes: Bytes) -> Control {
    let Envelope(Contents::Control(header, message)) = decode(bytes) else { panic!("not a control message") };
    assert_eq!(header, Header::default());
    assert_eq!(message.term, 1);
    assert_eq!(message.store, StoreId::new(2));
    message.control
}

fn encode(envelope: &Envelope) -> Bytes {
    let (head, payloads) = encode_envelope(envelope);
    [head.to_vec(), payloads.concat()].concat().into()
}

fn decode(bytes: Bytes) -> Envelope {
    decode_envelope(bytes).unwrap()
}

#[test]
fn vocabularies_and_unfit_commands_are_frozen() {
    let boot = BootId::new(1);
    let unfit = crate::types::envelope::Unfit { reason: "r".to_owned(), members: vec![NodeId::new(5)] };
    assert_controls(&[
        (
            Control::Vocabulary { boot, is_reply: true, bytes: "v".into() },
            "28 0100000000000000 01 01000000 76",
        ),
        (
            Control::PartlyForwarded { boot, sequence: 2, first: Some(3), unfit: [(4, unfit)].into() },
            "29 0100000000000000 0200000000000000 01 0300000000000000 \
             01000000 04000000 01000000 72 01000000 0500000000000000",
        ),
    ]);
}

#[test]
fn the_steps_of_a_transcoding_are_frozen() {
    let boot = BootId::new(1);
    let node = NodeId::new(5);
    let commands = || vec![Bytes::from("c")];
    let transcoded = Transcoded { proposal: "c".into(), ignored_fields: vec!["f".to_owned()] };
    let results = vec![Ok(transcoded), Err("r".to_owned())];
    let transcoder = Program { node, version: 3 };
    let steps = [
        (
            Transcoding::Returned { boot, sequence: 2, oldest: vec![node], commands: commands() },
            "2a 00 0100000000000000 0200000000000000 01000000 0500000000000000 01000000 01000000 63",
        ),
        (
            Transcoding::Request { boot, number: 2, version: 3, commands: commands() },
            "2a 01 0100000000000000 0200000000000000 03000000 01000000 01000000 63",
        ),
        (
            Transcoding::Reply { boot, number: 2, version: 3, results },
            "2a 02 0100000000000000 0200000000000000 03000000 02000000 \
             01 01000000 63 01000000 01000000 66 00 01000000 72",
        ),
        (
            Transcoding::Forward { boot, sequence: 2, transcoder, commands: commands() },
            "2a 03 0100000000000000 0200000000000000 0500000000000000 03000000 01000000 01000000 63",
        ),
    ];
    assert_controls(&steps.map(|(step, bytes)| (Control::Transcoding(step), bytes)));
}
