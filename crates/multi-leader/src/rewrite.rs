//! Remembers which write a rewritten version stands for.
//!
//! A site rewrites a version that has lost to a [wrong clock](super::stamp). The copy has a new dot, so it is
//! concurrent with the writes that have replaced the original, and must not beat them. Its record therefore
//! also lists the original's dot, as a marker: a delete with the timestamp zero, which wins no conflict.

use std::borrow::Cow;
use std::collections::BTreeMap;

use quorate_clocks::Dot;
use quorate_clocks::hybrid::HybridStamp;

use super::record::Record;
use super::version::Version;

/// The original of each rewritten version in a merge.
#[derive(Default)]
pub(crate) struct Originals(BTreeMap<Dot, Dot>);

impl Originals {
    /// Moves a record's marker here.
    pub(crate) fn take_from(&mut self, record: &mut Record) {
        if let Some((copy, original)) = marked(record) {
            self.0.insert(copy, original);
            record.versions.retain(|version| version.dot != original);
        }
    }

    /// Notes a record's marker, and returns the record without it.
    pub(crate) fn unmark<'r>(&mut self, record: &'r Record) -> Cow<'r, Record> {
        let mut unmarked = Cow::Borrowed(record);
        if marked(record).is_some() {
            self.take_from(unmarked.to_mut());
        }
        unmarked
    }

    /// Adds the marker to a record whose version is a copy.
    pub(crate) fn mark(&self, record: &mut Record) {
        let [version] = &record.versions[..] else { return };
        if let Some(&dot) = self.0.get(&version.dot).filter(|original| record.context.contains(**original)) {
            record.versions.push(Version { dot, stamp: HybridStamp::default(), value: None });
            record.versions.sort_by_key(|version| version.dot);
        }
    }

    /// The dot of the client's write that a version stands for.
    pub(crate) fn of(&self, version: &Version) -> Dot {
        self.0.get(&version.dot).copied().unwrap_or(version.dot)
    }

    pub(crate) fn insert(&mut self, copy: Dot, original: Dot) {
        self.0.insert(copy, original);
    }
}

pub(crate) fn is_marker(version: &Version) -> bool {
    version.stamp == HybridStamp::default() && version.value.is_none()
}

/// The dots of the copy and of its original, if the record has a marker.
fn marked(record: &Record) -> Option<(Dot, Dot)> {
    match &record.versions[..] {
        [marker, copy] | [copy, marker] if is_marker(marker) => Some((copy.dot, marker.dot)),
        _ => None,
    }
}
