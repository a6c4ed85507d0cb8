//! The entries of a set or map, kept in their encoding.
//!
//! An update passes through several decodings and merges of the whole record. On the encoded bytes, each of
//! those is one sequential pass that allocates nothing for an entry, and a clone shares the bytes.

use std::cmp::Ordering;
use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::Dot;
use quorate_core::StoreId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

/// Entries in the order of their dots, each dot once.
///
/// An entry is the dot's writer (16 bytes) and counter (8), then the name and the value, each after its length
/// (4).
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Entries {
    count: u32,
    bytes: Bytes,
}

/// A member of a set, whose value is empty, or one value of a map's field.
#[derive(Clone, Copy, Debug)]
pub(super) struct EntryRef<'a> {
    pub(super) dot: Dot,
    pub(super) name: &'a [u8],
    pub(super) value: &'a [u8],
}

/// Collects entries in the order of their dots.
struct Builder {
    count: u32,
    bytes: Vec<u8>,
}

impl Entries {
    /// Sorts the entries. Of those with the same dot, the first stays.
    pub(super) fn from_unsorted(mut entries: Vec<EntryRef<'_>>) -> Self {
        entries.sort_by_key(|entry| entry.dot);
        entries.dedup_by_key(|entry| entry.dot);
        let mut all = Builder::with_capacity(entries.iter().map(EntryRef::encoded_len).sum());
        for entry in entries {
            all.push(entry);
        }
        all.finish()
    }

    /// Reads a count and that many entries, which share the reader's bytes. Each dot must pass `is_valid`.
    pub(super) fn decode(
        reader: &mut Reader,
        mut is_valid: impl FnMut(Dot) -> bool,
    ) -> Result<Self, WireError> {
        let count = reader.u32()?;
        let mut rest = reader.unread();
        let mut previous = None;
        for _ in 0..count {
            let entry = take(&mut rest)?;
            if previous >= Some(entry.dot) || !is_valid(entry.dot) {
                return Err(WireError::Field("dots"));
            }
            previous = Some(entry.dot);
        }
        let length = reader.unread().len() - rest.len();
        Ok(Self { count, bytes: reader.bytes(length)? })
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        out.put_u32_le(self.count);
        out.put_slice(&self.bytes);
    }

    pub(super) fn encoded_len(&self) -> usize {
        size_of::<u32>() + self.bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        let mut rest = &self.bytes[..];
        // The entries are valid, so only their end is an error.
        std::iter::from_fn(move || take(&mut rest).ok())
    }

    /// Returns the name or value of one of these entries, without a copy.
    pub(super) fn share(&self, part: &[u8]) -> Bytes {
        self.bytes.slice_ref(part)
    }

    /// Returns the entries that pass `keep`, and `added` among them.
    pub(super) fn edited(&self, keep: impl Fn(&EntryRef) -> bool, mut added: Option<EntryRef<'_>>) -> Self {
        let mut edited =
            Builder::with_capacity(self.bytes.len() + added.as_ref().map_or(0, EntryRef::encoded_len));
        for entry in self.iter().filter(keep) {
            if let Some(added) = added.take_if(|added| added.dot <= entry.dot) {
                debug_assert!(added.dot != entry.dot, "a dot is assigned once");
                edited.push(added);
                if added.dot == entry.dot {
                    continue;
                }
            }
            edited.push(entry);
        }
        if let Some(added) = added {
            edited.push(added);
        }
        edited.finish()
    }

    /// Returns the entries that both sides have, and those of one side whose dots pass that side's test.
    pub(super) fn merged(
        &self,
        other: &Self,
        keeps_ours: impl Fn(Dot) -> bool,
        keeps_theirs: impl Fn(Dot) -> bool,
    ) -> Self {
        let mut merged = Builder::with_capacity(self.bytes.len().max(other.bytes.len()));
        let mut ours = &self.bytes[..];
        let mut theirs = &other.bytes[..];
        loop {
            // Two replicas mostly have the same entries, which are copied in runs.
            let (count, length) = common_run(ours, theirs);
            merged.count += count;
            merged.bytes.extend_from_slice(&ours[..length]);
            ours = &ours[length..];
            theirs = &theirs[length..];

            let order = match (first_dot(ours), first_dot(theirs)) {
                (Some(our_dot), Some(their_dot)) => our_dot.cmp(&their_dot),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return merged.finish(),
            };
            let kept = match order {
                Ordering::Less => take(&mut ours).ok().filter(|entry| keeps_ours(entry.dot)),
                Ordering::Greater => take(&mut theirs).ok().filter(|entry| keeps_theirs(entry.dot)),
                Ordering::Equal => take(&mut theirs).and(take(&mut ours)).ok(),
            };
            if let Some(entry) = kept {
                merged.push(entry);
            }
        }
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl EntryRef<'_> {
    fn encoded_len(&self) -> usize {
        FIXED_BYTES + self.name.len() + self.value.len()
    }
}

impl Builder {
    fn with_capacity(bytes: usize) -> Self {
        Self { count: 0, bytes: Vec::with_capacity(bytes) }
    }

