//! The explorer tries every order of events, each duplicate and each crash, and finds a shortest path to a
//! violation.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_sim::explore::{CounterExample, Explorer};
use quorate_sim::node::NO_FINGERPRINT;
use quorate_sim::{Action, Event, Node, Violation};

/// Executes its orders and counts the inputs that it receives.
#[derive(Clone, Default)]
struct Toy {
    /// What survives a crash.
    durable: u64,
    heard: u64,
    tasks: u64,
    deadlines: u64,
    deadlines_max: u64,
    out: VecDeque<Action<Self>>,
    is_known: bool,
    /// Counted, but left out of the fingerprint.
    hidden: u64,
}

#[derive(Clone, Debug)]
enum Order {
    /// Sends the text to node 2 this many times.
    Send(&'static str, u64),
    /// Schedules this many equal tasks.
    After(u64),
    Count,
    /// Writes, in two urgent tasks.
    Write,
    Half,
    Crash,
    Urge,
    Hide,
    Hear,
    /// Schedules these tasks.
    All(&'static [Order]),
    /// Appends a base-4 digit to the durable value.
    Mark(u64),
    /// Crashes, and emits more actions afterwards.
    Fall,
}

impl Node for Toy {
    type Message = &'static str;
    type Task = Order;

    fn handle(&mut self, _: Time, event: Event<Self>) {
        let after = |task| Action::After { delay: Duration::ZERO, task };
        match event {
            Event::Message { message: "hidden", .. } => self.hidden += 1,
            Event::Message { message: "word", .. } if self.hidden > 0 => {
                self.out.push_back(Action::Fail(Violation::new("no secrets", "one came out")));
            }
            Event::Message { .. } => self.heard += 1,
            Event::Deadline => self.deadlines += 1,
            Event::Task(Order::Send(message, times)) => {
                let to = NodeId::new(2);
                (0..times).for_each(|_| self.out.push_back(Action::Send { to, message }));
            }
            Event::Task(Order::Hide) => (self.heard, self.hidden) = (1, 1),
            Event::Task(Order::Hear) => {
                self.heard = 1;
                self.out.push_back(Action::Send { to: NodeId::new(2), message: "word" });
            }
            Event::Task(Order::After(times)) => {
                (0..times).for_each(|_| self.out.push_back(after(Order::Count)))
            }
            Event::Task(Order::Count) => self.tasks += 1,
            Event::Task(Order::Write) => {
                self.out.push_back(after(Order::Half));
                self.out.push_back(after(Order::Half));
            }
            Event::Task(Order::Half) => self.durable += 1,
            Event::Task(Order::Crash) => self.out.push_back(Action::Crash { lasting: Duration::ZERO }),
            Event::Task(Order::All(orders)) => self.out.extend(orders.iter().cloned().map(after)),
            Event::Task(Order::Mark(digit)) => self.durable = self.durable * 4 + digit,
            Event::Task(Order::Fall) => {
                self.out.push_back(Action::Crash { lasting: Duration::ZERO });
                self.out.push_back(Action::Send { to: NodeId::new(2), message: "word" });
                self.out.push_back(Action::Fail(Violation::new("no words", "the dead speak")));
            }
            Event::Task(Order::Urge) => self.out.push_back(after(Order::Urge)),
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        self.out.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        (self.deadlines < self.deadlines_max).then_some(Time::ZERO)
    }

    fn fingerprint(&self) -> u64 {
        if !self.is_known {
            return NO_FINGERPRINT;
        }
        self.durable | self.heard << 8 | self.tasks << 16 | self.deadlines << 24
    }
}

/// Explores two nodes whose durable value survives a crash.
fn explorer(deadlines_max: u64) -> Explorer<Toy> {
    Explorer::new([1u64, 2], move |start| {
        let durable = start.previous.map_or(0, |previous: Toy| previous.durable);
        Ok(Toy { durable, deadlines_max, is_known: true, ..Toy::default() })
    })
}

fn offered(order: Order) -> Explorer<Toy> {
    explorer(0).offer("has its turn", move || order.clone(), |_| true)
}

/// Searches for a state in which a node's count exceeds the limit.
fn more_than(explorer: Explorer<Toy>, most: u64, of: fn(&Toy) -> u64) -> Result<bool, Box<CounterExample>> {
    let explored = explorer
        .property("few", move |scene| match scene.nodes().find(|(_, toy)| of(toy) > most) {
            Some((id, toy)) => Err(format!("n{id} has {}", of(toy))),
            None => Ok(()),
        })
        .run()?;
    Ok(explored.complete)
}

#[test]
fn two_equal_messages_arrive_twice() {
    let heard = |toy: &Toy| toy.heard;
    let found = more_than(offered(Order::Send("inc", 2)), 1, heard).unwrap_err();
    assert_eq!(found.steps.len(), 3, "{found}");
    assert!(more_than(offered(Order::Send("inc", 2)), 2, heard).unwrap(), "no third");
}

#[test]
fn two_equal_tasks_are_done_twice() {
    let tasks = |toy: &Toy| toy.tasks;
    more_than(offered(Order::After(2)), 1, tasks).unwrap_err();
    assert!(more_than(offered(Order::After(2)), 2, tasks).unwrap());
}

#[test]
fn a_saturated_delivery_count_makes_the_search_incomplete() {
    assert!(more_than(offered(Order::Send("inc", 30)), 30, |toy| toy.heard).unwrap());
    assert!(!more_than(offered(Order::Send("inc", 31)), 31, |toy| toy.heard).unwrap());
    // The search continues with the deliveries that it can count.
    let found = more_than(offered(Order::Send("inc", 31)), 29, |toy| toy.heard).unwrap_err();
    assert_eq!((found.steps.len(), found.confirmed), (31, true), "{found}");
}

#[test]
fn a_message_is_duplicated_up_to_the_limit() {
    let heard = |toy: &Toy| toy.heard;
    assert!(more_than(offered(Order::Send("inc", 1)), 1, heard).unwrap());
    more_than(offered(Order::Send("inc", 1)).duplicates(1), 1, heard).unwrap_err();
    assert!(more_than(offered(Order::Send("inc", 1)).duplicates(1), 2, heard).unwrap());
    more_than(offered(Order::Send("inc", 1)).any_duplicates(), 40, heard).unwrap_err();
}

#[test]
fn crashes_respect_their_limit_and_drop_pending_tasks() {
    let deadlines = |toy: &Toy| toy.deadlines;
    let without = more_than(explorer(1), 0, deadlines).unwrap_err();
    assert_eq!(without.steps, ["n1 deadline"]);
    let states = |crashes| explorer(1).crashes(crashes).run().unwrap().states;
    assert_eq!(states(0), 4, "each deadline has passed or not");
    assert!(states(1) > states(0) && states(2) > states(1));
    // A crash loses pending tasks but keeps the effects of completed ones.
    let explored = offered(Order::After(1))
        .crashes(1)
        .goal("lost", |scene| scene.nodes().all(|(_, toy)| toy.tasks == 0))
        .run()
        .unwrap();
    assert!(explored.complete && explored.reached["lost"] >= 3, "{explored}");
}

#[test]
fn a_crash_may_come_between_two_urgent_tasks() {
    let write = || offered(Order::Write).urgent(|order| matches!(order, Order::Half));
    let torn = |explorer: Explorer<Toy>| {
        explorer.property("whole", |scene| match scene.nodes().find(|(_, toy)| toy.durable == 1) {
            Some((id, _)) => Err(format!("n{id} has half")),
            None => Ok(()),
        })
    };
    // A torn write is visible only after the crash, because nothing else runs in between.
    let found = torn(write()).crashes(1).run().unwrap_err();
    assert_eq!(found.steps, ["n1 has its turn, and crashes after 1 of the urgent tasks"]);
    assert!(found.confirmed, "{found}");
    assert!(torn(write()).run().unwrap().complete);
}

#[test]
fn urgent_tasks_are_dropped_with_their_incarnation() {
    let orders = Order::All(&[Order::Crash, Order::Count]);
    let urgent = |orders: Order| offered(orders).urgent(|_| true);
    assert!(more_than(urgent(orders), 0, |toy| toy.tasks).unwrap(), "the new life has no tasks");
    // The replay that confirms the path uses the same order.
    let orders = Order::All(&[Order::Mark(1), Order::Crash, Order::Mark(1)]);
    let found = more_than(urgent(orders), 0, |toy| toy.durable).unwrap_err();
    assert!(found.confirmed && found.violation.detail == "n1 has 1", "{found}");
}

#[test]
fn actions_after_a_crash_are_not_executed() {
    assert!(more_than(offered(Order::Fall), 0, |toy| toy.heard).unwrap());
}

#[test]
fn urgent_tasks_run_depth_first() {
    let orders = Order::All(&[Order::All(&[Order::Mark(1)]), Order::Mark(2), Order::Mark(3)]);
    let durable = |is: u64| {
        let explorer = offered(orders.clone()).urgent(|_| true).crashes(1);
        explorer.property("other", move |scene| match scene.nodes().any(|(_, toy)| toy.durable == is) {
            true => Err(format!("{is}")),
            false => Ok(()),
        })
    };
    let whole = durable(16 + 2 * 4 + 3).run().unwrap_err();
    assert!(whole.confirmed && whole.steps == ["n1 has its turn"], "{whole}");
    let torn = durable(4 + 2).run().unwrap_err();
    assert_eq!(torn.steps, ["n1 has its turn, and crashes after 2 of the urgent tasks"]);
    assert!(torn.confirmed, "{torn}");
    durable(1).run().unwrap();
}

#[test]
fn a_path_with_urgent_tasks_is_confirmed_by_replay() {
    let found = Explorer::new([1u64, 2], |_| {
        let out = VecDeque::from([Action::After { delay: Duration::ZERO, task: Order::Half }]);
        Ok(Toy { out, deadlines_max: 1, is_known: true, ..Toy::default() })
    })
    .urgent(|order| matches!(order, Order::Half));
    let found = more_than(found, 1, |toy| toy.durable + toy.deadlines).unwrap_err();
    assert!(found.confirmed && found.steps == ["n1 deadline"], "{found}");
    // Invariants are not checked between two urgent tasks.
    let found = offered(Order::Write)
        .offer("writes another half", || Order::Half, |toy| toy.durable == 2)
        .urgent(|order| matches!(order, Order::Half))
        .property("whole", |scene| match scene.nodes().any(|(_, toy)| toy.durable == 1) {
            true => Err("half".into()),
            false => Ok(()),
        });
    let found = more_than(found, 2, |toy| toy.durable).unwrap_err();
    assert!(found.confirmed && found.steps == ["n1 has its turn", "n1 writes another half"], "{found}");
}

#[test]
fn the_shortest_path_is_found() {
    let found = more_than(explorer(5), 2, |toy| toy.deadlines).unwrap_err();
    assert_eq!(found.steps, ["n1 deadline", "n1 deadline", "n1 deadline"]);
    assert!(found.confirmed);
}

#[test]
fn reaching_the_state_limit_is_reported() {
    assert!(explorer(5).run().unwrap().complete);
    assert!(!explorer(5).states_max(10).run().unwrap().complete);
}

#[test]
fn a_violation_from_an_incomplete_fingerprint_is_not_confirmed() {
    // Both orders leave the node with one fingerprint, and only one of them with a secret. The explorer keeps
    // the node's state from the first order, so it wrongly reports a violation on the path that the second
    // order opens.
    let found = Explorer::new([2u64], |_| Ok(Toy { is_known: true, ..Toy::default() }))
        .offer("hears, and hides something", || Order::Hide, |toy: &Toy| toy.heard == 0)
        .offer("hears, and is sent word", || Order::Hear, |toy| toy.heard == 0)
        .run()
        .unwrap_err();
    assert_eq!(found.violation.invariant, "no secrets");
    assert_eq!(found.steps.len(), 2, "{found}");
    assert!(
        !found.confirmed && found.to_string().contains("Node::fingerprint omits relevant state"),
        "{found}"
    );
}

#[test]
fn a_node_without_a_fingerprint_is_refused() {
    let found = Explorer::new([1u64, 2], |_| Ok(Toy::default())).run().unwrap_err();
    assert_eq!(found.violation.invariant, "nodes have fingerprints");
}

#[test]
fn a_node_that_crashes_for_ever_is_a_violation() {
    let crashing = Explorer::new([1u64], |_| {
        let out = VecDeque::from([Action::Crash { lasting: Duration::ZERO }]);
        Ok(Toy { out, is_known: true, ..Toy::default() })
    });
    assert_eq!(crashing.run().unwrap_err().violation.invariant, "a step ends");
    let urging = offered(Order::Urge).urgent(|order| matches!(order, Order::Urge));
    let found = urging.run().unwrap_err();
    assert_eq!(found.violation.invariant, "a step ends");
    assert!(found.confirmed, "{found}");
    assert!(more_than(offered(Order::Crash), 0, |toy| toy.heard).unwrap(), "once is no harm");
}

#[test]
fn symmetric_nodes_need_only_one_first_step() {
    let plain = explorer(2).run().unwrap();
    let alike = explorer(2).alike().run().unwrap();
    assert!(alike.complete && alike.states < plain.states, "{alike} of {plain}");
    let found = more_than(explorer(3).alike(), 2, |toy| toy.deadlines).unwrap_err();
    assert_eq!(found.steps, ["n1 deadline", "n1 deadline", "n1 deadline"]);
    // A state that needs the other node to start is reached with the node IDs swapped.
    let both = explorer(1).alike().goal("both", |scene| scene.nodes().all(|(_, toy)| toy.deadlines == 1));
    assert_eq!(both.run().unwrap().reached["both"], 1);
}

#[test]
fn only_obsolete_messages_are_pruned() {
    // After the first delivery, the message is a permanent no-op.
    let lasts = |toy: &Toy, _: &&'static str| toy.heard > 3;
    let plain = offered(Order::Send("inc", 1)).duplicates(2);
    let spent = offered(Order::Send("inc", 1)).duplicates(2).spent(lasts);
    assert_eq!(
        plain.run().unwrap().states,
        spent.run().unwrap().states,
        "each changes the node, so none is spent"
    );
    let secret = || offered(Order::Send("hidden", 1)).any_duplicates();
    let kept = secret().run().unwrap().states;
    let forgotten = secret().spent(|_, _| true).run().unwrap().states;
    assert!(forgotten <= kept);
}
