use std::fmt::Debug;
use std::hash::Hash;

use super::roles::Roles;
use super::value::Value;

/// What an object would do if its operations came one at a time: the specification that a history is held
/// against.
///
/// Two methods are required. The others tell the checkers what they may take for granted; a wrong claim there
/// makes verdicts wrong, and the defaults claim nothing. Two models that agree on `step` give the same verdict
/// however much they claim, only sooner or later.
///
/// ```
/// use quorate_sim::check::{Budget, History, Model, Value, linearizable};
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
pub trait Model {
    /// What the object remembers. Compared, hashed and cloned often.
    type State: Clone + Eq + Hash + Debug;
    /// What is asked of it.
    type Input: Clone + Eq + Hash + Debug;
    /// What it answers.
    type Output: Clone + Eq + Hash + Debug;

    /// The state before the first operation.
    fn initial(&self) -> Self::State;

    /// The state after `input` was executed in `state` and answered with `output`; `None` if no such answer
    /// can come in that state. An absent output is unknown: any will do. It must depend on nothing but its
    /// arguments, and an unknown output must leave one state only.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// What such an operation does to the state at most. [`Effect::Any`] claims nothing.
    fn effect(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> Effect {
        Effect::Any
    }

    /// Whether an operation with the effect [`Effect::Observe`] that is not legal in `state` may become so
    /// after operations with the effect [`Effect::Grow`] alone. A list that only grows can't come to be one
    /// of which it is no prefix: this is what makes append-only objects cheap to check.
    fn foresees(&self, _state: &Self::State, _input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        true
    }

    /// The same as [`foresees`](Self::foresees) of `state`, asked only where it held of the state before, from which
    /// an operation `by` with the effect [`Effect::Grow`] led here. What is new may be all that needs a look.
    fn still_foresees(
        &self,
        state: &Self::State,
        _by: &Self::Input,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> bool {
        self.foresees(state, input, output)
    }

    /// Whether an operation `by` with the effect [`Effect::Any`] may lead from a state that does not
    /// [foresee](Self::foresees) the observation to one that does.
    fn may_restore(&self, _by: &Self::Input, _input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        true
    }

    /// Whether the operation changes the state without looking at it. With the effect [`Effect::Any`] it is always legal and
    /// leaves the same state. With [`Effect::Grow`] it is legal in every state that fails to [foresee](Self::foresees) some
    /// observation, and other growth never makes it legal. Where all changes are blind, states that are overwritten before
    /// anybody sees them need not be told apart.
    fn is_blind(&self, _input: &Self::Input) -> bool {
        false
    }

    /// Decides the history of one object without trying its orders, as far as the model knows a way: a read of what
    /// nobody wrote, say, is hard to refute by a search. The operations come in the order of their invocation. Asked where
    /// a search takes long. An order is looked over before it is believed; that there is none is not.
    fn decide(&self, _operations: &[Span<'_, Self::Input, Self::Output>]) -> Decision {
        Decision::Unclear
    }

    /// The state in words, for a person.
    fn spell(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }

    /// Whether the operation does no more than set the whole state, or tell it, or both. A history of nothing else, in
    /// which no state is set twice, is decided without search in O(n log n); most others are too.
    fn access(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> Access<Self::State> {
        Access::Other
    }

    /// What the operations of one object tell of the states that it went through, which are numbered from the initial
    /// one, 0. By default what [`access`](Self::access) tells of each. `None` if some operation tells too little.
    fn roles(&self, operations: &[Span<'_, Self::Input, Self::Output>]) -> Option<Roles> {
        Roles::by_access(self, operations)
    }

    /// About how many bytes `state` takes, all that it owns and does not share with the states before it included,
    /// for [`Budget::bytes`](super::Budget::bytes).
    fn weight(&self, _state: &Self::State) -> usize {
        size_of::<Self::State>()
    }

    /// The part of the object that an operation is about, if it neither sees nor changes any other. An object of which
    /// this is told of every operation is checked part by part.
    fn part(&self, _input: &Self::Input) -> Option<Value> {
        None
    }

    /// What the operation does to a first-in first-out order of items. Where no item is put twice and all that
    /// changes the state puts or takes, the order in which items were taken tells the search in which order
    /// they were put; without that it would find out item by item, going back each time.
    fn turn(&self, _input: &Self::Input, _output: Option<&Self::Output>) -> Turn<Self::Output> {
        Turn::Other
    }
}

/// What a model finds out about a history without a search: see [`Model::decide`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    /// An order that explains it: the places of all operations that returned, and of others that were needed.
    Order(Vec<usize>),
    /// No order can explain it.
    Impossible,
    /// Nothing.
    Unclear,
}

/// An operation as [`Model::decide`] sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span<'a, I, O> {
    /// What was asked.
    pub call: &'a I,
    /// What was answered; `None` if that is unknown.
    pub output: Option<&'a O>,
    /// When it was asked. No two moments of an object are equal.
    pub invoked: u64,
    /// When the answer came; the end of time if it is unknown.
    pub returned: u64,
}

/// What an operation does to the state at most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Effect {
    /// Nothing, in whatever state it is legal. A write of the value that is already held does not count: in
    /// another state the same write changes it, so it can't be moved about as a read can.
    Observe,
    /// It takes the object further along: see [`Model::foresees`].
    Grow,
    /// Anything.
    Any,
}

/// What an operation does, if it is among the two simplest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Access<S> {
    /// It is legal in this state alone, and leaves it so.
    Read(S),
    /// It is legal in every state, and leaves this one.
    Write(S),
    /// It is legal in one state alone, and leaves another.
    Update {
        /// The state that it needs.
        from: S,
        /// The state that it leaves.
        to: S,
    },
    /// It is legal in every state but this one, and leaves whichever there is.
    Avoid(S),
    /// Something else.
    Other,
}

/// What an operation does to a first-in first-out order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Turn<T> {
    /// Puts this item at the end.
    Put(T),
    /// Takes this item from the front; `None` if it is not known which.
    Take(Option<T>),
    /// Something else.
    Other,
}
