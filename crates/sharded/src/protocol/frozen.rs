//! The calls and answers as release 0.1.2 sends them. `frozen.txt` has the escaped bytes of one on each line.

mod release_0_1_3;

use super::*;
use crate::types::span::Span;

fn line<T: Serialize + DeserializeOwned>(value: T) -> String {
    let bytes = encode(&value).unwrap();
    assert_eq!(encode(&decode::<T>(&bytes).unwrap()).unwrap(), bytes);
    bytes.escape_ascii().to_string()
}

#[test]
fn calls_and_answers_are_frozen() {
    let key = || Bytes::from("k");
    let partition = PartitionId::new(1);
    let map = PartitionMap::ranges([1]).unwrap();
    let target = Target { partition, epoch: 2, forward: true };
    let ticket = Some(Ticket { session: 3, sequence: 4, stamp: 5 });
    let page = || Page { digest: 6, offset: 7, bytes: "p".into(), is_last: true, version: None };
    let hand_over = |handover| line(Request::Act(8, Action::HandOver(2, handover)));
    let redirect = || Redirect::Stale(vec![map.lookup(b"k").clone()]);
    let nodes = || [(1, ("memory:1".to_owned(), true))].into();
    let report = Report {
        partition,
        epoch: 2,
        bytes: 9,
        split_at: Some(key()),
        is_cold: false,
        activity: None,
        is_disputed: false,
    };
    let lines = [
        line(Request::Call { target, key: key(), ticket, body: "b".into() }),
        line(Request::Map),
        line(Request::Delta(1)),
        line(Request::Metadata),
        line(Request::Drain(1)),
        line(Request::Report),
        hand_over(Handover::Freeze(key())),
        hand_over(Handover::Import(page())),
        hand_over(Handover::Adopt { keys: Span { start: key(), end: None }, digest: 6 }),
        hand_over(Handover::Release),
        line(Request::Act(8, Action::Export { epoch: 2, offset: 7, bytes_max: 9 })),
        line(Request::Act(8, Action::Reconfigure)),
        line(Served::Done { clock: 5, result: Ok("r".into()) }),
        line(Served::Redirect(redirect())),
        line(Served::HandingOver(redirect())),
        line(Served::Expired { clock: 5 }),
        line(Served::Rejected("r".into())),
        line(Whole { map: map.clone(), nodes: nodes() }),
        line(Changes { map: map.delta_since(0), nodes: nodes() }),
        line(Acted::Done),
        line(Acted::Exported(page())),
        line(Acted::Imported(7)),
        line(Acted::Pending),
        line(Reports { led: vec![report], replicas: Replicas::default() }),
    ];
    assert_eq!(Vec::from_iter(include_str!("frozen.txt").lines()), lines);
    assert_eq!(PROTOCOL, ProtocolId::new(0x0050));
}

#[test]
fn the_call_and_the_report_of_a_dispute_are_frozen() {
    let partition = PartitionId::new(1);
    let request = line(Request::Admin(Admin::KeepReplica(partition)));
    assert_eq!(request, r"\xffQSD\x01\xfe\xfd\xff\xed\xe9\x05Admin\xed\xe9\x0bKeepReplica\x01");
    let report = Report {
        partition,
        epoch: 2,
        bytes: 9,
        split_at: None,
        is_cold: false,
        activity: None,
        is_disputed: true,
    };
    assert!(line(report).ends_with(r"\xe9\x0bis_disputed\xe2\xee"));
}
