//! A bounded model checker, which explores all interleavings of a small cluster.

mod catalogue;
mod report;
mod search;
mod seen;
mod state;
mod walk;

use std::hash::Hash;

use quorate_core::NodeId;

pub use self::report::{CounterExample, Explored, Level};

use self::catalogue::Catalogue;
use crate::node::{Node, Start};
use crate::violation::Violation;

/// A bounded model checker that explores the event interleavings of a small cluster, up to the configured
/// bounds.
///
/// It runs the same [`Node`] as a [`World`](crate::World). The search is breadth-first, so a counterexample
/// is a shortest one. `H` is an optional history variable; see [`remember`](Explorer::remember).
///
/// ```
/// use quorate_sim::explore::Explorer;
/// use quorate_sim::{Action, Event, Node, NodeId, Time};
/// /// Two nodes that both take the lock if they hear nothing from the other: never right.
/// #[derive(Clone)]
/// struct Lock { peer: NodeId, holds: bool, asks: bool }
/// impl Node for Lock {
///     type Message = bool;
///     type Task = ();
///     fn handle(&mut self, _: Time, event: Event<Self>) {
///         match event {
///             Event::Message { .. } => self.holds = false,
///             _ => (self.holds, self.asks) = (true, true),
///         }
///     }
///     fn poll(&mut self) -> Option<Action<Self>> {
///         std::mem::take(&mut self.asks).then_some(Action::Send { to: self.peer, message: true })
///     }
///     fn deadline(&self) -> Option<Time> { (!self.holds).then_some(Time::ZERO) }
///     fn fingerprint(&self) -> u64 { u64::from(self.holds) }
/// }
/// let found = Explorer::new([1u64, 2], |start| {
///     Ok(Lock { peer: NodeId::new(3 - start.node.get()), holds: false, asks: false })
/// })
/// .property("one holds the lock", |scene| match scene.nodes().all(|(_, node)| node.holds) {
///     true => Err("both do".into()),
///     false => Ok(()),
/// })
/// .run()
/// .unwrap_err();
/// assert_eq!(found.steps, ["n1 deadline", "n2 deadline"]);
/// ```
///
/// # Transitions
///
/// A step delivers a message, runs a task, fires a pending deadline regardless of its time, crashes and
/// restarts a node, or injects an [`offer`](Explorer::offer). Loss and delay need no step: the message stays
/// undelivered.
///
/// Identical messages on a link, and identical tasks of a node, are counted up to 30 deliveries. Beyond that,
/// [`Explored::complete`] is false. For nodes that retransmit, use
/// [`any_duplicates`](Explorer::any_duplicates).
///
/// # State identity
///
/// Nodes are compared by [`Node::fingerprint`], which must cover everything that affects behaviour except
/// times and RNGs. A node without one fails as `nodes have fingerprints`. Messages and tasks are compared by
/// their `Debug` output. Each node transition is computed once and cached.
///
/// Global states are compared by a 64-bit hash. With 100 million states, the probability of any collision is
/// about 1 in 4,000.
#[doc(alias("model checker", "model checking"))]
pub struct Explorer<N: Node, H = ()> {
    ids: Vec<NodeId>,
    start: Box<StartFn<N>>,
    history: H,
    remember: Option<Box<RememberFn<N, H>>>,
    properties: Vec<(&'static str, Box<PropertyFn<N, H>>)>,
    goals: Vec<(&'static str, Box<GoalFn<N, H>>)>,
    offers: Vec<Offer<N>>,
    may_pass: Box<MayPassFn<N, H>>,
    is_urgent: Box<UrgentFn<N>>,
    lasts: Option<Box<LastsFn<N>>>,
    watch: Option<Box<WatchFn>>,
    crashes: u32,
    duplicates: u32,
    alike: bool,
    states_max: u64,
}

type MayPassFn<N, H> = dyn Fn(&N, &H) -> bool;
type UrgentFn<N> = dyn Fn(&<N as Node>::Task) -> bool;
type LastsFn<N> = dyn Fn(&N, &<N as Node>::Message) -> bool;
type WatchFn = dyn FnMut(&Level);
type StartFn<N> = dyn Fn(Start<N>) -> Result<N, Violation>;
type RememberFn<N, H> = dyn Fn(&mut H, NodeId, &N) -> Result<(), Violation>;
type PropertyFn<N, H> = dyn Fn(&GlobalState<'_, N, H>) -> Result<(), String>;
type GoalFn<N, H> = dyn Fn(&GlobalState<'_, N, H>) -> bool;

/// An external input, injected at most once per path.
struct Offer<N: Node> {
    name: &'static str,
    task: Box<dyn Fn() -> N::Task>,
    fits: Box<dyn Fn(&N) -> bool>,
}

/// A global state, as passed to an [`Explorer`]'s properties and goals.
pub struct GlobalState<'a, N, H> {
    nodes: Vec<(NodeId, &'a N)>,
    history: &'a H,
}

impl<'a, N, H> GlobalState<'a, N, H> {
    /// Returns the nodes in the order given to [`Explorer::new`].
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &'a N)> + '_ {
        self.nodes.iter().copied()
    }

    /// Returns the history variable; see [`Explorer::remember`].
    pub fn history(&self) -> &'a H {
        self.history
    }
}

impl<N: Node<Task: Clone> + Clone> Explorer<N, ()> {
    /// Creates an explorer for the given nodes.
    ///
    /// `start` builds a node initially and after each crash. It must be deterministic, and the RNG must not
    /// affect the fingerprinted state.
    pub fn new<I: Into<NodeId>>(
        ids: impl IntoIterator<Item = I>,
        start: impl Fn(Start<N>) -> Result<N, Violation> + 'static,
    ) -> Self {
        Self {
            ids: ids.into_iter().map(Into::into).collect(),
            start: Box::new(start),
            history: (),
            remember: None,
            properties: Vec::new(),
            goals: Vec::new(),
            offers: Vec::new(),
            may_pass: Box::new(|_, ()| true),
            is_urgent: Box::new(|_| false),
            lasts: None,
            watch: None,
            crashes: 0,
            duplicates: 0,
            alike: false,
            states_max: STATES_MAX,
        }
    }

    /// Adds a history variable, such as the set of entries ever committed.
    ///
    /// After each event, `remember` updates it from the node that handled the event. Read only fingerprinted
    /// state. Keep the variable small, because it is part of the global state.
    ///
    /// **Call this first.** It discards earlier calls to [`property`](Explorer::property),
    /// [`goal`](Explorer::goal) and [`deadlines`](Explorer::deadlines).
    #[doc(alias("history variable", "ghost state"))]
    pub fn remember<H: Clone + Eq + Hash>(
        self,
        history: H,
        remember: impl Fn(&mut H, NodeId, &N) -> Result<(), Violation> + 'static,
    ) -> Explorer<N, H> {
        Explorer {
            ids: self.ids,
            start: self.start,
            history,
            remember: Some(Box::new(remember)),
            properties: Vec::new(),
            goals: Vec::new(),
            offers: self.offers,
            may_pass: Box::new(|_, _| true),
            is_urgent: self.is_urgent,
            lasts: self.lasts,
            watch: self.watch,
            crashes: self.crashes,
            duplicates: self.duplicates,
            alike: self.alike,
            states_max: self.states_max,
        }
    }
}

impl<N: Node<Task: Clone> + Clone, H: Clone + Eq + Hash> Explorer<N, H> {
    /// Adds an invariant that must hold in each explored state.
    #[doc(alias = "invariant")]
    #[must_use]
    pub fn property(
        mut self,
        name: &'static str,
        holds: impl Fn(&GlobalState<'_, N, H>) -> Result<(), String> + 'static,
    ) -> Self {
        self.properties.push((name, Box::new(holds)));
        self
    }

    /// Adds a reachability goal. Assert on [`Explored::reached`] to show that the search was not vacuous.
    #[must_use]
    pub fn goal(
        mut self,
        name: &'static str,
        reached: impl Fn(&GlobalState<'_, N, H>) -> bool + 'static,
    ) -> Self {
        self.goals.push((name, Box::new(reached)));
        self
    }

    /// Adds an external input: a task delivered at most once per path, at any step, to a node that `fits`
    /// accepts.
    ///
    /// # Panics
    ///
    /// If there are already 32 offers.
    #[must_use]
    pub fn offer(
        mut self,
        name: &'static str,
        task: impl Fn() -> N::Task + 'static,
        fits: impl Fn(&N) -> bool + 'static,
    ) -> Self {
        assert!(self.offers.len() < OFFERS_MAX, "an Explorer supports at most {OFFERS_MAX} offers");
        self.offers.push(Offer { name, task: Box::new(task), fits: Box::new(fits) });
        self
    }

    /// Bounds the search by firing a node's deadline only if `may_pass` returns true. By default any deadline
    /// can fire.
    #[must_use]
    pub fn deadlines(mut self, may_pass: impl Fn(&N, &H) -> bool + 'static) -> Self {
        self.may_pass = Box::new(may_pass);
        self
    }

    /// Enables symmetry reduction: only paths whose first step is on the first node are explored.
    ///
    /// This divides the state count by up to the number of nodes. It is sound only if nodes start identical
    /// except for their IDs, and no node, offer, bound, property or history variable favours or orders IDs.
    #[doc(alias = "symmetry reduction")]
    #[must_use]
    pub fn alike(mut self) -> Self {
        self.alike = true;
        self
    }

    /// Marks tasks that run before the node's next event, unless it crashes first, such as blocking disk
    /// writes.
    ///
    /// Use this to prune interleavings when delaying a task only delays the messages it sends. Urgent tasks
    /// run depth-first, and a crash discards those that remain.
    #[must_use]
    pub fn urgent(mut self, is_urgent: impl Fn(&N::Task) -> bool + 'static) -> Self {
        self.is_urgent = Box::new(is_urgent);
        self
    }

    /// Sets the maximum number of crashes per path, across all nodes. Default: 0.
    ///
    /// A crashed node restarts immediately. Paths that deliver nothing to it cover downtime.
    #[must_use]
    pub fn crashes(mut self, most: u32) -> Self {
        self.crashes = most;
        self
    }

    /// Sets the maximum number of redeliveries per message. Default: 0. More than 29 means
    /// [`any_duplicates`](Explorer::any_duplicates).
    #[must_use]
    pub fn duplicates(mut self, most: u32) -> Self {
        self.duplicates = most.min(state::ANY - 1);
        self
    }

    /// Allows unlimited redelivery. This can need fewer states than a bound, because deliveries are not
    /// counted.
    #[must_use]
    pub fn any_duplicates(mut self) -> Self {
        self.duplicates = state::ANY - 1;
        self
    }

    /// Prunes obsolete messages, merging states that differ only in them.
    ///
    /// `lasts` must return true only if a message that has no effect on the node now can never have one
    /// later. "No effect" means that the node is unchanged and everything it sends is already in flight; the
    /// explorer tests that itself.
    #[must_use]
    pub fn spent(mut self, lasts: impl Fn(&N, &N::Message) -> bool + 'static) -> Self {
        self.lasts = Some(Box::new(lasts));
        self
    }

    /// Stops the search, as incomplete, at this many states. Default: 100 million.
    ///
    /// A state takes about 20 bytes, and on the order of 100 while it is queued.
    #[must_use]
    pub fn states_max(mut self, most: u64) -> Self {
        self.states_max = most.min(u64::from(u32::MAX) - 1);
        self
    }

    /// Sets a progress callback, called after each search depth.
    #[must_use]
    pub fn watch(mut self, watch: impl FnMut(&Level) + 'static) -> Self {
        self.watch = Some(Box::new(watch));
        self
    }

    /// Runs the search. Check [`Explored::complete`] before treating success as exhaustive.
    ///
    /// # Errors
    ///
    /// Returns the first violation found, with a shortest path to it.
    pub fn run(mut self) -> Result<Explored, Box<CounterExample>> {
        let watch = self.watch.take();
        let history = self.history.clone();
        let mut catalogue = Catalogue::new(&self, history);
        search::run(&mut catalogue, watch)
    }
}

const STATES_MAX: u64 = 100_000_000;
const OFFERS_MAX: usize = 32;
