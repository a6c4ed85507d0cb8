//! The bytes of the main calls and answers. `frozen.txt` has the escaped bytes of one on each line.

mod other_calls;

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
        line(Whole { map: map.clone(), nodes: nodes(), lineage: Vec::new() }),
        line(Changes { map: map.delta_since(0), nodes: nodes(), lineage: Vec::new() }),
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
    assert_eq!(line(Served::Disputed), r"\xffQSD\x01\xfe\xfd\xff\xe9\x08Disputed");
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

#[test]
fn the_additions_for_a_managed_server_are_frozen() {
    use crate::state::metadata::{Command, Health, Member, State};

    let resize = line(Command::Resize { from: 1, to: 3 });
    assert_eq!(resize, r"\xffQSD\x01\xfe\xfd\xff\xed\xe9\x06Resize\xec\xe9\x04from\x01\xe9\x02to\x03\xee");
    let raise = line(Request::Admin(Admin::RaiseReplicas));
    assert_eq!(raise, r"\xffQSD\x01\xfe\xfd\xff\xed\xe9\x05Admin\xe9\rRaiseReplicas");
    let ends_with = |line: String, end: &str| assert!(line.ends_with(end), "{line}");
    let join = Command::Join {
        node: 1,
        address: String::new(),
        zone: String::new(),
        boot: 2,
        replicas: 3,
        version: 4,
        is_new: false,
        size: Some(5),
        is_leaving: true,
    };
    ends_with(line(join), r"\xe9\x04size\xe4\x05\xe9\nis_leaving\xe2\xee");
    let observe =
        Command::Observe { node: 1, health: Health::Dead, silence: Duration::ZERO, is_forgotten: true };
    ends_with(line(observe), r"\xe9\x0cis_forgotten\xe2\xee");
    let active = Member::new(String::new(), 1, State::Active);
    let member = Member { size: Some(5), is_leaving: true, is_forgotten: true, ..active };
    ends_with(line(member), r"\xe9\x04size\xe4\x05\xe9\nis_leaving\xe2\xe9\x0cis_forgotten\xe2\xee");
    let lineage = r"\xe9\x07lineage\xeb\xf3\x01\x00\x06\x00\x00\x00\x00\x00\x00\x00\xee\xee";
    ends_with(line(Directory { map: (), nodes: BTreeMap::new(), lineage: vec![6] }), lineage);
    ends_with(line(Restore { backup: 1, starts: [].into(), is_finished: true, lineage: vec![6] }), lineage);
}