    #[inline]
    fn push(&mut self, entry: EntryRef<'_>) {
        self.count += 1;
        self.bytes.extend_from_slice(&entry.dot.actor().get().to_le_bytes());
        self.bytes.extend_from_slice(&entry.dot.counter().to_le_bytes());
        for part in [entry.name, entry.value] {
            self.bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
            self.bytes.extend_from_slice(part);
        }
    }

    fn finish(self) -> Entries {
        Entries { count: self.count, bytes: self.bytes.into() }
    }
}

/// The number of equal entries with which both sides begin, and their length in bytes.
fn common_run(ours: &[u8], theirs: &[u8]) -> (u32, usize) {
    let mut count = 0;
    let mut length = 0;
    let mut rest = ours;
    while take(&mut rest).is_ok() {
        let end = ours.len() - rest.len();
        if theirs.get(length..end) != Some(&ours[length..end]) {
            break;
        }
        count += 1;
        length = end;
    }
    (count, length)
}

fn first_dot(mut bytes: &[u8]) -> Option<Dot> {
    take(&mut bytes).ok().map(|entry| entry.dot)
}

/// Reads an entry, and advances `bytes` past it.
#[inline]
fn take<'a>(bytes: &mut &'a [u8]) -> Result<EntryRef<'a>, WireError> {
    let (writer, rest) = bytes.split_first_chunk().ok_or(WireError::Short)?;
    let (counter, rest) = rest.split_first_chunk().ok_or(WireError::Short)?;
    let writer = StoreId::new(u128::from_le_bytes(*writer));
    let dot = Dot::new(writer, u64::from_le_bytes(*counter)).ok_or(WireError::Field("dot"))?;
    let (name, rest) = split_string(rest).ok_or(WireError::Short)?;
    let (value, rest) = split_string(rest).ok_or(WireError::Short)?;
    *bytes = rest;
    Ok(EntryRef { dot, name, value })
}

#[inline]
fn split_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

/// The dot and the two lengths.
const FIXED_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    type Model = BTreeMap<(u8, u8), Vec<u8>>;

    fn dot((writer, counter): (u8, u8)) -> Dot {
        Dot::new(StoreId::new(writer.into()), u64::from(counter) + 1).unwrap()
    }

    fn entries(model: &Model) -> Entries {
        let all = model.iter().map(|(at, name)| EntryRef { dot: dot(*at), name, value: name });
        Entries::from_unsorted(all.collect())
    }

    fn a_model() -> impl Strategy<Value = Model> {
        prop::collection::btree_map((0..2_u8, 0..6_u8), prop::collection::vec(0..1_u8, 0..2), 0..10)
    }

    proptest! {
        #[test]
        fn a_merge_agrees_with_that_of_two_maps(ours in a_model(), theirs in a_model()) {
            let keeps_ours = |dot: Dot| dot.counter() % 2 == 0;
            let keeps_theirs = |dot: Dot| dot.counter() % 3 == 0;
            let mut model = theirs.clone();
            model.retain(|at, _| keeps_theirs(dot(*at)));
            model.extend(ours.clone().into_iter().filter(|(at, _)| theirs.contains_key(at) || keeps_ours(dot(*at))));
            prop_assert_eq!(entries(&ours).merged(&entries(&theirs), keeps_ours, keeps_theirs), entries(&model));
        }

        #[test]
        fn damaged_entries_are_refused_or_sorted(model in a_model(), at: prop::sample::Index, byte in 0..8_u8) {
            let mut bytes = BytesMut::new();
            entries(&model).encode(&mut bytes);
            *at.get_mut(&mut bytes) = byte;
            if let Ok(decoded) = Entries::decode(&mut Reader::new(bytes.freeze()), |_| true) {
                prop_assert_eq!(&Entries::from_unsorted(decoded.iter().collect()), &decoded);
            }
        }
    }

    #[test]
    fn decoding_copies_no_entry_and_a_merge_tests_only_the_differences() {
        let mut model = Model::from_iter((0..200).map(|counter| ((counter % 2, counter), vec![counter])));
        let before = entries(&model);
        model.insert((0, 255), Vec::new());
        let mut bytes = BytesMut::new();
        entries(&model).encode(&mut bytes);
        let bytes = bytes.freeze();
        let after = Entries::decode(&mut Reader::new(bytes.clone()), |_| true).unwrap();
        assert_eq!(after.clone().bytes.as_ptr_range(), bytes[4..].as_ptr_range());

        let tests = Cell::new(0);
        let keeps = |_| {
            tests.set(tests.get() + 1);
            true
        };
        assert_eq!(before.merged(&after, keeps, keeps), after);
        assert_eq!(tests.get(), 1);
    }
}
