//! The other calls and answers. Each text file has the escaped bytes of one on each line.

use std::time::Duration;

use bytes::Bytes;
use quorate_partition::{Catalog, PartitionId, PartitionMap};

use super::line;
use crate::protocol::{
    Acted, Action, Activity, Admin, ReplicaState, Report, Reports, Request, Served, Target, frame, unframe,
};
use crate::state::metadata::recovery::{Assumption, Source};
use crate::state::metadata::{Group, Health, Member, Metadata, Process, Rejection, Replicas, Restore, State};
use crate::state::range::{Handover, Offspring, Page, RestoreStep, Ticket};
use crate::types::span::Span;

#[test]
fn requests_are_frozen() {
    let target = Target { partition: RANGE, epoch: 2, forward: false };
    let ticket = Ticket { session: 3, sequence: 4, stamp: 5 };
    let keys = || Span { start: "a".into(), end: Some("b".into()) };
    let offspring =
        Offspring { group: 3, keys: keys(), instance: 4, voters: [(5, Some(6)), (7, None)].into() };
    let assumption =
        Assumption { stamp: (2, 3), keys: keys(), handover: Some(4), source: Some(Source::Empty) };
    let act = |action| Request::Act(8, action);
    let hand_over = |handover| act(Action::HandOver(2, handover));
    let recover = |source| Request::Admin(Admin::Recover { range: RANGE, group: 2, source });
    let requests = [
        Request::Call { target, key: "k".into(), ticket: None, body: "b".into() },
        Request::VersionedCall { version: 6, target, key: "k".into(), ticket, body: "b".into() },
        Request::IsReserving,
        Request::Replica(8),
        Request::Backup { target, key: "k".into() },
        Request::View,
        hand_over(Handover::ImportEntries(vec![("k".into(), "v".into())])),
        hand_over(Handover::AdoptEntries(keys())),
        hand_over(Handover::Split(offspring)),
        hand_over(Handover::Discard),
        act(Action::Assume(assumption)),
        act(Action::Salvage { start: "k".into(), offset: 2, bytes_max: 3 }),
        act(Action::Restore(RestoreStep::Close)),
        act(Action::Restore(RestoreStep::Import(page()))),
        act(Action::CommitVersion(2)),
        Request::Admin(Admin::BackupPage { download: 1, offset: 2, bytes_max: 3 }),
        Request::Admin(Admin::Restore(restore())),
        Request::Admin(Admin::RestoreRange(RANGE, RestoreStep::Install(2))),
        recover(Source::Copy { node: 3, is_spare: true, skip: Some(4) }),
        recover(Source::Salvage),
        Request::Admin(Admin::CommitVersion(None)),
        Request::Admin(Admin::CommitVersion(Some((RANGE, 2)))),
        Request::Admin(Admin::Health),
        Request::Admin(Admin::ReserveStop(Duration::new(2, 3))),
    ];
    assert_lines(&requests.map(line), include_str!("requests.txt"));
}

#[test]
fn answers_are_frozen() {
    let replica = ReplicaState {
        id: Some(1),
        reserved: Some(2),
        last: (3, 4),
        applied: 5,
        leader: Some(6),
        votes: true,
        may_lead: false,
        is_quarantined: true,
        has_panicked: false,
        poison: Some(7),
        is_spare: true,
    };
    let activity = Some(Activity { load: 4, application_version: 5 });
    let report = Report {
        partition: RANGE,
        epoch: 2,
        bytes: 3,
        split_at: None,
        is_cold: true,
        activity,
        is_disputed: false,
    };
    let replicas = Replicas { without_vote: [6].into(), version: 7, voters: [(8, [9].into())].into() };
    let drained = |result: Result<(), Rejection>| line(result);
    let lines = [
        line(Served::Done { clock: 5, result: Err("e".to_owned()) }),
        line(Acted::Copied(page(), Some("k".into()))),
        line(Acted::Refused("r".to_owned())),
        line(replica),
        line(Reports { led: vec![report], replicas }),
        // The answer to `IsReserving`, and the node and the download inside the answer to `Backup`.
        line(true),
        line((1_u64, 2_u64)),
        drained(Ok(())),
        drained(Err(Rejection::UnknownNode(1))),
        drained(Err(Rejection::Removed(1))),
        drained(Err(Rejection::TooFewNodes { node: 1, replicas: 2 })),
        drained(Err(Rejection::OtherReplicas { ours: 1, theirs: 2 })),
        drained(Err(Rejection::Forbidden)),
        drained(Err(Rejection::Stale)),
        drained(Err(Rejection::NotEmpty)),
        drained(Err(Rejection::OtherBackup)),
    ];
    assert_lines(&lines, include_str!("answers.txt"));
}

