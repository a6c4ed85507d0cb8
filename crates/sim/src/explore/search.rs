//! Breadth-first search over global states.

use std::collections::BTreeSet;
use std::hash::Hash;

use super::WatchFn;
use super::catalogue::{CASCADE_MAX, Catalogue, Cause, PendingItem, endless};
use super::report::{CounterExample, Explored, Level};
use super::seen::Seen;
use super::state::{Item, State};
use crate::node::Node;
use crate::violation::Violation;

/// Each state's parent and step index, for reconstructing a path.
#[derive(Default)]
struct Origins {
    parents: Vec<u32>,
    ordinals: Vec<u16>,
}

/// One breadth-first level of states, each prefixed with its length.
#[derive(Default)]
struct Frontier {
    words: Vec<u32>,
    count: u64,
}

/// An enabled transition.
#[derive(Clone, Copy)]
struct Choice {
    slot: usize,
    cause: Cause,
    item: Option<Item>,
    /// The node crashes after this many of the resulting urgent tasks.
    crash_after: Option<usize>,
}

struct Search<'c, 'e, N: Node, H> {
    catalogue: &'c mut Catalogue<'e, N, H>,
    seen: Seen,
    origins: Origins,
    next: Frontier,
    explored: Explored,
}

/// The depth to which replies are followed to prove that a message is a no-op.
const ANSWERS_MAX: u32 = 2;

pub(super) fn run<N, H>(
    catalogue: &mut Catalogue<'_, N, H>,
    mut watch: Option<Box<WatchFn>>,
) -> Result<Explored, Box<CounterExample>>
where
    N: Node<Task: Clone> + Clone,
    H: Clone + Eq + Hash,
{
    let explored = Explored { complete: true, ..Explored::default() };
    let mut search = Search {
        catalogue,
        seen: Seen::new(),
        origins: Origins::default(),
        next: Frontier::default(),
        explored,
    };
    let root = search.root().map_err(|violation| search.story(Vec::new(), violation))?;
    search.admit(&root, u32::MAX, 0).map_err(|violation| search.story(Vec::new(), violation))?;
    let mut first = 0;
    loop {
        let level = std::mem::take(&mut search.next);
        if let Some(watch) = &mut watch {
            let depth = search.explored.depth;
            let states = search.seen.len() as u64;
            watch(&Level { depth, width: level.count, states, steps: search.explored.steps });
        }
        search.expand_level(&level, first)?;
        first += level.count as u32;
        if search.next.count == 0 || search.seen.len() as u64 >= search.catalogue.explorer.states_max {
            break;
        }
        search.explored.depth += 1;
    }
    let mut explored = search.explored;
    explored.states = search.seen.len() as u64;
    explored.node_states = search.catalogue.nodes.len();
    explored.parcels = search.catalogue.parcels.len();
    Ok(explored)
}

