use std::collections::HashMap;
use std::fmt;
use std::hash::{BuildHasherDefault, Hash};

use quorate_core::{Fingerprint, NodeId, Rng, Time};

use super::{Explorer, GlobalState};
use crate::clock::WallClock;
use crate::node::{Action, Event, NO_FINGERPRINT, Node, Start};
use crate::violation::Violation;
use crate::world::Allowance;

type Map<K, V> = HashMap<K, V, BuildHasherDefault<Fingerprint>>;

/// Interns each node state, message, task and history, and caches the transitions between them. Global states
/// consist of indices into these tables.
pub(super) struct Catalogue<'e, N: Node, H> {
    pub(super) explorer: &'e Explorer<N, H>,
    pub(super) nodes: Vec<Local<N>>,
    node_places: Map<(usize, u64, u64), u32>,
    pub(super) parcels: Vec<PendingItem<N>>,
    parcel_places: Map<String, u32>,
    histories: Vec<H>,
    history_places: Map<H, u32>,
    effects: Vec<Effect>,
    effect_places: Map<(u32, u64), u32>,
    // The next history, keyed by history and effect.
    remembered: Map<(u32, u32), u32>,
    // The results of `lasting`, keyed by node state and message.
    lasting: Map<(u32, u32), Option<u32>>,
}

/// A state of one node.
pub(super) struct Local<N> {
    pub(super) node: N,
    pub(super) slot: usize,
    pub(super) life: u64,
    /// The latest time that the node has seen. It is not part of the state's identity.
    pub(super) now: Time,
    may_pass: bool,
    /// A bitset of the offers that apply to this state.
    pub(super) fits: u32,
}

/// The result of a step: the node, its latest time, its incarnation and its actions.
type Acted<N> = (N, Time, u64, Vec<Action<N>>);

/// A pending message or task.
pub(super) enum PendingItem<N: Node> {
    Message { from: usize, to: usize, message: N::Message },
    Task { slot: usize, urgent: bool, task: N::Task },
}

/// An input to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cause {
    PendingItem(u32),
    Deadline,
    Crash,
    Offer(usize),
}

/// The result of an input.
#[derive(Clone)]
pub(super) struct Effect {
    pub(super) node: u32,
    /// The messages and tasks emitted.
    pub(super) parcels: Vec<u32>,
    /// The emitted tasks that run immediately.
    pub(super) urgent: Vec<u32>,
    /// Whether the node crashed itself.
    pub(super) crashed: bool,
    pub(super) violation: Option<Violation>,
}

impl Cause {
    fn code(self) -> u64 {
        match self {
            Self::Deadline => 1,
            Self::Crash => 2,
            Self::Offer(offer) => 3 + offer as u64,
            Self::PendingItem(parcel) => 1 << 32 | u64::from(parcel),
        }
    }
}

