//! Writes, reads and failovers under all faults at once.

mod host;
mod operator;

use std::time::Duration;

use quorate_core::NodeId;
use quorate_sim::check::{Budget, Register};
use quorate_sim::faults::DiskPromise;
use quorate_sim::{Faults, Promise, Run, Seeds, Violation};
use quorate_single_leader::protocol::{Message, Node, Reply, Request};
use quorate_single_leader::{Acknowledge, Change, Error, Freshness, Promotion};

use super::{REGISTER, acknowledged, cluster, has_leader, is_even, lost, put, records, seeds, status};
use crate::world::{Book, ask, book, run_for};

/// Writes, reads that require them, promotions, crashes, lost disks and all network faults.
fn chaos(run: &mut Run, promotion: Promotion, plant: impl Fn(&Book<Node>)) -> Result<(), Violation> {
    let replicas = if run.swarm.chance("synchronous", 200_000) { 2 } else { 1 };
    chaos_among(run, 3, replicas, promotion, plant)
}

fn chaos_among(
    run: &mut Run,
    nodes: u64,
    replicas: usize,
    promotion: Promotion,
    plant: impl Fn(&Book<Node>),
) -> Result<(), Violation> {
    let book = book();
    plant(&book);
    let swarm = &mut run.swarm;
    let (log, tail) = (swarm.pick("log", &[64 << 20, 4096, 1024]), swarm.pick("tail", &[4 << 20, 0, 512]));
    let (mend, wipes) = (swarm.pick("mend", &[16_384, 3, 0]), swarm.chance("wipes", 400_000));
    let disks = DiskPromise { stalls: true, ..DiskPromise::default() };
    let promise = Promise { down_max: Some(1), disks, ..Promise::default() };
    let faults = Faults::draw_within(swarm, &promise);
    let mut rng = swarm.rng().fork();
    let mut world = cluster(run, nodes, &book, move |config| {
        config.batch_bytes_max = 1024;
        (config.log_bytes_max, config.tail_bytes_max, config.mend_keys_max) = (log, tail, mend);
        config.acknowledge = Acknowledge::SemiSynchronous(replicas);
    })?;
    world.unleash(faults);
    let (mut wiped, mut is_whole) = (None, true);
    for step in 0..300 {
        for node in 1..=nodes {
            ask(&mut world, node, put(format!("{step}/{node}")));
        }
        let known = acknowledged(&book);
        if let Some((key, mark)) = known.iter().nth(rng.index(known.len())) {
            let read = Request::Read { keys: vec![key.clone()], freshness: Freshness::after(*mark) };
            ask(&mut world, rng.range(1..nodes + 1), read);
        }
        if rng.chance(30_000) {
            ask(&mut world, rng.range(1..nodes + 1), Request::Promote(promotion));
        }
        let change = Change::put(REGISTER, step.to_string());
        ask(&mut world, rng.range(1..nodes + 1), Request::Write { changes: vec![change], acknowledge: None });
        let freshness = Freshness::within(Duration::ZERO);
        ask(&mut world, rng.range(1..nodes + 1), Request::Read { keys: vec![REGISTER.into()], freshness });
        // One disk at a time: the group does not tolerate a second loss before the first is repaired.
        if wipes
            && wiped.is_none()
            && rng.chance(20_000)
            && (1..=nodes).all(|node| status(&world, node).is_full)
        {
            let node = NodeId::new(rng.range(1..nodes + 1));
            if world.alive().count() as u64 == nodes {
                book.borrow_mut().wiped.insert(node);
                world.crash(node)?;
                (wiped, is_whole) = (Some((node, step)), false);
            }
        }
        if let Some((node, since)) = wiped {
            if step > since + 10 {
                world.start(node)?;
                wiped = None;
            }
        }
        run_for(&mut world, Duration::from_millis(20))?;
    }
    world.heal()?;
    if is_whole {
        // The group must recover a leader without an operator, however the promotions ended.
        world.demand("there is a leader", Duration::from_secs(20), has_leader)?;
    }
    for attempt in 0..30 {
        ask(&mut world, 1 + attempt % nodes, Request::Promote(promotion));
        run_for(&mut world, Duration::from_millis(1_600))?;
        if is_even(&world, nodes) {
            break;
        }
    }
    let all = "all sites catch up";
    let even = world.demand(all, Duration::from_secs(10), |world| is_even(world, nodes));
    even.map_err(|violation| {
        let standing = (1..=nodes).map(|node| status(&world, node)).collect::<Vec<_>>();
        Violation::new(violation.invariant, format!("{standing:?}"))
    })?;
    let acknowledged = acknowledged(&book);
    let first = records(&world, 1);
    for node in 1..=nodes {
        let lost = lost(&world, node, &acknowledged);
        if lost > 0 {
            let detail = format!("node {node} lacks {lost} of {}", acknowledged.len());
            return Err(Violation::new("what was acknowledged is kept", detail));
        }
        if records(&world, node) != first {
            return Err(Violation::new("replicas converge", format!("node {node} differs from node 1")));
        }
    }
    let book = book.borrow();
    let stale = book.replies.iter().find(|(_, request, reply, _)| {
        let after = matches!(request, Request::Read { freshness: Freshness { after: Some(_), .. }, .. });
        match reply {
            Ok(Reply::Read { values, .. }) => after && values[0].is_none(),
            Err(Error::Lost(_)) => true,
            _ => false,
        }
    });
    if let Some(stale) = stale {
        return Err(Violation::new("reads see the writes that they build on", format!("{stale:?}")));
    }
    // If a write needs more than one follower, a follower can return it before it is acknowledged.
    if replicas > 1 {
        return Ok(());
    }
    book.recorder.demand_linearizable(&Register::default(), &Budget::default(), world.trace())
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn nothing_acknowledged_is_lost_in_lossless_failovers() {
    seeds(0..150).check(|run| chaos(run, Promotion::Lossless, |_| {}));
}

/// Disk losses with varying group sizes and acknowledgement modes.
#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn nothing_acknowledged_is_lost_among_more_nodes() {
    seeds(0..60).check(|run| {
        let nodes = run.swarm.pick("nodes", &[4u64, 5]);
        let replicas = run.swarm.pick("replicas", &[2usize, 1, 3, 4]).min(nodes as usize - 1);
        chaos_among(run, nodes, replicas, Promotion::Lossless, |_| {})
    });
}

