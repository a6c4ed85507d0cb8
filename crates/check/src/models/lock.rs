use super::super::model::{Effect, Model};
use super::super::value::Value;
use super::Call;

/// A mutex model, initially free. Supports [`Call::Acquire`] and [`Call::Release`].
///
/// Ownership is not checked, because a client often continues under a new process ID after a crash.
#[doc(alias = "mutex")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lock;

impl Model for Lock {
    type State = bool;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> bool {
        false
    }

    fn step(&self, held: &bool, input: &Call, output: Option<&Value>) -> Option<bool> {
        let needed = match input {
            Call::Acquire => false,
            Call::Release => true,
            _ => return None,
        };
        match output {
            Some(Value::Bool(false)) => (*held != needed).then_some(*held),
            _ => (*held == needed).then_some(!needed),
        }
    }

    fn effect(&self, _: &Call, output: Option<&Value>) -> Effect {
        if output == Some(&Value::Bool(false)) { Effect::Observe } else { Effect::Any }
    }

    fn spell(&self, held: &bool) -> String {
        (if *held { "held" } else { "free" }).to_owned()
    }
}
