use std::fmt;
use std::hash::{Hash, Hasher};

use super::super::model::{Decision, Effect, Model, Projection, Span, Turn};
use super::super::value::Value;
use super::sequence::{self, BASE, Sequence};
use super::{Call, fifo, projection};

/// A FIFO queue model, initially empty. Supports [`Call::Enqueue`] and [`Call::Dequeue`].
///
/// [`Value::Nil`] cannot be enqueued, because a dequeue uses it to report an empty queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Queue;

/// A queue's state: the enqueued items, and how many of them have been dequeued. Equality and hashing ignore
/// the dequeued items.
#[derive(Clone, Default)]
pub struct Waiting {
    items: Sequence,
    taken: usize,
    /// The hash of the dequeued prefix, used to derive the hash of the remainder.
    taken_hash: u64,
}

impl Waiting {
    fn len(&self) -> usize {
        self.items.len() - self.taken
    }

    fn front(&self) -> Option<&Value> {
        self.items.item(self.taken)
    }

    /// The queue without its front, which is `front`.
    fn without(&self, front: &Value) -> Self {
        if self.len() == 1 {
            return Self::default();
        }
        let taken_hash = sequence::extended(self.taken_hash, front);
        Self { items: self.items.clone(), taken: self.taken + 1, taken_hash }
    }

    fn hash(&self) -> u64 {
        let shift = u32::try_from(self.len()).map_or(0, |length| BASE.wrapping_pow(length));
        self.items.hash().wrapping_sub(self.taken_hash.wrapping_mul(shift))
    }
}

impl PartialEq for Waiting {
    fn eq(&self, other: &Self) -> bool {
        let count = self.len();
        count == other.len() && self.hash() == other.hash() && self.items.ends_like(&other.items, count)
    }
}

impl Eq for Waiting {}

impl Hash for Waiting {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(Self::hash(self));
    }
}

impl fmt::Debug for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.items.items_from(self.taken)).finish()
    }
}

impl Model for Queue {
    type State = Waiting;
    type Input = Call;
    type Output = Value;

    fn initial(&self) -> Waiting {
        Waiting::default()
    }

    fn step(&self, state: &Waiting, input: &Call, output: Option<&Value>) -> Option<Waiting> {
        match input {
            Call::Enqueue(item) if *item != Value::Nil => {
                Some(Waiting { items: state.items.with(item.clone()), ..*state })
            }
            Call::Dequeue => {
                let front = state.front();
                if output.is_some_and(|taken| taken != front.unwrap_or(&Value::Nil)) {
                    return None;
                }
                Some(front.map_or_else(Waiting::default, |front| state.without(front)))
            }
            _ => None,
        }
    }

    fn weight(&self, _: &Waiting) -> usize {
        size_of::<Waiting>() + sequence::LINK_BYTES
    }

    fn effect(&self, input: &Call, output: Option<&Value>) -> Effect {
        match (input, output) {
            (Call::Dequeue, Some(Value::Nil)) => Effect::Observe,
            _ => Effect::Any,
        }
    }

    fn turn(&self, input: &Call, output: Option<&Value>) -> Turn<Value> {
        match input {
            Call::Enqueue(item) => Turn::Put(item.clone()),
            Call::Dequeue => Turn::Take(output.cloned()),
            _ => Turn::Other,
        }
    }

    fn decide(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        fifo::decide(operations, usize::MAX)
    }

    fn decide_quickly(&self, operations: &[Span<'_, Call, Value>]) -> Decision {
        fifo::decide(operations, QUICK_STEPS * operations.len())
    }

    fn project(
        &self,
        operations: &[Span<'_, Call, Value>],
        keeps: &dyn Fn(usize) -> bool,
    ) -> Option<Projection<Value>> {
        Some(projection::collection(operations, keeps))
    }

    fn spell(&self, state: &Waiting) -> String {
        Value::list(state.items.items_from(state.taken).into_iter().cloned()).to_string()
    }
}

/// The search steps per operation in [`Model::decide_quickly`].
const QUICK_STEPS: usize = 16;
