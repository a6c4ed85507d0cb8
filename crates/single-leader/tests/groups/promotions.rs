//! Promotions that cannot succeed or are interrupted.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::Violation;
use quorate_single_leader::protocol::{Node, Reply, Request};
use quorate_single_leader::{Acknowledge, Error, Promotion};

use super::{Cluster, acknowledged, apart, cluster, has_leader, is_even, lost, put, seeds, status};
use crate::world::{Book, ask, book, run_for};

const LOSSLESS: Request = Request::Promote(Promotion::Lossless);

/// The results of the promotions, in order.
fn promoted(book: &Book<Node>) -> Vec<Result<Reply, Error>> {
    let book = book.borrow();
    let promotions = book.replies.iter().filter(|(_, request, ..)| *request == LOSSLESS);
    promotions.map(|(_, _, reply, _)| reply.clone()).collect()
}

/// Runs until the old leader has stepped down for node 2, which is not the leader yet.
fn depose(world: &mut Cluster) -> Result<(), Violation> {
    ask(world, 2, LOSSLESS);
    while status(world, 1).leads {
        run_for(world, Duration::from_micros(20))?;
    }
    assert!(!status(world, 2).leads);
    Ok(())
}

#[test]
fn a_promotion_that_cannot_succeed_changes_nothing() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, |config| config.acknowledge = Acknowledge::Asynchronous)?;
        run_for(&mut world, Duration::from_millis(300))?;
        // A write that only one of them holds would be lost.
        world.crash(NodeId::new(3))?;
        run_for(&mut world, Duration::from_secs(1))?;
        let before = status(&world, 1).epoch;
        ask(&mut world, 2, LOSSLESS);
        run_for(&mut world, Duration::from_millis(1_600))?;
        assert_eq!(promoted(&book), [Err(Error::Unfenced { fenced: 1, needed: 2 })]);
        let after = status(&world, 1);
        assert_eq!((after.leads, after.epoch), (true, before));
        ask(&mut world, 1, put("key"));
        run_for(&mut world, Duration::from_millis(300))?;
        assert_eq!((acknowledged(&book).len(), status(&world, 2).last), (1, status(&world, 1).last));
        Ok(())
    });
}

/// A partitioned node must not return with a newer epoch.
#[test]
fn a_partitioned_node_does_not_depose_the_leader_when_it_returns() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, |_| {})?;
        run_for(&mut world, Duration::from_millis(300))?;
        let alone = world.cut(apart(&[2]));
        let before = status(&world, 1).epoch;
        ask(&mut world, 2, LOSSLESS);
        run_for(&mut world, Duration::from_secs(2))?;
        assert_eq!(promoted(&book), [Err(Error::Unfenced { fenced: 0, needed: 1 })]);
        world.heal_fault(alone);
        run_for(&mut world, Duration::from_secs(10))?;
        assert_eq!((status(&world, 1).leads, status(&world, 1).epoch), (true, before));
        assert!(is_even(&world, 3));
        Ok(())
    });
}

#[test]
fn the_old_leader_resumes_if_the_candidate_crashes() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, |_| {})?;
        run_for(&mut world, Duration::from_millis(300))?;
        (0..20).for_each(|key| _ = ask(&mut world, 1, put(key)));
        depose(&mut world)?;
        world.crash(NodeId::new(2))?;
        world.demand("the old leader is back", Duration::from_secs(5), |world| status(world, 1).leads)?;
        ask(&mut world, 1, put("after"));
        run_for(&mut world, Duration::from_millis(500))?;
        assert!(acknowledged(&book).contains_key("after".as_bytes()));
        world.start(NodeId::new(2))?;
        run_for(&mut world, Duration::from_secs(10))?;
        assert!(is_even(&world, 3) && status(&world, 1).leads);
        assert_eq!(lost(&world, 1, &acknowledged(&book)), 0);
        Ok(())
    });
}

#[test]
fn an_interrupted_promotion_reports_no_leader_and_the_group_recovers() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, |config| config.acknowledge = Acknowledge::Asynchronous)?;
        run_for(&mut world, Duration::from_millis(300))?;
        // This peer answered the pre-vote, and is now missing from the quorum.
        world.slow(apart(&[3]), 20);
        depose(&mut world)?;
        world.crash(NodeId::new(3))?;
        run_for(&mut world, Duration::from_secs(2))?;
        assert_eq!(promoted(&book), [Err(Error::Leaderless { fenced: 1, needed: 2 })]);
        run_for(&mut world, Duration::from_secs(10))?;
        assert!(!has_leader(&world), "what the third has acknowledged may be lacking");
        world.start(NodeId::new(3))?;
        world.demand("there is a leader", Duration::from_secs(10), has_leader)?;
        Ok(())
    });
}

