//! Sequential specifications: the trait, and the hints that speed up a search.

use std::fmt::Debug;
use std::hash::Hash;

use super::value::Value;

pub use crate::roles::{Role, Roles};

/// The sequential specification of an object, against which histories are checked.
///
/// Implement [`initial`](Self::initial) and [`step`](Self::step). Most other methods are hints that speed up
/// the search. Their defaults are safe; an incorrect hint can cause a wrong verdict.
///
/// ```
/// use quorate_check::{Budget, History, Model, Value, linearizable};
/// /// A light switch: each press answers whether the light is on now.
/// struct Switch;
/// impl Model for Switch {
///     type State = bool;
///     type Input = ();
///     type Output = bool;
///     fn initial(&self) -> bool { false }
///     fn step(&self, on: &bool, (): &(), now: Option<&bool>) -> Option<bool> {
///         now.is_none_or(|now| *now != *on).then_some(!*on)
///     }
/// }
/// let mut history = History::new();
/// for _ in 0..2 {
///     let press = history.invoke(1, Value::Nil, ());
///     history.returned(press, true);
/// }
/// assert!(linearizable(&Switch, &history, &Budget::default()).is_violated());
/// ```
#[doc(alias = "sequential specification")]
pub trait Model {
    /// The object's state. It should be cheap to compare, hash and clone.
    type State: Clone + Eq + Hash + Debug;
    /// A request.
    type Input: Clone + Eq + Hash + Debug;
    /// A response.
    type Output: Clone + Eq + Hash + Debug;

    /// Returns the initial state.
    fn initial(&self) -> Self::State;

    /// Applies `input` to `state`. Returns the next state, or `None` if `output` is not a legal response.
    ///
    /// An `output` of `None` is unknown and matches any response; the next state must still be unique. This
    /// must be a pure function.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Classifies how an operation can change the state. The default, [`Effect::Any`], makes no assumption.
    fn effect(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> Effect {
        Effect::Any
    }

    /// Lookahead hint: returns whether an [`Effect::Observe`] operation that is illegal in `state` could
    /// become legal through [`Effect::Grow`] operations alone.
    ///
    /// For an append-only list, this tests whether `state` is a prefix of the value read.
    #[doc(alias = "lookahead")]
    fn foresees(&self, _state: &Self::State, _input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        true
    }

    /// An incremental [`foresees`](Self::foresees). Called only if that was true before the [`Effect::Grow`]
    /// operation `by` produced `state`, so checking the change is enough.
    fn still_foresees(
        &self,
        state: &Self::State,
        _by: &Self::Input,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> bool {
        self.foresees(state, input, output)
    }

    /// Returns whether the [`Effect::Any`] operation `by` could turn [`foresees`](Self::foresees) from false
    /// to true for this observation.
    fn may_restore(&self, _by: &Self::Input, _input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        true
    }

    /// Returns whether the operation is a blind write, which does not read the state.
    ///
    /// With [`Effect::Any`], it must always be legal and always produce the same state. With
    /// [`Effect::Grow`], it must be legal in every state where [`foresees`](Self::foresees) is false for some
    /// observation, and other growth must never be what makes it legal. If all writes are blind, the search
    /// merges states that are overwritten unread.
    fn is_blind(&self, _input: &Self::Input) -> bool {
        false
    }

    /// Tries to decide one object's history without a search, for example by finding a read of an unwritten
    /// value.
    ///
    /// Called when the search is slow, with operations in invocation order. The checker verifies
    /// [`Decision::Order`] but trusts [`Decision::Impossible`].
    fn decide(&self, _operations: &[Span<'_, Self::Input, Self::Output>]) -> Decision {
        Decision::Unclear
    }

    /// [`decide`](Self::decide) in near-linear time, for minimization. It may miss an order that `decide`
    /// finds.
    fn decide_quickly(&self, operations: &[Span<'_, Self::Input, Self::Output>]) -> Decision {
        self.decide(operations)
    }

    /// Projects a collection's history onto some of its items, for minimization. Returns `None` if that is
    /// not possible.
    ///
    /// It drops the items and reads whose operations `keeps` rejects, and removes these items from the other
    /// responses. The projection of a valid history must be valid. The operations are in invocation order;
    /// their times can tie.
    fn project(
        &self,
        _operations: &[Span<'_, Self::Input, Self::Output>],
        _keeps: &dyn Fn(usize) -> bool,
    ) -> Option<Projection<Self::Output>> {
        None
    }

    /// Formats a state for reports. The default uses `Debug`.
    fn spell(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }

    /// Classifies an operation as a register access to the whole state. Histories of reads and unique writes
    /// are then decided in O(n log n), and most other register histories need no search either.
    fn access(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> Access<Self::State> {
        Access::Other
    }

    /// Identifies the state version that each operation reads or writes, or returns `None` if that cannot be
    /// inferred. The default uses [`access`](Self::access).
    fn roles(&self, operations: &[Span<'_, Self::Input, Self::Output>]) -> Option<Roles> {
        Roles::by_access(self, operations)
    }

    /// Estimates the bytes that `state` owns, excluding data shared with earlier states, for
    /// [`Budget::bytes`](super::Budget::bytes).
    fn weight(&self, _state: &Self::State) -> usize {
        size_of::<Self::State>()
    }

    /// Returns the only part of the object that the operation reads or writes, such as one set element. If
    /// all operations have one, the parts are checked separately.
    fn part(&self, _input: &Self::Input) -> Option<Value> {
        None
    }

    /// Classifies an operation as an enqueue or a dequeue. If items are unique and nothing else changes the
    /// state, the search infers the enqueue order from the dequeue order.
    fn turn(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> Turn<Self::Output> {
        Turn::Other
    }
}

/// The indices of the operations that are left, in ascending order, with their projected responses.
pub type Projection<O> = Vec<(usize, Option<O>)>;

/// The result of [`Model::decide`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// A valid order, as indices into the given slice. It includes all operations that returned and any
    /// others needed.
    Order(Vec<usize>),
    /// No valid order exists.
    Impossible,
    /// The model cannot decide, so the search continues.
    Unclear,
}

/// An operation and its time interval, as passed to [`Model::decide`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span<'a, I, O> {
    /// The request.
    pub call: &'a I,
    /// The response, or `None` if the outcome is unknown.
    pub output: Option<&'a O>,
    /// The invocation time. An object's event times are distinct.
    pub invoked: u64,
    /// The response time, or a time after all events if the outcome is unknown.
    pub returned: u64,
}

/// How an operation can change the state; see [`Model::effect`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Effect {
    /// Read-only in every state where it is legal. A write of the current value does not qualify, because it
    /// would change other states.
    Observe,
    /// A monotonic update, such as an append; see [`Model::foresees`].
    Grow,
    /// An arbitrary change.
    Any,
}

/// An operation viewed as a register access; see [`Model::access`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Access<S> {
    /// Requires this state and does not change it.
    Read(S),
    /// Sets this state unconditionally.
    Write(S),
    /// Requires one state and sets another, like a successful compare-and-set.
    Update {
        /// The required state.
        from: S,
        /// The resulting state.
        to: S,
    },
    /// Requires any other state and does not change it, like a failed compare-and-set.
    Avoid(S),
    /// Any other operation.
    Other,
}

/// An operation viewed as a FIFO queue access; see [`Model::turn`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Turn<T> {
    /// Enqueues this item.
    Put(T),
    /// Dequeues this item, or an unknown item if `None`.
    Take(Option<T>),
    /// Any other operation.
    Other,
}
