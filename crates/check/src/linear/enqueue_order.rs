use super::super::history::Operation;
use super::super::model::{Effect, Model, Turn};
use super::intern::FastMap;
use super::prepare::{NEVER, Prepared};

/// The enqueue order implied by dequeues.
///
/// For unique items, if `a`'s dequeue returned before `b`'s began, `a` was enqueued first (Henzinger, Sezgin
/// and Vafeiadis, "Aspect-Oriented Linearizability Proofs", CONCUR 2013, section 4). The n-th item enqueued
/// must also have a dequeue that can be the n-th.
#[derive(Clone, Debug)]
pub(super) struct EnqueueOrder {
    /// For each enqueue, the earliest event at which its item's dequeue can have been invoked. It is
    /// [`NEVER`] if the item cannot have been dequeued, and 0 if the item is not unique.
    dequeue_invoked: Vec<u32>,
    /// The enqueues of unique items whose dequeues returned, as (dequeue's response event, enqueue), sorted.
    taken: Vec<(u32, u32)>,
    /// For each event, the index of the first of `taken` that may not be linearized by then.
    first: Vec<u32>,
    /// For each enqueue, its item's range in `places`.
    puts: Vec<Option<Put>>,
    /// The possible ranks of each dequeue: above the first number, up to and including the second.
    places: Vec<(u32, u32)>,
    /// All dequeues up to this rank have known responses.
    known: u32,
}

#[derive(Clone, Copy, Debug)]
struct Put {
    from: u32,
    to: u32,
    /// Whether all equal items were returned by known dequeues.
    all_dequeued: bool,
}

/// The enqueues and dequeues of one item.
#[derive(Default)]
struct Item {
    puts: Vec<u32>,
    takes: Vec<u32>,
}

impl EnqueueOrder {
    /// Returns `None` if the object is not a queue.
    pub(super) fn new<M: Model>(
        model: &M,
        history: &[Operation<M::Input, M::Output>],
        prepared: &Prepared,
    ) -> Option<Self> {
        let mut items: FastMap<M::Output, Item> = FastMap::default();
        // The invocation and response events of the dequeues, and the invocations of those with unknown
        // responses.
        let mut invoked_events = Vec::new();
        let mut returned_events = Vec::new();
        let mut unknown = Vec::new();
        for (number, operation) in prepared.operations.iter().enumerate() {
            let class = &prepared.classes[operation.class as usize];
            if class.effect == Effect::Observe {
                continue;
            }
            let whole = &history[operation.id];
            match model.turn(&whole.call, whole.output().filter(|_| !class.unknown)) {
                Turn::Put(item) => items.entry(item).or_default().puts.push(number as u32),
                Turn::Take(None) => {
                    invoked_events.push(operation.invoked);
                    unknown.push(operation.invoked);
                }
                Turn::Take(Some(item)) => {
                    invoked_events.push(operation.invoked);
                    returned_events.push(operation.returned);
                    items.entry(item).or_default().takes.push(number as u32);
                }
                Turn::Other => return None,
            }
        }
        if items.is_empty() {
            return None;
        }
        returned_events.sort_unstable();
        let before = |events: &[u32], event: u32| events.partition_point(|other| *other < event) as u32;
        // Operations are in invocation order, so `unknown` is already sorted.
        let known = unknown
            .first()
            .map_or(NEVER, |first| before(&returned_events, *first))
            .min(returned_events.len() as u32);
        let mut this = Self {
            dequeue_invoked: vec![0; prepared.operations.len()],
            taken: Vec::new(),
            first: Vec::new(),
            puts: vec![None; prepared.operations.len()],
            places: Vec::new(),
            known,
        };
        let unknown = unknown.first().copied().unwrap_or(NEVER);
        for item in items.values() {
            let from = this.places.len() as u32;
            for take in &item.takes {
                let take = &prepared.operations[*take as usize];
                this.places
                    .push((before(&returned_events, take.invoked), before(&invoked_events, take.returned)));
            }
            let put =
                Put { from, to: this.places.len() as u32, all_dequeued: item.takes.len() >= item.puts.len() };
            for number in &item.puts {
                this.puts[*number as usize] = Some(put);
            }
            let ([number], [] | [_]) = (&item.puts[..], &item.takes[..]) else { continue };
            this.dequeue_invoked[*number as usize] = match item.takes.first() {
                Some(take) => {
                    let take = &prepared.operations[*take as usize];
                    this.taken.push((take.returned, *number));
                    take.invoked
                }
                None => unknown,
            };
        }
        this.taken.sort_unstable();
        this.start(prepared);
        Some(this)
    }

    fn start(&mut self, prepared: &Prepared) {
        let mut next = 0;
        for event in 0..prepared.events.len() as u32 {
            let is_past = |(_, put): &(u32, u32)| prepared.operations[*put as usize].returned < event;
            while self.taken.get(next).is_some_and(is_past) {
                next += 1;
            }
            self.first.push(next as u32);
        }
    }

    /// Whether `operation` is an enqueue.
    pub(super) fn puts(&self, operation: u32) -> bool {
        self.puts[operation as usize].is_some()
    }

    /// Whether `operation` enqueues too early, given `count` earlier enqueues identified by `has_happened`.
    pub(super) fn is_early(
        &self,
        operation: u32,
        at: u32,
        count: u32,
        has_happened: impl Fn(u32) -> bool,
    ) -> bool {
        let Some(put) = self.puts[operation as usize] else { return false };
        let place = count + 1;
        if put.all_dequeued || place <= self.known {
            let places = &self.places[put.from as usize..put.to as usize];
            if !places.iter().any(|(after, up_to)| *after < place && place <= *up_to) {
                return true;
            }
        }
        let limit = self.dequeue_invoked[operation as usize];
        self.taken[self.first[at as usize] as usize..]
            .iter()
            .take_while(|(returned_events, _)| *returned_events < limit)
            .any(|(_, put)| *put != operation && !has_happened(*put))
    }
}
