//! The bytes of version 1, and what damage does to them.

use proptest::prelude::*;
use quorate_storage::{Key, KeyspaceId};

use super::*;
use crate::types::wire::frozen::assert_frozen;

fn calls() -> Vec<(Call, &'static str)> {
    let call = |request| Call { target: NodeId::new(7), request };
    let moved = Member { node: NodeId::new(5), host: 6, zone: Zone::new(2) };
    let change = MemberChange::new().add_node(4).add_node(moved).remove_lost_node(3).replicas(2);
    vec![
        (call(Request::Report), "01"),
        (
            call(Request::Change(change)),
            "02 02000000 0400000000000000 00 0500000000000000 01 0600000000000000 02000000 \
             01000000 0300000000000000 01000000 0300000000000000 01 02",
        ),
        (call(Request::Repair), "03"),
        (call(Request::RaiseReplicas), "07"),
        (call(Request::BackupPart { download: 8, part: 9 }), "04 0800000000000000 0900000000000000"),
        (call(Request::WholeBackupPart { download: 8, part: 9 }), "06 0800000000000000 0900000000000000"),
    ]
}

fn responses() -> Vec<(Response, &'static str)> {
    let view = View::new(3, [Member::from(1)]);
    let nodes = vec![NodeId::new(2)];
    let report = Report {
        view: view.clone(),
        addresses: [(NodeId::new(1), "a".to_owned())].into(),
        problem: Some("b".to_owned()),
        details: NodeDetails {
            fault_tolerance: 1,
            hints_queued: 2,
            damaged: 3,
            transferred: 4,
            waiting_for: nodes.clone(),
        },
        replicas: None,
    };
    let completed =
        Completed { view, unreachable: nodes, lost_keys: vec![Key::new(KeyspaceId::new(6), "k")] };
    vec![
        (
            Response::Failed(Failure { reason: "a".to_owned(), outcome: Outcome::Unknown }),
            "00 01 01000000 61",
        ),
        (
            Response::Report(report),
            "01 0100000000000000 03 01000000 0100000000000000 0100000000000000 00000000 ffffffff \
             01000000 0100000000000000 01000000 61 01 01000000 62 \
             0100000000000000 0200000000000000 0300000000000000 0400000000000000 01000000 0200000000000000",
        ),
        (
            Response::Completed(completed),
            "05 0100000000000000 03 01000000 0100000000000000 0100000000000000 00000000 ffffffff \
             01000000 0200000000000000 01000000 06000000 01000000 6b",
        ),
        (Response::BackupPart("a".into()), "04 01000000 61"),
    ]
}

#[test]
fn requests_and_responses_are_frozen() {
    assert_frozen("01 0700000000000000", Call::encode, |bytes| Call::decode(bytes).unwrap(), &calls());
    assert_frozen("01", Response::encode, |bytes| Response::decode(bytes).unwrap(), &responses());
}

proptest! {
    #[test]
    fn a_reports_replica_settings_follow_its_older_fields(wanted: u8, max: u8) {
        let Response::Report(report) = responses().remove(1).0 else { unreachable!("the second is a report") };
        let earlier = Response::Report(report.clone()).encode();
        let response = Response::Report(Report { replicas: Some(ReplicaSettings { wanted, max }), ..report });
        let bytes = response.encode();
        prop_assert_eq!(bytes.to_vec(), [&earlier[..], &[wanted, max]].concat());
        prop_assert!(Response::decode(bytes.slice(..bytes.len() - 1)).is_err());
        prop_assert_eq!(Response::decode(bytes).unwrap(), response);
    }

    #[test]
    fn a_truncated_message_is_refused_and_a_damaged_one_causes_no_panic(
        sample: prop::sample::Index,
        at: prop::sample::Index,
        byte: u8,
    ) {
        let mut call = sample.get(&calls()).0.encode().to_vec();
        prop_assert!(Call::decode(call[..at.index(call.len())].to_vec().into()).is_err());
        *at.get_mut(&mut call) = byte;
        let _ = Call::decode(call.into());

        let mut response = sample.get(&responses()).0.encode().to_vec();
        prop_assert!(Response::decode(response[..at.index(response.len())].to_vec().into()).is_err());
        *at.get_mut(&mut response) = byte;
        let _ = Response::decode(response.into());
    }
}