impl<N, H> Search<'_, '_, N, H>
where
    N: Node<Task: Clone> + Clone,
    H: Clone + Eq + Hash,
{
    /// The initial state, in which all nodes have just started.
    fn root(&mut self) -> Result<State, Violation> {
        let mut nodes = Vec::new();
        let mut effects = Vec::new();
        for slot in 0..self.catalogue.explorer.ids.len() {
            let effect = self.catalogue.begin(slot)?;
            nodes.push(self.catalogue.effect_at(effect).node);
            effects.push(effect);
        }
        let mut state = State::new(&nodes, 0);
        for effect in effects {
            self.take_effect(&mut state, effect, None, CASCADE_MAX)?;
        }
        Ok(state)
    }

    fn expand_level(&mut self, level: &Frontier, first: u32) -> Result<(), Box<CounterExample>> {
        let nodes = self.catalogue.explorer.ids.len();
        let mut state = State::default();
        let mut next = State::default();
        let mut steps = Vec::new();
        let mut at = 0;
        let mut number = first;
        while let Some(length) = level.words.get(at) {
            let end = at + 1 + *length as usize;
            state.read(&level.words[at + 1..end], nodes);
            self.steps(&state, number == 0, &mut steps);
            for (ordinal, choice) in steps.iter().enumerate() {
                next.clone_from(&state);
                let taken = self.take(&mut next, *choice);
                let changed = match taken {
                    Ok(true) => self.admit(&next, number, ordinal as u16),
                    Ok(false) => Ok(()),
                    Err(violation) => Err(violation),
                };
                if let Err(violation) = changed {
                    let mut path = self.path(number);
                    path.push(ordinal as u16);
                    return Err(self.story(path, violation));
                }
            }
            if self.seen.len() as u64 >= self.catalogue.explorer.states_max {
                self.explored.complete = false;
                return Ok(());
            }
            (at, number) = (end, number + 1);
        }
        Ok(())
    }

    /// The enabled transitions of a state, in a deterministic order.
    fn steps(&mut self, state: &State, is_first: bool, steps: &mut Vec<Choice>) {
        steps.clear();
        let explorer = self.catalogue.explorer;
        let history = state.history();
        let may_crash = state.crashes() < explorer.crashes;
        let choice = |slot, cause, item| Choice { slot, cause, item, crash_after: None };
        for (slot, node) in state.nodes().iter().enumerate() {
            if self.catalogue.may_pass(*node, history) {
                steps.push(choice(slot, Cause::Deadline, None));
            }
            let fits = self.catalogue.nodes[*node as usize].fits;
            let offers = (0..explorer.offers.len()).filter(|o| fits >> o & 1 == 1 && !state.is_taken(*o));
            steps.extend(offers.map(|offer| choice(slot, Cause::Offer(offer), None)));
        }
        let catalogue = &self.catalogue;
        let arrive =
            |item: Item| choice(catalogue.receiver(item.what()), Cause::PendingItem(item.what()), Some(item));
        steps.extend(state.items().map(arrive));
        if may_crash {
            // Add crashes during each of these steps, and between them.
            for place in 0..steps.len() {
                let choice = steps[place];
                let effect = self.catalogue.effect(state.nodes()[choice.slot], choice.cause);
                let urgent = self.catalogue.effect_at(effect).urgent.len();
                steps.extend((0..urgent).map(|done| Choice { crash_after: Some(done), ..choice }));
            }
            steps.extend((0..state.nodes().len()).map(|slot| choice(slot, Cause::Crash, None)));
        }
        if is_first && explorer.alike {
            // By symmetry, a path that starts at another node differs only in the node IDs.
            steps.retain(|choice| choice.slot == 0);
        }
    }

    /// Takes a step. Returns false if it changes nothing except consuming its pending item.
    fn take(&mut self, state: &mut State, choice: Choice) -> Result<bool, Violation> {
        let Choice { slot, cause, item, crash_after } = choice;
        let before = state.nodes()[slot];
        let history = state.history();
        let effect = self.catalogue.effect(before, cause);
        if let Some(item) = item {
            let done = self.catalogue.effect_at(effect);
            let sends = !done.parcels.is_empty() || !done.urgent.is_empty();
            // Delivering a no-op is not a step: every state reachable without the message is reachable with
            // it.
            if done.node == before && !sends && !done.crashed && done.violation.is_none() {
                let is_task = self.catalogue.is_task_of(item.what(), slot);
                if !is_task && self.catalogue.remember(history, effect)? == history {
                    return Ok(false);
                }
            }
            state.use_up(item);
        }
        match cause {
            Cause::Crash => self.lose_tasks(state, slot),
            Cause::Offer(offer) => state.take_offer(offer),
            _ => {}
        }
        if cause == Cause::Crash || crash_after.is_some() {
            state.count_crash();
        }
        self.take_effect(state, effect, crash_after, CASCADE_MAX)?;
        self.forget_spent(state);
        Ok(true)
    }

    fn lose_tasks(&self, state: &mut State, slot: usize) {
        state.retain(|parcel| !self.catalogue.is_task_of(parcel, slot));
    }

    /// Applies an effect and then its urgent tasks: all of them, or those before a crash.
    fn take_effect(
        &mut self,
        state: &mut State,
        effect: u32,
        crash_after: Option<usize>,
        cascade: u32,
    ) -> Result<(), Violation> {
        let copies = 1 + self.catalogue.explorer.duplicates;
        let history = self.catalogue.remember(state.history(), effect)?;
        let done = self.catalogue.effect_at(effect);
        if let Some(violation) = &done.violation {
            return Err(violation.clone());
        }
        let node = done.node;
        let crashed = done.crashed;
        let slot = self.catalogue.nodes[node as usize].slot;
        state.set_node(slot, node);
        state.set_history(history);
        for parcel in &done.parcels {
            let left = if self.catalogue.is_task_of(*parcel, slot) { 1 } else { copies };
            self.explored.complete &= state.put(Item::new(*parcel, left));
        }
        if crashed || crash_after == Some(0) {
            self.lose_tasks(state, slot);
            let again = self.catalogue.effect(node, Cause::Crash);
            let cascade = self.sink(cascade, slot)?;
            return self.take_effect(state, again, None, cascade);
        }
        let urgent = done.urgent.clone();
        let life = self.catalogue.nodes[node as usize].life;
        for (nth, parcel) in urgent.into_iter().enumerate() {
            let effect = self.catalogue.effect(state.nodes()[slot], Cause::PendingItem(parcel));
            let crashes_here = (crash_after == Some(nth + 1)).then_some(0);
            let cascade = self.sink(cascade, slot)?;
            self.take_effect(state, effect, crashes_here, cascade)?;
            // The remaining tasks belonged to the incarnation that crashed.
            if self.catalogue.nodes[state.nodes()[slot] as usize].life != life {
                break;
            }
        }
        Ok(())
    }

    /// Counts one more level in a chain of urgent tasks and crashes.
    fn sink(&self, cascade: u32, slot: usize) -> Result<u32, Violation> {
        cascade.checked_sub(1).ok_or_else(|| endless(self.catalogue.explorer.ids[slot]))
    }

    /// Prunes messages that can no longer have an effect.
    fn forget_spent(&mut self, state: &mut State) {
        if self.catalogue.explorer.lasts.is_none() {
            return;
        }
        // One at a time, because two messages that trigger each other must not both be pruned.
        while let Some(spent) = self.spent_in(state) {
            state.retain(|parcel| parcel != spent);
        }
    }

    fn spent_in(&mut self, state: &State) -> Option<u32> {
        state.items().map(Item::what).find(|parcel| self.is_spent(state, *parcel, ANSWERS_MAX))
    }

    /// Whether a message is permanently a no-op: `lasts` holds, and all it would send is obsolete or already
    /// in flight with unlimited deliveries.
    fn is_spent(&mut self, state: &State, parcel: u32, answers: u32) -> bool {
        let node = state.nodes()[self.catalogue.receiver(parcel)];
        let Some(effect) = self.catalogue.lasting(node, parcel) else { return false };
        let sent = self.catalogue.effect_at(effect).parcels.len();
        (0..sent).all(|nth| {
            let answer = self.catalogue.effect_at(effect).parcels[nth];
            state.holds_any(answer) || (answers > 0 && self.is_spent(state, answer, answers - 1))
        })
    }

    /// Adds a state to the next level, unless it was seen.
    fn admit(&mut self, state: &State, parent: u32, ordinal: u16) -> Result<(), Violation> {
        self.explored.steps += 1;
        if !self.seen.insert(state.hash()) {
            return Ok(());
        }
        let explorer = self.catalogue.explorer;
        if !explorer.properties.is_empty() || !explorer.goals.is_empty() {
            let global = self.catalogue.global(state.nodes(), state.history());
            for (name, holds) in &explorer.properties {
                holds(&global).map_err(|detail| Violation::new(*name, detail))?;
            }
            for (name, reached) in &explorer.goals {
                *self.explored.reached.entry(name).or_default() += u64::from(reached(&global));
            }
        }
        self.origins.parents.push(parent);
        self.origins.ordinals.push(ordinal);
        self.next.words.push(state.words().len() as u32);
        self.next.words.extend_from_slice(state.words());
        self.next.count += 1;
        Ok(())
    }

    /// The steps that lead to a state, from the start.
    fn path(&self, mut state: u32) -> Vec<u16> {
        let mut path = Vec::new();
        while state != 0 {
            path.push(self.origins.ordinals[state as usize]);
            state = self.origins.parents[state as usize];
        }
        path.reverse();
        path
    }

    /// Describes a path and replays it for confirmation.
    fn story(&mut self, path: Vec<u16>, violation: Violation) -> Box<CounterExample> {
        let mut lines = Vec::new();
        let mut causes = Vec::new();
        let mut steps = Vec::new();
        if let Ok(mut state) = self.root() {
            for (depth, ordinal) in path.into_iter().enumerate() {
                self.steps(&state, depth == 0, &mut steps);
                let Some(choice) = steps.get(ordinal as usize).copied() else { break };
                let mut line = self.catalogue.line(choice.slot, choice.cause);
                if let Some(done) = choice.crash_after {
                    line += &format!(", and crashes after {done} of the urgent tasks");
                }
                lines.push(line);
                causes.push((choice.slot, choice.cause, choice.crash_after));
                if self.take(&mut state, choice).is_err() {
                    break;
                }
            }
        }
        let confirmed = lines.is_empty() || self.walk(&causes, &violation);
        let states = self.seen.len() as u64;
        Box::new(CounterExample { violation, steps: lines, states, confirmed })
    }

    /// Whether replaying the steps without the cache reproduces the violation. Each delivered message must
    /// have been sent on the path.
    fn walk(&self, causes: &[(usize, Cause, Option<usize>)], violation: &Violation) -> bool {
        let Ok(mut walk) = self.catalogue.walk() else { return false };
        let mut sent: BTreeSet<String> = walk.sent.drain(..).collect();
        for (slot, cause, crash_after) in causes {
            if let Cause::PendingItem(parcel) = cause {
                if matches!(self.catalogue.parcels[*parcel as usize], PendingItem::Message { .. })
                    && !sent.contains(&self.catalogue.text(*parcel))
                {
                    return false;
                }
            }
            match self.catalogue.walk_on(&mut walk, *slot, *cause, *crash_after) {
                Err(found) => return found == *violation,
                Ok(()) => sent.extend(walk.sent.drain(..)),
            }
        }
        false
    }
}
