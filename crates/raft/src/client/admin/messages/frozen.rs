//! The administrative requests and answers as the previous release sends them. `frozen.txt` has the escaped bytes of
//! one on each line.

use quorate_core::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{AdminRequest, ChangeSteps, Health, MemberList, decode, encode};
use crate::types::membership::{Change, Member, MemberRole, Members};

#[test]
fn requests_and_answers_are_frozen() {
    let change = Change::new().add_voter(1, "a").add_learner(2, "b").remove(3).if_version(4);
    let voter = Member {
        id: NodeId::new(1),
        address: "a".to_owned(),
        role: MemberRole::Voter,
        lag: Some(2),
        changing: false,
        application_version: Some(3),
        duplicate: true,
    };
    let learner = Member {
        id: NodeId::new(4),
        address: "b".to_owned(),
        role: MemberRole::Learner,
        lag: None,
        changing: true,
        application_version: None,
        duplicate: true,
    };
    let members = Members {
        version: 5,
        leader: Some(NodeId::new(1)),
        nodes: vec![voter, learner],
        application_version: 6,
    };
    let health = Health {
        problem: Some("p".to_owned()),
        is_leader: true,
        term: 1,
        applied: 2,
        fault_tolerance: Some(3),
        dropped_fields: vec!["f".to_owned()],
        is_disputed: false,
    };
    let lines = [
        line(AdminRequest::Members),
        line(AdminRequest::Change(ChangeSteps::from(&change))),
        line(AdminRequest::Transfer(1)),
        line(AdminRequest::Snapshot),
        line(AdminRequest::Health),
        line(AdminRequest::StartBackup),
        line(AdminRequest::BackupChunk { download: 1 }),
        line(AdminRequest::ReserveStop { millis: 1 }),
        line(AdminRequest::CommitVersion(1)),
        line(MemberList::from(members)),
        line(health),
        // The answer to `Transfer` and `CommitVersion`.
        line(()),
        // The answers to `Snapshot` and to `StartBackup`.
        line((1_u64, 2_u64)),
        line((1_u64, 2_u64, 3_u64)),
        // The answers to `ReserveStop`.
        line(None::<String>),
        line(Some("r".to_owned())),
    ];
    let expected = Vec::from_iter(include_str!("frozen.txt").lines());
    assert!(expected == lines, "the bytes are now:\n{}\n", lines.join("\n"));
}

#[test]
fn health_without_its_later_fields_is_read() {
    let bytes = b"\xffQSD\x01\xfe\xfd\xff\xec\xe9\x07problem\xe3\
                  \xe9\x09is_leader\xe2\xe9\x04term\x01\xe9\x07applied\x02\xee";
    let health: Health = decode(bytes).unwrap();
    assert_eq!(health.applied, 2);
    assert_eq!(health.fault_tolerance, None);
    assert!(health.dropped_fields.is_empty());
}

#[test]
fn the_request_and_the_report_of_a_dispute_are_frozen() {
    assert_eq!(line(AdminRequest::KeepReplica), r"\xffQSD\x01\xfe\xfd\xff\xe9\x0bKeepReplica");
    let health = Health {
        problem: None,
        is_leader: true,
        term: 1,
        applied: 2,
        fault_tolerance: None,
        dropped_fields: Vec::new(),
        is_disputed: true,
    };
    assert!(line(health).ends_with(r"\xe9\x0bis_disputed\xe2\xee"));
}

#[test]
fn the_request_for_a_backup_without_history_is_frozen() {
    let expected = r"\xffQSD\x01\xfe\xfd\xff\xe9\x19StartBackupWithoutHistory";
    assert_eq!(line(AdminRequest::StartBackupWithoutHistory), expected);
}

// A new variant does not compile until it is listed here. Give it a line above.
const _: fn(AdminRequest) = |request| match request {
    AdminRequest::Members
    | AdminRequest::Change(_)
    | AdminRequest::Transfer(_)
    | AdminRequest::Snapshot
    | AdminRequest::Health
    | AdminRequest::StartBackup
    | AdminRequest::BackupChunk { .. }
    | AdminRequest::ReserveStop { .. }
    | AdminRequest::CommitVersion(_)
    | AdminRequest::StartBackupWithoutHistory
    | AdminRequest::KeepReplica => {}
};

/// The escaped bytes of a value. The types have no equality, so the decoded value is compared by its bytes.
fn line<T: Serialize + DeserializeOwned>(value: T) -> String {
    let bytes = encode(&value).unwrap();
    let decoded: T = decode(&bytes).unwrap();
    assert_eq!(encode(&decoded).unwrap(), bytes);
    bytes.escape_ascii().to_string()
}
