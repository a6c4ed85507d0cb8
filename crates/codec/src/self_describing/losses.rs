//! Finds dropped fields by comparing a stored value with a new encoding of what was decoded from it.
//!
//! A decoder cannot see the fields that serde ignores inside `flatten`, `tag` and `untagged`. So a field is
//! suspect if the new encoding has its data less often. Decoding an edited copy of the stored value then
//! shows whether the type reads it.

use std::collections::BTreeSet;

use quorate_core::schema::Dropped;

use super::encoder::{Noted, Skipped};
use super::error::Result;
use super::field_counts::{Emptiness, FieldCounts, Sample, Site, Tally, shape_of};
use super::token::{END, MAP, PREFIX, SEQUENCE, TRUE, UNIT, Writer};

/// What the user's type makes of an edited copy of the stored value.
#[derive(Clone, Copy)]
pub(super) struct UserType<'a> {
    pub(super) decodes: &'a dyn Fn(&[u8]) -> bool,
    /// The decoded value's new encoding.
    pub(super) keeps: &'a dyn Fn(&[u8]) -> Option<Noted>,
}

/// Replaces the decoder's findings in `dropped`. `skipped` has the fields that `skip_serializing_if` has left
/// out of `kept`.
#[cold]
pub(super) fn find(
    stored: &[u8],
    kept: &[u8],
    skipped: &Skipped,
    user_type: UserType<'_>,
    dropped: &mut Dropped,
) -> Result<()> {
    let mut unread = BTreeSet::new();
    let mut read = BTreeSet::new();
    let emptiness = Emptiness::under(dropped.schema);
    let before = FieldCounts::of(stored, &unread, emptiness)?;
    let after = FieldCounts::of(kept, &unread, emptiness)?;
    let ignored = std::mem::take(&mut dropped.fields);
    let mut comparison = Comparison {
        stored,
        before,
        after,
        ignored,
        skipped,
        user_type,
        is_exact: dropped.schema.is_exact(),
    };
    for _ in 0..SUSPECTS_MAX {
        let Some(site) = comparison.next_suspect(&read) else { break };
        if comparison.examine(site, dropped) {
            read.insert(site);
        } else {
            // The fields inside it need no report of their own.
            unread.insert(site);
            comparison.before = FieldCounts::of(stored, &unread, emptiness)?;
        }
    }
    Ok(())
}

struct Comparison<'a> {
    stored: &'a [u8],
    before: FieldCounts<'a>,
    after: FieldCounts<'a>,
    /// The names that the decoder has seen ignored.
    ignored: BTreeSet<String>,
    skipped: &'a Skipped,
    user_type: UserType<'a>,
    is_exact: bool,
}

