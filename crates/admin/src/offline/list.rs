//! Lists the names in a directory.

use std::path::Path;
use std::{fs, io};

use super::problem::Problem;

pub(super) fn list(directory: &Path) -> Result<Vec<String>, Problem> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(directory)
        .and_then(|entries| entries.map(name).collect())
        .map_err(|error| Problem::io(directory, &error))
}
