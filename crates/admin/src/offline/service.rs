//! The services of `quorate::Cluster` in a node's directory, as its markers name them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_operator::layout::{self, LEADERLESS_FILE, LOG_FOLDER};

use super::list::list;
use super::problem::Problem;
use crate::kind::Kind;

/// The file `NAME.KIND.joined` or `NAME.pending`.
pub(super) struct Marker {
    pub(super) service: String,
    /// `None` while the service is pending.
    pub(super) kind: Option<Kind>,
}

/// The markers beside this log, by name.
pub(super) fn markers(log: &Path) -> Vec<Marker> {
    let mut files = node_directory(log).and_then(|directory| list(&directory).ok()).unwrap_or_default();
    files.sort();
    let parse = |file: &String| {
        let marker = layout::Marker::parse(file)?;
        Some(Marker { service: marker.service.to_owned(), kind: marker.kind.map(Kind::named) })
    };
    files.iter().filter_map(parse).collect()
}

/// The kind of a service. Without a marker that says more, it counts as one Raft group.
pub(super) fn kind_of(log: &Path, service: &str) -> Kind {
    // A leaderless store that was just restored has its file, but no marker yet.
    if node_directory(log)
        .is_some_and(|directory| directory.join(format!("{service}{LEADERLESS_FILE}")).exists())
    {
        return Kind::Leaderless;
    }
    let mut own = markers(log).into_iter().filter(|marker| marker.service == service);
    own.find_map(|marker| marker.kind).unwrap_or(Kind::Group)
}

/// A clause that lists the services, for the refusal of a name or group. It is empty if there are none.
pub(super) fn listing(log: &Path) -> String {
    let sorted = BTreeSet::from_iter(markers(log).into_iter().map(|marker| marker.service));
    let quoted = Vec::from_iter(sorted.iter().map(|name| format!("`{name}`")));
    if quoted.is_empty() { String::new() } else { format!("; its services are {}", quoted.join(", ")) }
}

/// Leaves the marker that names a restored service. The node replaces it when it starts the service.
pub(super) fn mark_restored(log: &Path, service: &str) -> Result<(), Problem> {
    let Some(directory) = node_directory(log) else { return Ok(()) };
    let marker = directory.join(layout::Marker { service, kind: None }.file_name());
    fs::write(&marker, "").map_err(|error| Problem::io(&marker, &error))
}

/// A node keeps its log in the folder `log`, and its services' files beside that.
pub(super) fn node_directory(log: &Path) -> Option<PathBuf> {
    let log = std::path::absolute(log).ok().filter(|log| log.ends_with(LOG_FOLDER))?;
    log.parent().map(Path::to_owned)
}
