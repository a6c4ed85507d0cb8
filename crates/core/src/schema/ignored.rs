use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use std::sync::{Mutex, PoisonError};

use super::Dropped;

/// The fields that a server has ignored in its clients' commands, while another member runs a higher
/// application version.
#[derive(Debug, Default)]
pub struct IgnoredFields(Mutex<BTreeSet<String>>);

impl IgnoredFields {
    /// The keys of a map can pass for fields, so there may be any number.
    const FIELDS_MAX: usize = 64;

    /// Fails unless the command only has added fields. Logs a warning, once for each field.
    ///
    /// The command must have been decoded with [`Dropped::is_from_newer`] set.
    pub fn admit(&self, dropped: &Dropped) -> Result<(), String> {
        debug_assert!(dropped.is_from_newer, "only then does the decoder look for a rename");
        dropped.check()?;
        let mut fields = Vec::from_iter(&dropped.fields);
        let mut reported = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        fields.retain(|&field| reported.len() < Self::FIELDS_MAX && reported.insert(field.clone()));
        drop(reported);
        if !fields.is_empty() {
            tracing::warn!(
                ?fields,
                "a client's command is applied without these fields, because this server runs an older application version; \
                 give a command that needs them a `required_version`"
            );
        }
        Ok(())
    }
}
