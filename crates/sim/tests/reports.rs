//! A failure's shrunk run, diagram and log, and the faults that the world injects.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};
use quorate_sim::check::models::AppendList;
use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::clients::Recorder;
use quorate_sim::faults::ClockPromise;
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::node::WallClock;
use quorate_sim::traces::Trace;
use quorate_sim::{Action, Event, Faults, Node, Promise, Run, Seeds, Swarm, Violation, World};

/// Passes numbers around and adds them up. A sum above a bound violates the invariant.
#[derive(Debug)]
struct Adder {
    id: u64,
    nodes: u64,
    sum: u64,
    wall: WallClock,
    heard: Vec<(Time, Time)>,
    deadline: Option<Time>,
    out: VecDeque<Action<Self>>,
}

impl Node for Adder {
    type Message = u64;
    type Task = u64;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        self.heard.push((now, self.wall.now()));
        match event {
            Event::Message { message, .. } => self.sum += message,
            Event::Task(number) => {
                let to = NodeId::new(self.id % self.nodes + 1);
                self.out.push_back(Action::Send { to, message: number });
            }
            Event::Deadline => self.deadline = None,
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        self.out.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn is_disk_task(task: &u64) -> bool {
        *task == DISK_TASK
    }

    fn corrupt(message: &u64, rng: &mut Rng) -> Option<u64> {
        Some(message + 1_000 + rng.range(0..10))
    }
}

fn adders(swarm: &mut Swarm, trace: &Trace, nodes: u64) -> World<Adder> {
    let mut world = World::new(swarm, trace, move |start| {
        let (id, out) = (start.node.get(), VecDeque::new());
        Ok(Adder { id, nodes, sum: 0, wall: start.wall, heard: Vec::new(), deadline: None, out })
    });
    (1..=nodes).for_each(|node| world.add(node).expect("a node starts"));
    world
}

fn scenario(run: &mut Run) -> Result<(), Violation> {
    let nodes = run.swarm.pick("nodes", &[2u64, 3, 5]);
    let faults = Faults::draw(&mut run.swarm);
    let mut world = adders(&mut run.swarm, &run.trace, nodes);
    world.invariant("sums are small", |world, _| {
        let large = world.alive().find(|(_, node)| node.sum >= 20 && node.sum < 1_000);
        large.map_or(Ok(()), |(id, node)| Err(format!("n{id} has <{}> & more", node.sum)))
    });
    world.unleash(faults);
    for turn in 0..200u64 {
        world.run_until(Time::from_millis(turn * 20))?;
        world.task(NodeId::new(turn % nodes + 1), Duration::ZERO, 1 + turn % 3);
    }
    world.heal()
}

#[test]
fn a_failure_is_shrunk_and_the_smaller_run_replays() {
    let failure = Seeds::exactly(0..20, "cargo test").run(scenario).unwrap_err();
    let shrunk = failure.shrunk.as_ref().expect("most of it has nothing to do with the failure");
    assert!(failure.replayed);
    assert!(shrunk.events < failure.events && shrunk.tasks < failure.tasks, "{failure}");
    assert!(shrunk.options.contains("nodes=2"), "{}", shrunk.options);
    assert_eq!(shrunk.faults, 0, "no fault is needed: {failure}");
    let again = Seeds::exactly(failure.seed..failure.seed + 1, "cargo test")
        .with_reduction(shrunk.reduction.to_string().parse().unwrap())
        .with_shrink_runs(0)
        .run(scenario)
        .unwrap_err();
    assert_eq!((again.events, &again.violation.detail), (shrunk.events, &shrunk.detail));
    assert!(shrunk.replay.starts_with("QUORATE_REDUCE='"), "{}", shrunk.replay);
}

#[test]
fn a_failure_is_drawn_and_logged() {
    let failure = Seeds::exactly(0..20, "").with_shrink_runs(0).run(scenario).unwrap_err();
    let picture = failure.picture();
    assert!(picture.starts_with("<svg ") && picture.ends_with("</svg>\n"));
    assert!(picture.contains("violated: sums are small"));
    assert!(picture.contains("&lt;") && !picture.contains("<2"), "text is escaped");
    let log = failure.shiviz();
    let clocks = log.lines().skip(2).step_by(2);
    assert!(clocks.clone().count() > 10 && clocks.clone().all(|line| line.starts_with('n')), "{log}");
}

#[test]
fn a_swarm_choice_depends_only_on_its_name() {
    let mut plain = Swarm::from_seed(9);
    let mut other = Swarm::from_seed(9);
    other.number("something else", 0..1_000);
    let draw = |swarm: &mut Swarm| (swarm.number("a", 0..1_000_000), swarm.number("a", 0..1_000_000));
    let (first, second) = draw(&mut plain);
    assert_eq!((first, second), draw(&mut other));
    assert_ne!(first, second);
}

#[test]
fn the_swarm_stays_within_the_fault_model() {
    for seed in 0..300 {
        let faults = Faults::draw_within(&mut Swarm::from_seed(seed), &Promise::nothing());
        let latency = faults.link.latency.clone();
        let expected =
            Faults { link: quorate_sim::links::Link { latency, ..Faults::none().link }, ..Faults::none() };
        assert_eq!(faults, expected, "seed {seed}");
        let promise = Promise {
            down_max: Some(1),
            partitions: vec![PartitionKind::Bridge],
            clocks: ClockPromise { drift_ppm_max: 100, ..ClockPromise::true_clocks() },
            ..Promise::default()
        };
        let faults = Faults::draw_within(&mut Swarm::from_seed(seed), &promise);
        assert!(faults.partition_kinds == [PartitionKind::Bridge] && faults.down_max == Some(1));
        assert!(faults.clocks.drift_ppm_max <= 100 && faults.clocks.jumps.is_none());
        assert_eq!(faults.disks.failures + faults.disks.rot + faults.disks.lying_syncs, 0);
    }
}

fn one_way(from: u64, to: u64) -> Partition {
    Partition { kind: PartitionKind::OneWay, cuts: [(NodeId::new(from), NodeId::new(to))].into() }
}

fn sum(world: &World<Adder>, node: u64) -> u64 {
    world.node(NodeId::new(node)).map_or(0, |node| node.sum)
}

#[test]
fn a_clogged_link_delays_all_messages_and_loses_none() {
    let mut world = adders(&mut Swarm::from_seed(1), &Trace::new(0), 2);
    world.network().clog(0, one_way(1, 2), Time::from_millis(50));
    (0..5).for_each(|_| assert!(world.task(NodeId::new(1), Duration::ZERO, 1)));
    world.run_until(Time::from_millis(49)).unwrap();
    assert_eq!(sum(&world, 2), 0);
    world.run_until(Time::from_millis(51)).unwrap();
    assert_eq!(sum(&world, 2), 5);
}

#[test]
fn a_slow_link_is_slow_in_its_direction_only() {
    let mut world = adders(&mut Swarm::from_seed(1), &Trace::new(0), 2);
    world.network().slow(0, one_way(1, 2), 1_000);
    [1, 2].into_iter().for_each(|node| assert!(world.task(NodeId::new(node), Duration::ZERO, 1)));
    world.run_until(Time::from_millis(10)).unwrap();
    assert_eq!((sum(&world, 1), sum(&world, 2)), (1, 0));
    world.run_until(Time::from_millis(600)).unwrap();
    assert_eq!(sum(&world, 2), 1);
}

#[test]
fn damage_reaches_a_node_that_does_not_check() {
    let mut world = adders(&mut Swarm::from_seed(1), &Trace::new(0), 2);
    let mut faults = Faults::none();
    faults.link.corruption = 1_000_000;
    world.unleash(faults);
    world.task(NodeId::new(1), Duration::ZERO, 1);
    world.run_until(Time::from_millis(10)).unwrap();
    assert!(sum(&world, 2) > 1_000);
}

#[test]
fn a_stalled_disk_delays_its_tasks_only() {
    let mut world = adders(&mut Swarm::from_seed(1), &Trace::new(0), 2);
    world.stall(NodeId::new(1), Duration::from_millis(50));
    [DISK_TASK, 1].into_iter().for_each(|task| assert!(world.task(NodeId::new(1), Duration::ZERO, task)));
    world.run_until(Time::from_millis(10)).unwrap();
    assert_eq!(sum(&world, 2), 1);
    world.run_until(Time::from_millis(60)).unwrap();
    assert_eq!(sum(&world, 2), 1 + DISK_TASK);
}

#[test]
fn clocks_drift_and_leap_and_never_go_back() {
    let mut world = adders(&mut Swarm::from_seed(1), &Trace::new(0), 2);
    let node = NodeId::new(1);
    world.drift(node, 100_000);
    world.run_until(Time::from_millis(1_000)).unwrap();
    assert_eq!(world.clock(node), Time::from_millis(1_100));
    world.task(node, Duration::ZERO, 0);
    world.run_until(Time::from_millis(1_001)).unwrap();
    world.jump(node, Duration::from_secs(5), -20_000_000_000);
    world.drift(node, -100_000);
    world.task(node, Duration::ZERO, 0);
    world.run_until(Time::from_millis(2_000)).unwrap();
    let heard = &world.node(node).unwrap().heard;
    let ((before, wall_before), (after, wall_after)) = (heard[0], heard[1]);
    assert!(after >= before + Duration::from_secs(5) && wall_after < wall_before, "{heard:?}");
}

#[test]
fn a_cluster_that_never_converges_fails_the_liveness_check() {
    let mut world = adders(&mut Swarm::from_seed(1), &Trace::new(0), 2);
    let violation = world.demand("progress", Duration::from_secs(1), |_| false).unwrap_err();
    assert_eq!(violation.invariant, "progress");
    assert_eq!(world.now(), Time::from_millis(1_000));
}

const DISK_TASK: u64 = 1 << 20;

#[test]
fn a_report_names_the_answer_that_was_wrong() {
    let recorder = Recorder::new();
    drop(recorder.invoke(9, Value::Nil, Call::Append(1_000.into())));
    for number in 0..60 {
        let append = recorder.invoke(1, Value::Nil, Call::Append(number.into()));
        recorder.returned(append, Value::Nil);
    }
    let read = recorder.invoke(2, Value::Nil, Call::Read);
    recorder.returned(read, Value::list((0..60).filter(|number| *number != 50)));
    let found = recorder.demand_linearizable(&AppendList, &Budget::default(), &Trace::new(60));
    let detail = found.expect_err("an item is missing").detail;
    assert!(detail.contains("p2 read -> [0 1 2"), "{detail}");
}

/// Task 1007 is a stale read. `tasks` more follow, each a write.
fn stale_read(run: &mut Run, tasks: u64) -> Result<(), Violation> {
    let (mut world, recorder) = (adders(&mut run.swarm, &run.trace, 2), Recorder::new());
    for task in 1_000..1_008 + tasks {
        let call = if task == 1_007 { Call::Read } else { Call::Write((task as i64).into()) };
        let ticket = (task < 1_300).then(|| recorder.invoke(1, Value::Nil, call));
        world.task(NodeId::new(1), Duration::ZERO, task);
        world.run_until(world.now() + Duration::from_millis(10))?;
        ticket.into_iter().for_each(|ticket| recorder.returned(ticket, Value::Nil));
    }
    recorder.demand_linearizable(&Register::default(), &Budget::default(), &run.trace)
}

#[test]
fn a_report_shows_the_events_around_the_blamed_operation() {
    // The second run has more records than a trace keeps.
    for tasks in [200, 34_000] {
        let failure =
            Seeds::exactly(0..1, "").with_shrink_runs(0).run(|run| stale_read(run, tasks)).unwrap_err();
        let (report, picture) = (failure.to_string(), failure.picture());
        let inside =
            report.split(">>> invoked: p1 read").nth(1).and_then(|rest| rest.split_once(">>> returned"));
        let (inside, after) = inside.expect(&report);
        assert!(inside.contains("task      1007") && after.contains("task      1008"), "{report}");
        assert!(report.starts_with("simulation FAILED\n") && report.lines().count() < 80, "{report}");
        assert!(picture.contains("seed 0 FAILED; violated: history is linearizable"), "{picture}");
        assert!(picture.contains("1007") && !picture.contains("1207"), "{picture}");
    }
}

#[test]
fn failures_of_the_same_seed_and_invariant_keep_their_own_files() {
    let folder =
        std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("reports-{}", std::process::id()));
    let saved = ["first", "second", "third"].map(|detail| {
        let mut failure =
            Seeds::exactly(0..1, "").run(|_| Err(Violation::new("it works", detail))).unwrap_err();
        failure.save(&folder).unwrap();
        (failure.saved[0].clone(), failure.picture())
    });
    assert_ne!(saved[1].1, saved[2].1);
    for (path, picture) in saved {
        assert_eq!(std::fs::read_to_string(path).unwrap(), picture);
    }
}

/// Only the seeds below `answered` get a response.
fn unanswered(run: &mut Run, answered: u64) -> Result<(), Violation> {
    let recorder = Recorder::new();
    let ticket = recorder.invoke(1, Value::Nil, Call::Read);
    if run.seed < answered {
        recorder.returned(ticket, Value::Nil);
    }
    recorder.demand_linearizable(&Register::default(), &Budget::default(), &run.trace)
}

#[test]
fn runs_in_which_nothing_succeeded_are_undecided_but_may_be_common() {
    let summary = Seeds::exactly(0..8, "").run(|run| unanswered(run, 2)).unwrap();
    assert_eq!((summary.undecided, summary.undecided_first), (6, Some(2)));
    Seeds::exactly(0..8, "").check(|run| unanswered(run, 2));
    Seeds::exactly(5..6, "").check(|run| unanswered(run, 2));
    Seeds::exactly(0..8, "").with_undecided_max(1_000_000).check(|run| unanswered(run, 0));
}

#[test]
#[should_panic(expected = "8 of 8 runs were left undecided: no operation succeeded")]
fn a_scenario_in_which_nothing_ever_succeeds_has_not_passed() {
    Seeds::exactly(0..8, "").check(|run| unanswered(run, 0));
}
