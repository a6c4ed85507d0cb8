//! Running seeds: nondeterminism is detected, shrinking preserves the violated invariant, and each run ends.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_sim::check::models::Counter;
use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::clients::Recorder;
use quorate_sim::faults::{DiskPromise, Disks, Recurrence};
use quorate_sim::seeds::{Failure, Reduction};
use quorate_sim::traces::Trace;
use quorate_sim::{Action, Event, Faults, Node, Promise, Run, Seeds, Swarm, Violation, World};

/// A nondeterministic node: it forwards its input together with state from outside the run.
struct Leaky {
    digests: bool,
    out: Option<u64>,
    next: Time,
    leak: &'static AtomicU64,
}

impl Node for Leaky {
    type Message = (bool, u64);
    type Task = ();

    fn handle(&mut self, now: Time, event: Event<Self>) {
        if let Event::Deadline = event {
            self.next = now + Duration::from_millis(10);
            self.out = Some(self.leak.fetch_add(1, Ordering::Relaxed));
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        let message = (self.digests, self.out.take()?);
        Some(Action::Send { to: NodeId::new(2), message })
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.next)
    }

    fn digest(message: &(bool, u64)) -> Option<u64> {
        message.0.then_some(message.1)
    }
}

fn leaking(run: &mut Run, digests: bool, leak: &'static AtomicU64) -> Result<(), Violation> {
    let mut world = World::new(&mut run.swarm, &run.trace, move |_| {
        Ok(Leaky { digests, out: None, next: Time::ZERO, leak })
    });
    world.add(1)?;
    world.add(2)?;
    world.run_until(Time::from_millis(500))
}

#[test]
fn nondeterministic_messages_are_detected_with_or_without_a_digest() {
    static LEAK: AtomicU64 = AtomicU64::new(0);
    for digests in [false, true] {
        let seeds = Seeds::exactly(0..3, "cargo test").with_shrink_runs(0);
        let failure = seeds.run_twice(|run| leaking(run, digests, &LEAK)).unwrap_err();
        assert_eq!((failure.seed, failure.violation.invariant.as_str()), (0, "a seed replays"));
        assert!(!failure.replayed);
    }
    static STILL: AtomicU64 = AtomicU64::new(0);
    let still = |run: &mut Run| {
        STILL.store(0, Ordering::Relaxed);
        leaking(run, true, &STILL)
    };
    assert_eq!(Seeds::exactly(0..3, "cargo test").run_twice(still).unwrap().seeds, 3);
}

#[test]
fn nondeterminism_outside_the_hash_is_detected_when_a_seed_fails() {
    static LEAK: AtomicU64 = AtomicU64::new(0);
    let fails = |run: &mut Run| {
        run.trace.line(|| format!("n1 has {}", LEAK.fetch_add(1, Ordering::Relaxed)));
        Err(Violation::new("always", "so"))
    };
    let failure = Seeds::exactly(0..1, "cargo test").with_shrink_runs(0).run(fails).unwrap_err();
    assert!(!failure.replayed && failure.to_string().contains("WARNING"), "{failure}");
}

#[test]
fn the_report_on_a_long_history_shows_the_starting_state() {
    let stale = |run: &mut Run| {
        let recorder = Recorder::new();
        for number in 0..40 {
            let write = recorder.invoke(1, Value::Nil, Call::Write(number.into()));
            recorder.returned(write, Value::Nil);
        }
        let read = recorder.invoke(2, Value::Nil, Call::Read);
        recorder.returned(read, 38.into());
        recorder.demand_linearizable(&Register::default(), &Budget::default(), &run.trace)
    };
    let failure = Seeds::exactly(0..1, "cargo test").run(stale).unwrap_err();
    let told = "p1 write 39 -> nil [79, 80] (after this, the state was 39); p2 read -> 38 [81, 82]";
    assert!(failure.violation.detail.ends_with(told), "{failure}");
}

/// The node panics on a large number, and the scenario panics if it has no tasks.
fn panics(run: &mut Run) -> Result<(), Violation> {
    let faults = Faults::draw(&mut run.swarm);
    let (mut world, _) = crate::support::world(2);
    let mut inner = World::new(&mut run.swarm, &run.trace, |_| Ok(Small(0)));
    inner.add(1)?;
    inner.unleash(faults);
    let mut asked = 0;
    for number in 0..40 {
        asked += u32::from(inner.task(NodeId::new(1), Duration::ZERO, number));
        inner.run_until(inner.now() + Duration::from_millis(1))?;
    }
    assert!(asked > 0, "the client was never asked");
    crate::support::run_for(&mut world, 1);
    Ok(())
}

struct Small(u64);

impl Node for Small {
    type Message = ();
    type Task = u64;

