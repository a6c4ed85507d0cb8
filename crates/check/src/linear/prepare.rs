use super::super::history::{Operation, Reply};
use super::super::model::{Effect, Model};
use super::enqueue_order::EnqueueOrder;
use super::intern::FastMap;

/// An operation selected for a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Item {
    /// The operation's ID in the history.
    pub(crate) id: usize,
    /// Whether to ignore the response and treat the outcome as unknown.
    pub(crate) relaxed: bool,
}

impl Item {
    pub(crate) const fn whole(id: usize) -> Self {
        Self { id, relaxed: false }
    }

    /// The prefix of the history up to time `end`. Operations that return later are relaxed.
    pub(super) fn until<I, O>(history: &[Operation<I, O>], ids: &[usize], end: u64) -> Vec<Self> {
        let begun = ids.iter().filter(|id| history[**id].invoked <= end);
        begun.map(|id| Self { id: *id, relaxed: history[*id].returned().is_none_or(|at| at > end) }).collect()
    }
}

/// The operations of one object, laid out for the search.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    /// The operations in invocation order.
    pub(super) operations: Vec<Prep>,
    /// Invocations and responses in time order. Each is twice the operation's index, plus one for a response.
    pub(super) events: Vec<u32>,
    /// The classes of identical operations, which have the same call and response.
    pub(super) classes: Vec<Class>,
    /// The number of words in a bitset of slots.
    pub(super) words: usize,
    /// The number of leading slots used by operations that return. Each other slot belongs permanently to one
    /// operation, which may never take effect.
    pub(super) returning: usize,
    /// The read-only operations that return, in response order.
    pub(super) observers: Vec<u32>,
    /// For each event, the index of the first of `observers` that returns at or after it.
    pub(super) next_observer: Vec<u32>,
    /// The [`Effect::Any`] operations, in invocation order.
    pub(super) arbitrary: Vec<u32>,
    /// For each event, the index of the first of `arbitrary` that is invoked at or after it.
    pub(super) next_arbitrary: Vec<u32>,
    /// Whether any operation is [`Effect::Grow`], which makes lookahead useful.
    pub(super) grows: bool,
    /// Whether `grows` is set and every update [is blind](Model::is_blind).
    pub(super) is_blind: bool,
    /// The constraints on the order of enqueues, if the object is a queue.
    pub(super) enqueue_order: Option<EnqueueOrder>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Prep {
    pub(super) id: usize,
    pub(super) class: u32,
    /// The operation's bit in the search's bitsets. Concurrent operations have different slots.
    pub(super) slot: u32,
    pub(super) invoked: u32,
    /// The index of the response event, or [`NEVER`] if the outcome is unknown.
    pub(super) returned: u32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Class {
    /// An operation of this class.
    pub(super) id: usize,
    /// Whether the response is unknown.
    pub(super) unknown: bool,
    pub(super) effect: Effect,
    /// If the response is unknown, the class's operations have adjacent slots in invocation order. This is
    /// the exclusive end of that range.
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
            arbitrary: Vec::new(),
            next_arbitrary: Vec::with_capacity(ahead),
            enqueue_order: None,
        };
        this.enqueue_order = EnqueueOrder::new(model, history, &this);
        if this.grows {
            this.look_ahead();
        }
        this
    }

    /// Whether any operation has an unknown outcome, and so need not be linearized.
    pub(super) fn has_optional(&self) -> bool {
        self.operations.iter().any(|operation| operation.returned == NEVER)
    }

    pub(super) fn effect(&self, operation: u32) -> Effect {
        self.classes[self.operations[operation as usize].class as usize].effect
    }

    fn look_ahead(&mut self) {
        for event in &self.events {
            self.next_observer.push(self.observers.len() as u32);
            self.next_arbitrary.push(self.arbitrary.len() as u32);
            let operation = event / 2;
            match (self.effect(operation), event % 2) {
                (Effect::Any, 0) => self.arbitrary.push(operation),
                (Effect::Observe, 1) => self.observers.push(operation),
                _ => {}
            }
        }
    }
}

type ClassKey<'a, I, O> = (&'a I, Option<&'a O>);

fn classify<M: Model>(
    model: &M,
    history: &[Operation<M::Input, M::Output>],
    items: &[Item],
) -> (Vec<Prep>, Vec<Class>) {
    let mut numbers: FastMap<ClassKey<'_, M::Input, M::Output>, u32> =
        FastMap::with_capacity_and_hasher(items.len().min(CLASSES_CAPACITY), Default::default());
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

/// Sorts the operations by invocation, and returns all events in time order.
fn order<I, O>(history: &[Operation<I, O>], operations: &mut [Prep]) -> Vec<u32> {
    let mut times: Vec<(u64, u32)> = Vec::with_capacity(operations.len() * 2);
    operations.sort_by_key(|operation| (history[operation.id].invoked, operation.id));
    for (number, operation) in operations.iter().enumerate() {
        let whole = &history[operation.id];
        let number = number as u32 * 2;
        times.push((whole.invoked, number));
        if let (Reply::Returned { at, .. }, true) = (&whole.reply, operation.returned != NEVER) {
            times.push(((*at).max(whole.invoked), number + 1));
        }
    }
    // An operation that returns at the time another is invoked overlaps it, so invocations sort first.
    times.sort_unstable_by_key(|(time, event)| (*time, event % 2, *event));
    for (place, (_, event)) in times.iter().enumerate() {
        let operation = &mut operations[(event / 2) as usize];
        if event % 2 == 0 {
            operation.invoked = place as u32;
        } else {
            operation.returned = place as u32;
        }
    }
    times.into_iter().map(|(_, event)| event).collect()
}

/// Assigns reusable slots to the operations that return, then a permanent slot to each other one. Returns the
/// number of reusable slots and the total.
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

/// The response index of an operation with an unknown outcome.
pub(super) const NEVER: u32 = u32::MAX;
/// The maximum number of classes to preallocate.
const CLASSES_CAPACITY: usize = 1 << 10;
