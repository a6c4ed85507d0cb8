use super::super::model::{Decision, Effect, Model, Projection, Span};
use super::super::value::Value;
use super::sequence::{self, Sequence};
use super::{Call, growth, projection};

/// An append-only list model, initially empty. Supports [`Call::Append`] and [`Call::Read`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppendList;

impl Model for AppendList {
    type State = Sequence;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> Sequence {
        Sequence::default()
    }

    fn step(&self, state: &Sequence, input: &Call, output: Option<&Value>) -> Option<Sequence> {
        match input {
            Call::Append(item) => Some(state.with(item.clone())),
            Call::Read => {
                let same = match output {
                    None => true,
                    Some(Value::List(read)) => read.len() == state.len() && state.begins(read),
                    Some(Value::Nil) => state.len() == 0,
                    Some(_) => false,
                };
                same.then(|| state.clone())
            }
            _ => None,
        }
    }

    fn weight(&self, _: &Sequence) -> usize {
        size_of::<Sequence>() + sequence::LINK_BYTES
    }

    fn effect(&self, input: &Call, _: Option<&Value>) -> Effect {
        if *input == Call::Read { Effect::Observe } else { Effect::Grow }
    }

    fn foresees(&self, state: &Sequence, _: &Call, output: Option<&Value>) -> bool {
        match output {
            Some(Value::List(read)) => state.begins(read),
            Some(Value::Nil) => state.len() == 0,
            _ => true,
        }
    }

    fn still_foresees(&self, state: &Sequence, by: &Call, input: &Call, output: Option<&Value>) -> bool {
        match (by, output) {
            (Call::Append(item), Some(Value::List(read))) => read.get(state.len() - 1) == Some(item),
            _ => self.foresees(state, input, output),
        }
    }

    fn decide(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        growth::list(operations)
    }

    fn project(
        &self,
        operations: &[Span<'_, Call, Value>],
        keeps: &dyn Fn(usize) -> bool,
    ) -> Option<Projection<Value>> {
        Some(projection::collection(operations, keeps))
    }

    fn spell(&self, state: &Sequence) -> String {
        Value::list(state.items_from(0).into_iter().cloned()).to_string()
    }
}
