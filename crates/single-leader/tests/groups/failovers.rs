//! The writes that a failover loses.

use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_single_leader::protocol::Request;
use quorate_single_leader::{Acknowledge, Change, Config, Event, Promotion, Start};

use super::{Cluster, acknowledged, apart, cluster, is_even, lost, put, records, seeds, status};
use crate::world::{ask, book, run_for};

#[test]
fn an_asynchronous_failover_loses_exactly_the_reported_lag() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = cluster(run, 2, &book, |config| config.acknowledge = Acknowledge::Asynchronous)?;
        for key in 0..5 {
            ask(&mut world, 1, put(key));
        }
        run_for(&mut world, Duration::from_millis(500))?;
        // The leader keeps writing while the follower is unreachable.
        world.cut(apart(&[2]));
        for key in 5..12 {
            ask(&mut world, 1, put(key));
        }
        run_for(&mut world, Duration::from_millis(100))?;
        let (lag, acknowledged) = (status(&world, 1).replicas[0].1, acknowledged(&book));
        assert_eq!((lag.entries, acknowledged.len()), (7, 12));
        assert!(lag.bytes > 7 * 28 && lag.time >= Duration::from_millis(90), "{lag:?}");
        ask(&mut world, 2, Request::Promote(Promotion::Forced));
        run_for(&mut world, Duration::from_millis(100))?;
        assert_eq!(lost(&world, 2, &acknowledged), 7);
        // The old leader returns, learns of the new epoch and reports the lost writes.
        world.heal()?;
        world.demand("the old leader follows", Duration::from_secs(2), |world| is_even(world, 2))?;
        let book = book.borrow();
        let told =
            book.events.iter().filter(|(node, event)| node.get() == 1 && matches!(event, Event::Lost { .. }));
        assert_eq!(told.count(), 7);
        assert_eq!(records(&world, 1), records(&world, 2));
        Ok(())
    });
}

/// The writes that one mode loses in failovers under load.
#[derive(Default, Debug)]
struct Loss {
    acknowledged: usize,
    lost: usize,
    worst: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum End {
    /// The leader crashes.
    Dies,
    /// The leader is partitioned from its peers. Its clients keep writing while they get replies.
    CutOff,
}

fn fail_over(
    end: End,
    (chosen, promotion): (u64, Promotion),
    config: impl Fn(&mut Config) + Copy + Sync + 'static,
) -> Loss {
    let losses = Mutex::new(Loss::default());
    seeds(0..60).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, config)?;
        run_for(&mut world, Duration::from_millis(300))?;
        // One follower is 4 to 10 ms away instead of 0.5 ms.
        world.slow(apart(&[2]), 20);
        run_for(&mut world, Duration::from_millis(200))?;
        let end_at = run.swarm.rng().fork().range(20..200);
        for step in 0..400u64 {
            match step.checked_sub(end_at) {
                Some(0) if end == End::Dies => world.crash(NodeId::new(1))?,
                Some(0) => _ = world.cut(apart(&[1])),
                // The failure is detected after 100 ms.
                Some(100) => _ = ask(&mut world, chosen, Request::Promote(promotion)),
                _ => {}
            }
            ask(&mut world, 1, put(format!("{step}")));
            run_for(&mut world, Duration::from_millis(1))?;
        }
        run_for(&mut world, Duration::from_millis(1_600))?;
        assert!(status(&world, chosen).leads, "{:?}", status(&world, chosen));
        let acknowledged = acknowledged(&book);
        let lost = lost(&world, chosen, &acknowledged);
        let mut losses = losses.lock().expect("no panic");
        losses.acknowledged += acknowledged.len();
        losses.lost += lost;
        losses.worst = losses.worst.max(lost);
        Ok(())
    });
    losses.into_inner().expect("no panic")
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn failover_losses_match_the_acknowledgement_mode() {
    let asynchronous = |config: &mut Config| config.acknowledge = Acknowledge::Asynchronous;
    let bounded =
        |config: &mut Config| (config.acknowledge, config.exposed_max) = (Acknowledge::Asynchronous, 10);
    let synchronous = |config: &mut Config| config.acknowledge = Acknowledge::Synchronous;
    let (far, near, lossless) = ((2, Promotion::Forced), (3, Promotion::Forced), (2, Promotion::Lossless));
    let rows = [
        ("asynchronous", "dies", "the near one, forced", fail_over(End::Dies, near, asynchronous)),
        ("asynchronous", "dies", "the far one, forced", fail_over(End::Dies, far, asynchronous)),
        ("asynchronous", "is cut off", "the near one, forced", fail_over(End::CutOff, near, asynchronous)),
        (
            "asynchronous, 10 exposed",
            "is cut off",
            "the near one, forced",
            fail_over(End::CutOff, near, bounded),
        ),
        ("semi-synchronous, 1 of 2", "dies", "the far one, forced", fail_over(End::Dies, far, |_| {})),
        ("semi-synchronous, 1 of 2", "dies", "the far one, lossless", fail_over(End::Dies, lossless, |_| {})),
        (
            "semi-synchronous, 1 of 2",
            "is cut off",
            "the far one, lossless",
            fail_over(End::CutOff, lossless, |_| {}),
        ),
        ("synchronous", "dies", "the far one, forced", fail_over(End::Dies, far, synchronous)),
    ];
    println!(
        "| mode | the leader | who takes over | acknowledged | lost | at most at once |\n|---|---|---|---|---|---|"
    );
    for (mode, end, promotion, Loss { acknowledged, lost, worst }) in &rows {
        println!("| {mode} | {end} | {promotion} | {acknowledged} | {lost} | {worst} |");
    }
    let worst = rows.map(|(.., loss)| loss.worst);
    assert!((1..40).contains(&worst[1]), "the writes in flight");
    assert!(worst[2] > 180, "the writes after the partition");
    assert!((1..=10).contains(&worst[3]), "as many as were allowed");
    assert!((1..40).contains(&worst[4]), "the near one had it");
    assert_eq!(worst[5..], [0, 0, 0]);
}

