//! What a program does with stored fields that its types lack.

#[cfg(feature = "alloc")]
mod dropped;

#[cfg(feature = "alloc")]
pub use self::dropped::{Dropped, is_permutation};

/// Says what happens when a stored value has data in a field that the program's type lacks, as after a removal or a rename.
///
/// A field that is zero, `false`, `None` or empty holds no data, unless a new field with another default takes its place. The
/// default is [`lenient`](Self::lenient).
///
/// ```
/// use quorate_core::Schema;
///
/// // The field `nickname` may go. Losing any other is an error.
/// const SCHEMA: Schema = Schema::strict().removed(&["nickname"]);
/// assert!(SCHEMA.is_strict());
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[doc(alias("schema evolution", "unknown fields", "deny_unknown_fields"))]
pub struct Schema {
    is_strict: bool,
    removed: &'static [&'static str],
}

impl Schema {
    /// Refuses such a value, unless the field is declared as [`removed`](Self::removed).
    pub const fn strict() -> Self {
        Self { is_strict: true, removed: &[] }
    }

    /// Drops the field and reports it, unless it is declared as [`removed`](Self::removed).
    pub const fn lenient() -> Self {
        Self { is_strict: false, removed: &[] }
    }

    /// Declares the fields whose data may be dropped, by their stored names. A name applies in each struct that lacks it.
    #[must_use]
    pub const fn removed(self, fields: &'static [&'static str]) -> Self {
        Self { removed: fields, ..self }
    }

    /// Whether an undeclared removal is an error.
    pub const fn is_strict(&self) -> bool {
        self.is_strict
    }
}
