//! The calls and answers as the previous release sends them. `frozen.txt` has the escaped bytes of one on each line.

use std::fmt::Debug;

use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Description, Reclaimed, Removal, Request, ServiceDescription, StopVerdict, decode, encode};
use crate::report::{
    ErrorKind, Fault, JobReport, LastError, MemberReport, NodeReport, ReplicaReport, ServiceReport, Work,
};

fn line<T: Serialize + DeserializeOwned + PartialEq + Debug>(message: T) -> String {
    let bytes = encode(&message).unwrap();
    assert_eq!(decode::<T>(&bytes).unwrap(), message);
    format!("{}\n", bytes.escape_ascii())
}

fn report() -> NodeReport {
    let replica = ReplicaReport {
        fault: Some(Fault::Clock),
        members: vec![MemberReport::default()],
        work: vec![Work::counted("t", 1, Some(2), "bytes")],
        ..ReplicaReport::default()
    };
    NodeReport {
        services: vec![ServiceReport { replica: Some(replica), ..ServiceReport::default() }],
        jobs: vec![JobReport::default()],
        ..NodeReport::default()
    }
}

/// With the fields that the previous release does not send.
fn current_report() -> NodeReport {
    let mut report = report();
    report.services[0].command_type = Some([["Add(..)".to_owned()].into()].into());
    report.services[0].is_optional = true;
    report.services[0].has_stopped = true;
    report.jobs[0].failed_on = Some(2);
    report.checks.insert("c".to_owned(), false);
    report.unclaimed_backups.push("b".to_owned());
    report.last_errors.insert(3, LastError { service: "s".to_owned(), kind: ErrorKind::StoredState });
    report
}

#[test]
fn a_report_of_a_later_release_is_read() {
    #[derive(Serialize)]
    enum LaterFault {
        Overheated,
    }
    #[derive(Serialize)]
    struct Later {
        fault: Option<LaterFault>,
        degrees: u32,
    }
    let bytes = encode(&Later { fault: Some(LaterFault::Overheated), degrees: 90 }).unwrap();
    assert_eq!(decode::<ReplicaReport>(&bytes).unwrap().fault, Some(Fault::Other));
}

#[test]
fn requests_and_answers_are_frozen() {
    let service = ServiceDescription {
        name: "n".to_owned(),
        kind: "k".to_owned(),
        is_required: true,
        problem: Some("p".to_owned()),
    };
    let lines = [
        line(Request::Describe),
        line(Request::ReserveStop { node: 1, millis: 2, service: Some("s".to_owned()) }),
        line(Request::RemoveNode { node: 3 }),
        line(Description { services: vec![service], failing_checks: Vec::new() }),
        line(StopVerdict { refusal: Some("r".to_owned()) }),
        line(Removal { was_member: true, obstacle: Some("o".to_owned()) }),
        line(Request::Report),
        line(Request::Status),
        line(Request::ReclaimSpace { node: 4, service: None }),
        line(Reclaimed { bytes_before: Some(2), bytes_after: None }),
        line(report()),
    ];
    assert_eq!(lines.concat(), include_str!("frozen.txt"));
}

proptest! {
    #[test]
    fn a_damaged_report_is_refused_or_is_another_report(at: prop::sample::Index, byte: u8) {
        let mut bytes = encode(&current_report()).unwrap().to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(report) = decode::<NodeReport>(&bytes) {
            prop_assert_eq!(decode::<NodeReport>(&encode(&report).unwrap()).unwrap(), report);
        }
    }

    #[test]
    fn a_request_is_read_only_whole_and_in_its_version(
        node: u64,
        millis: u64,
        service: Option<String>,
        cut: prop::sample::Index,
        version in 2..=u8::MAX,
    ) {
        let request = Request::ReserveStop { node, millis, service };
        let mut bytes = encode(&request).unwrap().to_vec();
        prop_assert_eq!(decode::<Request>(&bytes).unwrap(), request);
        prop_assert!(decode::<Request>(&bytes[..cut.index(bytes.len())]).is_err());
        bytes[0] = version;
        prop_assert!(decode::<Request>(&bytes).is_err());
    }

    #[test]
    fn a_damaged_request_is_refused_or_is_another_request(at: prop::sample::Index, byte: u8) {
        let mut bytes = encode(&Request::RemoveNode { node: 3 }).unwrap().to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(request) = decode::<Request>(&bytes) {
            prop_assert_eq!(decode::<Request>(&encode(&request).unwrap()).unwrap(), request);
        }
    }
}
