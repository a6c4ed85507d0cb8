//! Each fault has its effect at probability 1, and none when it is disabled.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_sim::faults::{ClockPromise, Clocks, DiskPromise, Recurrence, Victim};
use quorate_sim::links::{Link, Partition, PartitionKind};
use quorate_sim::{Faults, Promise, Swarm, World};

use crate::support::{Order, Scribe, id, ms, order, run_for, texts, world};

/// Sends a, b, c and d between two nodes over these links, and returns what arrives.
fn over(link: Link) -> Vec<String> {
    let (mut world, heard) = world(2);
    world.unleash(Faults { link, ..Faults::none() });
    ["a", "b", "c", "d"].into_iter().for_each(|text| order(&mut world, 1, Order::Send(2, text)));
    run_for(&mut world, 5_000);
    texts(&heard).into_iter().map(|text| text.replace("n2 ", "").replace(" from 1", "")).collect()
}

fn quiet(change: impl FnOnce(&mut Link)) -> Link {
    let mut link = Link::quiet();
    change(&mut link);
    link
}

const SURE: u32 = 1_000_000;

#[test]
fn full_loss_drops_all_messages_and_zero_loss_none() {
    assert!(over(quiet(|link| link.loss = SURE)).is_empty());
    assert_eq!(over(Link::quiet()), ["a", "b", "c", "d"]);
}

#[test]
fn full_duplication_delivers_each_message_twice_in_order() {
    assert_eq!(over(quiet(|link| link.duplication = SURE)), ["a", "a", "b", "b", "c", "c", "d", "d"]);
}

#[test]
fn full_reordering_lets_messages_overtake() {
    let latency = ms(1)..ms(100);
    let overtaken = over(quiet(|link| (link.reordering, link.latency) = (SURE, latency.clone())));
    let mut sorted = overtaken.clone();
    sorted.sort();
    assert_eq!(sorted, ["a", "b", "c", "d"]);
    assert_ne!(overtaken, sorted);
    assert_eq!(over(quiet(|link| link.latency = latency)), ["a", "b", "c", "d"], "a link keeps the order");
}

#[test]
fn stragglers_are_delayed_beyond_the_latency() {
    let (mut world, heard) = world(2);
    let link = quiet(|link| (link.straggling, link.straggle_max) = (SURE, ms(1_000)));
    world.unleash(Faults { link, ..Faults::none() });
    (0..20).for_each(|_| order(&mut world, 1, Order::Send(2, "x")));
    run_for(&mut world, 2_000);
    let late = heard.borrow().iter().filter(|(at, _, _)| *at > Time::from_millis(1)).count();
    assert_eq!(heard.borrow().len(), 20);
    assert!(late >= 18, "{late} of 20 are late");
}

#[test]
fn corruption_damages_unchecked_messages_and_drops_checked_ones() {
    assert_eq!(over(quiet(|link| link.corruption = SURE)), ["damaged"; 4]);
    let (mut world, heard) = world(2);
    world.unleash(Faults { link: quiet(|link| link.corruption = SURE), ..Faults::none() });
    order(&mut world, 1, Order::Send(2, "checked"));
    run_for(&mut world, 10);
    assert!(heard.borrow().is_empty());
}

#[test]
fn a_damaged_copy_may_be_followed_by_a_clean_one() {
    let (clean, damaged) = ("a".to_owned(), "damaged".to_owned());
    let (mut mixed, mut both) = (false, false);
    for seed in 0..50 {
        let (mut world, heard) = seeded(seed, 2);
        let link = quiet(|link| (link.corruption, link.duplication) = (500_000, SURE));
        world.unleash(Faults { link, ..Faults::none() });
        order(&mut world, 1, Order::Send(2, "a"));
        run_for(&mut world, 10);
        let texts: Vec<_> = heard.borrow().iter().map(|(_, _, text)| text.replace(" from 1", "")).collect();
        assert_eq!(texts.len(), 2);
        mixed |= texts.contains(&clean) && texts.contains(&damaged);
        both |= texts == [damaged.clone(), damaged.clone()];
    }
    assert!(mixed && both);
}

