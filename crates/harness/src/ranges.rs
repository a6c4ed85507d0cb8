//! Runs a [`Shard`] as one state machine, whose commands also split and merge its ranges.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::SystemTime;

use bytes::Bytes;
use quorate_core::Rng;
use quorate_raft::client::Queryable;
use quorate_raft::state_machine::{Schema, Typed};
use quorate_raft::{ApplyContext, SerdeStateMachine};
use quorate_sharded::{Context, Shard, check_split};
use quorate_transport::codec::Codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Harness;
use crate::machine::CODEC;

/// A [`Shard`] that the harness can test. It is implemented for each type that meets the bounds, which are
/// those of [`Machine`](crate::Machine).
pub trait TestShard:
    Shard<Command: PartialEq + Debug, Response: Debug, Query: Debug, Answer: Debug> + Clone + PartialEq + Debug
{
}

impl<S> TestShard for S where
    S: Shard<Command: PartialEq + Debug, Response: Debug, Query: Debug, Answer: Debug>
        + Clone
        + PartialEq
        + Debug
{
}

/// All ranges of a sharded service, in a test from [`Harness::for_shard`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Ranges<S> {
    /// In key order, each with its first key.
    ranges: Vec<(Bytes, S)>,
    /// A state that has had the same commands, and has never split.
    unsplit: Option<S>,
    time: SystemTime,
    version: u32,
}

/// A command of [`Ranges`].
#[derive(PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RangeCommand<C> {
    /// Applies the shard's command for this key.
    Apply(Bytes, C),
    /// Starts a range at this key, unless one does.
    Split(Bytes),
    /// Merges this key's range into the one before it, or the second range into the first.
    Merge(Bytes),
}

impl<S: TestShard> Harness<Ranges<S>> {
    /// Creates a test of a `quorate-sharded` state machine (feature `sharded`). `commands` makes a key and a
    /// command for it. Ranges split at those keys, and merge, between the commands.
    ///
    /// Besides the [usual properties](crate#guarantees), it checks that `split` and `merge` lose no key, that
    /// `apply` stays in its range, and that each response and answer is that of a state that has never split.
    ///
    /// ```
    /// use quorate_harness::{Harness, Ranges, TestShard};
    ///
    /// fn check<Counters: TestShard<Command = u64, Query = ()>>() {
    ///     Harness::<Ranges<Counters>>::for_shard(|rng| (["a", "b", "c", "d"][rng.index(4)], rng.range(1..10)))
    ///         .shard_queries(|rng| (["a", "b", "c", "d"][rng.index(4)], ()))
    ///         .invariant("no range is huge", |all| all.iter().all(|it| it.bytes() < 1000))
    ///         .check();
    /// }
    /// ```
    #[doc(alias("sharded", "split", "merge"))]
    pub fn for_shard<K: AsRef<[u8]>>(
        commands: impl Fn(&mut Rng) -> (K, S::Command) + Send + Sync + 'static,
    ) -> Self {
        let generate = move |rng: &mut Rng| {
            let (key, command) = commands(rng);
            let key = Bytes::copy_from_slice(key.as_ref());
            match rng.index(10) {
                0 | 1 => RangeCommand::Split(key),
                2 => RangeCommand::Merge(key),
                _ => RangeCommand::Apply(key, command),
            }
        };
        Self::new(|| Ranges::new(Some(S::default())), generate)
    }

    /// Like [`queries`](Self::queries), with a key and a query for it.
    pub fn shard_queries<K: AsRef<[u8]>>(
        self,
        queries: impl Fn(&mut Rng) -> (K, S::Query) + Send + Sync + 'static,
    ) -> Self {
        self.queries(move |rng| {
            let (key, query) = queries(rng);
            (Bytes::copy_from_slice(key.as_ref()), query)
        })
    }

    /// Splits only between the prefixes of this rule, as `Config::colocation` of `quorate-sharded` does.
    pub fn colocation(mut self, rule: fn(&[u8]) -> &[u8]) -> Self {
        let commands = self.application.commands;
        self.application.commands = Box::new(move |rng| match commands(rng) {
            Typed(RangeCommand::Split(key)) => Typed(RangeCommand::Split(Bytes::copy_from_slice(rule(&key)))),
            other => other,
        });
        self
    }

    /// Lets responses and answers depend on where the ranges have split, as a counter for each range does, or
    /// a scan that does not check `Context::contains`.
    pub fn allow_range_state(mut self) -> Self {
        self.application.initial = Box::new(|| Ranges::new(None));
        self
    }
}

impl<S> Ranges<S> {
    /// The state of each range, in key order.
    pub fn iter(&self) -> impl Iterator<Item = &S> {
        self.ranges.iter().map(|(_, state)| state)
    }

    fn position(&self, key: &[u8]) -> usize {
        self.ranges.partition_point(|(start, _)| **start <= *key) - 1
    }

