use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher};

/// A fast hasher for in-process tables whose iteration order is not observed: one rotate, XOR and multiply
/// per word. A final mix spreads all bits into the low ones.
#[derive(Clone, Copy, Default)]
pub(crate) struct FastHasher(u64);

impl Hasher for FastHasher {
    fn finish(&self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(MULTIPLIER);
        mixed ^ (mixed >> 29)
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let mut words = bytes.chunks_exact(8);
        for word in &mut words {
            self.write_u64(word.try_into().map_or(0, u64::from_le_bytes));
        }
        let last = words.remainder().iter().rev().fold(0, |last, byte| last << 8 | u64::from(*byte));
        self.write_u64(last ^ ((bytes.len() as u64) << 56));
    }

    fn write_u8(&mut self, number: u8) {
        self.write_u64(u64::from(number));
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(u64::from(number));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0.rotate_left(5) ^ number).wrapping_mul(MULTIPLIER);
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }
}

pub(crate) type FastMap<K, V> = HashMap<K, V, BuildHasherDefault<FastHasher>>;

/// The bytes of a map's table.
pub(crate) fn map_bytes<K, V>(map: &FastMap<K, V>) -> usize {
    table_bytes(map.len(), map.capacity(), map.capacity() / 7 * 8 * (size_of::<(K, V)>() + 1))
}

/// The bytes of a vector. When it is about to double, that includes the growth.
pub(crate) fn vec_bytes<T>(items: &Vec<T>) -> usize {
    let capacity = items.capacity();
    capacity * size_of::<T>() * if items.len() > capacity - capacity / 16 { 2 } else { 1 }
}

/// The memory to reserve for a hash table of `bytes`. When it is about to grow, that includes the next table,
/// of twice the size.
const fn table_bytes(count: usize, capacity: usize, bytes: usize) -> usize {
    if count > capacity - capacity / 16 { 3 * bytes } else { bytes }
}

/// Maps values to dense numbers, with one number for equal values. Each value is stored once.
#[derive(Clone, Debug)]
pub(crate) struct Interner<T> {
    /// Numbers by hash. After a collision, the next free hash is used.
    numbers: FastMap<u64, u32>,
    values: Vec<T>,
}

impl<T: Eq + Hash> Interner<T> {
    pub(crate) fn new() -> Self {
        Self::with_capacity(0)
    }

    pub(crate) fn with_capacity(count: usize) -> Self {
        Self {
            numbers: FastMap::with_capacity_and_hasher(count, Default::default()),
            values: Vec::with_capacity(count),
        }
    }

    pub(crate) fn number(&mut self, value: T) -> u32 {
        let mut hash = self.numbers.hasher().hash_one(&value);
        loop {
            let next = self.values.len() as u32;
            let number = *self.numbers.entry(hash).or_insert(next);
            if number == next {
                self.values.push(value);
                return next;
            }
            if self.values[number as usize] == value {
                return number;
            }
            hash = hash.wrapping_add(1);
        }
    }

    /// The interner's memory, excluding the heap data of its values.
    pub(crate) fn bytes(&self) -> usize {
        map_bytes(&self.numbers) + vec_bytes(&self.values)
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn value(&self, number: u32) -> &T {
        &self.values[number as usize]
    }
}

/// A hash set of fixed-width keys, stored in one contiguous buffer.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    width: usize,
    keys: Vec<u64>,
    table: Vec<u32>,
}

impl Seen {
    pub(crate) fn new(width: usize) -> Self {
        Self { width, keys: Vec::new(), table: vec![VACANT; 64] }
    }

    /// Inserts `key`, which is `width` words long. Returns false if it was already present.
    pub(crate) fn insert(&mut self, key: &[u64]) -> bool {
        self.place(key).1
    }

    /// Inserts `key`. Returns its index in insertion order, and whether it is new.
    pub(crate) fn place(&mut self, key: &[u64]) -> (usize, bool) {
        debug_assert_eq!(key.len(), self.width, "keys are of one width");
        let count = self.keys.len() / self.width;
        if (count + 1) * 4 > self.table.len() * 3 {
            self.grow();
        }
        let mask = self.table.len() - 1;
        let mut place = hash(key) as usize & mask;
        while self.table[place] != VACANT {
            let number = self.table[place] as usize;
            let start = number * self.width;
            if self.keys[start..start + self.width] == *key {
                return (number, false);
            }
            place = (place + 1) & mask;
        }
        self.table[place] = count as u32;
        self.keys.extend_from_slice(key);
        (count, true)
    }

    pub(crate) fn bytes(&self) -> usize {
        let count = self.keys.len() / self.width;
        let slots = self.table.len();
        vec_bytes(&self.keys) + table_bytes(count, slots / 4 * 3, slots * size_of::<u32>())
    }

    fn grow(&mut self) {
        let mask = self.table.len() * 2 - 1;
        self.table.clear();
        self.table.resize(mask + 1, VACANT);
        for (index, key) in self.keys.chunks_exact(self.width).enumerate() {
            let mut place = hash(key) as usize & mask;
            while self.table[place] != VACANT {
                place = (place + 1) & mask;
            }
            self.table[place] = index as u32;
        }
    }
}

fn hash(key: &[u64]) -> u64 {
    let mut hasher = FastHasher::default();
    for word in key {
        hasher.write_u64(*word);
    }
    hasher.finish()
}

const VACANT: u32 = u32::MAX;
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
