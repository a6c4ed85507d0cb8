//! The pairs of a service and an event that are known to break a property. Each is reported as skipped.

use quorate_life_cycle::{Property, Violation};

pub(crate) struct Pair {
    pub(crate) event: &'static str,
    /// A service or a workload.
    pub(crate) subject: &'static str,
    /// The pair's other properties are still checked.
    pub(crate) property: Property,
    pub(crate) reason: &'static str,
}

impl Pair {
    pub(crate) fn covers(&self, violation: &Violation) -> bool {
        violation.property == self.property && violation.subject.starts_with(self.subject)
    }
}

pub(crate) const PAIRS: &[Pair] = &[];
