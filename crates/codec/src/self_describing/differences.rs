//! Lists the fields in which a stored value differs from its baseline.
//!
//! The baseline is what a type writes after it has read the stored value. A difference is not yet a loss: the
//! type may know the field under an alias, or store its value in another form.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Schema;

use super::notes::Note;
use super::token::NEWTYPE;
use super::tree::{Content, Entry, Node, by_key, in_order_of};

/// Occurrences of one field that differ in the same way. The type treats them alike, so one test serves for
/// all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Difference<'a> {
    pub(super) field: &'a str,
    /// The name of the field's struct in the baseline, if serde gives one.
    pub(super) owner: Option<&'static str>,
    pub(super) kind: Kind,
    /// Whether it is a key of a map. Serde also presents the fields of a struct with `flatten` in that way.
    pub(super) is_key: bool,
    /// A hash of the names that lead to the field, and of the tag of its struct.
    place: u128,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    /// The baseline lacks the field.
    Missing,
    /// The baseline lacks the field, but needs no such field if the type reads it: the field is skipped or
    /// unset, or another has its value.
    Dispensable,
    /// The baseline has another value.
    Changed,
    /// The field is inside a value that has no counterpart in the baseline.
    Unmatched,
    /// The field is inside the key of a map, and the baseline's keys lack it.
    InKey,
    /// The baseline has the field, and the stored value lacks it.
    Added,
    /// Like `Added`, for a field that `skip_serializing_if` has left out of the baseline.
    Skipped,
}

impl Difference<'_> {
    pub(super) fn is_declared(&self, schema: Schema) -> bool {
        schema.declares(self.owner, self.field)
    }
}

/// The [offsets](Node::at) of each difference's values. They are in the baseline for [`Kind::Added`], and
/// those of the baseline's structs for [`Kind::Skipped`].
pub(super) type Differences<'a> = BTreeMap<Difference<'a>, BTreeSet<usize>>;

pub(super) fn find<'a>(stored: &Node<'a>, baseline: &Node<'a>) -> Differences<'a> {
    let mut search = Search { found: Differences::new() };
    if !search.values(stored, baseline, 0) {
        search.unmatched(stored, 0);
    }
    search.found
}

struct Search<'a> {
    found: Differences<'a>,
}

impl<'a> Search<'a> {
    /// Compares the parts of two values. Returns false if the values have no parts that correspond.
    fn values(&mut self, stored: &Node<'a>, baseline: &Node<'a>, path: u128) -> bool {
        let stored = stored.inner();
        let baseline = baseline.inner();
        match (&stored.content, &baseline.content) {
            (Content::Map(entries), Content::Map(kept)) if is_newtype(entries) == is_newtype(kept) => {
                self.entries(entries, kept, baseline, path);
            }
            (_, Content::Variant(kept)) => match stored.as_variant() {
                Some(variant) if variant.key.hash == kept.key.hash => {
                    self.item(&variant.value, &kept.value, step(path, &kept.key));
                }
                _ => return false,
            },
            (Content::Sequence(items), Content::Sequence(kept)) if items.len() == kept.len() => {
                let is_tuple = matches!(baseline.note, Some(Note::Tuple));
                let kept = if matches!(baseline.note, Some(Note::Set)) {
                    in_order_of(&Vec::from_iter(items.iter().map(|item| item.hash)), kept)
                } else {
                    Vec::from_iter(kept)
                };
                for (position, (item, kept)) in items.iter().zip(kept).enumerate() {
                    let path = if is_tuple { path.wrapping_add(position as u128) } else { path };
                    self.item(item, kept, path);
                }
            }
            _ => return stored.hash == baseline.hash,
        }
        true
    }

    /// Compares two values that are not those of a field.
    fn item(&mut self, stored: &Node<'a>, baseline: &Node<'a>, path: u128) {
        if !self.values(stored, baseline, path) {
            self.unmatched(stored, path);
        }
    }

