//! Puts the stored fields that a type does not read back into a changed value. [`rewrite`](super::rewrite) defines the terms.
//!
//! - A field goes back into the struct at the same place: under the same field, map key, variant and position in a tuple.
//! - The items of a list have no place, so an item keeps its fields if it is unchanged.
//! - A deleted struct takes its fields along. If the change also adds a struct, that may be the same one, so the fields have no place.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::differences::{is_newtype, tags};
use super::notes::Note;
use super::tree::{Content, Entry, Node, by_key};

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
    Carry { unread, may_have_moved: adds_struct(baseline, changed) }.value(stored, baseline, changed)
}

struct Carry<'t, 'a> {
    unread: &'t Unread<'a>,
    /// Whether a struct that is gone from its place may be at another.
    may_have_moved: bool,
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
        let content = match (&stored.inner().content, &baseline.inner().content, &changed.content) {
            (_, _, Content::Some(inner)) => {
                Content::Some(Box::new(self.value(stored.inner(), baseline.inner(), inner)?))
            }
            (Content::Map(entries), Content::Map(base), Content::Map(new))
                if is_same_struct(baseline.inner(), changed) && is_newtype(entries) == is_newtype(base) =>
            {
                Content::Map(self.entries(entries, base, new)?)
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
                } else {
                    self.list(items, base, new)?
                })
            }
            // The change has deleted each struct that was here.
            _ if has_struct(baseline) && !has_struct(changed) && !self.may_have_moved => {
                return Ok(changed.clone());
            }
            _ => return Err(field),
        };
        Ok(Node { content, ..*changed })
    }

    fn entries(
        &self,
        stored: &[Entry<'a>],
        baseline: &[Entry<'a>],
        changed: &[Entry<'a>],
    ) -> Placed<'a, Vec<Entry<'a>>> {
        let mut stored_only = by_key(stored);
        let baseline = by_key(baseline);
        let mut entries = Vec::new();
        for entry in changed {
            let key = entry.key.hash;
            let value = match (stored_only.remove(&key), baseline.get(&key)) {
                (Some(stored), Some(base)) => self.value(&stored.value, &base.value, &entry.value)?,
                _ => entry.value.clone(),
            };
            entries.push(Entry { key: entry.key.clone(), value });
        }
        for entry in stored.iter().filter(|entry| stored_only.contains_key(&entry.key.hash)) {
            if baseline.contains_key(&entry.key.hash) {
                self.delete(&entry.value)?;
            } else if self.unread.has(&entry.value) {
                entries.push(entry.clone());
            } else if let Some(field) = self.unread.first_in(&entry.value) {
                // The type has read this entry, and writes it under another name.
                return Err(field);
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
        baseline: &[Node<'a>],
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
                _ => self.delete(item)?,
            }
        }
        Ok(items)
    }

    fn delete(&self, stored: &Node<'a>) -> Placed<'a, ()> {
        match self.unread.first_in(stored) {
            Some(field) if self.may_have_moved => Err(field),
            _ => Ok(()),
        }
    }
}

/// Whether `changed` has a struct or map at a place where the baseline has none. A changed item of a list counts as a new one.
fn adds_struct(baseline: &Node<'_>, changed: &Node<'_>) -> bool {
    let baseline = baseline.inner();
    let changed = changed.inner();
    match (&baseline.content, &changed.content) {
        _ if baseline.hash == changed.hash => false,
        (Content::Map(base), Content::Map(new)) if is_same_struct(baseline, changed) => {
            let base = by_key(base);
            new.iter().any(|entry| match base.get(&entry.key.hash) {
                Some(base) => adds_struct(&base.value, &entry.value),
                None => has_struct(&entry.value),
            })
        }
        (Content::Variant(base), Content::Variant(new)) if base.key.hash == new.key.hash => {
            adds_struct(&base.value, &new.value)
        }
        (Content::Sequence(base), Content::Sequence(new)) if is_tuple(changed) && base.len() == new.len() => {
            base.iter().zip(new).any(|(base, new)| adds_struct(base, new))
        }
        (Content::Sequence(base), Content::Sequence(new)) => {
            let mut counts = BTreeMap::<u128, isize>::new();
            for item in base {
                *counts.entry(item.hash).or_default() += 1;
            }
            new.iter().filter(|item| has_struct(item)).any(|item| {
                let count = counts.entry(item.hash).or_default();
                *count -= 1;
                *count < 0
            })
        }
        _ => has_struct(changed),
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