/// The leader's handshake reaches the follower, but the writes made under the old mode do not.
#[test]
fn a_stronger_mode_counts_only_with_the_writes_made_under_the_old_one() {
    seeds(0..12).check(|run| {
        let (book, mode) = (book(), Rc::new(Cell::new(Acknowledge::Asynchronous)));
        let (configured, mut rng) = (Rc::clone(&mode), run.swarm.rng().fork());
        let mut world = cluster(run, 2, &book, move |config| {
            (config.acknowledge, config.batch_bytes_max) = (configured.get(), 1024);
        })?;
        let restart = |world: &mut Cluster, node| {
            world.crash(NodeId::new(node)).and_then(|()| world.start(NodeId::new(node)))
        };
        run_for(&mut world, Duration::from_millis(300))?;
        mode.set(Acknowledge::Synchronous);
        restart(&mut world, 2)?;
        run_for(&mut world, Duration::from_millis(500))?;
        let behind = world.cut(apart(&[2]));
        (0..50).for_each(|key| _ = ask(&mut world, 1, put(format!("{key:0>400}"))));
        run_for(&mut world, Duration::from_millis(100))?;
        world.heal_fault(behind);
        restart(&mut world, 1)?;
        run_for(&mut world, rng.duration(Duration::from_millis(5)..Duration::from_millis(30)))?;
        world.crash(NodeId::new(1))?;
        ask(&mut world, 2, LOSSLESS);
        run_for(&mut world, Duration::from_millis(100))?;
        let is_refused = matches!(promoted(&book)[..], [Err(Error::Mismatch { .. })]);
        assert!(is_refused || lost(&world, 2, &acknowledged(&book)) == 0);
        Ok(())
    });
}

/// A random node is partitioned or crashes at a random moment of a promotion, and returns later.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_group_has_a_leader_after_any_interrupted_promotion() {
    seeds(0..300).check(|run| {
        let book = book();
        let modes = [Acknowledge::SemiSynchronous(1), Acknowledge::Synchronous, Acknowledge::Asynchronous];
        let mode = modes[run.swarm.pick("mode", &[0usize, 1, 2])];
        let promotion = [Promotion::Lossless, Promotion::Forced][run.swarm.pick("forced", &[0usize, 1])];
        let struck = run.swarm.pick("struck", &[2u64, 1, 3]);
        let also = run.swarm.pick("also", &[0u64, 1, 2, 3]);
        let dies = run.swarm.chance("dies", 500_000);
        let mut rng = run.swarm.rng().fork();
        let mut world = cluster(run, 3, &book, move |config| config.acknowledge = mode)?;
        run_for(&mut world, Duration::from_millis(300))?;
        (0..20).for_each(|key| _ = ask(&mut world, 1, put(key)));
        ask(&mut world, 2, Request::Promote(promotion));
        run_for(&mut world, rng.duration(Duration::ZERO..Duration::from_millis(15)))?;
        let mut cuts = Vec::new();
        for node in (1..=3).filter(|node| [struck, also].contains(node)) {
            if dies {
                world.crash(NodeId::new(node))?;
            } else {
                cuts.push(world.cut(apart(&[node])));
            }
        }
        (20..40).for_each(|key| _ = ask(&mut world, 1 + key % 3, put(key)));
        run_for(&mut world, rng.duration(Duration::ZERO..Duration::from_secs(5)))?;
        cuts.into_iter().for_each(|cut| world.heal_fault(cut));
        let gone = (1..=3).map(NodeId::new).filter(|node| !world.alive().any(|(alive, _)| alive == *node));
        gone.collect::<Vec<_>>().into_iter().try_for_each(|node| world.start(node))?;
        // The promotion may still be in progress.
        run_for(&mut world, Duration::from_secs(2))?;
        world.demand("there is a leader", Duration::from_secs(20), |world| is_even(world, 3))?;
        (1..=3).for_each(|node| _ = ask(&mut world, node, put("after")));
        run_for(&mut world, Duration::from_secs(1))?;
        let acknowledged = acknowledged(&book);
        assert!(acknowledged.contains_key("after".as_bytes()));
        let may_lose = mode == Acknowledge::Asynchronous
            || promotion == Promotion::Forced && mode != Acknowledge::Synchronous;
        assert!(may_lose || lost(&world, 1, &acknowledged) == 0);
        Ok(())
    });
}
