use super::super::model::{Decision, Effect, Model, Span};
use super::super::value::Value;
use super::{Call, bounds, growth};

/// A counter model, initially zero. Supports [`Call::Increment`] and [`Call::Read`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counter;

impl Model for Counter {
    // Wider than an increment, so that no history of fewer than 2⁶³ operations can overflow it.
    type State = i128;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> i128 {
        0
    }

    fn step(&self, state: &i128, input: &Call, output: Option<&Value>) -> Option<i128> {
        match input {
            Call::Increment(delta) => {
                let sum = state.checked_add(i128::from(*delta))?;
                match output {
                    Some(Value::Int(reported)) => (i128::from(*reported) == sum).then_some(sum),
                    _ => Some(sum),
                }
            }
            Call::Read => output.is_none_or(|read| reads_as(*state, read)).then_some(*state),
            _ => None,
        }
    }

    fn effect(&self, input: &Call, output: Option<&Value>) -> Effect {
        match (input, output) {
            (Call::Read, _) => Effect::Observe,
            (Call::Increment(0), _) => Effect::Observe,
            (Call::Increment(delta), _) if *delta > 0 => Effect::Grow,
            _ => Effect::Any,
        }
    }

    fn foresees(&self, state: &i128, _: &Call, output: Option<&Value>) -> bool {
        match output {
            Some(Value::Int(read)) => *state <= i128::from(*read),
            _ => true,
        }
    }

    fn may_restore(&self, by: &Call, _: &Call, _: Option<&Value>) -> bool {
        matches!(by, Call::Increment(delta) if *delta < 0)
    }

    fn decide(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        match growth::sum(operations) {
            Decision::Unclear if bounds::sums(operations) => Decision::Impossible,
            decision => decision,
        }
    }

    fn spell(&self, sum: &i128) -> String {
        sum.to_string()
    }
}

fn reads_as(sum: i128, read: &Value) -> bool {
    match read {
        Value::Int(read) => i128::from(*read) == sum,
        Value::Number(text) => text.parse() == Ok(sum),
        Value::Nil => sum == 0,
        _ => false,
    }
}
