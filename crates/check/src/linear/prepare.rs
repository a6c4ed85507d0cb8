use super::super::history::{Operation, Reply};
use super::super::model::{Effect, Model};
use super::intern::QuickMap;
use super::turns::Turns;

/// An operation as the search is to see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Item {
    /// Which operation of the history.
    pub(crate) id: usize,
    /// Whether its answer is to be forgotten, as if it were unknown.
    pub(crate) relaxed: bool,
}

impl Item {
    pub(crate) const fn whole(id: usize) -> Self {
        Self { id, relaxed: false }
    }

    /// What had begun by `end`, as it was known then.
    pub(super) fn until<I, O>(history: &[Operation<I, O>], ids: &[usize], end: u64) -> Vec<Self> {
        let begun = ids.iter().filter(|id| history[**id].invoked <= end);
        begun.map(|id| Self { id: *id, relaxed: history[*id].returned().is_none_or(|at| at > end) }).collect()
    }
}

/// The operations of one object, laid out for the search.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    /// In the order of their invocation.
    pub(super) operations: Vec<Prep>,
    /// Invocations and returns in order: the operation's number, doubled, plus one for a return.
    pub(super) events: Vec<u32>,
    /// Operations that are alike belong to one class.
    pub(super) classes: Vec<Class>,
    /// How many words hold one bit for each slot.
    pub(super) words: usize,
    /// The number of leading slots used by operations that return. Each other slot belongs permanently to one
    /// operation, which may never take effect.
    pub(super) returning: usize,
    /// Observers that return, in the order of their returns.
    pub(super) observers: Vec<u32>,
    /// For each event the first of `observers` that returns at it or after it.
    pub(super) next_observer: Vec<u32>,
    /// Operations of any effect, in the order of their invocation.
    pub(super) any: Vec<u32>,
    /// For each event the first of `any` that is invoked at it or after it.
    pub(super) next_any: Vec<u32>,
    /// Whether operations are about that only grow the object, so that looking ahead pays.
    pub(super) grows: bool,
    /// Whether it grows, and all that changes it [is blind](Model::is_blind).
    pub(super) is_blind: bool,
    /// In which order items must be put, where the object is a queue.
    pub(super) turns: Option<Turns>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Prep {
    pub(super) id: usize,
    pub(super) class: u32,
    /// Operations that are open at one time have different slots.
    pub(super) slot: u32,
    pub(super) invoked: u32,
    /// The event of its return; [`NEVER`] if unknown.
    pub(super) returned: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Class {
    /// An operation of this class.
    pub(super) id: usize,
    /// Whether its answer is unknown.
    pub(super) unknown: bool,
    pub(super) effect: Effect,
    /// If its answer is unknown, its operations have adjacent slots in invocation order, which end before this one.
    pub(super) slots_end: u32,
}

impl Prepared {
    pub(super) fn new<M: Model>(
        model: &M,
        history: &[Operation<M::Input, M::Output>],
        items: &[Item],
    ) -> Self {
        let (mut operations, mut classes) = classify(model, history, items);
        let events = order(history, &mut operations);
        let (returning, slots) = assign_slots(&mut operations, &mut classes, &events);
        let grows = classes.iter().any(|class| class.effect == Effect::Grow);
        let is_blind =
            |class: &Class| class.effect == Effect::Observe || model.is_blind(&history[class.id].call);
        let ahead = if grows { events.len() } else { 0 };
        let mut this = Self {
            words: slots.div_ceil(64).max(1),
            returning,
            grows,
            is_blind: grows && classes.iter().all(is_blind),
            operations,
            events,
            classes,
            observers: Vec::with_capacity(ahead / 2),
            next_observer: Vec::with_capacity(ahead),
            any: Vec::new(),
            next_any: Vec::with_capacity(ahead),
            turns: None,
        };
        this.turns = Turns::new(model, history, &this);
        if this.grows {
            this.look_ahead();
        }
        this
    }

    /// Whether some operations need never happen.
    pub(super) fn has_optional(&self) -> bool {
        self.operations.iter().any(|operation| operation.returned == NEVER)
    }

    pub(super) fn effect(&self, operation: u32) -> Effect {
        self.classes[self.operations[operation as usize].class as usize].effect
    }

    fn look_ahead(&mut self) {
        for event in &self.events {
            self.next_observer.push(self.observers.len() as u32);
            self.next_any.push(self.any.len() as u32);
            let operation = event / 2;
            match (self.effect(operation), event % 2) {
                (Effect::Any, 0) => self.any.push(operation),
                (Effect::Observe, 1) => self.observers.push(operation),
                _ => {}
            }
        }
    }
}

type Likeness<'a, I, O> = (&'a I, Option<&'a O>);

fn classify<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    items: &[Item],
) -> (Vec<Prep>, Vec<Class>) {
    let mut numbers: QuickMap<Likeness<'_, M::Input, M::Output>, u32> =
        QuickMap::with_capacity_and_hasher(items.len().min(CLASSES_FIRST), Default::default());
    let mut classes: Vec<Class> = Vec::with_capacity(numbers.capacity());
    let mut operations = Vec::with_capacity(items.len());
    for item in items {
        let operation = &history[item.id];
        let output = operation.output().filter(|_| !item.relaxed);
        let class = *numbers.entry((&operation.call, output)).or_insert_with(|| {
            let effect = model.effect(&operation.call, output);
            classes.push(Class { id: item.id, unknown: output.is_none(), effect, slots_end: 0 });
            classes.len() as u32 - 1
        });
        let known = &classes[class as usize];
        // A read with an unknown result constrains nothing.
        if known.unknown && known.effect == Effect::Observe {
            continue;
        }
        let returned = if known.unknown { NEVER } else { 0 };
        operations.push(Prep { id: item.id, class, slot: 0, invoked: 0, returned });
    }
    (operations, classes)
}

