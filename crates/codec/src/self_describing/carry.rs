//! Puts the stored fields that a type does not read back into a changed value. [`rewrite`](super::rewrite)
//! defines the terms.
//!
//! - A field goes back into the struct at the same place: under the same field, map key, variant and position
//!   in a tuple.
//! - The items of a list have no place, so an item keeps its fields if it is unchanged.
//! - A deleted struct takes its fields along. If the change also adds a struct, that may be the same one, so
//!   the fields have no place.
//! - A struct that `skip_serializing_if` leaves out is not deleted. It keeps its fields while it is
//!   unchanged.
//! - A struct has moved if it is gone from its place, and an equal one has appeared at another. Its fields
//!   then have no place either.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::differences::{is_newtype, tags};
use super::notes::{Note, Notes};
use super::tree::{Content, Entry, Node, by_key, in_order_of};

/// The name of a field that has no place.
type Placed<'a, T> = Result<T, &'a str>;

/// The names of the unread fields, by the [offsets](Node::at) of their stored values.
#[derive(Default)]
pub(super) struct Unread<'a>(BTreeMap<usize, &'a str>);

impl<'a> Unread<'a> {
    pub(super) fn add(&mut self, field: &'a str, offsets: BTreeSet<usize>) {
        self.0.extend(offsets.into_iter().map(|at| (at, field)));
    }

    pub(super) fn has(&self, stored: &Node<'_>) -> bool {
        self.0.contains_key(&stored.at)
    }

    /// The name of the first unread field in a part of the stored value.
    pub(super) fn first_in(&self, stored: &Node<'_>) -> Option<&'a str> {
        stored.find(&mut |part| self.0.get(&part.at).copied())
    }
}

pub(super) fn put_back<'a>(
    stored: &Node<'a>,
    baseline: &Node<'a>,
    changed: &Node<'a>,
    unread: &Unread<'a>,
) -> Placed<'a, Node<'a>> {
    let mut arrivals = Arrivals::default();
    arrivals.compare(baseline, changed);
    Carry { unread, arrivals }.value(stored, baseline, changed)
}

struct Carry<'t, 'a> {
    unread: &'t Unread<'a>,
    arrivals: Arrivals,
}