    fn handle(&mut self, _: Time, event: Event<Self>) {
        if let Event::Task(number) = event {
            let numbers = [0; 30];
            self.0 += numbers[number as usize];
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        None
    }

    fn deadline(&self) -> Option<Time> {
        None
    }
}

#[test]
fn a_panic_shrinks_to_the_same_panic() {
    let failure = Seeds::exactly(0..1, "cargo test").run(panics).unwrap_err();
    assert!(failure.violation.detail.contains("index out of bounds"), "{failure}");
    let shrunk = failure.shrunk.as_ref().expect("one task is enough");
    assert_eq!((shrunk.tasks, shrunk.faults), (1, 0), "{failure}");
    assert!(shrunk.detail.contains("index out of bounds"), "{failure}");
}

#[test]
fn a_run_that_fails_before_its_removed_tasks_is_still_reported() {
    let reduction = Reduction { without_tasks: (100..200).collect(), ..Reduction::default() };
    let failure = Seeds::exactly(0..1, "cargo test").with_reduction(reduction).run(panics).unwrap_err();
    assert_eq!(failure.shrunk.as_ref().expect("one task is enough").tasks, 1, "{failure}");
}

#[test]
fn a_violation_that_the_scenario_returns_is_marked_in_the_report() {
    let plain = |run: &mut Run| {
        run.trace.line(|| "n1 did this".into());
        Err(Violation::new("all agree", "some do not"))
    };
    let called_out = |failure: &Failure| {
        let line = failure.lines.last().unwrap();
        assert!(line.contains("VIOLATED"), "{failure}");
        assert!(failure.picture().contains("violated: "), "{failure}");
    };
    called_out(&Seeds::exactly(0..1, "").with_shrink_runs(0).run(plain).unwrap_err());
    let panic = |_: &mut Run| -> Result<(), Violation> { panic!("out of it") };
    called_out(&Seeds::exactly(0..1, "").with_shrink_runs(0).run(panic).unwrap_err());
    // A violation that the world has already recorded appears only once.
    let demand = |run: &mut Run| {
        let mut world = World::new(&mut run.swarm, &run.trace, |_| Ok(Small(0)));
        world.add(1)?;
        world.demand("progress", Duration::from_secs(1), |_| false)
    };
    let failure = Seeds::exactly(0..1, "").with_shrink_runs(0).run(demand).unwrap_err();
    called_out(&failure);
    assert_eq!(failure.lines.iter().filter(|line| line.contains("VIOLATED")).count(), 1);
}

#[test]
fn a_run_that_never_ends_is_a_failure() {
    let busy = |run: &mut Run| {
        let (mut world, _) = crate::support::world(1);
        let _ = &mut world;
        let mut inner = World::new(&mut run.swarm, &run.trace, |_| Ok(Busy(Time::ZERO)));
        inner.add(1)?;
        inner.run_until(Time::from_millis(1_000))
    };
    let failure = Seeds::exactly(0..1, "").with_events_max(10_000).with_shrink_runs(0).run(busy).unwrap_err();
    assert_eq!(failure.violation.invariant, "a run ends");
    assert!(failure.events < 11_000);
}

/// Always sets a deadline one nanosecond ahead.
struct Busy(Time);

impl Node for Busy {
    type Message = ();
    type Task = ();

    fn handle(&mut self, now: Time, _: Event<Self>) {
        self.0 = now + Duration::from_nanos(1);
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        None
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.0)
    }
}

#[test]
fn faults_without_a_liveness_check_are_counted() {
    let chaos = |demands: bool| {
        move |run: &mut Run| {
            let mut world = World::new(&mut run.swarm, &run.trace, |_| Ok(Small(0)));
            world.add(1)?;
            world.unleash(Faults::draw(&mut run.swarm));
            world.run_until(Time::from_millis(100))?;
            world.heal()?;
            if demands {
                world.demand("it lives", Duration::from_secs(1), |world| world.alive().count() == 1)?;
            }
            Ok(())
        }
    };
    assert_eq!(Seeds::exactly(0..5, "").run(chaos(false)).unwrap().undemanding, 5);
    assert_eq!(Seeds::exactly(0..5, "").run(chaos(true)).unwrap().undemanding, 0);
}

#[test]
fn a_failure_is_send_and_converts_to_a_boxed_error() {
    fn travels<E: std::error::Error + Send + Sync + 'static>(_: &E) {}
    let failure = Seeds::exactly(0..1, "").run(|_| Err(Violation::new("a", "b"))).unwrap_err();
    travels(&*failure);
}

#[test]
fn a_request_removed_by_shrinking_is_not_in_the_history() {
    let reduction: Reduction = "without-tasks=0".parse().unwrap();
    let run = |run: &mut Run| {
        let mut world = World::new(&mut run.swarm, &run.trace, |_| Ok(Small(0)));
        world.add(1)?;
        assert!(!world.task(NodeId::new(1), Duration::ZERO, 0));
        assert!(world.task(NodeId::new(1), Duration::ZERO, 1));
        Ok(())
    };
    Seeds::exactly(0..1, "").with_reduction(reduction).run(run).unwrap();
}

#[test]
fn a_swarm_and_a_trace_need_no_seeds() {
    let mut world = World::new(&mut Swarm::from_seed(1), &Trace::new(5), |_| Ok(Small(0)));
    world.add(1).unwrap();
    assert!(world.trace().lines().iter().any(|line| line.contains("START")));
}

