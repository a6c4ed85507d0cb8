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
}

impl Dropped {
    /// The keys of a map can pass for fields, so there may be any number.
    pub const FIELDS_MAX: usize = 16;

    #[inline]
    pub const fn new(schema: Schema) -> Self {
        Self { schema, fields: BTreeSet::new(), may_be_renamed: false }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Records a field. Returns false if its removal is declared.
    #[cold]
    pub fn note(&mut self, field: &str) -> bool {
        let is_undeclared = !self.schema.removed.contains(&field);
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