/// Numbers the operations by their invocation and lines up all events.
fn order<I, O>(history: &[Operation<I, O>], operations: &mut [Prep]) -> Vec<u32> {
    let mut moments: Vec<(u64, u32)> = Vec::with_capacity(operations.len() * 2);
    operations.sort_by_key(|operation| (history[operation.id].invoked, operation.id));
    for (number, operation) in operations.iter().enumerate() {
        let whole = &history[operation.id];
        let number = number as u32 * 2;
        moments.push((whole.invoked, number));
        if let (Reply::Returned { at, .. }, true) = (&whole.reply, operation.returned != NEVER) {
            moments.push(((*at).max(whole.invoked), number + 1));
        }
    }
    // What ends at the moment at which another begins overlaps it: invocations come first.
    moments.sort_unstable_by_key(|(moment, event)| (*moment, event % 2, *event));
    for (place, (_, event)) in moments.iter().enumerate() {
        let operation = &mut operations[(event / 2) as usize];
        if event % 2 == 0 {
            operation.invoked = place as u32;
        } else {
            operation.returned = place as u32;
        }
    }
    moments.into_iter().map(|(_, event)| event).collect()
}

/// Slots for the operations that return, then one for each other; how many there are of the former, and of all.
fn assign_slots(operations: &mut [Prep], classes: &mut [Class], events: &[u32]) -> (usize, usize) {
    let mut free = Vec::new();
    let mut returning = 0;
    for event in events {
        let operation = &mut operations[(event / 2) as usize];
        if operation.returned == NEVER {
            continue;
        }
        if event % 2 == 1 {
            free.push(operation.slot);
        } else if let Some(slot) = free.pop() {
            operation.slot = slot;
        } else {
            operation.slot = returning;
            returning += 1;
        }
    }
    let mut slots = returning;
    let mut unknown: Vec<&mut Prep> =
        operations.iter_mut().filter(|operation| operation.returned == NEVER).collect();
    unknown.sort_by_key(|operation| operation.class);
    for operation in unknown {
        operation.slot = slots;
        slots += 1;
        classes[operation.class as usize].slots_end = slots;
    }
    (returning as usize, slots as usize)
}

/// The return of an operation whose end is unknown.
pub(super) const NEVER: u32 = u32::MAX;
/// Classes for which room is made beforehand.
const CLASSES_FIRST: usize = 1 << 10;
