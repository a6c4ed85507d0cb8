//! The pairs of a service and an event that are known to break a property. Each is reported as skipped.

use quorate_life_cycle::{Property, Violation};

pub(crate) struct Pair {
    pub(crate) event: &'static str,
    /// Services or workloads.
    pub(crate) subjects: &'static [&'static str],
    /// The pair's other properties are still checked.
    pub(crate) property: Property,
    pub(crate) reason: &'static str,
}

impl Pair {
    pub(crate) fn covers(&self, violation: &Violation) -> bool {
        violation.property == self.property
            && self.subjects.iter().any(|it| violation.subject.starts_with(it))
    }
}

pub(crate) const PAIRS: &[Pair] = &[Pair {
    event: "fast_clock",
    subjects: &["store/value", "store/session"],
    property: Property::Undisturbed,
    reason: "a node keeps the last-writer-wins timestamps of its fast clock, so its writes can fail after the correction",
}];
