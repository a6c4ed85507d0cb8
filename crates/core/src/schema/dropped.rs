use alloc::collections::BTreeSet;
use alloc::string::String;
use core::fmt;

use super::Schema;

/// The undeclared fields whose data a decoder has dropped. `Display` names them and the remedies.
#[derive(Clone, Debug, Default)]
pub struct Dropped {
    pub schema: Schema,
    pub fields: BTreeSet<String>,
    /// Whether the type also has a field that the stored value lacks, as after a rename.
    pub may_be_renamed: bool,
    /// Whether a declared field held data.
    pub has_removed_data: bool,
    /// Whether the value will be written again before it is migrated. A field that is read but not written is then lost too.
    pub is_upgrade: bool,
}

impl Dropped {
    /// The keys of a map can pass for fields, so there may be any number.
    pub const FIELDS_MAX: usize = 16;

    #[inline]
    pub const fn new(schema: Schema) -> Self {
        Self {
            schema,
            fields: BTreeSet::new(),
            may_be_renamed: false,
            has_removed_data: false,
            is_upgrade: false,
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    pub fn is_declared(&self, field: &str) -> bool {
        self.schema.removed.contains(&field)
    }

    /// For a value that a newer program may have written: makes a strict schema refuse only what may be a rename.
    #[must_use]
    pub fn allowing_additions(mut self) -> Self {
        self.schema.is_strict &= self.may_be_renamed;
        self
    }

    /// Records a field. Returns false if its removal is declared.
    #[cold]
    pub fn note(&mut self, field: &str) -> bool {
        let is_undeclared = !self.is_declared(field);
        self.has_removed_data |= !is_undeclared;
        if is_undeclared && self.fields.len() < Self::FIELDS_MAX && !self.fields.contains(field) {
            self.fields.insert(field.into());
        }
        is_undeclared
    }

    /// Fails under a strict schema. Otherwise logs a warning, once for each type and field in a process.
    #[cfg(feature = "schema")]
    pub fn enforce<T>(&self) -> Result<(), String> {
        use alloc::string::ToString;
        use std::sync::{Mutex, PoisonError};

        static REPORTED: Mutex<BTreeSet<(&str, String)>> = Mutex::new(BTreeSet::new());
        const REPORTS_MAX: usize = 1024;

        if self.is_empty() {
            return Ok(());
        } else if self.schema.is_strict {
            return Err(self.to_string());
        }
        let (name, mut reported) =
            (core::any::type_name::<T>(), REPORTED.lock().unwrap_or_else(PoisonError::into_inner));
        let known = reported.len();
        reported.extend(self.fields.iter().map(|field| (name, field.clone())).take(REPORTS_MAX - known));
        if reported.len() > known {
            drop(reported);
            tracing::warn!("dropped data while reading a {name}: {self}");
        }
        Ok(())
    }
}

impl fmt::Display for Dropped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this program's type lacks the stored field")?;
        for (number, field) in self.fields.iter().enumerate() {
            let separator = if number > 0 {
                ","
            } else if self.fields.len() > 1 {
                "s"
            } else {
                ""
            };
            write!(f, "{separator} `{}`", field.escape_debug())?;
        }
        f.write_str(
            "; keep a renamed field's stored name with `#[serde(rename)]`, or declare a removal with `Schema::removed`",
        )
    }
}

/// Whether two encodings have the same bytes in any order, as when only a `HashMap` has been reordered. Nothing is dropped then.
pub fn is_permutation(one: &[u8], other: &[u8]) -> bool {
    let counts = |bytes: &[u8]| {
        let mut counts = [0usize; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    one.len() == other.len() && (one == other || counts(one) == counts(other))
}