impl<'e, N, H> Catalogue<'e, N, H>
where
    N: Node<Task: Clone> + Clone,
    H: Clone + Eq + Hash,
{
    pub(super) fn new(explorer: &'e Explorer<N, H>, history: H) -> Self {
        let mut catalogue = Self {
            explorer,
            nodes: Vec::new(),
            node_places: Map::default(),
            parcels: Vec::new(),
            parcel_places: Map::default(),
            histories: Vec::new(),
            history_places: Map::default(),
            effects: Vec::new(),
            effect_places: Map::default(),
            remembered: Map::default(),
            lasting: Map::default(),
        };
        catalogue.history(history);
        catalogue
    }

    /// Starts the node in a slot, and returns the index of the effect.
    pub(super) fn begin(&mut self, slot: usize) -> Result<u32, Violation> {
        let (node, actions) = self.start(slot, 0, Time::ZERO, None)?;
        let effect = self.settle(slot, 0, Time::ZERO, node, actions);
        self.effects.push(effect);
        Ok(self.effects.len() as u32 - 1)
    }

    /// Returns the index of the effect that `cause` has on a node state.
    pub(super) fn effect(&mut self, node: u32, cause: Cause) -> u32 {
        let key = (node, cause.code());
        if let Some(place) = self.effect_places.get(&key) {
            return *place;
        }
        let effect = self.compute(node, cause);
        self.effects.push(effect);
        let place = self.effects.len() as u32 - 1;
        self.effect_places.insert(key, place);
        place
    }

    pub(super) fn effect_at(&self, place: u32) -> &Effect {
        &self.effects[place as usize]
    }

    /// The history after an effect.
    pub(super) fn remember(&mut self, history: u32, effect: u32) -> Result<u32, Violation> {
        let explorer = self.explorer;
        let Some(remember) = &explorer.remember else { return Ok(history) };
        if let Some(place) = self.remembered.get(&(history, effect)) {
            return Ok(*place);
        }
        let local = &self.nodes[self.effects[effect as usize].node as usize];
        let mut next = self.histories[history as usize].clone();
        remember(&mut next, explorer.ids[local.slot], &local.node)?;
        let place = self.history(next);
        self.remembered.insert((history, effect), place);
        Ok(place)
    }

    /// The effect of a pending item that will always be a no-op if it is one now. `None` if it may matter
    /// later.
    pub(super) fn lasting(&mut self, node: u32, parcel: u32) -> Option<u32> {
        if let Some(known) = self.lasting.get(&(node, parcel)) {
            return *known;
        }
        let lasts = match (&self.explorer.lasts, &self.parcels[parcel as usize]) {
            (Some(lasts), PendingItem::Message { message, .. }) => {
                lasts(&self.nodes[node as usize].node, message)
            }
            _ => false,
        };
        let effect = lasts.then(|| self.effect(node, Cause::PendingItem(parcel)));
        // If the item changes the node, it can only become obsolete in a later state.
        let effect = effect.filter(|effect| {
            let done = self.effect_at(*effect);
            done.node == node && done.urgent.is_empty() && !done.crashed && done.violation.is_none()
        });
        self.lasting.insert((node, parcel), effect);
        effect
    }

    /// Whether the node's timer may fire now.
    pub(super) fn may_pass(&self, node: u32, history: u32) -> bool {
        let local = &self.nodes[node as usize];
        local.may_pass && (self.explorer.may_pass)(&local.node, &self.histories[history as usize])
    }

    pub(super) fn global(&self, nodes: &[u32], history: u32) -> GlobalState<'_, N, H> {
        let global = nodes.iter().map(|place| {
            let local = &self.nodes[*place as usize];
            (self.explorer.ids[local.slot], &local.node)
        });
        GlobalState { nodes: global.collect(), history: &self.histories[history as usize] }
    }

    /// The text that identifies a message or task.
    pub(super) fn text(&self, parcel: u32) -> String {
        match &self.parcels[parcel as usize] {
            PendingItem::Message { from, to, message } => message_text(*from, *to, message),
            PendingItem::Task { slot, task, .. } => format!("{slot} task {task:?}"),
        }
    }

    /// The recipient of a pending item.
    pub(super) fn receiver(&self, parcel: u32) -> usize {
        match &self.parcels[parcel as usize] {
            PendingItem::Message { to, .. } => *to,
            PendingItem::Task { slot, .. } => *slot,
        }
    }

    pub(super) fn is_task_of(&self, parcel: u32, node: usize) -> bool {
        matches!(&self.parcels[parcel as usize], PendingItem::Task { slot, .. } if *slot == node)
    }

    /// Describes a step in one line.
    pub(super) fn line(&self, slot: usize, cause: Cause) -> String {
        let id = |slot: usize| self.explorer.ids[slot];
        match cause {
            Cause::Deadline => format!("n{} deadline", id(slot)),
            Cause::Crash => format!("n{} crashes and starts again", id(slot)),
            Cause::Offer(offer) => format!("n{} {}", id(slot), self.explorer.offers[offer].name),
            Cause::PendingItem(parcel) => match &self.parcels[parcel as usize] {
                PendingItem::Message { from, to, message } => {
                    format!("n{} -> n{} {}", id(*from), id(*to), N::describe(message))
                }
                PendingItem::Task { task, .. } => format!("n{} {task:?}", id(slot)),
            },
        }
    }

    fn compute(&mut self, place: u32, cause: Cause) -> Effect {
        let local = &self.nodes[place as usize];
        let slot = local.slot;
        let life = local.life;
        let now = local.now;
        match self.act(place, cause) {
            Ok((node, now, life, actions)) => self.settle(slot, life, now, node, actions),
            Err(violation) => {
                let node = self.nodes[place as usize].node.clone();
                let mut effect = self.settle(slot, life, now, node, Vec::new());
                effect.violation = Some(violation);
                effect
            }
        }
    }

    /// Applies an input to a copy of the node.
    fn act(&self, place: u32, cause: Cause) -> Result<Acted<N>, Violation> {
        let local = &self.nodes[place as usize];
        let mut node = local.node.clone();
        let mut now = local.now;
        let mut life = local.life;
        let actions = self.apply(local.slot, &mut node, &mut now, &mut life, cause)?;
        Ok((node, now, life, actions))
    }

    /// Applies one step to a node and returns its actions.
    pub(super) fn apply(
        &self,
        slot: usize,
        node: &mut N,
        now: &mut Time,
        life: &mut u64,
        cause: Cause,
    ) -> Result<Vec<Action<N>>, Violation> {
        let event = match cause {
            Cause::Crash => {
                *life += 1;
                let (again, actions) = self.start(slot, *life, *now, Some(node.clone()))?;
                *node = again;
                return Ok(actions);
            }
            Cause::Deadline => {
                *now = (*now).max(node.deadline().unwrap_or(*now));
                Event::Deadline
            }
            Cause::Offer(offer) => Event::Task((self.explorer.offers[offer].task)()),
            Cause::PendingItem(parcel) => match &self.parcels[parcel as usize] {
                PendingItem::Message { from, message, .. } => {
                    Event::Message { from: self.explorer.ids[*from], message: message.clone() }
                }
                PendingItem::Task { task, .. } => Event::Task(task.clone()),
            },
        };
        node.handle(*now, event);
        drain(node)
    }

    pub(super) fn start(
        &self,
        slot: usize,
        life: u64,
        now: Time,
        previous: Option<N>,
    ) -> Result<(N, Vec<Action<N>>), Violation> {
        let rng = Rng::from_seed(slot as u64 * 1_000 + life);
        let node = self.explorer.ids[slot];
        let wall = WallClock::default();
        let allowance = Allowance::default();
        let start = Start { node, life, now, previous, rng, wall, allowance };
        let mut node = (self.explorer.start)(start)?;
        let actions = drain(&mut node)?;
        Ok((node, actions))
    }

    fn settle(&mut self, slot: usize, life: u64, now: Time, node: N, actions: Vec<Action<N>>) -> Effect {
        let mut parcels = Vec::new();
        let mut crashed = false;
        let mut violation = None;
        for action in actions {
            match action {
                Action::Send { to, message } => {
                    let Some(to) = self.explorer.ids.iter().position(|id| *id == to) else { continue };
                    parcels.push(self.message(slot, to, message));
                }
                Action::After { task, .. } => parcels.push(self.task(slot, task)),
                // Actions after either of these are not executed.
                Action::Crash { .. } => {
                    crashed = true;
                    break;
                }
                Action::Fail(failure) => {
                    violation = Some(failure);
                    break;
                }
            }
        }
        if node.fingerprint() == NO_FINGERPRINT {
            let detail = format!(
                "n{} must implement Node::fingerprint so that states can be compared",
                self.explorer.ids[slot]
            );
            violation.get_or_insert(Violation::new("nodes have fingerprints", detail));
        }
        let node = self.local(slot, life, now, node);
        let is_urgent =
            |parcel: &u32| matches!(self.parcels[*parcel as usize], PendingItem::Task { urgent: true, .. });
        let (urgent, parcels) = parcels.into_iter().partition(is_urgent);
        Effect { node, parcels, urgent, crashed, violation }
    }

    fn local(&mut self, slot: usize, life: u64, now: Time, node: N) -> u32 {
        let key = (slot, life, node.fingerprint());
        if let Some(place) = self.node_places.get(&key) {
            return *place;
        }
        let may_pass = node.deadline().is_some();
        let offers = self.explorer.offers.iter().enumerate();
        let fits = offers.map(|(bit, offer)| u32::from((offer.fits)(&node)) << bit).sum();
        self.nodes.push(Local { node, slot, life, now, may_pass, fits });
        let place = self.nodes.len() as u32 - 1;
        self.node_places.insert(key, place);
        place
    }

    fn message(&mut self, from: usize, to: usize, message: N::Message) -> u32 {
        self.parcel(message_text(from, to, &message), || PendingItem::Message { from, to, message })
    }

    fn task(&mut self, slot: usize, task: N::Task) -> u32 {
        let urgent = (self.explorer.is_urgent)(&task);
        self.parcel(format!("{slot} task {task:?}"), || PendingItem::Task { slot, urgent, task })
    }

    fn parcel(&mut self, text: String, make: impl FnOnce() -> PendingItem<N>) -> u32 {
        if let Some(place) = self.parcel_places.get(&text) {
            return *place;
        }
        self.parcels.push(make());
        let place = self.parcels.len() as u32 - 1;
        self.parcel_places.insert(text, place);
        place
    }

    fn history(&mut self, history: H) -> u32 {
        if let Some(place) = self.history_places.get(&history) {
            return *place;
        }
        self.histories.push(history.clone());
        let place = self.histories.len() as u32 - 1;
        self.history_places.insert(history, place);
        place
    }
}

/// The text that identifies a message.
pub(super) fn message_text(from: usize, to: usize, message: &impl fmt::Debug) -> String {
    format!("{from} {to} {message:?}")
}

/// Collects all of a node's actions.
pub(super) fn drain<N: Node>(node: &mut N) -> Result<Vec<Action<N>>, Violation> {
    let mut actions = Vec::new();
    while let Some(action) = node.poll() {
        actions.push(action);
        if actions.len() > POLLS_MAX {
            return Err(Violation::new(
                "polling ends",
                format!(
                    "Node::poll returned over {POLLS_MAX} actions for one event; it must return None when idle"
                ),
            ));
        }
    }
    Ok(actions)
}

/// The violation for a step that causes crashes or urgent tasks endlessly.
pub(super) fn endless(node: NodeId) -> Violation {
    let detail =
        format!("n{node} chained {CASCADE_MAX} crashes or urgent tasks in one step; look for a loop");
    Violation::new("a step ends", detail)
}

const POLLS_MAX: usize = 1_000_000;
/// A longer chain of urgent tasks and crashes counts as an endless step.
pub(super) const CASCADE_MAX: u32 = 100;
