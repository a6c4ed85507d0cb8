use super::super::history::Operation;
use super::super::model::{Effect, Model, Turn};
use super::intern::QuickMap;
use super::prepare::{NEVER, Prepared};

/// The enqueue order implied by dequeues.
///
/// For unique items, if `a`'s dequeue returned before `b`'s began, `a` was enqueued first (Henzinger, Sezgin and
/// Vafeiadis, "Aspect-Oriented Linearizability Proofs", CONCUR 2013, section 4). The n-th item enqueued must also have
/// a dequeue that can be the n-th.
#[derive(Clone, Debug)]
pub(super) struct Turns {
    /// For each operation that puts an item, the event at which its taking began; [`NEVER`] if it was not taken,
    /// 0 if there are more items like it.
    taken_from: Vec<u32>,
    /// The operations that put an item whose taking is over, in the order in which it was: the event, the
    /// operation.
    taken: Vec<(u32, u32)>,
    /// For each event the first of `taken` that may not have happened by then.
    first: Vec<u32>,
    /// For each operation where its item's places are in `places`, if it puts one.
    puts: Vec<Option<Put>>,
    /// Places in the order of takings: after the first number, up to the second.
    places: Vec<(u32, u32)>,
    /// Up to this place it is known what was taken.
    known: u32,
}

#[derive(Clone, Copy, Debug)]
struct Put {
    from: u32,
    to: u32,
    /// Whether all equal items were returned by known dequeues.
    is_told: bool,
}

/// The operations with one item.
#[derive(Default)]
struct Item {
    puts: Vec<u32>,
    takes: Vec<u32>,
}

impl Turns {
    /// `None` if the object is no queue.
    pub(super) fn new<M: Model>(
        model: &M,
        history: &[Operation<M::Input, M::Output>],
        prepared: &Prepared,
    ) -> Option<Self> {
        let mut items: QuickMap<M::Output, Item> = QuickMap::default();
        // The events at which takings began and were over; who knows what an unknown one took.
        let (mut begun, mut over, mut unknown) = (Vec::new(), Vec::new(), Vec::new());
        for (number, operation) in prepared.operations.iter().enumerate() {
            let class = &prepared.classes[operation.class as usize];
            if class.effect == Effect::Observe {
                continue;
            }
            let whole = &history[operation.id];
            match model.turn(&whole.call, whole.output().filter(|_| !class.unknown)) {
                Turn::Put(item) => items.entry(item).or_default().puts.push(number as u32),
                Turn::Take(None) => {
                    begun.push(operation.invoked);
                    unknown.push(operation.invoked);
                }
                Turn::Take(Some(item)) => {
                    begun.push(operation.invoked);
                    over.push(operation.returned);
                    items.entry(item).or_default().takes.push(number as u32);
                }
                Turn::Other => return None,
            }
        }
        if items.is_empty() {
            return None;
        }
        over.sort_unstable();
        let before = |events: &[u32], event: u32| events.partition_point(|other| *other < event) as u32;
        // Unknown ones come in the order of their invocation, as all do.
        let known = unknown.first().map_or(NEVER, |first| before(&over, *first)).min(over.len() as u32);
        let mut this = Self {
            taken_from: vec![0; prepared.operations.len()],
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
                this.places.push((before(&over, take.invoked), before(&begun, take.returned)));
            }
            let put =
                Put { from, to: this.places.len() as u32, is_told: item.takes.len() >= item.puts.len() };
            for number in &item.puts {
                this.puts[*number as usize] = Some(put);
            }
            let ([number], [] | [_]) = (&item.puts[..], &item.takes[..]) else { continue };
            this.taken_from[*number as usize] = match item.takes.first() {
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

    /// Whether `operation` puts an item.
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
        if put.is_told || place <= self.known {
            let places = &self.places[put.from as usize..put.to as usize];
            if !places.iter().any(|(after, up_to)| *after < place && place <= *up_to) {
                return true;
            }
        }
        let limit = self.taken_from[operation as usize];
        self.taken[self.first[at as usize] as usize..]
            .iter()
            .take_while(|(over, _)| *over < limit)
            .any(|(_, put)| *put != operation && !has_happened(*put))
    }
}