impl<'a> Carry<'_, 'a> {
    fn value(&self, stored: &Node<'a>, baseline: &Node<'a>, changed: &Node<'a>) -> Placed<'a, Node<'a>> {
        let Some(field) = self.unread.first_in(stored) else { return Ok(changed.clone()) };
        if changed.hash == baseline.hash {
            return Ok(stored.clone());
        }
        // The type writes this field without reading it, and the change has set it.
        if self.unread.has(stored) {
            return Ok(changed.clone());
        }
        if self.arrivals.has(baseline) {
            return Err(field);
        }
        let content = match (&stored.inner().content, &baseline.inner().content, &changed.content) {
            (_, _, Content::Some(inner)) => {
                Content::Some(Box::new(self.value(stored.inner(), baseline.inner(), inner)?))
            }
            (Content::Map(entries), Content::Map(base), Content::Map(new))
                if is_same_struct(baseline.inner(), changed) && is_newtype(entries) == is_newtype(base) =>
            {
                Content::Map(self.entries(entries, base, new, changed.struct_name())?)
            }
            (_, Content::Variant(base), Content::Variant(new)) if base.key.hash == new.key.hash => {
                let variant =
                    stored.as_variant().filter(|variant| variant.key.hash == base.key.hash).ok_or(field)?;
                let value = self.value(&variant.value, &base.value, &new.value)?;
                Content::Variant(Box::new(Entry { key: new.key.clone(), value }))
            }
            (Content::Sequence(items), Content::Sequence(base), Content::Sequence(new))
                if items.len() == base.len() =>
            {
                Content::Sequence(if is_tuple(changed) && base.len() == new.len() {
                    self.tuple(items, base, new)?
                } else if matches!(changed.note, Some(Note::Set)) {
                    let hashes = Vec::from_iter(items.iter().map(|item| self.hash_of_read_part(item)));
                    self.list(items, &in_order_of(&hashes, base), new)?
                } else {
                    self.list(items, &Vec::from_iter(base), new)?
                })
            }
            // The change has deleted each struct that was here.
            _ if has_struct(baseline) && !has_struct(changed) => {
                self.delete(stored, baseline)?;
                return Ok(changed.clone());
            }
            _ => return Err(field),
        };
        Ok(Node { content, ..*changed })
    }

    /// `owner` is the name of the struct that has these fields. A plain map has none.
    fn entries(
        &self,
        stored: &[Entry<'a>],
        baseline: &[Entry<'a>],
        changed: &[Entry<'a>],
        owner: Option<&str>,
    ) -> Placed<'a, Vec<Entry<'a>>> {
        let mut stored_only = by_key(stored);
        let baseline = by_key(baseline);
        let mut entries = Vec::new();
        for entry in changed {
            let key = entry.key.hash;
            let value = match (stored_only.remove(&key), baseline.get(&key)) {
                (Some(stored), Some(base)) => self.value(&stored.value, &base.value, &entry.value)?,
                // The baseline has skipped this value, so nothing shows how the change relates to it.
                (Some(stored), None) if !self.unread.has(&stored.value) => {
                    self.require_no_unread_field(&stored.value)?;
                    entry.value.clone()
                }
                _ => entry.value.clone(),
            };
            entries.push(Entry { key: entry.key.clone(), value });
        }
        for entry in stored.iter().filter(|entry| stored_only.contains_key(&entry.key.hash)) {
            match baseline.get(&entry.key.hash) {
                // Unlike an `Option` or a collection, a skipped struct still exists.
                Some(base) if owner.is_some() && base.value.struct_name().is_some() => {
                    self.require_no_unread_field(&entry.value)?;
                }
                Some(base) => self.delete(&entry.value, &base.value)?,
                // The type ignores or skips this entry. If it writes the entry under another name, the result
                // fails its check.
                None if self.unread.first_in(&entry.value).is_some() => entries.push(entry.clone()),
                None => {}
            }
        }
        Ok(entries)
    }

    fn tuple(
        &self,
        stored: &[Node<'a>],
        baseline: &[Node<'a>],
        changed: &[Node<'a>],
    ) -> Placed<'a, Vec<Node<'a>>> {
        let items = stored.iter().zip(baseline).zip(changed);
        items.map(|((stored, base), new)| self.value(stored, base, new)).collect()
    }

    fn list(
        &self,
        stored: &[Node<'a>],
        baseline: &[&Node<'a>],
        changed: &[Node<'a>],
    ) -> Placed<'a, Vec<Node<'a>>> {
        let mut unused = BTreeMap::<u128, VecDeque<&Node<'a>>>::new();
        for (item, base) in stored.iter().zip(baseline) {
            unused.entry(base.hash).or_default().push_back(item);
        }
        let mut items = Vec::new();
        for item in changed {
            let stored = unused.get_mut(&item.hash).and_then(VecDeque::pop_front);
            items.push(stored.unwrap_or(item).clone());
        }
        // If one of several items that look alike is deleted, nothing says which one.
        let remaining = BTreeSet::from_iter(changed.iter().map(|item| item.hash));
        for (item, base) in stored.iter().zip(baseline) {
            if unused[&base.hash].is_empty() {
                continue;
            }
            match self.unread.first_in(item) {
                Some(field) if remaining.contains(&base.hash) => return Err(field),
                _ => self.delete(item, base)?,
            }
        }
        Ok(items)
    }

    fn delete(&self, stored: &Node<'a>, baseline: &Node<'a>) -> Placed<'a, ()> {
        let Some(field) = self.unread.first_in(stored) else { return Ok(()) };
        let has_moved = baseline.find(&mut |part| self.arrivals.has(part).then_some(())).is_some();
        if has_moved || self.arrivals.has_new_place { Err(field) } else { Ok(()) }
    }

    fn require_no_unread_field(&self, stored: &Node<'a>) -> Placed<'a, ()> {
        self.unread.first_in(stored).map_or(Ok(()), Err)
    }

    /// The hash of a stored value without its unread fields.
    fn hash_of_read_part(&self, stored: &Node<'a>) -> u128 {
        let mut read = stored.clone();
        read.edit_entries(&|value| !self.unread.has(value));
        Node::parse(&read.to_bytes(), &Notes::new()).map_or(stored.hash, |read| read.hash)
    }
}

/// The structs and maps that a change has put somewhere.
#[derive(Default)]
struct Arrivals {
    /// The hash of each one that differs from the baseline at its place.
    hashes: BTreeSet<u128>,
    /// Whether one is at a place where the baseline has none. A changed item of a list counts as a new one.
    has_new_place: bool,
}

impl Arrivals {
    fn compare(&mut self, baseline: &Node<'_>, changed: &Node<'_>) {
        let baseline = baseline.inner();
        let changed = changed.inner();
        match (&baseline.content, &changed.content) {
            _ if baseline.hash == changed.hash => {}
            (Content::Map(base), Content::Map(new)) if is_same_struct(baseline, changed) => {
                self.hashes.insert(changed.hash);
                let base = by_key(base);
                for entry in new {
                    match base.get(&entry.key.hash) {
                        Some(base) => self.compare(&base.value, &entry.value),
                        None => self.add(&entry.value),
                    }
                }
            }
            (Content::Variant(base), Content::Variant(new)) if base.key.hash == new.key.hash => {
                self.compare(&base.value, &new.value);
            }
            (Content::Sequence(base), Content::Sequence(new))
                if is_tuple(changed) && base.len() == new.len() =>
            {
                for (base, new) in base.iter().zip(new) {
                    self.compare(base, new);
                }
            }
            (Content::Sequence(base), Content::Sequence(new)) => {
                let mut counts = BTreeMap::<u128, isize>::new();
                for item in base {
                    *counts.entry(item.hash).or_default() += 1;
                }
                for item in new {
                    let count = counts.entry(item.hash).or_default();
                    *count -= 1;
                    if *count < 0 {
                        self.add(item);
                    }
                }
            }
            _ => self.add(changed),
        }
    }

    /// Records each struct in a value that has no counterpart in the baseline.
    fn add(&mut self, value: &Node<'_>) {
        value.find::<()>(&mut |part| {
            if matches!(part.content, Content::Map(_)) {
                self.hashes.insert(part.hash);
                self.has_new_place = true;
            }
            None
        });
    }

    /// Whether a struct of the baseline is at another place after the change.
    fn has(&self, baseline: &Node<'_>) -> bool {
        let baseline = baseline.inner();
        // An empty map has nothing that could move, and equals each map that the change has emptied.
        let is_empty = matches!(&baseline.content, Content::Map(entries) if entries.is_empty());
        let is_empty_map = is_empty && baseline.struct_name().is_none();
        !is_empty_map && self.hashes.contains(&baseline.hash)
    }
}

/// Whether two maps are values of one struct or variant, or are both plain maps.
fn is_same_struct(one: &Node<'_>, other: &Node<'_>) -> bool {
    Identity::of(one) == Identity::of(other)
}

#[derive(PartialEq, Default)]
struct Identity<'a> {
    name: &'a str,
    /// The variants of an enum with `untagged` differ only in these.
    fields: BTreeSet<&'a str>,
    tags: u128,
}

impl<'a> Identity<'a> {
    fn of(value: &Node<'a>) -> Option<Self> {
        let Content::Map(entries) = &value.content else { return None };
        let mut identity = Self { tags: tags(entries), ..Self::default() };
        if let Some(Note::Struct { name, skipped }) = value.note {
            identity.name = name;
            identity.fields.extend(entries.iter().filter_map(|entry| entry.key.text()));
            identity.fields.extend(skipped.iter().copied());
        }
        Some(identity)
    }
}

fn has_struct(value: &Node<'_>) -> bool {
    value.find(&mut |part| matches!(part.content, Content::Map(_)).then_some(())).is_some()
}

fn is_tuple(value: &Node<'_>) -> bool {
    matches!(value.note, Some(Note::Tuple))
}