fn seeded(seed: u64, nodes: u64) -> (World<Scribe>, crate::support::Heard) {
    let heard = crate::support::Heard::default();
    let shared = heard.clone();
    let mut world =
        World::new(&mut Swarm::from_seed(seed), &quorate_sim::traces::Trace::new(0), move |start| {
            Ok(Scribe::new(start, shared.clone()))
        });
    (1..=nodes).for_each(|node| world.add(node).expect("a node starts"));
    (world, heard)
}

#[test]
fn messages_and_deadlines_wait_for_the_last_of_two_pauses_in_order() {
    let (mut world, heard) = world(2);
    order(&mut world, 2, Order::WakeAt(5));
    run_for(&mut world, 1);
    world.pause(id(2), ms(50));
    order(&mut world, 1, Order::Send(2, "first"));
    run_for(&mut world, 9);
    world.pause(id(2), ms(90));
    order(&mut world, 1, Order::Send(2, "second"));
    order(&mut world, 2, Order::Note("third"));
    run_for(&mut world, 60);
    assert!(heard.borrow().is_empty(), "{heard:?}");
    run_for(&mut world, 100);
    let expected = ["n2 first from 1", "n2 deadline", "n2 third", "n2 second from 1"];
    assert_eq!(texts(&heard), expected);
    assert!(heard.borrow().iter().all(|(at, _, _)| *at == Time::from_millis(100)), "{heard:?}");
}

#[test]
fn disk_tasks_wait_for_the_last_of_two_stalls_in_order() {
    let (mut world, heard) = world(1);
    world.stall(id(1), ms(50));
    order(&mut world, 1, Order::Disk("first"));
    run_for(&mut world, 10);
    world.stall(id(1), ms(90));
    order(&mut world, 1, Order::Disk("second"));
    order(&mut world, 1, Order::Note("no disk"));
    run_for(&mut world, 60);
    assert_eq!(texts(&heard), ["n1 no disk"]);
    run_for(&mut world, 100);
    assert_eq!(texts(&heard), ["n1 no disk", "n1 first", "n1 second"]);
}

#[test]
fn a_pause_within_a_stall_and_a_stall_within_a_pause_keep_the_order() {
    for (pause, stall) in [((0, 50), (10, 90)), ((10, 90), (0, 50)), ((0, 90), (10, 50)), ((10, 50), (0, 90))]
    {
        let (mut world, heard) = world(1);
        order(&mut world, 1, Order::DiskAfter(5, "first"));
        order(&mut world, 1, Order::DiskAfter(20, "second"));
        order(&mut world, 1, Order::DiskAfter(95, "third"));
        for at in [0, 10] {
            world.run_until(Time::from_millis(at)).unwrap();
            if pause.0 == at {
                world.pause(id(1), ms(pause.1 - at));
            }
            if stall.0 == at {
                world.stall(id(1), ms(stall.1 - at));
            }
        }
        run_for(&mut world, 200);
        assert_eq!(texts(&heard), ["n1 first", "n1 second", "n1 third"], "{pause:?} {stall:?}");
        let first = heard.borrow()[0].0;
        assert_eq!(first, Time::from_millis(90), "{pause:?} {stall:?}");
    }
}

#[test]
fn a_crash_drops_deferred_events() {
    let (mut world, heard) = world(2);
    world.pause(id(2), ms(50));
    order(&mut world, 1, Order::Send(2, "lost"));
    run_for(&mut world, 10);
    world.crash(id(2)).unwrap();
    world.start(id(2)).unwrap();
    order(&mut world, 1, Order::Send(2, "heard"));
    run_for(&mut world, 100);
    assert_eq!(texts(&heard), ["n2 heard from 1"]);
}

