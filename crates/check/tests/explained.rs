//! What a person is told of a long history that is violated.

use quorate_check::{
    AppendList, Budget, Call, Counter, History, Kv, Minimal, Model, Operation, Queue, Register, Reply, Value,
    Verdict, linearizable, minimal,
};

/// Operations that come one at a time, or such that the next always begins before the last is over.
struct Story {
    history: History,
    now: u64,
    width: u64,
}

impl Story {
    fn new() -> Self {
        Self { history: History::new(), now: 0, width: 5 }
    }

    fn add(&mut self, call: Call, output: Value) {
        self.now += 10;
        let (invoked, reply) = (self.now, Reply::Returned { at: self.now + self.width, output });
        self.push(call, invoked, reply);
    }

    fn lose(&mut self, call: Call) {
        self.push(call, self.now + 8, Reply::Unknown);
    }

    fn push(&mut self, call: Call, invoked: u64, reply: Reply) {
        let operation = Operation { process: invoked, key: Value::Nil, call, invoked, reply };
        self.history = self.history.operations().iter().cloned().chain([operation]).collect();
    }

    fn explained<M: Model<Input = Call, Output = Value>>(&self, model: &M) -> Minimal {
        let least = self.thinned(model, 1_000_000);
        assert!(least.complete, "{least:?}");
        least
    }

    fn thinned<M: Model<Input = Call, Output = Value>>(&self, model: &M, effort: u64) -> Minimal {
        let Verdict::Violated(found) = linearizable(model, &self.history, &Budget::default()) else {
            panic!("the last answer is wrong")
        };
        let least = minimal(model, &self.history, &found, effort);
        let last = self.history.operations().len() - 1;
        assert_eq!(least.operations.last(), Some(&last), "{least:?}");
        least
    }
}

#[test]
fn a_request_that_never_ends_leaves_the_explanation_short() {
    for width in [5, 15] {
        let mut story = Story::new();
        (0..40).for_each(|number| story.add(Call::Write(number.into()), Value::Nil));
        story.lose(Call::Write(1_000.into()));
        story.width = width;
        for number in 40..240 {
            story.add(Call::Write(number.into()), Value::Nil);
            story.add(Call::Read, number.into());
        }
        story.now += 20;
        story.add(Call::Read, 230.into());
        let least = story.explained(&Register::default());
        assert!(least.operations.len() <= 3, "width {width}: {least:?}");
    }
}

#[test]
fn a_lost_request_that_was_seen_is_told_with_who_saw_it() {
    let mut story = Story::new();
    (0..40).for_each(|number| story.add(Call::Write(number.into()), Value::Nil));
    story.lose(Call::Write(1_000.into()));
    story.add(Call::Read, 1_000.into());
    (40..80).for_each(|number| story.add(Call::Write(number.into()), Value::Nil));
    story.add(Call::Read, 1_000.into());
    let least = story.explained(&Register::default());
    assert!(least.operations.len() <= 4 && least.operations.contains(&41), "{least:?}");
}

#[test]
fn a_count_is_explained_by_what_was_held_although_an_increment_was_lost() {
    let mut story = Story::new();
    story.lose(Call::Increment(1));
    (0..60).for_each(|_| story.add(Call::Increment(1), Value::Nil));
    story.add(Call::Read, 59.into());
    let least = story.explained(&Counter);
    assert_eq!(least.operations.len(), 1, "{least:?}");
    let lines = least.lines(|id| format!("#{id}"));
    assert_eq!(lines, ["#0 (outcome unknown)", "#60 (after this, the state was 60 or 61)", "#61"]);
}

#[test]
fn of_more_than_a_person_reads_the_guilty_operation_is_told() {
    let sixty = |story: &mut Story, call: fn(Value) -> Call| {
        story.lose(call(1_000.into()));
        (0..60).for_each(|number| story.add(call(number.into()), Value::Nil));
    };
    let mut list = Story::new();
    sixty(&mut list, Call::Append);
    list.add(Call::Read, Value::list((0..60).filter(|number| *number != 50)));
    let mut queue = Story::new();
    sixty(&mut queue, Call::Enqueue);
    (0..50).chain([51]).for_each(|number| queue.add(Call::Dequeue, number.into()));
    let (hurried, queue) = (queue.thinned(&Queue, 100), queue.explained(&Queue));
    assert!(!hurried.complete && hurried.operations.len() > 42, "{hurried:?}");
    assert_eq!(queue.operations, [51, 52, 111]);
    for (least, last) in [(list.explained(&AppendList), 61), (hurried, 111), (queue, 111)] {
        let lines = least.lines(|id| format!("#{id}"));
        assert!(lines.len() <= 42 && lines.contains(&format!("#{last}")), "{lines:?}");
    }
}

#[test]
fn either_end_of_what_was_held_is_told() {
    let mut story = Story::new();
    (0..100).for_each(|number| story.add(Call::Append(number.into()), Value::Nil));
    story.add(Call::Read, Value::list(0..99));
    let lines = story.explained(&AppendList).lines(|id| format!("#{id}"));
    assert!(lines[0].contains("the state was [0 1 ") && lines[0].contains(" 98 99])"), "{lines:?}");
}

#[test]
fn a_part_keeps_the_lost_requests_that_explain_all_before_the_blamed_one() {
    let cas = |expected: i64, new: i64| Call::Cas { expected: expected.into(), new: new.into() };
    let mut story = Story::new();
    story.lose(Call::Write(1.into()));
    story.lose(Call::Write(1.into()));
    (2..5).for_each(|new| story.add(cas(1, new), true.into()));
    assert_eq!(story.explained(&Register::default()).operations, [0, 1, 2, 3, 4]);
}

#[test]
fn appends_that_were_overwritten_are_no_part_of_the_explanation() {
    let mut story = Story { width: 15, ..Story::new() };
    // Pieces come again, so that a read does not tell who appended them.
    for round in 0..6 {
        let mut text = format!("round {round}:");
        story.add(Call::Write(text.clone().into()), Value::Nil);
        for piece in (0..8).map(|number| format!("<{}>", (round * 8 + number) % 24)) {
            text += &piece;
            story.add(Call::Append(piece.into()), Value::Nil);
            story.add(Call::Read, text.clone().into());
        }
    }
    story.add(Call::Read, "round 5:<16>".into());
    let least = story.explained(&Kv::default());
    assert!(least.operations.len() <= 11, "{least:?}");
}
