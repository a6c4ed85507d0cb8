use std::error::Error;
use std::fmt;

/// A violated invariant or a failed liveness check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The invariant's name. Keep it constant across runs, because shrinking matches failures by it.
    pub invariant: String,
    /// What went wrong, with the values involved.
    pub detail: String,
}

impl Violation {
    /// Creates a violation of `invariant`.
    pub fn new(invariant: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { invariant: invariant.into(), detail: detail.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

impl Error for Violation {}