impl<'a> Comparison<'a> {
    fn next_suspect(&self, read: &BTreeSet<Site<'a>>) -> Option<Site<'a>> {
        let Self { before, after, ignored, .. } = self;
        // An empty field matters if it may have become one whose default is not empty.
        let lacking = |one: &FieldCounts<'a>, other: &FieldCounts<'a>, path| {
            one.at(path)
                .filter(|(site, tally)| tally.with_data > 0 && !other.sites.contains_key(site))
                .count()
        };
        let mut defaults = BTreeSet::from_iter(after.sites.keys().map(|site| site.0));
        defaults.retain(|path| lacking(after, before, *path) > lacking(before, after, *path));
        // Most suspected moves are false, so they must leave rounds for the fields whose count has fallen.
        let has_spare_rounds = read.len() < SUSPECTS_MAX / 2;
        let is_suspect = |(site, tally): &(&Site<'a>, &Tally)| match after.sites.get(site) {
            _ if read.contains(site) => false,
            _ if ignored.contains(site.1) && tally.with_data > 0 => true,
            Some(_) if has_spare_rounds && self.may_have_moved(**site, tally).next().is_some() => true,
            Some(kept) => {
                tally.with_data > kept.with_data && (tally.count > kept.count || tally.samples[0].is_field)
            }
            // Inside an alias, all paths differ.
            None if after.at(site.0).next().is_none() => before.names.get(site.1) > after.names.get(site.1),
            None => tally.with_data > 0 || defaults.contains(&site.0),
        };
        let suspects = before.sites.iter().filter(is_suspect);
        suspects.min_by_key(|(site, tally)| (!ignored.contains(site.1), tally.depth)).map(|(site, _)| *site)
    }

    /// The samples of a field that one struct may have lost while another has gained it. The variants of a
    /// tagged enum, the elements of a tuple and the structs beside `flatten` share a path, so the field's
    /// count does not fall then.
    fn may_have_moved<'t>(
        &'t self,
        site @ (path, name): Site<'a>,
        tally: &'t Tally,
    ) -> impl Iterator<Item = &'t Sample> {
        let Self { before, after, .. } = self;
        let kept = after.sites.get(&site).map_or(&[][..], |kept| &kept.samples);
        let has_risen_without_it = move |shape: u64| {
            after.structs(path, shape) > before.structs(path, shape)
                && kept.iter().all(|sample| sample.shape != shape)
        };
        // Two structs may also have swapped their shapes.
        let is_reordered = self.is_exact && before.orders.get(&path) != after.orders.get(&path);
        let samples = if self.is_exact { &tally.samples[..] } else { &[] };
        samples.iter().filter(move |&&Sample { shape, tag, is_field, .. }| {
            let without = shape.wrapping_sub(shape_of(name));
            let has_left_variant =
                after.tagged_structs(path, without, tag) > before.tagged_structs(path, without, tag);
            let has_fallen = before.structs(path, shape) > after.structs(path, shape);
            let may_have_swapped =
                is_reordered && is_field && !has_fallen && before.structs(path, without) > 0;
            has_left_variant
                || may_have_swapped
                || (has_fallen && after.shapes_at(path).any(has_risen_without_it))
        })
    }

    /// Notes the field if it is lost. Returns whether its content is kept.
    fn examine(&self, site @ (path, name): Site<'a>, dropped: &mut Dropped) -> bool {
        let Self { before, after, .. } = self;
        let tally = &before.sites[&site];
        let count = after.count(site);
        let with_data = after.count_with_data(site);
        if self.may_have_moved(site, tally).any(|sample| self.has_no_effect(sample)) {
            dropped.note(name);
            return false;
        }
        let has_fallen =
            |sample: &&Sample| before.structs(path, sample.shape) > after.structs(path, sample.shape);
        let changed = Vec::from_iter(tally.samples.iter().filter(has_fallen));
        let mut samples = if changed.is_empty() { vec![&tally.samples[0]] } else { changed };
        samples.sort_by_key(|sample| !sample.has_data);
        let is_certain = count < tally.count && self.ignored.contains(name);
        let ignored = samples.iter().find(|sample| is_certain || self.has_no_effect(sample));

        let is_removed = |sample: &&Sample| {
            let without = sample.shape.wrapping_sub(shape_of(name));
            after.structs(path, without) > before.structs(path, without)
        };
        let is_missing = count < tally.count || samples.iter().any(is_removed);
        if !is_missing || (count > 0 && with_data >= tally.with_data) {
            // The type writes the field, even if it does not read it.
            return ignored.is_none();
        }
        // The fields that occur more often than before. One of them may be the new name of this field.
        let gained_fields = || after.at(path).filter(|(site, gained)| gained.count > before.count(**site));
        // A sample may then be of another struct or variant, which keeps the field.
        let is_ambiguous = samples.iter().any(|sample| after.structs(path, sample.shape) > 0);
        let is_alias = || {
            gained_fields().any(|(site, gained)| {
                gained.with_data + with_data >= before.count_with_data(*site) + tally.with_data
            })
        };
        let is_skipped_alias = || {
            let mut names = self.skipped.keys().take(SUSPECTS_MAX);
            names.any(|name| samples.iter().all(|sample| self.is_same_field(sample, name)))
        };
        let must_be_written = is_ambiguous
            && before.all_structs(path) == after.all_structs(path)
            && !self.skipped.contains_key(name);
        let is_lost = ignored.is_some() || (must_be_written && !is_alias() && !is_skipped_alias());
        if is_lost && dropped.note(name) {
            let sample = ignored.unwrap_or(&samples[0]);
            let unset = gained_fields().map(|(site, _)| site.1).chain(self.skipped.keys().copied());
            dropped.may_be_renamed |=
                unset.take(SUSPECTS_MAX).any(|name| self.fits(sample, name) == Some(true));
        }
        !is_lost
    }

    /// A copy of the stored value in which no usual type accepts this field. It wraps the field's value
    /// instead of replacing it, because later bytes may refer to the names in it.
    fn with_invalid_value(&self, Sample { value, .. }: &Sample) -> Vec<u8> {
        let head = &self.stored[..value.start];
        let tail = &self.stored[value.end..];
        [head, &NO_TYPE[..3], &self.stored[value.clone()], &NO_TYPE[3..], tail].concat()
    }

    /// Whether the type accepts an invalid value in this field. An untagged enum or a flattened option does so
    /// by falling back to a value with other fields, which does not count.
    fn has_no_effect(&self, sample: &Sample) -> bool {
        let Some(kept) = (self.user_type.keeps)(&self.with_invalid_value(sample)) else { return false };
        let field_counts = FieldCounts::of(&kept.bytes, &BTreeSet::new(), Emptiness::IsData);
        field_counts.is_ok_and(|field_counts| field_counts.has_shapes_of(&self.after))
    }

    /// Whether `name` and the sample's name are aliases.
    fn is_same_field(&self, sample: &Sample, name: &str) -> bool {
        self.fits(sample, name) == Some(true)
            && self.accepts_copy(sample, "")
            && !self.accepts_copy(sample, name)
    }

    /// Whether the type accepts the sample's value once more under `name`. It does not if the two names are
    /// aliases, because serde refuses a struct that has one field twice.
    fn accepts_copy(&self, sample: &Sample, name: &str) -> bool {
        let (head, tail) = self.stored.split_at(sample.value.end);
        let value = &self.stored[sample.value.clone()];
        (self.user_type.decodes)(&[head, &text(name), value, tail].concat())
    }

    /// Whether the type would read the value under this name. The stored name becomes the value of an unknown
    /// field, so there is no answer for a struct that refuses those.
    fn fits(&self, sample: &Sample, name: &str) -> Option<bool> {
        let head = &self.stored[..sample.name_at];
        let tail = &self.stored[sample.value.start..];
        let unknown = text("");
        let old_name = &self.stored[sample.name_at..sample.value.start];
        let decodes = |inserted: &[u8]| {
            (self.user_type.decodes)(&[head, &unknown, old_name, &text(name), inserted, tail].concat())
        };
        if decodes(&[]) {
            // A string would accept a unit variant.
            let wrong = if sample.is_unit_variant { text("\0") } else { NO_TYPE.to_vec() };
            return Some(!decodes(&[wrong, text("\0")].concat()));
        }
        (self.user_type.decodes)(&[head, &unknown, &NO_TYPE, old_name, tail].concat()).then_some(false)
    }
}

fn text(text: &str) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.text(text);
    writer.finish().split_off(PREFIX.len())
}

/// A value that serde can buffer, but that no usual type accepts: a map whose key is a list.
pub(super) const NO_TYPE: [u8; 6] = [MAP, SEQUENCE, TRUE, END, UNIT, END];
/// Each one costs a few passes over the value.
const SUSPECTS_MAX: usize = 64;
