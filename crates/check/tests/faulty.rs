//! Long histories of one object with one fault, for tests and for the benchmark.

use std::collections::VecDeque;

use quorate_check::history::{Operation, Reply};
use quorate_check::{Call, History, Value};
use quorate_core::Rng;

/// The object and the calls that its clients make.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Object {
    /// Reads and unique writes.
    Register,
    /// Reads, writes and compare-and-set of five values.
    CasRegister,
    Counter,
    Lock,
    Queue,
    Set,
    /// A set from which every fourth update removes an item.
    ShrinkingSet,
    List,
    /// A string that is appended to and never overwritten.
    Text,
    /// A string that every tenth update overwrites.
    OverwrittenText,
}

/// What goes wrong after nine tenths of the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// A response lacks an acknowledged item.
    Lost,
    /// A response shows the state of 200 operations earlier.
    Stale,
    /// A response has an item twice.
    Duplicate,
    /// A response has an item that was never written.
    Unwritten,
    /// Two items change places.
    Reordered,
}

/// Five clients of one object.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Faulty {
    pub(crate) object: Object,
    pub(crate) fault: Fault,
    /// The share of operations that time out, in parts per million. Half of them take effect.
    pub(crate) timeouts: u32,
    /// How many reads return a whole set, list or text. If this is constant, the history's size is linear.
    pub(crate) reads: usize,
}

/// The updates that make up an object's state, oldest first. Each is named after its operation's number.
type Items = VecDeque<i64>;

impl Faulty {
    pub(crate) fn run(self, seed: u64, count: usize) -> History {
        let (mut rng, mut history) = (Rng::from_seed(seed), History::new());
        let (mut items, mut earlier) = (Items::new(), Items::new());
        let wrong = count / 10 * 9;
        for number in 0..count {
            if number + 200 == wrong {
                earlier.clone_from(&items);
            }
            let call = self.call(&mut rng, number, count, &items);
            let times_out = number != wrong && rng.chance(self.timeouts);
            let output = if number == wrong {
                self.faulty_response(&call, &mut items, &earlier, &history)
            } else if times_out && rng.chance(500_000) {
                Value::Nil
            } else {
                self.apply(&call, number as i64, &mut items)
            };
            let time = 100 + 10 * number as u64;
            let (invoked, at) = (time - rng.range(0..25), time + rng.range(0..25));
            let reply = if times_out { Reply::Unknown } else { Reply::Returned { at, output } };
            history.push(Operation { process: number as u64 % 5, key: Value::Nil, call, invoked, reply });
        }
        history
    }

    fn call(self, rng: &mut Rng, number: usize, count: usize, items: &Items) -> Call {
        let (item, is_wrong) = (Value::Int(number as i64), number == count / 10 * 9);
        let small = |rng: &mut Rng| Value::Int(rng.range(0..5) as i64);
        let is_read = match self.object {
            Object::Set | Object::ShrinkingSet | Object::List | Object::Text => {
                number > 0 && number % (count / self.reads) == 0
            }
            _ => rng.chance(500_000),
        };
        match self.object {
            Object::Lock if is_wrong || items.is_empty() || is_read => Call::Acquire,
            Object::Lock => Call::Release,
            // A backlog builds up before the fault, and is drained after it.
            Object::Queue if (number + 50..number + 100).contains(&(count / 10 * 9)) => Call::Enqueue(item),
            Object::Queue if is_wrong || is_read || number + 200 > count => Call::Dequeue,
            Object::Queue => Call::Enqueue(item),
            _ if is_wrong || is_read => Call::Read,
            Object::Register => Call::Write(item),
            Object::CasRegister if rng.chance(500_000) => Call::Write(small(rng)),
            Object::CasRegister => Call::Cas { expected: small(rng), new: small(rng) },
            Object::Counter => Call::Increment(1),
            Object::ShrinkingSet if !items.is_empty() && rng.chance(250_000) => {
                Call::Remove(items[rng.index(items.len())].into())
            }
            Object::Set | Object::ShrinkingSet => Call::Add(item),
            Object::List => Call::Append(item),
            Object::OverwrittenText if rng.chance(100_000) => Call::Write(format!("<{number}>").into()),
            Object::Text | Object::OverwrittenText => Call::Append(format!("<{number}>").into()),
        }
    }

    fn apply(self, call: &Call, number: i64, items: &mut Items) -> Value {
        let int = |value: &Value| if let Value::Int(int) = value { *int } else { number };
        match call {
            Call::Read => return self.read(items),
            Call::Dequeue => return items.pop_front().map_or(Value::Nil, Value::Int),
            Call::Acquire if items.is_empty() => *items = [number].into(),
            Call::Release if !items.is_empty() => items.clear(),
            Call::Cas { expected, new } if self.read(items) == *expected => *items = [int(new)].into(),
            Call::Acquire | Call::Release | Call::Cas { .. } => return false.into(),
            Call::Write(value) => *items = [int(value)].into(),
            Call::Remove(item) => items.retain(|other| *other != int(item)),
            _ => items.push_back(number),
        }
        if matches!(call, Call::Acquire | Call::Release | Call::Cas { .. }) {
            true.into()
        } else {
            Value::Nil
        }
    }

    fn read(self, items: &Items) -> Value {
        match self.object {
            Object::Register | Object::CasRegister => items.back().map_or(Value::Nil, |last| (*last).into()),
            Object::Counter => Value::Int(items.len() as i64),
            Object::Text | Object::OverwrittenText => {
                items.iter().map(|item| format!("<{item}>")).collect::<String>().into()
            }
            _ => Value::list(items.iter().copied()),
        }
    }

    /// The wrong response. Timeouts and concurrent operations can make it a legal one.
    fn faulty_response(self, call: &Call, items: &mut Items, earlier: &Items, history: &History) -> Value {
        if self.object == Object::Lock {
            return true.into();
        }
        // The item in the middle is affected, or the front of a queue.
        let from = if self.object == Object::Queue { 0 } else { items.len() / 2 };
        let is_acknowledged = |place: &usize| history.operations()[items[*place] as usize].output().is_some();
        let place = (from..items.len()).find(is_acknowledged).unwrap_or(from);
        let mut shown = items.clone();
        match self.fault {
            Fault::Lost => drop(shown.remove(place)),
            Fault::Stale if self.object == Object::Queue => {
                return earlier.front().map_or(Value::Nil, |old| (*old).into());
            }
            Fault::Stale => shown.clone_from(earlier),
            Fault::Duplicate => shown.insert(place, shown[place]),
            Fault::Unwritten if self.object == Object::Counter => return Value::Int(-1),
            Fault::Unwritten => shown.insert(place + usize::from(shown.len() == 1), -1),
            Fault::Reordered => shown.swap(place, (place + 10).min(items.len() - 1)),
        }
        let output = self.apply(call, 0, &mut shown);
        if self.object == Object::Queue {
            *items = shown;
        }
        output
    }
}
