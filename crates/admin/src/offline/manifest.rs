//! Reads the manifest of a backup's folder.

use std::path::Path;
use std::{fs, io};

use quorate_operator::manifest::Manifest;

use super::problem::{Kind, Problem};

/// `None` for an older folder that has none.
pub(super) fn read(folder: &Path) -> Result<Option<Manifest>, Problem> {
    let path = folder.join(Manifest::FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Problem::io(&path, &error)),
    };
    let damaged =
        |error: serde_json::Error| Kind::Damaged.because(error).at(path.display()).remedy(OTHER_COPY);
    let json: serde_json::Value = serde_json::from_slice(&bytes).map_err(damaged)?;
    if json["version"].as_u64().is_some_and(|version| version > Manifest::VERSION.into()) {
        return Err(Kind::NewerFormat
            .because("this release does not know the manifest's format")
            .at(path.display()));
    }
    serde_json::from_value(json).map_err(damaged)
}

pub(super) const OTHER_COPY: &str =
    "use another copy of the backup; to use these files as they are, delete manifest.json";
