//! The list of a backup's files, which its folder has in JSON. A scheduled backup has it only on request.
//!
//! Add fields with defaults, and rename nothing. Raise the version only if an older program must refuse the
//! folder.

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub version: u32,
    /// When the backup began, in the form of RFC 3339.
    pub time: String,
    pub services: Vec<ManifestEntry>,
}

/// The file `NAME.backup`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ManifestEntry {
    pub name: String,
    pub bytes: u64,
}

impl Manifest {
    pub const FILE: &str = "manifest.json";
    pub const VERSION: u32 = 1;
}
