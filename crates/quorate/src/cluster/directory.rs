//! A node's directory: its log, its ID, and the files of its services, which are named `SERVICE.*`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use quorate_core::NodeId;
use quorate_raft::Log;

use super::config::group_of;
use super::error::BoxError;

pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) log: Log,
    pub(super) node: NodeId,
    /// The groups and the services' files that it had when it was opened.
    pub(super) first_groups: Vec<u64>,
    pub(super) first_files: Vec<String>,
}

impl Directory {
    pub(super) fn open(path: PathBuf, node: Option<NodeId>) -> Result<Self, BoxError> {
        let log = Log::open_healing(path.join("log"))?;
        let (first_groups, recorded) = (log.groups(), read_id(&path));
        // The groups record the ID with a checksum. The file is for the time when there is none.
        let node = match (node, &recorded) {
            (Some(node), _) => node,
            (None, Ok(Some(node))) if first_groups.is_empty() => *node,
            (None, Err(error)) if first_groups.is_empty() => {
                return Err(format!("{ID_FILE}: {error}; set `node`, or delete the file").into());
            }
            (None, _) => log.node_id()?,
        };
        // A node must start on a full disk, and a mistyped `node` must not replace the ID.
        let is_due = !matches!(recorded, Ok(Some(_)))
            || (!first_groups.is_empty() && recorded.ok() != Some(log.node_id().ok()));
        if is_due {
            let owner = if first_groups.is_empty() { node } else { log.node_id()? };
            write_id(&path, owner)
                .or_else(|error| if first_groups.is_empty() { Err(error) } else { Ok(()) })?;
        }
        let first_files = names(&path)?.into_iter().filter(|name| name.ends_with(".redb")).collect();
        Ok(Self { path, log, node, first_groups, first_files })
    }

    pub(super) fn delete(&self, service: &str) -> Result<(), BoxError> {
        for name in names(&self.path)?
            .iter()
            .filter(|name| name.split_once('.').is_some_and(|(start, _)| start == service))
        {
            fs::remove_file(self.path.join(name))?;
        }
        let group = group_of(service)?;
        Ok(if self.log.groups().contains(&group) { self.log.remove_group(group) } else { Ok(()) }?)
    }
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

fn write_id(directory: &Path, node: NodeId) -> io::Result<()> {
    let partial = directory.join(format!("{ID_FILE}~"));
    let mut file = File::create(&partial)?;
    writeln!(file, "{ID_HEADER}{node}")?;
    file.sync_all()?;
    fs::rename(partial, directory.join(ID_FILE))?;
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

const ID_FILE: &str = "node-id";
const ID_HEADER: &str = "quorate node 1\n";
