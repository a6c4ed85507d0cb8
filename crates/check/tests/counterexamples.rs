//! The counterexamples that are reported for long invalid histories.

use quorate_check::history::{Operation, Reply};
use quorate_check::linearizability::Minimal;
use quorate_check::models::{AppendList, Counter, Kv, Queue};
use quorate_check::{Budget, Call, History, Model, Register, Value, Verdict, linearizable, minimal};

/// Builds a history whose operations are sequential, or each overlap the next if `width` is large enough.
struct HistoryBuilder {
    history: History,
    now: u64,
    width: u64,
}

impl HistoryBuilder {
    fn new() -> Self {
        Self { history: History::new(), now: 0, width: 5 }
    }

    fn add(&mut self, call: Call, output: Value) {
        self.now += 10;
        let (invoked, reply) = (self.now, Reply::Returned { at: self.now + self.width, output });
        self.push(call, invoked, reply);
    }

    fn time_out(&mut self, call: Call) {
        self.push(call, self.now + 8, Reply::Unknown);
    }

    fn push(&mut self, call: Call, invoked: u64, reply: Reply) {
        let operation = Operation { process: invoked, key: Value::Nil, call, invoked, reply };
        self.history = self.history.operations().iter().cloned().chain([operation]).collect();
    }

    fn counterexample<M: Model<Input = Call, Output = Value>>(&self, model: &M) -> Minimal {
        let counterexample = self.minimized(model, 1_000_000);
        assert!(counterexample.complete, "{counterexample:?}");
        counterexample
    }

    fn minimized<M: Model<Input = Call, Output = Value>>(&self, model: &M, effort: u64) -> Minimal {
        let Verdict::Violated(found) = linearizable(model, &self.history, &Budget::default()) else {
            panic!("the last response is wrong")
        };
        let counterexample = minimal(model, &self.history, &found, effort);
        let last = self.history.operations().len() - 1;
        assert_eq!(counterexample.operations.last(), Some(&last), "{counterexample:?}");
        counterexample
    }
}

#[test]
fn an_unknown_write_leaves_the_counterexample_short() {
    for width in [5, 15] {
        let mut builder = HistoryBuilder::new();
        (0..40).for_each(|number| builder.add(Call::Write(number.into()), Value::Nil));
        builder.time_out(Call::Write(1_000.into()));
        builder.width = width;
        for number in 40..240 {
            builder.add(Call::Write(number.into()), Value::Nil);
            builder.add(Call::Read, number.into());
        }
        builder.now += 20;
        builder.add(Call::Read, 230.into());
        let counterexample = builder.counterexample(&Register::default());
        assert!(counterexample.operations.len() <= 3, "width {width}: {counterexample:?}");
    }
}

#[test]
fn an_observed_unknown_write_is_reported_with_its_reader() {
    let mut builder = HistoryBuilder::new();
    (0..40).for_each(|number| builder.add(Call::Write(number.into()), Value::Nil));
    builder.time_out(Call::Write(1_000.into()));
    builder.add(Call::Read, 1_000.into());
    (40..80).for_each(|number| builder.add(Call::Write(number.into()), Value::Nil));
    builder.add(Call::Read, 1_000.into());
    let counterexample = builder.counterexample(&Register::default());
    assert!(
        counterexample.operations.len() <= 4 && counterexample.operations.contains(&41),
        "{counterexample:?}"
    );
}

#[test]
fn a_counter_counterexample_starts_from_each_state_that_an_unknown_increment_allows() {
    let mut builder = HistoryBuilder::new();
    builder.time_out(Call::Increment(1));
    (0..60).for_each(|_| builder.add(Call::Increment(1), Value::Nil));
    builder.add(Call::Read, 59.into());
    let counterexample = builder.counterexample(&Counter);
    assert_eq!(counterexample.operations.len(), 1, "{counterexample:?}");
    let lines = counterexample.lines(|id| format!("#{id}"));
    assert_eq!(lines, ["#0 (outcome unknown)", "#60 (after this, the state was 60 or 61)", "#61"]);
}

#[test]
fn a_truncated_report_includes_the_blamed_operation() {
    let sixty = |builder: &mut HistoryBuilder, call: fn(Value) -> Call| {
        builder.time_out(call(1_000.into()));
        (0..60).for_each(|number| builder.add(call(number.into()), Value::Nil));
    };
    let mut list = HistoryBuilder::new();
    sixty(&mut list, Call::Append);
    list.add(Call::Read, Value::list((0..60).filter(|number| *number != 50)));
    let mut queue = HistoryBuilder::new();
    sixty(&mut queue, Call::Enqueue);
    (0..50).chain([51]).for_each(|number| queue.add(Call::Dequeue, number.into()));
    let (unfinished, queue) = (queue.minimized(&Queue, 100), queue.counterexample(&Queue));
    assert!(!unfinished.complete && unfinished.operations.len() > 42, "{unfinished:?}");
    assert_eq!(queue.operations, [51, 52, 111]);
    for (counterexample, last) in [(list.counterexample(&AppendList), 61), (unfinished, 111), (queue, 111)] {
        let lines = counterexample.lines(|id| format!("#{id}"));
        assert!(lines.len() <= 42 && lines.contains(&format!("#{last}")), "{lines:?}");
    }
}

#[test]
fn a_long_starting_state_is_printed_with_both_ends() {
    let mut builder = HistoryBuilder::new();
    (0..100).for_each(|number| builder.add(Call::Append(number.into()), Value::Nil));
    builder.add(Call::Read, Value::list(0..99));
    let lines = builder.counterexample(&AppendList).lines(|id| format!("#{id}"));
    assert!(lines[0].contains("the state was [0 1 ") && lines[0].contains(" 98 99])"), "{lines:?}");
}

#[test]
fn a_counterexample_keeps_the_unknown_writes_that_earlier_responses_need() {
    let cas = |expected: i64, new: i64| Call::Cas { expected: expected.into(), new: new.into() };
    let mut builder = HistoryBuilder::new();
    builder.time_out(Call::Write(1.into()));
    builder.time_out(Call::Write(1.into()));
    (2..5).for_each(|new| builder.add(cas(1, new), true.into()));
    assert_eq!(builder.counterexample(&Register::default()).operations, [0, 1, 2, 3, 4]);
}

#[test]
fn a_counterexample_omits_overwritten_appends() {
    let mut builder = HistoryBuilder { width: 15, ..HistoryBuilder::new() };
    // Pieces repeat, so that a read does not identify their appends.
    for round in 0..6 {
        let mut text = format!("round {round}:");
        builder.add(Call::Write(text.clone().into()), Value::Nil);
        for piece in (0..8).map(|number| format!("<{}>", (round * 8 + number) % 24)) {
            text += &piece;
            builder.add(Call::Append(piece.into()), Value::Nil);
            builder.add(Call::Read, text.clone().into());
        }
    }
    builder.add(Call::Read, "round 5:<16>".into());
    let counterexample = builder.counterexample(&Kv::default());
    assert!(counterexample.operations.len() <= 11, "{counterexample:?}");
}