/// It answers `Metadata` and `View`.
#[test]
fn metadata_is_frozen() {
    let active = Member {
        address: "a".to_owned(),
        zone: "z".to_owned(),
        boot: 4,
        state: State::Active,
        health: Health::Up,
        version: 5,
        without_vote: [6].into(),
        is_closing: false,
        silence: Duration::new(7, 8),
        is_new: true,
        voters: [(9, [10].into())].into(),
        size: None,
        is_leaving: false,
        is_forgotten: false,
    };
    let draining =
        Member { state: State::Draining, health: Health::Down, voters: [].into(), ..active.clone() };
    let removed = Member { state: State::Removed, health: Health::Dead, ..draining.clone() };
    let group =
        Group { id: 11, bootstrapper: Some(Process { node: 1, boot: 4 }), replicas: [(1, 12)].into() };
    // Some fields of this type are private.
    let recoveries = r#"{
        "metadata": 16,
        "skipped": [[17, 18]],
        "needs_survey": true,
        "ranges": { "1": { "generation": 19, "source": "Salvage" } },
        "excused": { "1": [2] },
        "spares": { "1": { "2": { "group": 20, "replica": 21 } } },
        "salvaged": [1]
    }"#;
    let full = Metadata {
        catalog: Some(Catalog::new(PartitionMap::ranges([1]).unwrap())),
        replicas: 3,
        nodes: [(1, active), (2, draining), (3, removed)].into(),
        groups: [(RANGE, group)].into(),
        last_id: 13,
        version: 14,
        in_place: [15].into(),
        recoveries: serde_json::from_str(recoveries).unwrap(),
        restore: Some(restore()),
        awaits_restore: false,
    };
    assert_lines(&[line(Metadata::default()), line(full)], include_str!("metadata.txt"));
}

#[test]
fn the_frame_around_a_call_is_frozen() {
    let framed: &[u8] = b"\x01\0\0\0\0\0\0\0b";
    assert_eq!(frame(&Bytes::from("b")).unwrap(), framed);
    assert_eq!(unframe(framed).unwrap(), "b");
}

// A new variant does not compile until it is listed here. Give it a line above.
const _: fn(Request) = |request| match request {
    Request::Call { .. }
    | Request::Map
    | Request::Delta(_)
    | Request::Metadata
    | Request::Drain(_)
    | Request::Report
    | Request::IsReserving
    | Request::VersionedCall { .. }
    | Request::Replica(_)
    | Request::Backup { .. }
    | Request::View => {}
    Request::Act(_, action) => match action {
        Action::Export { .. }
        | Action::Reconfigure
        | Action::Assume(_)
        | Action::Salvage { .. }
        | Action::CommitVersion(_) => {}
        Action::Restore(RestoreStep::Close | RestoreStep::Import(_) | RestoreStep::Install(_)) => {}
        Action::HandOver(_, handover) => match handover {
            Handover::Freeze(_)
            | Handover::Import(_)
            | Handover::Adopt { .. }
            | Handover::Release
            | Handover::ImportEntries(_)
            | Handover::AdoptEntries(_)
            | Handover::Split(_)
            | Handover::Discard => {}
        },
    },
    Request::Admin(admin) => match admin {
        Admin::BackupPage { .. }
        | Admin::Restore(_)
        | Admin::RestoreRange(..)
        | Admin::CommitVersion(_)
        | Admin::Health
        | Admin::ReserveStop(_) => {}
        // `frozen.rs` has the later ones.
        Admin::KeepReplica(_) | Admin::RaiseReplicas => {}
        Admin::Recover { source: Source::Copy { .. } | Source::Salvage | Source::Empty, .. } => {}
    },
};

const _: fn(Served, Acted, Rejection) = |served, acted, rejection| {
    match served {
        Served::Done { .. }
        | Served::Redirect(_)
        | Served::HandingOver(_)
        | Served::Expired { .. }
        | Served::Rejected(_) => {}
        // `frozen.rs` has the later ones.
        Served::Disputed => {}
    }
    match acted {
        Acted::Done
        | Acted::Exported(_)
        | Acted::Imported(_)
        | Acted::Pending
        | Acted::Copied(..)
        | Acted::Refused(_) => {}
    }
    match rejection {
        Rejection::UnknownNode(_)
        | Rejection::Removed(_)
        | Rejection::TooFewNodes { .. }
        | Rejection::OtherReplicas { .. }
        | Rejection::Forbidden
        | Rejection::Stale
        | Rejection::NotEmpty
        | Rejection::OtherBackup => {}
    }
};

#[track_caller]
fn assert_lines(actual: &[String], expected: &str) {
    assert!(expected.lines().eq(actual), "the bytes are now:\n{}\n", actual.join("\n"));
}

fn page() -> Page {
    Page { digest: 2, offset: 3, bytes: "p".into(), is_last: false, version: Some(4) }
}

fn restore() -> Restore {
    Restore { backup: 2, starts: [Bytes::from("s")].into(), is_finished: true, lineage: Vec::new() }
}

const RANGE: PartitionId = PartitionId::new(1);
