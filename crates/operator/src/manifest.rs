//! The list of a backup's files, which its folder has in JSON.
//!
//! Add fields with defaults, and rename nothing. Raise the version only if an older program must refuse the
//! folder.

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub version: u32,
    /// When the backup began, in the form of RFC 3339.
    pub time: String,
    /// A scheduled backup's place among those of its series in its directory. Unlike the time, it only grows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// It also lists the services that were not saved, so that the previous release refuses a partial backup too.
    pub services: Vec<ManifestEntry>,
}

/// The file `NAME.backup`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ManifestEntry {
    pub name: String,
    pub bytes: u64,
    /// Why the service was not saved. The backup is then partial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Manifest {
    pub const FILE: &str = "manifest.json";
    pub const VERSION: u32 = 1;

    /// The manifest of a backup that has saved none of its services yet.
    pub fn unfinished(time: String, sequence: Option<u64>, services: impl Iterator<Item = String>) -> Self {
        let unsaved =
            |name| ManifestEntry { name, bytes: 0, error: Some("the backup has not finished".to_owned()) };
        Self { version: Self::VERSION, time, sequence, services: services.map(unsaved).collect() }
    }

    /// Says why a folder is not the whole backup. `bytes_of` gives the size of a service's file, if it exists.
    pub fn check(&self, bytes_of: impl Fn(&str) -> Option<u64>) -> Result<(), String> {
        for ManifestEntry { name, bytes, error } in &self.services {
            return Err(match (error, bytes_of(name)) {
                (Some(error), _) => format!("the backup is partial, because `{name}` was not saved: {error}"),
                (None, None) => format!("the file {name}.backup is missing"),
                (None, Some(found)) if found == *bytes => continue,
                (None, Some(found)) => format!(
                    "the file {name}.backup has {found} bytes instead of {bytes}, so it is truncated or from another backup"
                ),
            });
        }
        Ok(())
    }
}
