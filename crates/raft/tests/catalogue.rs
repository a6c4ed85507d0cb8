//! Membership and lease bugs that other Raft implementations have had.

mod net;

use quorate_core::Rng;
use quorate_raft::Config;
use quorate_raft::engine::{AdminRequest, Envelope, Input};
use quorate_raft::members::Change;
use quorate_raft::wire::Payload;

use self::net::Net;

fn compact_always(config: &mut Config) {
    (config.snapshot_after_bytes, config.snapshot_keep_entries) = (1, 0);
}

/// From voters 1, 2, 3 to voters 1, 4, 5.
fn swap() -> Change {
    Change::new().remove(2).remove(3).add_voter(4, "").add_voter(5, "")
}

fn is_append(envelope: &Envelope) -> bool {
    envelope.message().is_some_and(|message| matches!(message.payload, Payload::Append { .. }))
}

#[test]
fn a_new_leader_changes_nothing_before_it_commits_in_its_term() {
    let mut net = Net::new(|_| {});
    let joint = net.enter_joint(Change::new().remove(1));
    assert!(net.run_until(|net| [2, 3].iter().all(|id| net.status(*id).commit == joint)));
    net.drops = is_append;
    net.change(2, Change::new().add_voter(4, ""));
    net.pass();
    assert_eq!(net.last(net.leaders()[0]), joint + 1, "only its blank entry");
}

#[test]
fn neither_half_of_a_joint_configuration_commits_reads_or_elects_alone() {
    for half in [[1, 2, 3], [1, 4, 5]] {
        let mut net = Net::new(|_| {});
        let joint = net.enter_joint(swap());
        net.connected = half.to_vec();
        net.read(1);
        net.pass();
        assert_eq!((net.status(1).commit, net.last(half[1]), net.reads_ready), (joint - 1, joint, 0));
        half.into_iter().for_each(|id| net.restart(id));
        assert!(!net.run_until(|net| !net.leaders().is_empty()), "a restart keeps the joint configuration");
    }
}

#[test]
fn the_next_leader_leaves_a_joint_configuration_exactly_once() {
    for tune in [|_: &mut Config| {}, compact_always] {
        let mut net = Net::new(tune);
        let joint = net.enter_joint(Change::new().remove(1));
        assert!(net.run_until(|net| [2, 3].iter().all(|id| net.status(*id).commit == joint)));
        net.connected = vec![2, 3];
        (2..=3).for_each(|id| net.restart(id));
        net.pass();
        assert_eq!((net.voters(2), net.last(2)), (vec![2, 3], joint + 2));
    }
}

#[test]
fn an_outgoing_voter_confirms_reads_while_joint() {
    let mut net = Net::new(|_| {});
    net.enter_joint(swap());
    (net.connected, net.drops) = (vec![1, 2, 4], is_append);
    net.read(1);
    assert!(net.run_until(|net| net.reads_ready == 1));
}

#[test]
fn learners_neither_count_nor_campaign() {
    let mut net = Net::new(|config| config.pre_vote = false);
    let before = net.status(4);
    net.connected = vec![4, 5];
    net.pass();
    assert_eq!(net.status(4).term, before.term);

    let mut net = Net::new(|_| {});
    let before = net.status(1);
    net.connected = vec![1, 4, 5];
    net.read(1);
    net.change(1, Change::new());
    net.pass();
    assert_eq!((net.status(1).commit, net.reads_ready, net.leaders()), (before.commit, 0, vec![]));
}

#[test]
fn a_learner_that_missed_its_promotion_votes_and_half_is_no_majority() {
    let mut net = Net::new(|_| {});
    net.enter_joint(Change::new().add_voter(4, ""));
    for (connected, leaders) in [(vec![1, 2, 3], 1), (vec![2, 3], 0), (vec![2, 3, 4], 1)] {
        assert!(!net.status(4).voter);
        net.connected = connected;
        net.pass();
        assert_eq!(net.leaders().len(), leaders);
    }
}

