//! The source of a state transfer or rollback dies at a random moment, and the receiver may crash too.

use std::ops::Range;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::{Run, Violation};
use quorate_single_leader::protocol::Request;
use quorate_single_leader::{Change, Config, Event, Promotion};

use super::disks::{STAGED, scan};
use super::{Cluster, acknowledged, apart, cluster, is_even, lost, put, records, seeds, status};
use crate::world::{ask, book, run_for};

type Outcome = Result<(), Violation>;

fn short_log(config: &mut Config) {
    (config.log_bytes_max, config.batch_bytes_max) = (1024, 1024);
}

/// Writes slowly enough for a connected follower to stay within the log.
fn write(world: &mut Cluster, leader: u64, keys: Range<u64>) -> Outcome {
    for key in keys {
        ask(world, leader, put(format!("{key:0>60}")));
        run_for(world, Duration::from_millis(10))?;
    }
    Ok(())
}

/// Waits until `receiver` starts to fetch, and kills `source` during the transfer or soon after it.
fn interrupt(run: &mut Run, world: &mut Cluster, source: u64, receiver: u64) -> Outcome {
    let mut rng = run.swarm.rng().fork();
    world.demand("a transfer starts", Duration::from_secs(5), |world| !status(world, receiver).is_full)?;
    run_for(world, rng.duration(Duration::ZERO..Duration::from_millis(60)))?;
    world.crash(NodeId::new(source))?;
    if rng.chance(500_000) {
        world.crash(NodeId::new(receiver))?;
        world.start(NodeId::new(receiver))?;
    }
    run_for(world, Duration::from_secs(2))
}

fn take_over(world: &mut Cluster, node: u64, promotion: Promotion) -> Outcome {
    ask(world, node, Request::Promote(promotion));
    world.demand("the promotion succeeds", Duration::from_secs(2), |world| status(world, node).leads)
}

#[test]
fn a_follower_keeps_its_writes_until_a_state_transfer_is_complete() {
    seeds(0..12).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, short_log)?;
        run_for(&mut world, Duration::from_millis(300))?;
        world.crash(NodeId::new(3))?;
        write(&mut world, 1, 0..20)?;
        let behind = world.cut(apart(&[2]));
        write(&mut world, 1, 20..40)?;
        world.heal_fault(behind);
        interrupt(run, &mut world, 1, 2)?;
        world.start(NodeId::new(3))?;
        run_for(&mut world, Duration::from_secs(2))?;
        take_over(&mut world, 3, Promotion::Lossless)?;
        let acknowledged = acknowledged(&book);
        assert_eq!((acknowledged.len() >= 20, lost(&world, 3, &acknowledged)), (true, 0));
        world.start(NodeId::new(1))?;
        world.demand("all are even", Duration::from_secs(5), |world| is_even(world, 3))?;
        run_for(&mut world, Duration::from_millis(100))?;
        for (node, host) in world.alive() {
            assert_eq!(records(&world, node.get()), records(&world, 3));
            assert!(scan(&host.storage, STAGED).is_empty(), "node {node} frees the space");
        }
        Ok(())
    });
}

#[test]
fn a_candidate_keeps_its_writes_if_the_node_that_it_copies_dies() {
    seeds(0..12).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, short_log)?;
        run_for(&mut world, Duration::from_millis(300))?;
        write(&mut world, 1, 0..20)?;
        run_for(&mut world, Duration::from_millis(100))?;
        let (held, behind) = (acknowledged(&book), world.cut(apart(&[3])));
        write(&mut world, 1, 20..40)?;
        world.crash(NodeId::new(1))?;
        world.heal_fault(behind);
        ask(&mut world, 3, Request::Promote(Promotion::Lossless));
        interrupt(run, &mut world, 2, 3)?;
        take_over(&mut world, 3, Promotion::Forced)?;
        assert_eq!((held.len(), lost(&world, 3, &held)), (20, 0));
        Ok(())
    });
}

/// The old leader has overwritten an acknowledged value, so it cannot roll back alone.
#[test]
fn a_rollback_happens_completely_or_not_at_all() {
    seeds(0..24).check(|run| {
        let (book, mend) = (book(), run.swarm.pick("mend", &[16_384, 0]));
        let mut world = cluster(run, 2, &book, move |config| config.mend_keys_max = mend)?;
        run_for(&mut world, Duration::from_millis(300))?;
        ask(&mut world, 1, put("key"));
        write(&mut world, 1, 0..5)?;
        let alone = world.cut(apart(&[1]));
        let changes = vec![Change::put("key", "unacknowledged"), Change::put("other", "unacknowledged")];
        ask(&mut world, 1, Request::Write { changes, acknowledge: None });
        take_over(&mut world, 2, Promotion::Lossless)?;
        world.heal_fault(alone);
        interrupt(run, &mut world, 2, 1)?;
        take_over(&mut world, 1, Promotion::Lossless)?;
        assert_eq!(lost(&world, 1, &acknowledged(&book)), 0);
        let records = records(&world, 1);
        let is_undone = records["key".as_bytes()] == "key";
        assert_eq!(records.contains_key("other".as_bytes()), !is_undone);
        let is_reported = book.borrow().events.iter().any(|(_, event)| matches!(event, Event::Lost { .. }));
        assert!(is_reported || !is_undone);
        Ok(())
    });
}

/// The log holds about six of these writes, and the transfer takes much longer than that.
#[test]
fn a_state_transfer_ends_while_writes_continue() {
    seeds(0..4).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, short_log)?;
        run_for(&mut world, Duration::from_millis(300))?;
        write(&mut world, 1, 0..100)?;
        world.crash(NodeId::new(3))?;
        write(&mut world, 1, 100..200)?;
        world.start(NodeId::new(3))?;
        for key in 0..100 {
            let changes =
                vec![Change::delete(format!("{:0>60}", key * 2)), Change::put("key", key.to_string())];
            ask(&mut world, 1, Request::Write { changes, acknowledge: None });
            run_for(&mut world, Duration::from_millis(10))?;
        }
        assert!(status(&world, 3).is_full);
        run_for(&mut world, Duration::from_millis(100))?;
        assert_eq!(records(&world, 3), records(&world, 1));
        Ok(())
    });
}

/// An operator replaces the next disk as soon as a node reports that it has caught up.
#[test]
fn a_replaced_disk_that_has_caught_up_survives_a_crash() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = cluster(run, 2, &book, |_| {})?;
        run_for(&mut world, Duration::from_millis(300))?;
        write(&mut world, 1, 0..5)?;
        book.borrow_mut().wiped.insert(NodeId::new(2));
        world.crash(NodeId::new(2))?;
        world.start(NodeId::new(2))?;
        world.demand("it catches up", Duration::from_secs(5), |world| status(world, 2).is_full)?;
        assert_eq!(world.node(NodeId::new(2)).expect("it exists").storage.unsynced(), 0);
        (1..=2).try_for_each(|node| world.crash(NodeId::new(node)))?;
        world.start(NodeId::new(2))?;
        run_for(&mut world, Duration::from_secs(2))?;
        take_over(&mut world, 2, Promotion::Lossless)?;
        assert_eq!(lost(&world, 2, &acknowledged(&book)), 0);
        Ok(())
    });
}
