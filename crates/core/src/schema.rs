//! What a program does with stored fields that its types lack.

#[cfg(feature = "alloc")]
mod author;
#[cfg(feature = "alloc")]
mod dropped;
#[cfg(feature = "alloc")]
mod vocabulary;

#[cfg(feature = "alloc")]
pub use self::author::Author;
#[cfg(feature = "alloc")]
pub use self::dropped::{Dropped, is_permutation};
#[cfg(feature = "alloc")]
pub use self::vocabulary::{Misfit, Scalar, Shape, ShapeKind, Vocabulary};

/// Says what happens when a stored value has a field that the program's type lacks, as after a removal or a
/// rename.
///
/// | For | Use | Such a field |
/// |---|---|---|
/// | a value that you act on or write back | [`exact`](Self::exact), the default | is an error |
/// | a reader that needs only some fields | [`lenient`](Self::lenient) | is dropped |
///
/// ```
/// use quorate_core::Schema;
///
/// // The field `nickname` of `User` may be dropped. Any other loss is an error.
/// const SCHEMA: Schema = Schema::exact().removed(&["User.nickname"]);
/// assert!(SCHEMA.is_exact());
/// ```
///
/// # The rule of an exact schema
///
/// The guide's page "Changing your types" applies the rule to each kind of change.
///
/// 1. Values are stored with the names of their fields and variants, so you may add and reorder both.
/// 2. A program refuses a state or a leaderless value with a field or variant that its type lacks, whatever
///    that field holds. The key-value store's `update` keeps such a field instead.
/// 3. A program refuses a command, request, job or event with a value in such a field. `None` is no value.
/// 4. A program may lose only the fields that it declares as [`removed`](Self::removed).
/// 5. During a rolling upgrade of a replicated state machine, the older program ignores the fields that a
///    higher application version has added to the state, so use those fields only once that version is
///    committed.
/// 6. While its members run different application versions, a Raft cluster accepts a command only if the
///    oldest program reads it unchanged.
///
/// `#[serde(other)]` declares that an enum may lose unknown variants, so do not use it in a value that you
/// write back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias("schema evolution", "unknown fields", "deny_unknown_fields"))]
pub struct Schema {
    is_exact: bool,
    removed: &'static [&'static str],
}

impl Default for Schema {
    fn default() -> Self {
        Self::exact()
    }
}

impl Schema {
    /// Refuses a value with a field that the type lacks, unless the field is declared as
    /// [`removed`](Self::removed). It is the default of each trait and handle.
    ///
    /// `false` and zero are data too. So is `None`, in a state or a leaderless value.
    pub const fn exact() -> Self {
        Self { is_exact: true, removed: &[] }
    }

    /// For a reader that needs only some fields and never writes the value back: drops a field that the type
    /// lacks.
    ///
    /// A queue's worker and an event store's reader drop the field silently. Other readers log it, unless it
    /// is declared as [`removed`](Self::removed) or is zero, `false`, `None` or empty.
    pub const fn lenient() -> Self {
        Self { is_exact: false, removed: &[] }
    }

    /// Declares the fields whose data may be lost, by their stored names.
    ///
    /// `"User.note"` applies in the struct `User`, and in the variants of an enum `User`. `"note"` applies in
    /// each struct, so it would also hide the rename of another struct's `note`.
    ///
    /// The struct's name is the one that serde reports, without a path. Serde reports none for a struct with
    /// `flatten` and for the structs that it flattens, so their fields need the short form. With
    /// `#[serde(tag, content)]`, it reports the variant's name.
    #[must_use]
    pub const fn removed(self, fields: &'static [&'static str]) -> Self {
        Self { removed: fields, ..self }
    }

    /// Whether this schema was made by [`exact`](Self::exact).
    pub const fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Whether the removal of a field is declared. `owner` is the name of its struct, if that is known.
    #[doc(hidden)]
    pub fn declares(&self, owner: Option<&str>, field: &str) -> bool {
        let is_named =
            |removal: &str| owner.is_some_and(|owner| removal.split_once('.') == Some((owner, field)));
        self.removed.iter().any(|removal| *removal == field || is_named(removal))
    }

    /// Whether a removal names its struct.
    #[doc(hidden)]
    pub fn names_structs(&self) -> bool {
        self.removed.iter().any(|removal| removal.contains('.'))
    }
}

/// The field of a removal, without its struct.
#[cfg(feature = "alloc")]
fn field_of(removal: &str) -> &str {
    removal.split_once('.').map_or(removal, |(_, field)| field)
}
