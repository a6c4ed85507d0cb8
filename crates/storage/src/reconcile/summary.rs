use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use super::cells::{Cell, Places};
use super::item::RANGES;
use super::{Item, Secret, Symbol};

/// An incrementally updated sketch of a replica's items (a rateless invertible Bloom lookup table).
///
/// `K` maps an item back to its key: it is the key itself or a handle. The [module page](super) has an
/// example.
#[doc(alias("IBLT", "set reconciliation", "Merkle tree"))]
#[derive(Clone)]
pub struct Summary<K> {
    pub(super) secret: Secret,
    pub(super) cells: Arc<Vec<Cell>>,
    pub(super) ranges: [Range; RANGES],
    index: BTreeMap<Symbol, K>,
}

/// The fingerprint of all items in a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Range {
    /// A sum, so that it is independent of order and items can be removed.
    pub(super) fingerprint: u128,
    pub(super) count: u64,
}

impl Range {
    fn add(&mut self, item: Item) {
        self.fingerprint = self.fingerprint.wrapping_add(item.whole());
        self.count += 1;
    }

    fn take(&mut self, item: Item) {
        self.fingerprint = self.fingerprint.wrapping_sub(item.whole());
        self.count -= 1;
    }
}

impl Item {
    fn whole(self) -> u128 {
        (u128::from(self.symbol.0) << 64) | u128::from(self.mark)
    }
}

impl<K> Summary<K> {
    /// The default number of coded symbols, enough for about 20,000 differences.
    pub const SYMBOLS: usize = 1 << 15;
    /// The minimum number of coded symbols.
    pub const SYMBOLS_MIN: usize = 256;
    /// The maximum number of coded symbols.
    pub const SYMBOLS_MAX: usize = 1 << 20;

    /// Creates an empty summary with [`Summary::SYMBOLS`] coded symbols.
    pub fn new(secret: Secret) -> Self {
        Self::with_symbols(secret, Self::SYMBOLS)
    }

    /// Creates an empty summary, with `symbols` clamped between [`Summary::SYMBOLS_MIN`] and
    /// [`Summary::SYMBOLS_MAX`]. A session that needs more computes them from all items.
    pub fn with_symbols(secret: Secret, symbols: usize) -> Self {
        let symbols = symbols.clamp(Self::SYMBOLS_MIN, Self::SYMBOLS_MAX);
        Self {
            secret,
            cells: Arc::new(vec![Cell::default(); symbols]),
            ranges: [Range::default(); RANGES],
            index: BTreeMap::new(),
        }
    }

    /// Adds an item. Returns `false` and changes nothing if it is already present.
    pub fn insert(&mut self, item: Item, key: K) -> bool {
        let Entry::Vacant(place) = self.index.entry(item.symbol) else { return false };
        place.insert(key);
        self.ranges[item.symbol.range()].add(item);
        self.toggle(item.symbol);
        true
    }

    /// Removes an item and returns its key, or `None` if it is absent. Pass the same key and version that
    /// were inserted.
    pub fn remove(&mut self, item: Item) -> Option<K> {
        let key = self.index.remove(&item.symbol)?;
        self.ranges[item.symbol.range()].take(item);
        self.toggle(item.symbol);
        Some(key)
    }

    fn toggle(&mut self, symbol: Symbol) {
        // A running session keeps its snapshot of the symbols.
        let cells = Arc::make_mut(&mut self.cells);
        for place in Places::of(symbol) {
            let Some(cell) = usize::try_from(place).ok().and_then(|place| cells.get_mut(place)) else {
                break;
            };
            cell.toggle(symbol);
        }
    }

    /// The key of an item.
    pub fn get(&self, symbol: Symbol) -> Option<&K> {
        self.index.get(&symbol)
    }

    /// Whether the item is present.
    pub fn contains(&self, symbol: Symbol) -> bool {
        self.index.contains_key(&symbol)
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    /// Whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// An order-independent hash of all items. Different sets have different fingerprints, barring a
    /// collision.
    pub fn fingerprint(&self) -> u128 {
        self.ranges.iter().fold(0, |sum, range| sum.wrapping_add(range.fingerprint))
    }

    /// The items after a given one in the ranges whose bits are set, in increasing order.
    pub(super) fn listed(&self, ranges: u64, after: Option<Symbol>) -> impl Iterator<Item = Symbol> + '_ {
        let set = (after.map_or(0, Symbol::range)..RANGES).filter(move |range| ranges >> range & 1 == 1);
        set.flat_map(move |range| {
            let start = Symbol((range as u64) << (64 - RANGES.trailing_zeros()));
            let last = Symbol(start.0 | (u64::MAX >> RANGES.trailing_zeros()));
            let from = after.filter(|after| *after >= start).map_or(Included(start), Excluded);
            self.index.range((from, Included(last))).map(|(symbol, _)| *symbol)
        })
    }

    pub(super) fn prefixed(&self, prefix: u32) -> impl Iterator<Item = Symbol> + '_ {
        let start = u64::from(prefix) << 32;
        self.index.range(Symbol(start)..=Symbol(start | u64::from(u32::MAX))).map(|(symbol, _)| *symbol)
    }
}

impl<K> fmt::Debug for Summary<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Summary")
            .field("items", &self.len())
            .field("symbols", &self.cells.len())
            .field("fingerprint", &self.fingerprint())
            .finish_non_exhaustive()
    }
}
