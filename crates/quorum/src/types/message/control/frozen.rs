//! The bytes of the control messages. A later version may only append fields.

use bytes::Bytes;
use quorate_core::{NodeId, StoreId};
use quorate_storage::{Key, KeyspaceId};

use super::{Ballot, Control, Report, Votes};
use crate::types::message::Body;
use crate::types::message::addresses::Addresses;
use crate::types::message::losses::Losses;
use crate::types::roster::Roster;
use crate::types::view::{Member, Plan, PlannedView, View, Zone};
use crate::types::wire::carried::frozen::{body_of, record_of};
use crate::types::wire::frozen::assert_frozen;

#[test]
fn views_and_votes_are_frozen() {
    let mut joint = view();
    joint.view.next = Some(vec![Member { node: NodeId::new(6), host: 7, zone: Zone::new(8) }]);
    joint.plan = Some(Plan { replicas: 5, lost: vec![NodeId::new(1)] });
    let ballot = Ballot { epoch: 6, round: 7, nonce: 8 };
    let ballot_bytes = "0600000000000000 0700000000000000 0800000000000000";
    let promised = Ballot { epoch: 9, round: 10, nonce: 11 };
    let promised_bytes = "0900000000000000 0a00000000000000 0b00000000000000";
    let forgotten = Votes { promised, accepted: None, has_forgotten: true };
    let accepted = Votes { promised, accepted: Some((ballot, view())), has_forgotten: false };
    assert_controls(&[
        (Control::View(view()), &format!("00 {VIEW}")),
        (
            Control::View(joint),
            "00 0200000000000000 03 \
             01000000 0100000000000000 0400000000000000 05000000 \
             01000000 0600000000000000 0700000000000000 08000000 \
             01 05 01000000 0100000000000000",
        ),
        (Control::Propose { ballot, value: None }, &format!("01 {ballot_bytes} 00")),
        (Control::Propose { ballot, value: Some(view()) }, &format!("01 {ballot_bytes} 01 {VIEW}")),
        (Control::Vote { ballot, votes: forgotten }, &format!("02 {ballot_bytes} {promised_bytes} 00 01")),
        (
            Control::Vote { ballot, votes: accepted },
            &format!("02 {ballot_bytes} {promised_bytes} 01 {ballot_bytes} {VIEW} 00"),
        ),
    ]);
}

#[test]
fn losses_polls_and_reports_are_frozen() {
    let stores = Roster { stores: [(NodeId::new(3), (4, StoreId::new(5)))].into() };
    let losses = Losses::one(NodeId::new(1), 2, stores, vec![NodeId::new(6)]);
    let with_keys = Report {
        is_caught_up: false,
        is_drained: true,
        lacks: vec![NodeId::new(4)],
        lost: vec![Key::new(KeyspaceId::new(5), Bytes::from("l"))],
        unrepairable: vec![Key::new(KeyspaceId::new(6), Bytes::from("u"))],
        ..report()
    };
    assert_controls(&[
        (
            Control::Losses(losses),
            "03 01000000 0100000000000000 0200000000000000 \
             01000000 0300000000000000 04000000 05000000000000000000000000000000 \
             01000000 0600000000000000",
        ),
        (Control::Poll { token: 2, repairs: false }, "04 0200000000000000 00"),
        (Control::Poll { token: 2, repairs: true }, "04 0200000000000000 01"),
        (
            Control::Report(Report { live: vec![NodeId::new(7)], ..report() }),
            "05 0100000000000000 01 00 01 0200000000000000 0300000000000000 00000000 00000000 00000000 \
             01000000 0700000000000000",
        ),
        (
            Control::Report(report()),
            "05 0100000000000000 01 00 01 0200000000000000 0300000000000000 \
             00000000 00000000 00000000",
        ),
        (
            Control::Report(with_keys),
            "05 0100000000000000 00 01 01 0200000000000000 0300000000000000 \
             01000000 0400000000000000 01000000 05000000 01000000 6c 01000000 06000000 01000000 \
             75",
        ),
    ]);
}

#[test]
fn the_search_for_a_cluster_is_frozen() {
    let addresses = || Addresses([(NodeId::new(6), (7, "a".to_owned()))].into());
    let addresses_bytes = "01000000 0600000000000000 07000000 01 61";
    assert_controls(&[
        (Control::Seek(addresses()), &format!("06 {addresses_bytes}")),
        (Control::Found(view(), addresses(), false), &format!("07 {VIEW} {addresses_bytes} 00")),
        (Control::Found(view(), addresses(), true), &format!("07 {VIEW} {addresses_bytes} 01")),
    ]);
}

// A new variant does not compile until it is listed here. Give it a case above.
const _: fn(Control) = |control| match control {
    Control::View(_)
    | Control::Propose { .. }
    | Control::Vote { .. }
    | Control::Losses(_)
    | Control::Poll { .. }
    | Control::Report(_)
    | Control::Seek(_)
    | Control::Found(..) => {}
};

#[track_caller]
fn assert_controls(cases: &[(Control, &str)]) {
    assert_frozen("06", encode, decode, cases);
}

fn encode(control: &Control) -> Bytes {
    record_of(&control.clone().into())
}

fn decode(record: Bytes) -> Control {
    let Body::Control(control) = body_of(record) else { panic!("not a control message") };
    *control
}

fn report() -> Report {
    Report {
        token: 1,
        is_caught_up: true,
        is_drained: false,
        is_repaired: true,
        work: 2,
        transferred: 3,
        lacks: Vec::new(),
        lost: Vec::new(),
        unrepairable: Vec::new(),
        live: Vec::new(),
    }
}

fn view() -> PlannedView {
    let members = vec![Member { node: NodeId::new(1), host: 4, zone: Zone::new(5) }];
    PlannedView { view: View { epoch: 2, replicas: 3, members, next: None }, plan: None }
}

const VIEW: &str = "0200000000000000 03 01000000 0100000000000000 0400000000000000 05000000 ffffffff 00";
