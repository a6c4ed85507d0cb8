//! Finds dropped fields by comparing a stored value with a new encoding of what was decoded from it.
//!
//! A decoder cannot see the fields that serde ignores inside `flatten`, `tag` and `untagged`. So a field is suspect if the new
//! encoding has its data less often. Decoding an edited copy of the stored value then shows whether the type reads it.

use std::collections::BTreeSet;

use quorate_core::schema::Dropped;

use super::PREFIX;
use super::census::{Census, Sample, Site, Tally, shape_of};
use super::error::Result;
use super::token::{END, MAP, SEQUENCE, TRUE, UNIT, Writer};

/// Replaces the decoder's findings in `dropped`. `skipped` has the fields that `skip_serializing_if` has left out of `kept`.
#[cold]
pub(super) fn find(
    stored: &[u8],
    (kept, skipped): (&[u8], &BTreeSet<&'static str>),
    decodes: &dyn Fn(&[u8]) -> bool,
    dropped: &mut Dropped,
) -> Result<()> {
    let (mut unread, mut read) = (BTreeSet::new(), BTreeSet::new());
    let (before, after) = (Census::of(stored, &unread)?, Census::of(kept, &unread)?);
    let ignored = std::mem::take(&mut dropped.fields);
    let mut comparison = Comparison { stored, before, after, ignored, skipped, decodes };
    for _ in 0..SUSPECTS_MAX {
        let Some(site) = comparison.next_suspect(&read) else { break };
        if comparison.examine(site, dropped) {
            read.insert(site);
        } else {
            // The fields inside it need no report of their own.
            unread.insert(site);
            comparison.before = Census::of(stored, &unread)?;
        }
    }
    Ok(())
}

struct Comparison<'a> {
    stored: &'a [u8],
    before: Census<'a>,
    after: Census<'a>,
    /// The names that the decoder has seen ignored.
    ignored: BTreeSet<String>,
    skipped: &'a BTreeSet<&'static str>,
    decodes: &'a dyn Fn(&[u8]) -> bool,
}

impl<'a> Comparison<'a> {
    fn next_suspect(&self, read: &BTreeSet<Site<'a>>) -> Option<Site<'a>> {
        let Self { before, after, ignored, .. } = self;
        // An empty field matters if it may have become one whose default is not empty.
        let lacking = |one: &Census<'a>, other: &Census<'a>, path| {
            one.at(path)
                .filter(|(site, tally)| tally.with_data > 0 && !other.sites.contains_key(site))
                .count()
        };
        let mut defaults = BTreeSet::from_iter(after.sites.keys().map(|site| site.0));
        defaults.retain(|path| lacking(after, before, *path) > lacking(before, after, *path));
        let is_suspect = |(site, tally): &(&Site<'a>, &Tally)| match after.sites.get(site) {
            _ if read.contains(site) => false,
            _ if ignored.contains(site.1) && tally.with_data > 0 => true,
            Some(kept) => tally.with_data > kept.with_data,
            // Inside an alias, all paths differ.
            None if after.at(site.0).next().is_none() => before.names.get(site.1) > after.names.get(site.1),
            None => tally.with_data > 0 || defaults.contains(&site.0),
        };
        let suspects = before.sites.iter().filter(is_suspect);
        suspects.min_by_key(|(site, tally)| (!ignored.contains(site.1), tally.depth)).map(|(site, _)| *site)
    }

    /// Notes the field if it is lost. Returns whether its content is kept.
    fn examine(&self, site @ (path, name): Site<'a>, dropped: &mut Dropped) -> bool {
        let Self { before, after, .. } = self;
        let (tally, (count, with_data)) = (&before.sites[&site], after.counts(site));
        let has_fallen =
            |sample: &Sample| before.structs(path, sample.shape) > after.structs(path, sample.shape);
        let Some(sample) = tally.samples.iter().max_by_key(|it| (has_fallen(it), it.has_data)) else {
            return true;
        };
        let is_ignored = (count == 0 && self.ignored.contains(name)) || self.accepts_any_value(sample);

        let without = sample.shape.wrapping_sub(shape_of(name));
        let is_missing = count < tally.count || after.structs(path, without) > before.structs(path, without);
        if !is_missing || (count > 0 && with_data >= tally.with_data) {
            // The type writes the field, even if it does not read it.
            return !is_ignored;
        }
        // The sample may then be of a variant that keeps the field.
        let is_ambiguous = after.structs(path, sample.shape) > 0;
        let heirs = || after.at(path).filter(|(site, heir)| heir.count > before.counts(**site).0);
        let is_alias = || {
            heirs()
                .filter(|(site, heir)| {
                    heir.with_data + with_data == before.counts(**site).1 + tally.with_data
                })
                .any(|(site, _)| is_ambiguous || self.fits(sample, site.1))
        };
        let must_be_written = is_ambiguous || (dropped.is_upgrade && after.at(path).next().is_some());
        let is_lost = is_ignored || (must_be_written && !self.skipped.contains(name) && !is_alias());
        if is_lost && dropped.note(name) {
            let unset = heirs().map(|(site, _)| site.1).chain(self.skipped.iter().copied());
            dropped.may_be_renamed |= unset.take(SUSPECTS_MAX).any(|name| self.fits(sample, name));
        }
        !is_lost
    }

    /// It wraps the value instead of replacing it, because later bytes may refer to the names in it.
    fn accepts_any_value(&self, Sample { value, .. }: &Sample) -> bool {
        let (head, tail) = (&self.stored[..value.start], &self.stored[value.end..]);
        (self.decodes)(&[head, &NO_TYPE[..3], &self.stored[value.clone()], &NO_TYPE[3..], tail].concat())
    }

    /// Whether the type would read the value under this name. The stored name becomes the value of an unknown field.
    fn fits(&self, sample: &Sample, name: &str) -> bool {
        let (head, tail) = (&self.stored[..sample.name_at], &self.stored[sample.value.start..]);
        let (unknown, old_name) = (text(""), &self.stored[sample.name_at..sample.value.start]);
        let decodes = |inserted: &[u8]| {
            (self.decodes)(&[head, &unknown, old_name, &text(name), inserted, tail].concat())
        };
        // A string would accept a unit variant.
        let wrong = if sample.is_unit_variant { text("\0") } else { NO_TYPE.to_vec() };
        decodes(&[]) && !decodes(&[wrong, text("\0")].concat())
    }
}

fn text(text: &str) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.text(text);
    writer.finish().split_off(PREFIX.len())
}

/// A value that serde can buffer, but that no usual type accepts: a map whose key is a list.
const NO_TYPE: [u8; 6] = [MAP, SEQUENCE, TRUE, END, UNIT, END];
/// Each one costs a few passes over the value.
const SUSPECTS_MAX: usize = 64;
