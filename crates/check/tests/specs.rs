use quorate_check::{Call, Value};

/// The objects once more, as plainly as can be: what each does and answers, with a list of values as its state.
/// Nothing here is shared with the models, so that a mistake in one of them is not its own oracle's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Spec {
    Register,
    Entry,
    Counter,
    Queue,
    Set,
    Lock,
    List,
}

enum Answer {
    /// This value, or, of an entry that is absent and a list that is empty, another word for it.
    Told(Value, Option<Value>),
    /// Whether it did what it was asked. An answer that is no truth value tells nothing.
    Perhaps(bool),
    /// The same, but an answer that is no truth value tells that it did.
    Surely(bool),
    /// The new sum. An answer that is no integer tells nothing.
    Sum(i64),
    Nothing,
}

impl Spec {
    pub(crate) fn initial(self) -> Vec<Value> {
        match self {
            Self::Register | Self::Entry => vec![Value::Nil],
            Self::Counter => vec![Value::Int(0)],
            _ => Vec::new(),
        }
    }

    /// The state afterwards, if the answer fits.
    pub(crate) fn step(self, state: &[Value], call: &Call, output: Option<&Value>) -> Option<Vec<Value>> {
        let mut state = state.to_vec();
        let answer = self.execute(&mut state, call)?;
        let fits = match (answer, output) {
            (_, None) | (Answer::Nothing, _) => true,
            (Answer::Told(value, other), Some(output)) => value == *output || other.as_ref() == Some(output),
            (Answer::Perhaps(did) | Answer::Surely(did), Some(Value::Bool(told))) => did == *told,
            (Answer::Perhaps(_), Some(_)) => true,
            (Answer::Surely(did), Some(_)) => did,
            (Answer::Sum(sum), Some(Value::Int(told))) => sum == *told,
            (Answer::Sum(_), Some(_)) => true,
        };
        fits.then_some(state)
    }

    /// What an object in that state does and answers.
    pub(crate) fn serve(self, state: &[Value], call: &Call) -> (Vec<Value>, Value) {
        let mut after = state.to_vec();
        let answer = match self.execute(&mut after, call).expect("a call that the object knows") {
            Answer::Told(value, _) => value,
            Answer::Surely(did) => Value::Bool(did),
            Answer::Perhaps(did) if matches!(call, Call::Cas { .. } | Call::Contains(_)) => Value::Bool(did),
            Answer::Perhaps(_) | Answer::Sum(_) | Answer::Nothing => Value::Nil,
        };
        (after, answer)
    }

    fn execute(self, state: &mut Vec<Value>, call: &Call) -> Option<Answer> {
        let there = |state: &[Value], item: &Value| state.iter().position(|other| other == item);
        Some(match (self, call) {
            (Self::Register, Call::Read) => Answer::Told(state[0].clone(), None),
            (Self::Entry, Call::Read) => {
                let other = (state[0] == Value::Nil).then(|| Value::from(""));
                Answer::Told(state[0].clone(), other)
            }
            (Self::Register | Self::Entry, Call::Write(value)) => {
                state[0] = value.clone();
                Answer::Nothing
            }
            (Self::Register | Self::Entry, Call::Cas { expected, new }) => {
                let is_expected = state[0] == *expected;
                if is_expected {
                    state[0] = new.clone();
                }
                Answer::Perhaps(is_expected)
            }
            (Self::Entry, Call::Append(suffix)) => {
                state[0] = match (&state[0], suffix) {
                    (Value::Nil, suffix) => suffix.clone(),
                    (Value::Text(text), Value::Text(suffix)) => format!("{text}{suffix}").into(),
                    _ => return None,
                };
                Answer::Nothing
            }
            (Self::Counter, Call::Read) => Answer::Told(state[0].clone(), None),
            (Self::Counter, Call::Increment(delta)) => {
                let Value::Int(sum) = state[0] else { return None };
                state[0] = Value::Int(sum + delta);
                Answer::Sum(sum + delta)
            }
            (Self::Queue, Call::Enqueue(item)) => {
                state.push(item.clone());
                Answer::Nothing
            }
            (Self::Queue, Call::Dequeue) if state.is_empty() => Answer::Told(Value::Nil, None),
            (Self::Queue, Call::Dequeue) => Answer::Told(state.remove(0), None),
            (Self::Set, Call::Read) => Answer::Told(Value::set(state.iter().cloned()), None),
            (Self::Set, Call::Contains(item)) => Answer::Perhaps(there(state, item).is_some()),
            (Self::Set, Call::Add(item)) => {
                let is_new = there(state, item).is_none();
                if is_new {
                    state.push(item.clone());
                    state.sort();
                }
                Answer::Perhaps(is_new)
            }
            (Self::Set, Call::Remove(item)) => {
                let place = there(state, item);
                place.map(|place| state.remove(place));
                Answer::Perhaps(place.is_some())
            }
            (Self::Lock, Call::Acquire) => {
                let is_free = state.is_empty();
                *state = vec![Value::Bool(true)];
                Answer::Surely(is_free)
            }
            (Self::Lock, Call::Release) => {
                let is_held = !state.is_empty();
                state.clear();
                Answer::Surely(is_held)
            }
            (Self::List, Call::Append(item)) => {
                state.push(item.clone());
                Answer::Nothing
            }
            (Self::List, Call::Read) => {
                let other = state.is_empty().then_some(Value::Nil);
                Answer::Told(Value::list(state.iter().cloned()), other)
            }
            _ => return None,
        })
    }
}
