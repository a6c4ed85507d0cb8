use super::super::model::{Access, Decision, Effect, Model, Span};
use super::super::value::Value;
use super::{Call, bounds, if_outcome_matches};

/// A register model. Supports [`Call::Read`], [`Call::Write`] and [`Call::Cas`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Register {
    /// The initial value. Default: [`Value::Nil`].
    pub initial: Value,
}

/// A compare-and-set register: another name for [`Register`].
pub type CasRegister = Register;

impl Model for Register {
    type State = Value;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> Value {
        self.initial.clone()
    }

    fn step(&self, state: &Value, input: &Call, output: Option<&Value>) -> Option<Value> {
        match input {
            Call::Read => output.is_none_or(|read| read == state).then(|| state.clone()),
            Call::Write(value) => Some(value.clone()),
            Call::Cas { expected, new } => {
                let matched = state == expected;
                if_outcome_matches(output, matched, if matched { new } else { state }.clone())
            }
            _ => None,
        }
    }

    fn effect(&self, input: &Call, output: Option<&Value>) -> Effect {
        match input {
            Call::Read => Effect::Observe,
            _ if changes_nothing(input, output) => Effect::Observe,
            _ => Effect::Any,
        }
    }

    fn access(&self, input: &Call, output: Option<&Value>) -> Access<Value> {
        match (input, output) {
            (Call::Read, Some(read)) => Access::Read(read.clone()),
            (Call::Write(value), _) => Access::Write(value.clone()),
            (Call::Cas { expected, .. }, Some(Value::Bool(false))) => Access::Avoid(expected.clone()),
            (Call::Cas { expected, new }, Some(Value::Bool(true))) if expected == new => {
                Access::Read(expected.clone())
            }
            (Call::Cas { expected, new }, None | Some(Value::Bool(true))) => {
                Access::Update { from: expected.clone(), to: new.clone() }
            }
            _ => Access::Other,
        }
    }

    fn decide(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        if bounds::values(&self.initial, operations) { Decision::Impossible } else { Decision::Unclear }
    }

    fn spell(&self, state: &Value) -> String {
        state.to_string()
    }
}

/// Whether this is a failed compare-and-set, or one that stores its expected value.
pub(super) fn changes_nothing(input: &Call, output: Option<&Value>) -> bool {
    match input {
        Call::Cas { expected, new } => output == Some(&Value::Bool(false)) || expected == new,
        _ => false,
    }
}