#[test]
fn a_healed_node_resumes_immediately() {
    let (mut world, heard) = world(2);
    world.pause(id(2), ms(5_000));
    world.stall(id(1), ms(5_000));
    order(&mut world, 1, Order::Send(2, "message"));
    order(&mut world, 1, Order::Disk("written"));
    run_for(&mut world, 10);
    world.heal().unwrap();
    run_for(&mut world, 1);
    assert_eq!(texts(&heard), ["n1 written", "n2 message from 1"]);
}

#[test]
fn changing_the_faults_keeps_pending_restarts_and_heals() {
    let (mut world, heard) = world(3);
    let crashes = Some(Recurrence { every: ms(10), lasting: ms(50)..ms(60) });
    let partitions = Some(Recurrence { every: ms(10), lasting: ms(50)..ms(60) });
    let partition_kinds = vec![PartitionKind::Halves];
    world.unleash(Faults {
        crashes,
        partitions,
        partition_kinds,
        victims: vec![Victim::All],
        ..Faults::none()
    });
    run_for(&mut world, 40);
    assert_eq!(world.alive().count(), 0);
    world.unleash(Faults::none());
    run_for(&mut world, 200);
    assert_eq!(world.alive().count(), 3);
    [(1, 2), (2, 3), (3, 1)].into_iter().for_each(|(a, b)| order(&mut world, a, Order::Send(b, "x")));
    run_for(&mut world, 10);
    assert_eq!(heard.borrow().len(), 3);
}

#[test]
fn a_node_that_crashes_itself_restarts_under_any_faults() {
    let (mut world, _) = world(1);
    order(&mut world, 1, Order::Crash(20));
    run_for(&mut world, 1);
    assert!(!world.is_up(id(1)));
    world.unleash(Faults::none());
    run_for(&mut world, 30);
    assert!(world.is_up(id(1)));
}

#[test]
fn a_restart_applies_only_to_the_incarnation_that_crashed() {
    let (mut world, _) = world(1);
    order(&mut world, 1, Order::Crash(20));
    run_for(&mut world, 1);
    world.start(id(1)).unwrap();
    world.crash(id(1)).unwrap();
    run_for(&mut world, 100);
    assert!(!world.is_up(id(1)), "who crashes it starts it");
}

#[test]
fn recurring_pauses_stop_and_resume_a_node() {
    let (mut world, heard) = world(1);
    let pauses = Some(Recurrence { every: ms(20), lasting: ms(15)..ms(16) });
    world.unleash(Faults { pauses, ..Faults::none() });
    for turn in 0..200u64 {
        order(&mut world, 1, Order::Note("x"));
        world.run_until(Time::from_millis(turn * 5)).unwrap();
    }
    let late = heard.borrow().windows(2).filter(|pair| pair[1].0.since(pair[0].0) >= ms(10)).count();
    assert!(late > 10, "{late} pauses");
}

#[test]
fn wall_clocks_stay_within_skew_and_jumps_however_clocks_drift() {
    let skew_max = ms(100);
    for jump_max in [Duration::ZERO, ms(30)] {
        let jumps = (!jump_max.is_zero()).then(|| Recurrence { every: ms(100), lasting: ms(0)..ms(0) });
        let clocks = Clocks { skew_max, drift_ppm_max: 100_000, jumps, jump_max };
        let (mut world, _) = world(5);
        // Restarting fault injection must not accumulate clock errors.
        for turn in 0..40u64 {
            if turn % 10 == 0 {
                world.unleash(Faults { clocks: clocks.clone(), ..Faults::none() });
            }
            world.run_until(Time::from_millis(turn * 500)).unwrap();
            (1..=5).for_each(|node| order(&mut world, node, Order::Peek));
            world.run_until(world.now()).unwrap();
            for (node, scribe) in world.alive() {
                let (_, wall) = *scribe.walls.last().expect("it peeked");
                let right = Time::ZERO + Duration::from_secs(1 << 30) + world.now().since(Time::ZERO);
                let wrong = wall.since(right).max(right.since(wall));
                assert!(wrong <= skew_max + jump_max, "n{node} is wrong by {wrong:?} after {}", world.now());
            }
        }
        let walls: BTreeSet<_> = world.alive().map(|(_, scribe)| scribe.walls[0].1).collect();
        assert_eq!(walls.len(), 5, "clocks are wrong, each in its own way");
        let drifted = (1..=5).filter(|node| world.clock(id(*node)) != world.now()).count();
        assert_eq!(drifted, 5);
    }
}

