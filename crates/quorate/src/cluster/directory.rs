//! A node's directory: its log, its ID, and the files of its services.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use quorate_core::internal::fs::rename_durably;
use quorate_core::{ClusterId, NodeId};
use quorate_operator::layout::{self, LOG_FOLDER, SHARDED_METADATA_GROUP};
use quorate_raft::Log;
use quorate_raft::recovery::offline::Replica;

use super::bare;
use super::config::group_of;
use super::error::BoxError;
use super::kind::Kind;

pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) log: Log,
    pub(super) node: NodeId,
    /// The groups that had entries when it was opened. A group that waits for its peers has none.
    groups_with_data: Vec<u64>,
    /// The services whose data this process has deleted.
    deleted: Mutex<BTreeSet<String>>,
}

/// A service that has had data here.
pub(super) struct Marker {
    pub(super) service: String,
    pub(super) kind_name: String,
}

impl Marker {
    pub(super) fn kind(&self) -> Kind {
        Kind::named(&self.kind_name)
    }
}

impl Directory {
    pub(super) fn open(path: PathBuf, cluster: ClusterId, node: Option<NodeId>) -> Result<Self, BoxError> {
        // Opening the log creates a missing directory, and reports one that cannot be read.
        let files = names(&path).unwrap_or_default();
        if !files.iter().any(|name| name == ID_FILE || layout::Marker::parse(name).is_some()) {
            bare::refuse_data(&path, &files)?;
        }
        let log = Log::open_healing(path.join(LOG_FOLDER)).and_then(Log::with_growing_segments);
        let log = log.map_err(|error| match markers(&path).as_deref() {
            Ok([only]) if !only.kind().uses_log && error.is_corruption() => {
                format!("{error} (the leaderless store does not use the folder `log`, so delete only that)")
                    .into()
            }
            _ => BoxError::from(error),
        })?;
        let mut groups_with_data = Vec::new();
        for group in log.groups() {
            // The ranges of a sharded service are not read, because there can be thousands. A group that was
            // not read counts as having data. If it is damaged, it reports that at its start, or heals.
            let replica = if group <= SHARDED_METADATA_GROUP {
                Replica::read(log.group(group), false).ok()
            } else {
                None
            };
            if replica.as_ref().and_then(|replica| replica.name).is_some_and(|name| name != cluster) {
                return Err("its data belongs to a cluster with another name, and was not changed; use that name or an \
                            empty directory, or rename a copy with `quorate-admin clone`"
                    .into());
            }
            if replica.is_none_or(|replica| replica.last.index > 0) {
                groups_with_data.push(group);
            }
        }
        groups_with_data.sort_unstable();
        Ok(Self {
            node: identify(&path, &log, node)?,
            path,
            log,
            groups_with_data,
            deleted: Mutex::default(),
        })
    }

    /// The groups that had entries when it was opened, and were not deleted since.
    pub(super) fn groups_with_data(&self) -> Vec<u64> {
        self.log
            .groups()
            .into_iter()
            .filter(|group| self.groups_with_data.binary_search(group).is_ok())
            .collect()
    }

    pub(super) fn markers(&self) -> io::Result<Vec<Marker>> {
        markers(&self.path)
    }

    /// Whether any service has had data here.
    pub(super) fn has_data(&self) -> io::Result<bool> {
        Ok(!self.groups_with_data().is_empty() || !self.markers()?.is_empty())
    }

    pub(super) fn is_pending(&self, service: &str) -> bool {
        self.marker_path(service, None).exists()
    }

    pub(super) fn set_pending(&self, service: &str) -> io::Result<()> {
        fs::write(self.marker_path(service, None), "")
    }

    /// Records that a service has data. That also confirms the node's ID.
    pub(super) fn mark(&self, service: &str, kind: Kind) -> io::Result<()> {
        let joined = self.marker_path(service, Some(kind.name));
        fs::rename(self.marker_path(service, None), &joined).or_else(|_| fs::write(joined, ""))?;
        if self.path.join(ID_FILE).exists() { Ok(()) } else { write_id(&self.path, self.node) }
    }

