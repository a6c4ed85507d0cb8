use quorate_check::{Call, Value};

/// Simple reference specifications of the objects, each with a list of values as its state. They share no
/// code with the models, so that a bug in a model cannot also be in its oracle.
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

enum Response {
    /// This value, or an alternative form of it for an absent entry or an empty list.
    Exactly(Value, Option<Value>),
    /// Whether the call succeeded. A non-boolean response matches either result.
    OptionalFlag(bool),
    /// Whether the call succeeded. A non-boolean response means that it did.
    SuccessFlag(bool),
    /// The new total. A non-integer response matches any total.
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

    /// The next state, or `None` if the response is illegal.
    pub(crate) fn step(self, state: &[Value], call: &Call, output: Option<&Value>) -> Option<Vec<Value>> {
        let mut state = state.to_vec();
        let response = self.execute(&mut state, call)?;
        let fits = match (response, output) {
            (_, None) | (Response::Nothing, _) => true,
            (Response::Exactly(value, other), Some(output)) => {
                value == *output || other.as_ref() == Some(output)
            }
            (
                Response::OptionalFlag(succeeded) | Response::SuccessFlag(succeeded),
                Some(Value::Bool(reported)),
            ) => succeeded == *reported,
            (Response::OptionalFlag(_), Some(_)) => true,
            (Response::SuccessFlag(succeeded), Some(_)) => succeeded,
            (Response::Sum(sum), Some(Value::Int(reported))) => sum == *reported,
            (Response::Sum(_), Some(_)) => true,
        };
        fits.then_some(state)
    }

    /// Executes a call. Returns the next state and the response.
    pub(crate) fn serve(self, state: &[Value], call: &Call) -> (Vec<Value>, Value) {
        let mut after = state.to_vec();
        let response = match self.execute(&mut after, call).expect("a call that the object knows") {
            Response::Exactly(value, _) => value,
            Response::SuccessFlag(succeeded) => Value::Bool(succeeded),
            Response::OptionalFlag(succeeded) if matches!(call, Call::Cas { .. } | Call::Contains(_)) => {
                Value::Bool(succeeded)
            }
            Response::OptionalFlag(_) | Response::Sum(_) | Response::Nothing => Value::Nil,
        };
        (after, response)
    }

    fn execute(self, state: &mut Vec<Value>, call: &Call) -> Option<Response> {
        let position_of = |state: &[Value], item: &Value| state.iter().position(|other| other == item);
        Some(match (self, call) {
            (Self::Register, Call::Read) => Response::Exactly(state[0].clone(), None),
            (Self::Entry, Call::Read) => {
                let other = (state[0] == Value::Nil).then(|| Value::from(""));
                Response::Exactly(state[0].clone(), other)
            }
            (Self::Register | Self::Entry, Call::Write(value)) => {
                state[0] = value.clone();
                Response::Nothing
            }
            (Self::Register | Self::Entry, Call::Cas { expected, new }) => {
                let is_expected = state[0] == *expected;
                if is_expected {
                    state[0] = new.clone();
                }
                Response::OptionalFlag(is_expected)
            }
            (Self::Entry, Call::Append(suffix)) => {
                state[0] = match (&state[0], suffix) {
                    (Value::Nil, suffix) => suffix.clone(),
                    (Value::Text(text), Value::Text(suffix)) => format!("{text}{suffix}").into(),
                    _ => return None,
                };
                Response::Nothing
            }
            (Self::Counter, Call::Read) => Response::Exactly(state[0].clone(), None),
            (Self::Counter, Call::Increment(delta)) => {
                let Value::Int(sum) = state[0] else { return None };
                state[0] = Value::Int(sum + delta);
                Response::Sum(sum + delta)
            }
            (Self::Queue, Call::Enqueue(item)) => {
                state.push(item.clone());
                Response::Nothing
            }
            (Self::Queue, Call::Dequeue) if state.is_empty() => Response::Exactly(Value::Nil, None),
            (Self::Queue, Call::Dequeue) => Response::Exactly(state.remove(0), None),
            (Self::Set, Call::Read) => Response::Exactly(Value::set(state.iter().cloned()), None),
            (Self::Set, Call::Contains(item)) => Response::OptionalFlag(position_of(state, item).is_some()),
            (Self::Set, Call::Add(item)) => {
                let is_new = position_of(state, item).is_none();
                if is_new {
                    state.push(item.clone());
                    state.sort();
                }
                Response::OptionalFlag(is_new)
            }
            (Self::Set, Call::Remove(item)) => {
                let place = position_of(state, item);
                place.map(|place| state.remove(place));
                Response::OptionalFlag(place.is_some())
            }
            (Self::Lock, Call::Acquire) => {
                let is_free = state.is_empty();
                *state = vec![Value::Bool(true)];
                Response::SuccessFlag(is_free)
            }
            (Self::Lock, Call::Release) => {
                let is_held = !state.is_empty();
                state.clear();
                Response::SuccessFlag(is_held)
            }
            (Self::List, Call::Append(item)) => {
                state.push(item.clone());
                Response::Nothing
            }
            (Self::List, Call::Read) => {
                let other = state.is_empty().then_some(Value::Nil);
                Response::Exactly(Value::list(state.iter().cloned()), other)
            }
            _ => return None,
        })
    }
}