/// Every fourth run has a check that exhausts its budget.
fn sometimes_undecided(run: &mut Run) -> Result<(), Violation> {
    let recorder = Recorder::new();
    for process in 0..4 {
        drop(recorder.invoke(process, Value::Nil, Call::Increment(1)));
    }
    let read = recorder.invoke(4, Value::Nil, Call::Read);
    recorder.returned(read, 9.into());
    let configurations = if run.seed % 4 == 3 { 0 } else { 1_000 };
    let budget = Budget { configurations, ..Budget::default() };
    let verdict = recorder.demand_linearizable(&Counter, &budget, &run.trace);
    assert_eq!(verdict.is_ok(), configurations == 0, "nobody can have read 9");
    Ok(())
}

#[test]
#[should_panic(expected = "2 of 8 runs were left undecided")]
fn an_undecided_run_does_not_pass() {
    Seeds::exactly(0..8, "").check(sometimes_undecided);
}

#[test]
fn undecided_runs_can_be_allowed() {
    let seeds = Seeds::exactly(0..8, "");
    let summary = seeds.run(sometimes_undecided).unwrap();
    assert_eq!((summary.undecided, summary.undecided_first), (2, Some(3)));
    seeds.with_undecided_max(250_000).check(sometimes_undecided);
}

#[test]
fn the_last_seeds_are_run_once() {
    let last = u64::MAX - 1;
    let only = |run: &mut Run| {
        if run.seed == last { Ok(()) } else { Err(Violation::new("seeds end", run.seed.to_string())) }
    };
    // This uses one thread per core.
    assert_eq!(Seeds::from_env(last..u64::MAX, "").unwrap().run(only).unwrap().seeds, 1);
}

/// Declares support for bit rot.
struct BitRotNode;

impl Node for BitRotNode {
    type Message = ();
    type Task = ();

    fn handle(&mut self, _: Time, _: Event<Self>) {}

    fn poll(&mut self) -> Option<Action<Self>> {
        None
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn disk_faults() -> DiskPromise {
        DiskPromise { rot: true, lost_max: 1, ..DiskPromise::default() }
    }
}

#[test]
fn a_fault_that_no_node_supports_fails_the_run() {
    fn run<N: Node + 'static>(disks: Disks, node: fn() -> N) -> Result<(), String> {
        let scenario = |run: &mut Run| {
            let mut world = World::new(&mut run.swarm, &run.trace, move |_| Ok(node()));
            world.add(1)?;
            world.unleash(Faults { disks: disks.clone(), ..Faults::none() });
            world.heal()
        };
        let seeds = Seeds::exactly(0..1, "").with_shrink_runs(0);
        seeds.run(scenario).map(drop).map_err(|failure| failure.violation.to_string())
    }
    let rot = Disks { rot: 300_000, ..Disks::default() };
    let full = Disks { full: 2_000, ..Disks::default() };
    assert_eq!(run(Disks::default(), || Small(0)), Ok(()));
    assert_eq!(run(rot.clone(), || BitRotNode), Ok(()));
    let ignored = |fault| {
        let detail =
            format!("`{fault}` exceeds the disk faults in Node::disk_faults; declare it or disable it");
        Err(format!("drawn faults are carried out: {detail}"))
    };
    assert_eq!(run(rot, || Small(0)), ignored("rot"));
    assert_eq!(run(full, || BitRotNode), ignored("full"));
    let recurrence = Recurrence { every: Duration::from_secs(1), lasting: Duration::ZERO..Duration::ZERO };
    let stalls = Disks { stalls: Some(recurrence), ..Disks::default() };
    assert_eq!(run(stalls, || Small(0)), ignored("stalls"));
    for (lost_max, expected) in [(1, Ok(())), (3, ignored("lost_max"))] {
        assert_eq!(run(Disks { lost_max, ..Disks::default() }, || BitRotNode), expected);
    }
}

#[test]
fn the_default_fault_model_has_no_disk_faults() {
    let scenario = |run: &mut Run| {
        let mut world = World::new(&mut run.swarm, &run.trace, |_| Ok(Small(0)));
        world.unleash(Faults::draw(&mut run.swarm));
        Ok(())
    };
    Seeds::exactly(0..100, "").run(scenario).unwrap();
}

#[test]
fn a_misconfigured_scenario_is_not_shrunk() {
    let runs = AtomicU64::new(0);
    let promise = Promise { disks: BitRotNode::disk_faults(), ..Promise::default() };
    let scenario = |run: &mut Run| {
        runs.fetch_add(1, Ordering::Relaxed);
        let mut world = World::new(&mut run.swarm, &run.trace, |_| Ok(Small(0)));
        world.unleash(Faults::draw_within(&mut run.swarm, &promise));
        Ok(())
    };
    let failure = Seeds::exactly(0..100, "").run(scenario).unwrap_err();
    assert!(failure.shrunk.is_none(), "{failure}");
    // Two more runs explain it.
    assert_eq!(runs.into_inner(), failure.seed + 3);
}