    fn marker_path(&self, service: &str, kind: Option<&str>) -> PathBuf {
        self.path.join(layout::Marker { service, kind }.file_name())
    }

    /// Whether a recovery or restore has made this node the group's only voter, and no other node has got a
    /// vote since.
    pub(super) fn has_only_recovered_copy(&self, group: u64) -> bool {
        // A log that cannot be read must be deletable, or it would never heal.
        self.groups_with_data().contains(&group)
            && Replica::read(self.log.group(group), false)
                .is_ok_and(|it| it.is_only_copy() && it.is_successor())
    }

    pub(super) fn was_deleted(&self, service: &str) -> bool {
        self.deleted.lock().unwrap_or_else(PoisonError::into_inner).contains(service)
    }

    pub(super) fn delete(&self, service: &str) -> Result<(), BoxError> {
        let group = group_of(service)?;
        if self.groups_with_data().contains(&group) {
            self.deleted.lock().unwrap_or_else(PoisonError::into_inner).insert(service.to_owned());
        }
        let is_own = |name: &String| layout::belongs_to(name, service);
        let files = names(&self.path)?.into_iter().filter(is_own).map(|name| self.path.join(name));
        for file in files.filter(|file| !file.is_dir()) {
            fs::remove_file(file)?;
        }
        if self.log.groups().contains(&group) {
            self.log.remove_group(group)?;
        }
        Ok(())
    }
}

/// Returns the node's ID, and records it in `ID_FILE`.
///
/// Raft's groups record the node's ID with a checksum. The file is for the leaderless store, whose node may
/// have no group.
fn identify(path: &Path, log: &Log, configured: Option<NodeId>) -> Result<NodeId, BoxError> {
    let has_groups = !log.groups().is_empty();
    let recorded = match read_id(path) {
        Ok(recorded) => recorded,
        Err(_) if has_groups => return Ok(configured.map_or_else(|| log.node_id(), Ok)?),
        Err(error) => {
            return Err(
                format!("{ID_FILE}: {error}; delete the file, and set `node` to the ID that it had").into()
            );
        }
    };
    if let (Some(recorded), Some(configured)) = (recorded, configured) {
        if recorded != configured && has_data_outside_log(path)? {
            return Err(format!(
                "`node` differs from {recorded}, whose data this is; correct it, or delete {ID_FILE}"
            )
            .into());
        }
    }
    let owner = match configured.or(recorded) {
        Some(id) if !has_groups => id,
        _ => log.node_id()?,
    };
    // Without the file, only the leaderless store can tell whether the ID is right.
    if recorded != Some(owner) && (has_groups || !has_data_outside_log(path)?) {
        // With a group, the node must start on a full disk too.
        match write_id(path, owner) {
            Err(error) if !has_groups => return Err(error.into()),
            _ => {}
        }
    }
    Ok(configured.unwrap_or(owner))
}

fn has_data_outside_log(path: &Path) -> io::Result<bool> {
    Ok(markers(path)?.iter().any(|marker| !marker.kind().uses_log))
}

fn markers(path: &Path) -> io::Result<Vec<Marker>> {
    let parse = |name: &String| {
        let marker = layout::Marker::parse(name)?;
        Some(Marker { service: marker.service.to_owned(), kind_name: marker.kind?.to_owned() })
    };
    Ok(names(path)?.iter().filter_map(parse).collect())
}

fn names(path: &Path) -> io::Result<Vec<String>> {
    path.read_dir()?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
}

fn read_id(directory: &Path) -> io::Result<Option<NodeId>> {
    let text = match fs::read_to_string(directory.join(ID_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text?,
    };
    let id = text.strip_prefix(ID_HEADER).and_then(|id| id.trim().parse().ok());
    id.map(Some)
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "it is damaged, or from a newer release"))
}

pub(super) fn write_id(directory: &Path, node: NodeId) -> io::Result<()> {
    let partial = directory.join(format!("{ID_FILE}~"));
    let mut file = File::create(&partial)?;
    writeln!(file, "{ID_HEADER}{node}")?;
    file.sync_all()?;
    rename_durably(&partial, &directory.join(ID_FILE))
}

const ID_FILE: &str = "node-id";
const ID_HEADER: &str = "quorate node 1\n";
