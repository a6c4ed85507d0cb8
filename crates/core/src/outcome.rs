use core::fmt;

/// Whether a failed request took effect.
///
/// Errors of calls, proposals and replicated operations report it through an `outcome()` method. Only
/// [`Outcome::NotDone`] is safe to retry unconditionally. After [`Outcome::Unknown`], a retry may apply the
/// request twice unless it is idempotent.
///
/// ```
/// use quorate_core::Outcome;
///
/// fn may_retry(outcome: Outcome, idempotent: bool) -> bool {
///     match outcome {
///         Outcome::Done => false,
///         Outcome::NotDone => true,
///         Outcome::Unknown => idempotent,
///     }
/// }
/// assert!(!may_retry(Outcome::Unknown, false));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum Outcome {
    /// The request took effect.
    Done,
    /// The request did not take effect and will not do so later.
    NotDone,
    /// The request may have taken effect, or may still do so.
    #[doc(alias("indeterminate"))]
    Unknown,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done => "done",
            Self::NotDone => "not done",
            Self::Unknown => "unknown",
        })
    }
}

/// An error that says whether the failed request took effect. It lets one retry loop serve several crates.
pub trait HasOutcome {
    /// Whether the request took effect.
    fn outcome(&self) -> Outcome;
}

/// Implements [`HasOutcome`] for types that have an inherent `outcome` method.
#[doc(hidden)]
#[macro_export]
macro_rules! impl_has_outcome {
    ($($error:ty),+ $(,)?) => {$(
        impl $crate::HasOutcome for $error {
            #[deny(unconditional_recursion)]
            fn outcome(&self) -> $crate::Outcome {
                <$error>::outcome(self)
            }
        }
    )+};
}