/// Regression: one node returned with a new disk and another restarted, after which no node could become the
/// leader.
#[test]
fn a_leader_is_found_after_a_lost_disk() {
    let seeds =
        Seeds::exactly(637..638, "cargo test --release -p quorate-single-leader --test integration groups::");
    seeds.check(|run| chaos(run, Promotion::Lossless, |_| {}));
}

/// Regression: a candidate crashed while it was catching up, and the old leader restarted meanwhile.
#[test]
fn a_leader_is_found_though_both_the_old_and_the_new_one_were_stopped() {
    let seeds =
        Seeds::exactly(385..386, "cargo test --release -p quorate-single-leader --test integration groups::");
    seeds.check(|run| chaos(run, Promotion::Lossless, |_| {}));
}

/// A candidate got a delayed answer from a donor whose disk had been replaced since, and discarded its
/// records for a state transfer. They were the last copy of acknowledged writes.
#[test]
fn a_late_answer_from_a_lost_disk_discards_no_records() {
    let seeds =
        Seeds::exactly(865..866, "cargo test --release -p quorate-single-leader --test integration groups::");
    seeds.check(|run| chaos(run, Promotion::Lossless, |_| {}));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_seed_reproduces_its_trace() {
    seeds(0..5).check_twice(|run| chaos(run, Promotion::Lossless, |_| {}));
}

/// The lowest seed that finds an injected bug.
fn caught(name: &str, promotion: Promotion, plant: fn(&Book<Node>)) {
    let seeds = Seeds::exactly(0..400, "cargo test").with_shrink_runs(0);
    let failure = seeds.run(|run| chaos(run, promotion, plant)).expect_err("it is caught");
    println!("{name}: seed {}, {}", failure.seed, failure.violation);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_acknowledgement_before_the_sync_is_caught() {
    caught("acknowledged before durable", Promotion::Lossless, |book| book.borrow_mut().lies = true);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_promotion_without_fencing_is_caught() {
    caught("no fencing", Promotion::Forced, |_| {});
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_wiped_replica_that_counts_is_caught() {
    const PULL: u8 = 2;
    caught("a wiped replica counts", Promotion::Lossless, |book| {
        book.borrow_mut().tamper = Some(|message| {
            let bytes = super::encoded(message);
            if bytes[1] == PULL {
                // After the header and the ID come the position, the durable index, the flag of a replica
                // that has caught up, and the optional witness. Nine more bytes end the pull.
                let (start, after, end) = (&bytes[..114], &bytes[74..106], &bytes[bytes.len() - 9..]);
                *message = Message::decode([start, &[1, 1], after, end].concat().into()).expect("a pull");
            }
        });
    });
}