    fn entries(&mut self, stored: &[Entry<'a>], kept: &[Entry<'a>], baseline: &Node<'a>, path: u128) {
        let mut owner = None;
        let mut skipped: &[&str] = &[];
        if let Some(Note::Struct { name, skipped: names }) = baseline.note {
            owner = Some(*name);
            skipped = names;
        }
        let mut added = by_key(kept);
        // The items of a set are in another order, so the stored struct may be of another variant than the
        // baseline's.
        let stored_tags =
            stored.iter().filter(|entry| added.get(&entry.key.hash).is_some_and(|kept| is_tag(kept)));
        let place = stored_tags.map(|entry| entry.value.hash).fold(path, u128::wrapping_add);
        let difference = |field, kind| Difference { field, owner, kind, is_key: owner.is_none(), place };

        let mut missing = Vec::new();
        for entry in stored {
            let Some(kept) = added.remove(&entry.key.hash) else {
                missing.push(entry);
                continue;
            };
            let inner = step(place, &kept.key);
            if !self.values(&entry.value, &kept.value, inner) {
                self.add(difference(name_of(entry), Kind::Changed), entry.value.at);
                self.unmatched(&entry.value, inner);
            }
        }
        self.keys(&missing, kept, place);
        let added_values = BTreeSet::from_iter(added.values().map(|entry| entry.value.inner().hash));
        for entry in missing {
            let value = &entry.value;
            let is_dispensable = skipped.contains(&name_of(entry))
                || is_unset(value, owner)
                || added_values.contains(&value.inner().hash);
            let kind = if is_dispensable { Kind::Dispensable } else { Kind::Missing };
            self.add(difference(name_of(entry), kind), value.at);
            self.unmatched(value, step(place, &entry.key));
        }
        for entry in added.values() {
            self.add(difference(name_of(entry), Kind::Added), entry.value.at);
        }
        for name in skipped {
            if stored.iter().all(|entry| name_of(entry) != *name) {
                self.add(difference(name, Kind::Skipped), baseline.at);
            }
        }
    }

    /// Finds the fields that the keys of the `missing` entries have, and that no key of the baseline has.
    fn keys(&mut self, missing: &[&Entry<'a>], kept: &[Entry<'a>], place: u128) {
        let stored = fields_of_keys(missing.iter().copied());
        if stored.is_empty() {
            return;
        }
        let known = fields_of_keys(kept);
        let owner = kept.iter().find_map(|entry| entry.key.struct_name());
        for (field, at) in stored {
            if !known.contains_key(field) {
                self.add(Difference { field, owner, kind: Kind::InKey, is_key: false, place }, at);
            }
        }
    }

    fn unmatched(&mut self, stored: &Node<'a>, path: u128) {
        match &stored.inner().content {
            Content::Variant(variant) => self.unmatched(&variant.value, step(path, &variant.key)),
            Content::Sequence(items) => {
                for item in items {
                    self.unmatched(item, path);
                }
            }
            Content::Map(entries) => {
                // Without a baseline, only their fields tell the structs of one path apart.
                let names = entries.iter().map(|entry| entry.key.hash).fold(0, u128::wrapping_add);
                for entry in entries {
                    let difference = Difference {
                        field: name_of(entry),
                        owner: None,
                        kind: Kind::Unmatched,
                        is_key: !matches!(entry.key.content, Content::Name(_)),
                        place: path ^ names,
                    };
                    self.add(difference, entry.value.at);
                    self.unmatched(&entry.value, step(path, &entry.key));
                }
            }
            _ => {}
        }
    }

    fn add(&mut self, difference: Difference<'a>, at: usize) {
        self.found.entry(difference).or_default().insert(at);
    }
}

/// The names of the fields inside the keys of a map, each with the offset of a struct that has it.
fn fields_of_keys<'t, 'a: 't>(entries: impl IntoIterator<Item = &'t Entry<'a>>) -> BTreeMap<&'a str, usize> {
    let mut fields = BTreeMap::new();
    for entry in entries {
        entry.key.find::<()>(&mut |part| {
            if let Content::Map(entries) = &part.content {
                fields.extend(entries.iter().map(|entry| (name_of(entry), part.at)));
            }
            if let Some(Note::Struct { skipped, .. }) = part.note {
                fields.extend(skipped.iter().map(|name| (*name, part.at)));
            }
            None
        });
    }
    fields
}

/// The sum of the hashes of a struct's tags, which is zero unless it is a variant of an enum with
/// `#[serde(tag)]`.
pub(super) fn tags(entries: &[Entry<'_>]) -> u128 {
    entries.iter().filter(|entry| is_tag(entry)).map(|entry| entry.value.hash).fold(0, u128::wrapping_add)
}

fn is_tag(entry: &Entry<'_>) -> bool {
    matches!(entry.value.note, Some(Note::Tag))
}

/// The path below a field or variant. The key of a map is no part of a path, so all of a map's values have
/// one.
fn step(path: u128, key: &Node<'_>) -> u128 {
    let name = if matches!(key.content, Content::Name(_)) { key.hash } else { 1 };
    path.rotate_left(7).wrapping_add(name)
}

fn name_of<'a>(entry: &Entry<'a>) -> &'a str {
    entry.key.text().unwrap_or_default()
}

pub(super) fn is_newtype(entries: &[Entry<'_>]) -> bool {
    entries.first().is_some_and(|entry| name_of(entry) == NEWTYPE)
}

/// Beside `flatten`, serde does not report the fields that it skips, so each empty value may be one of those.
fn is_unset(value: &Node<'_>, owner: Option<&str>) -> bool {
    value.is_none() || (owner.is_none() && value.is_empty())
}