/// A partitioned leader has unreplicated writes. It follows its successor, which crashes before the third
/// node has caught up. The old leader then has the only copy of the acknowledged writes, and has just begun
/// to roll back the rest.
#[test]
fn a_node_in_a_rollback_still_serves_the_earlier_entries() {
    seeds(0..30).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, |_| {})?;
        run_for(&mut world, Duration::from_millis(300))?;
        let write = |world: &mut Cluster, keys: Range<u64>| {
            keys.for_each(|key| _ = ask(world, 1, put(key)));
            run_for(world, Duration::from_millis(100))
        };
        write(&mut world, 0..20)?;
        let behind = world.cut(apart(&[3]));
        write(&mut world, 20..25)?;
        let alone = world.cut(apart(&[1]));
        for key in 0..5 {
            let changes = vec![Change::delete(key.to_string())];
            ask(&mut world, 1, Request::Write { changes, acknowledge: None });
        }
        write(&mut world, 20..40)?;
        world.heal_fault(behind);
        ask(&mut world, 2, Request::Promote(Promotion::Lossless));
        let moment = Duration::from_micros(20);
        while !status(&world, 2).leads {
            run_for(&mut world, moment)?;
        }
        let behind = world.cut(apart(&[3]));
        world.heal_fault(alone);
        while status(&world, 1).last.index > 30 {
            run_for(&mut world, moment)?;
        }
        world.crash(NodeId::new(2))?;
        assert_eq!((status(&world, 1).is_full, status(&world, 3).last.index), (false, 21));
        world.heal_fault(behind);
        ask(&mut world, 3, Request::Promote(Promotion::Lossless));
        world.demand("both sites catch up", Duration::from_secs(5), |world| {
            let (one, three) = (status(world, 1), status(world, 3));
            three.leads && one.is_full && one.last == three.last
        })?;
        let acknowledged = acknowledged(&book);
        assert_eq!((acknowledged.len(), lost(&world, 3, &acknowledged)), (25, 0));
        assert_eq!(records(&world, 1), records(&world, 3));
        Ok(())
    });
}

/// A read that takes longer than the resend interval is not restarted by each repeated pull.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_disk_slower_than_the_resend_interval_does_not_block_replication() {
    seeds(0..40).check(|run| {
        let book = book();
        let mut world = cluster(run, 2, &book, |config| {
            (config.idle, config.resend_after) = (Duration::from_millis(1), Duration::from_millis(2));
            (config.tail_bytes_max, config.log_bytes_max) = (0, 1024);
        })?;
        world.crash(NodeId::new(2))?;
        (0..200).for_each(|key| _ = ask(&mut world, 1, put(key)));
        run_for(&mut world, Duration::from_millis(100))?;
        world.start(NodeId::new(2))?;
        // A state transfer, followed by some entries.
        run_for(&mut world, Duration::from_millis(200))?;
        (200..220).for_each(|key| _ = ask(&mut world, 1, put(key)));
        run_for(&mut world, Duration::from_millis(300))?;
        assert_eq!(records(&world, 1), records(&world, 2), "{:?}", status(&world, 2));
        Ok(())
    });
}

/// Node 1 loses its disk and still has `founded_by` set. It bootstraps a second log, which no node follows.
#[test]
fn a_node_that_bootstraps_again_after_a_disk_loss_steps_down() {
    seeds(0..20).check(|run| {
        let book = book();
        let mut world = cluster(run, 3, &book, |config| {
            (config.start, config.acknowledge) =
                (Start::Found { leader: NodeId::new(1) }, Acknowledge::Asynchronous);
        })?;
        run_for(&mut world, Duration::from_millis(300))?;
        ask(&mut world, 2, Request::Promote(Promotion::Lossless));
        run_for(&mut world, Duration::from_millis(300))?;
        assert!(status(&world, 2).leads);
        book.borrow_mut().wiped.insert(NodeId::new(1));
        world.crash(NodeId::new(1))?;
        world.start(NodeId::new(1))?;
        run_for(&mut world, Duration::from_secs(1))?;
        assert_eq!([1, 2, 3].map(|node| status(&world, node).leads), [false, true, false]);
        let events = &book.borrow().events;
        assert!(
            events.iter().any(|(node, event)| {
                *node == NodeId::new(1) && matches!(event, Event::Unfollowed { .. })
            })
        );
        Ok(())
    });
}