#[test]
fn a_voter_helps_to_commit_its_own_removal() {
    let mut net = Net::new(|_| {});
    let joint = net.enter_joint(swap());
    assert!(net.run_until(|net| net.last(3) == joint + 1));
    assert_eq!((net.last(2), net.last(4)), (joint + 1, joint));
    net.connected = vec![2, 3, 4, 5];
    net.pass();
    assert!(matches!(net.leaders()[..], [4 | 5]));
}

#[test]
fn a_node_that_missed_its_removal_disturbs_no_leader() {
    let mut net = Net::new(|config| (config.pre_vote, config.check_quorum) = (false, false));
    let term = net.status(1).term;
    net.connected = vec![1, 2];
    net.change(1, Change::new().remove(3));
    net.pass();
    net.connected.push(3);
    net.pass();
    assert_eq!((net.voters(1), net.leaders(), net.status(1).term), (vec![1, 2], vec![1], term));
}

#[test]
fn an_overwritten_configuration_is_forgotten() {
    for tune in [|_: &mut Config| {}, compact_always] {
        let mut net = Net::new(tune);
        net.enter_joint(swap());
        net.connected = vec![2, 3];
        net.restart(1);
        net.change(2, Change::new().remove(4));
        net.pass();
        net.connected = (1..=5).collect();
        net.admin(1, AdminRequest::TransferLeadership(1.into()));
        net.pass();
        assert_eq!((net.voters(1), net.status(1).commit), (vec![1, 2, 3], net.last(2)));
    }
}

#[test]
fn concurrent_changes_survive_compactions_and_restarts() {
    let mut net = Net::new(compact_always);
    net.change(2, Change::new().add_voter(4, ""));
    net.change(3, Change::new().add_learner(2, ""));
    net.pass();
    (1..=5).for_each(|id| net.restart(id));
    net.pass();
    assert!((1..=5).all(|id| net.voters(id) == [1, 3, 4]) && net.leaders().len() == 1);
}

#[test]
fn the_survivor_of_two_needs_no_help_once_it_has_the_final_configuration() {
    let mut net = Net::new(|_| {});
    net.change(1, Change::new().remove(3));
    net.pass();
    net.change(1, Change::new().remove(1));
    assert!(net.run_until(|net| net.voters(2) == [2]));
    net.connected = vec![2];
    net.restart(2);
    assert!(net.run_until(|net| net.leaders() == [2]));
}

#[test]
fn a_failed_transfer_suspends_the_lease_until_its_request_expires() {
    let mut net = Net::new(|config| config.lease_drift_ppm = Some(1_000));
    assert!(net.holds_lease(1));
    net.drops = |envelope| format!("{envelope:?}").contains("TimeoutNow");
    net.dropped.clear();
    net.admin(1, AdminRequest::TransferLeadership(2.into()));
    assert!(net.run_until(|net| !net.dropped.is_empty()));
    assert!(!net.holds_lease(1));
    assert!(net.run_until(|net| net.holds_lease(1)));

    let term = net.status(1).term;
    assert!(net.run_until(|net| net.last(2) == net.last(1)));
    net.input(2, Input::Received { from: 1.into(), envelope: net.dropped[0].clone() });
    assert_eq!(net.status(2).term, term);
}

#[test]
fn envelopes_round_trip_and_damaged_ones_never_panic() {
    let mut net = Net::new(compact_always);
    net.change(2, swap());
    net.pass();
    let encode = |envelope: &Envelope| {
        let (head, payloads) = envelope.encode_parts();
        [head.to_vec(), payloads.concat()].concat()
    };
    let mut rng = Rng::from_seed(1);
    for envelope in &net.delivered {
        let bytes = encode(envelope);
        assert_eq!(Envelope::decode(bytes.clone().into()).as_ref(), Ok(envelope));
        assert!(Envelope::decode(bytes[..rng.index(bytes.len())].to_vec().into()).is_err());
        for _ in 0..20 {
            let mut damaged = bytes.clone();
            damaged[rng.index(bytes.len())] = rng.next_u64() as u8;
            if let Ok(decoded) = Envelope::decode(damaged.into()) {
                assert_eq!(Envelope::decode(encode(&decoded).into()), Ok(decoded));
            }
        }
    }
}