#[test]
fn a_node_added_later_gets_clock_faults_too() {
    let (mut world, _) = world(1);
    let clocks = Clocks { drift_ppm_max: 100_000, ..Clocks::default() };
    world.unleash(Faults { clocks, ..Faults::none() });
    world.add(2).unwrap();
    run_for(&mut world, 1_000);
    assert_ne!(world.clock(id(2)), world.now());
}

#[test]
fn recurring_jumps_advance_the_clocks() {
    let (mut world, _) = world(1);
    let jumps = Some(Recurrence { every: ms(50), lasting: ms(0)..ms(0) });
    world.unleash(Faults {
        clocks: Clocks { jumps, jump_max: ms(1_000), ..Clocks::default() },
        ..Faults::none()
    });
    run_for(&mut world, 1_000);
    assert!(world.clock(id(1)) > world.now() + ms(1_000));
}

#[test]
fn a_small_skew_is_applied_and_a_random_jump_is_not_zero() {
    let skew_max = Duration::from_micros(500);
    let clocks = ClockPromise { skew_max, drift_ppm_max: 0, jump_max: Duration::from_micros(50) };
    let promise = Promise { clocks, ..Promise::nothing() };
    let drawn: Vec<_> =
        (0..200).map(|seed| Faults::draw_within(&mut Swarm::from_seed(seed), &promise).clocks).collect();
    assert!(drawn.iter().any(|clocks| clocks.skew_max == skew_max));
    assert!(drawn.iter().any(|clocks| clocks.jumps.is_some()));
    for clocks in drawn.iter().filter(|clocks| clocks.jumps.is_some()) {
        assert!(!clocks.jump_max.is_zero() && clocks.jump_max <= promise.clocks.jump_max);
    }
}

fn drawn(kind: PartitionKind) -> Vec<Partition> {
    let nodes: Vec<_> = (1..=5).map(NodeId::new).collect();
    (0..30).map(|seed| Partition::draw(kind, &nodes, Swarm::from_seed(seed).rng())).collect()
}

/// The numbers of nodes that each node can send to and receive from.
fn reach(partition: &Partition) -> Vec<(usize, usize)> {
    let passes = |a, b| a != b && !partition.cuts.contains(&(id(a), id(b)));
    (1..=5)
        .map(|n| ((1..=5).filter(|m| passes(n, *m)).count(), (1..=5).filter(|m| passes(*m, n)).count()))
        .collect()
}

fn sorted(partition: &Partition) -> Vec<(usize, usize)> {
    let mut reach = reach(partition);
    reach.sort_unstable();
    reach
}

#[test]
fn partitions_have_the_shapes_of_their_names() {
    for partition in drawn(PartitionKind::Halves) {
        assert_eq!(sorted(&partition), [(1, 1), (1, 1), (2, 2), (2, 2), (2, 2)], "{partition}");
    }
    for partition in drawn(PartitionKind::Isolate) {
        assert_eq!(sorted(&partition), [(0, 0), (3, 3), (3, 3), (3, 3), (3, 3)], "{partition}");
    }
    for partition in drawn(PartitionKind::Deaf) {
        assert_eq!(sorted(&partition), [(3, 4), (3, 4), (3, 4), (3, 4), (4, 0)], "{partition}");
    }
    for partition in drawn(PartitionKind::Mute) {
        assert_eq!(sorted(&partition), [(0, 4), (4, 3), (4, 3), (4, 3), (4, 3)], "{partition}");
    }
    for partition in drawn(PartitionKind::Bridge) {
        // The middle reaches all; each side is two nodes that reach each other and the middle.
        assert_eq!(sorted(&partition), [(2, 2), (2, 2), (2, 2), (2, 2), (4, 4)], "{partition}");
    }
    for partition in drawn(PartitionKind::Chain) {
        assert_eq!(sorted(&partition), [(1, 1), (1, 1), (2, 2), (2, 2), (2, 2)], "{partition}");
        let reached = reach(&partition).iter().map(|(out, _)| out).sum::<usize>();
        assert_eq!(reached, 8, "a row of five has four links: {partition}");
    }
}