    fn bounds(&self, position: usize) -> Bounds {
        let end = self.ranges.get(position + 1).map(|(start, _)| start.clone());
        Bounds { start: self.ranges[position].0.clone(), end, time: self.time, version: self.version }
    }
}

impl<S: TestShard> Ranges<S> {
    fn new(unsplit: Option<S>) -> Self {
        Self { ranges: vec![(Bytes::new(), S::default())], unsplit, time: SystemTime::UNIX_EPOCH, version: 0 }
    }

    fn execute(&mut self, key: &[u8], command: S::Command) -> S::Response {
        let position = self.position(key);
        let bounds = self.bounds(position);
        let state = &mut self.ranges[position].1;
        let context = bounds.context();
        let expected = self.unsplit.as_mut().map(|unsplit| unsplit.apply(key, recoded(&command), &context));
        let response = state.apply(key, command, &context);
        // An entry that an empty state lists too is overhead, and no key.
        let is_overhead = |key: &[u8]| S::default().sizes().any(|(other, _)| other.as_ref() == key);
        if let Some((stray, _)) =
            state.sizes().find(|(key, _)| !context.contains(key) && !is_overhead(key.as_ref()))
        {
            let stray = stray.as_ref().escape_ascii();
            panic!(
                "`apply` wrote the key `{stray}`, which its range does not serve; check `Context::contains` first"
            );
        }
        compared(response, expected)
    }

    fn split(&mut self, at: Bytes) {
        let position = self.position(&at);
        let (start, state) = &mut self.ranges[position];
        if *start != at {
            check_split(state, &at).unwrap_or_else(|cause| panic!("{cause}"));
            let right = recoded(&state.split(&at));
            self.ranges.insert(position + 1, (at, right));
        }
    }

    fn merge(&mut self, key: &[u8]) {
        let position = self.position(key).max(1);
        if position < self.ranges.len() {
            let right = recoded(&self.ranges.remove(position).1);
            self.ranges[position - 1].1.merge(right);
        }
    }
}

impl<S: TestShard> SerdeStateMachine for Ranges<S> {
    type Command = RangeCommand<S::Command>;
    /// `None` for a split or a merge.
    type Response = Option<S::Response>;

    const SCHEMA: Schema = S::SCHEMA;
    const APPLICATION_VERSION: u32 = S::APPLICATION_VERSION;

    fn apply(&mut self, command: Self::Command, context: &ApplyContext) -> Self::Response {
        self.time = context.time();
        match command {
            RangeCommand::Apply(key, command) => return Some(self.execute(&key, command)),
            RangeCommand::Split(at) => self.split(at),
            RangeCommand::Merge(key) => self.merge(&key),
        }
        None
    }

    fn required_version(command: &Self::Command) -> u32 {
        if let RangeCommand::Apply(_, command) = command { S::required_version(command) } else { 0 }
    }

    fn migrate(&mut self, versions: RangeInclusive<u32>, _: &ApplyContext) {
        self.version = *versions.end();
        for position in 0..self.ranges.len() {
            let bounds = self.bounds(position);
            self.ranges[position].1.migrate(versions.clone(), &bounds.context());
        }
        let whole = Bounds { end: None, ..self.bounds(0) };
        self.unsplit.iter_mut().for_each(|state| state.migrate(versions.clone(), &whole.context()));
    }
}

impl<S: TestShard> Queryable for Ranges<S> {
    type Query = (Bytes, S::Query);
    type Answer = S::Answer;

    fn query(&self, (key, query): Self::Query) -> S::Answer {
        let position = self.position(&key);
        let bounds = self.bounds(position);
        let expected =
            self.unsplit.as_ref().map(|unsplit| unsplit.query(&key, recoded(&query), &bounds.context()));
        compared(self.ranges[position].1.query(&key, query, &bounds.context()), expected)
    }
}

/// What a [`Context`] borrows.
struct Bounds {
    start: Bytes,
    end: Option<Bytes>,
    time: SystemTime,
    version: u32,
}

impl Bounds {
    fn context(&self) -> Context<'_> {
        Context::new(&self.start, self.end.as_deref(), self.time).with_application_version(self.version)
    }
}

/// A copy by way of its encoding, as a cluster makes one.
fn recoded<T: Serialize + DeserializeOwned + Debug>(value: &T) -> T {
    let copy = CODEC.encode(value).and_then(|bytes| CODEC.decode(&bytes));
    copy.unwrap_or_else(|error| panic!("{value:?} does not decode from its own encoding: {error}"))
}

fn compared<T: Serialize + Debug>(found: T, expected: Option<T>) -> T {
    if let Some(expected) = expected.filter(|expected| !CODEC.equal(&found, expected).unwrap_or(false)) {
        panic!(
            "a range gives {found:?}, but a state that has never split gives {expected:?}; fix `split` and `merge`, or call \
             `allow_range_state` if that is correct"
        );
    }
    found
}