#[test]
fn partial_partitions_cut_both_ways_and_one_way_ones_do_not() {
    let cuts_back = |partition: &Partition| {
        partition.cuts.iter().filter(|(a, b)| partition.cuts.contains(&(*b, *a))).count()
    };
    for partition in drawn(PartitionKind::Partial) {
        assert_eq!(cuts_back(&partition), partition.cuts.len(), "{partition}");
    }
    assert!(drawn(PartitionKind::OneWay).iter().any(|p| cuts_back(p) < p.cuts.len()));
    assert!(drawn(PartitionKind::Partial).iter().any(|p| p.cuts.len() < 20 && !p.cuts.is_empty()));
}

/// The names of the enabled faults.
fn present(faults: &Faults) -> BTreeSet<&'static str> {
    let Faults { link, clocks, disks, .. } = faults;
    let there = [
        ("loss", link.loss > 0),
        ("duplication", link.duplication > 0),
        ("reordering", link.reordering > 0),
        ("straggling", link.straggling > 0),
        ("slowness", faults.slowness.is_some()),
        ("clogs", faults.clogs.is_some()),
        ("corruption", link.corruption > 0),
        ("partitions", faults.partitions.is_some()),
        ("crashes", faults.crashes.is_some()),
        ("leader_crashes", faults.leader_crashes.is_some()),
        ("pauses", faults.pauses.is_some()),
        ("skew", !clocks.skew_max.is_zero()),
        ("drift", clocks.drift_ppm_max > 0),
        ("jumps", clocks.jumps.is_some()),
        ("stalls", disks.stalls.is_some()),
        ("late", !disks.completion_delay_max.is_zero()),
        ("full", disks.full > 0),
        ("failures", disks.failures > 0),
        ("rot", disks.rot > 0),
        ("misdirected", disks.misdirected_writes > 0),
        ("lies", disks.lying_syncs > 0),
        ("lost", disks.lost_max > 0),
    ];
    there.into_iter().filter(|(_, is_there)| *is_there).map(|(name, _)| name).collect()
}

#[test]
fn each_fault_model_flag_enables_only_its_faults() {
    let nothing = Promise::nothing;
    let disks = |disks| Promise { disks, ..nothing() };
    let none = DiskPromise::default();
    let clocks = |clocks| Promise { clocks, ..nothing() };
    let still = ClockPromise::true_clocks;
    let flags: [(Promise, &[&'static str]); 20] = [
        (nothing(), &[]),
        (Promise { loss: true, ..nothing() }, &["loss"]),
        (Promise { duplication: true, ..nothing() }, &["duplication"]),
        (Promise { reordering: true, ..nothing() }, &["reordering"]),
        (Promise { delay: true, ..nothing() }, &["clogs", "slowness"]),
        (
            Promise { delay: true, reordering: true, ..nothing() },
            &["clogs", "reordering", "slowness", "straggling"],
        ),
        (Promise { corruption: true, ..nothing() }, &["corruption"]),
        (Promise { partitions: vec![PartitionKind::Deaf], ..nothing() }, &["partitions"]),
        (Promise { crashes: true, ..nothing() }, &["crashes", "leader_crashes"]),
        (Promise { pauses: true, ..nothing() }, &["pauses"]),
        (clocks(ClockPromise { skew_max: ms(1), ..still() }), &["skew"]),
        (clocks(ClockPromise { drift_ppm_max: 500, ..still() }), &["drift"]),
        (clocks(ClockPromise { jump_max: ms(1), ..still() }), &["jumps"]),
        (disks(DiskPromise { stalls: true, ..none }), &["stalls"]),
        (disks(DiskPromise { late_completions: true, ..none }), &["late"]),
        (disks(DiskPromise { full: true, ..none }), &["full"]),
        (disks(DiskPromise { failures: true, ..none }), &["failures"]),
        (disks(DiskPromise { rot: true, ..none }), &["rot"]),
        (
            disks(DiskPromise { misdirected_writes: true, lying_syncs: true, ..none }),
            &["lies", "misdirected"],
        ),
        (disks(DiskPromise { lost_max: 2, ..none }), &["lost"]),
    ];
    for (promise, expected) in flags {
        let seen: BTreeSet<_> = (0..150)
            .flat_map(|seed| present(&Faults::draw_within(&mut Swarm::from_seed(seed), &promise)))
            .collect();
        assert_eq!(seen, expected.iter().copied().collect(), "{promise:?}");
    }
}

#[test]
fn disk_failures_respect_the_failure_budget() {
    let (mut world, _) = world(3);
    assert!(world.allowance().one_more(), "without faults there is no bound");
    world.unleash(Faults { down_max: Some(1), ..Faults::none() });
    assert!(world.allowance().one_more());
    world.crash(id(1)).unwrap();
    assert!(!world.allowance().one_more());
    world.start(id(1)).unwrap();
    assert!(world.allowance().one_more());
}

#[test]
fn manual_and_scheduled_link_faults_have_distinct_ids() {
    let (mut world, heard) = world(2);
    let cuts: BTreeSet<_> = [(id(1), id(2))].into();
    let links = || Partition { kind: PartitionKind::OneWay, cuts: cuts.clone() };
    world.network().cut(0, links());
    let slow = world.slow(links(), 10);
    world.heal_fault(slow);
    order(&mut world, 1, Order::Send(2, "cut"));
    run_for(&mut world, 10);
    assert!(heard.borrow().is_empty(), "what was mended is another fault");
    world.network().heal_fault(0);
    let until = world.now() + ms(20);
    world.clog(links(), until);
    order(&mut world, 1, Order::Send(2, "clogged"));
    run_for(&mut world, 30);
    assert_eq!(heard.borrow().len(), 1);
    assert!(heard.borrow()[0].0 >= until);
}

#[test]
fn a_fault_with_an_infinite_interval_never_occurs() {
    let (mut world, _) = world(1);
    let crashes = Some(Recurrence { every: Duration::MAX, lasting: ms(1)..ms(2) });
    world.unleash(Faults { crashes, victims: vec![Victim::One], ..Faults::none() });
    run_for(&mut world, 1_000);
    assert!(world.is_up(id(1)));
}

#[test]
fn monotonic_clocks_never_run_backward() {
    let jumps = Some(Recurrence { every: ms(20), lasting: ms(0)..ms(0) });
    let clocks = Clocks { skew_max: ms(500), drift_ppm_max: 400_000, jumps, jump_max: ms(300) };
    let (mut world, _) = world(3);
    let mut last = [Time::ZERO; 3];
    for turn in 0..1_000 {
        match turn % 100 {
            0 | 30 => world.unleash(Faults { clocks: clocks.clone(), ..Faults::none() }),
            40 => world.crash(id(1)).unwrap(),
            50 => world.start(id(1)).unwrap(),
            60 => world.jump(id(2), ms(1), -1_000_000_000),
            70 => world.drift(id(3), -500_000),
            90 => world.heal().unwrap(),
            _ => run_for(&mut world, 1),
        }
        let now = [1, 2, 3].map(|node| world.clock(id(node)));
        assert!(now.iter().zip(&last).all(|(now, last)| now >= last), "turn {turn}: {last:?}, then {now:?}");
        last = now;
    }
}

#[test]
fn a_node_can_crash_itself_beyond_the_failure_budget() {
    let (mut world, _) = world(1);
    world.unleash(Faults { down_max: Some(0), ..Faults::none() });
    order(&mut world, 1, Order::Crash(20));
    run_for(&mut world, 1);
    assert!(!world.is_up(id(1)));
}
