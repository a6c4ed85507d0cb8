//! Finds and examines quorate-kv's store.

use std::path::{Path, PathBuf};

use quorate_operator::layout::{KV_FILE, LOG_FOLDER, group_of};
use quorate_raft::error::Misconfiguration;
use quorate_raft::recovery::offline::Replica;
use quorate_raft::state_machine::Checkpoint;

use super::problem::{Kind, Problem};

pub(super) struct Store {
    pub(super) path: PathBuf,
    pub(super) format: u8,
    pub(super) checkpoint: Option<Checkpoint>,
    pub(super) revision: u64,
    pub(super) keys: u64,
    pub(super) digest: Option<u64>,
}

impl Store {
    pub(super) fn check_fit(&self, replica: &Replica) -> Result<(), Problem> {
        let problem = match replica.check_database(self.checkpoint.as_ref()) {
            Ok(()) => return Ok(()),
            Err(_) if replica.is_quarantined => Kind::Damaged
                .because("the node was being rebuilt, and the store does not fit its log")
                .remedy(
                    "if a majority works, start the node; otherwise `recover` another, or `restore` a backup",
                ),
            Err(Misconfiguration::StateMachineLost { needed, .. }) => Kind::Damaged.because(format_args!(
                "the store is empty or older than entry {needed}, and the log cannot rebuild it"
            )),
            Err(error) => Kind::WrongPath.because(error).remedy("name this log's own store with --store"),
        };
        Err(problem.at(self.path.display()))
    }
}

/// The file name of a group's store: that of a service of `quorate::Cluster` if its file or marker exists, or
/// else `store.redb`.
pub(super) fn name(log: &Path, group: u64) -> String {
    let files = folders(log).filter_map(|folder| folder.join(".").read_dir().ok()).flatten();
    let mut names = files.filter_map(|file| file.ok()?.file_name().into_string().ok());
    let service = names.find_map(|name| {
        let service = name.trim_end_matches(".marker").strip_suffix(KV_FILE)?;
        (group_of(service) == group).then(|| service.to_owned())
    });
    format!("{}{KV_FILE}", service.as_deref().unwrap_or("store"))
}

/// Whether a store has left its marker where [`find`] looks. An empty marker proves nothing.
pub(super) fn has_existed(log: &Path, name: &str) -> bool {
    find(log, &format!("{name}.marker"))
        .is_some_and(|marker| marker.metadata().is_ok_and(|file| file.len() > 0))
}

pub(super) fn find(log: &Path, name: &str) -> Option<PathBuf> {
    folders(log).map(|folder| folder.join(name)).find(|path| path.symlink_metadata().is_ok())
}

/// The log's directory, and the one above if it is named `log`. They need not exist.
fn folders(log: &Path) -> impl Iterator<Item = PathBuf> {
    let named = [Some(log.to_owned()), log.canonicalize().ok()].into_iter().flatten();
    let above = named.filter(|log| log.ends_with(LOG_FOLDER)).map(|log| log.with_file_name(""));
    [log.to_owned()].into_iter().chain(above)
}

#[cfg(feature = "kv-redb")]
pub(super) fn examine(path: &Path, verify: bool) -> Result<Store, Problem> {
    use std::io::{ErrorKind, Read};

    use quorate_raft::storage::StorageError;

    let summary = super::progress::Progress::during("reading", path, |progress| {
        quorate_kv::offline::examine(path, verify, &mut |total| {
            progress.add(total.saturating_sub(progress.bytes()))
        })
    });
    let summary = summary.map_err(|error| match error.downcast::<StorageError>() {
        Ok(error) => Problem::from(error),
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            let mut start = [0; 15];
            let read = std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut start));
            let is_store = read.is_ok() && start == *b"quorate-kv file";
            if is_store { Kind::NewerFormat } else { Kind::WrongPath }.because(error).at(path.display())
        }
        Err(error) => Problem::io(path, &error),
    })?;
    let quorate_kv::offline::Summary { format, checkpoint, usage, digest, .. } = summary;
    Ok(Store {
        path: path.to_owned(),
        format,
        checkpoint,
        revision: usage.revision,
        keys: usage.keys,
        digest,
    })
}

#[cfg(not(feature = "kv-redb"))]
pub(super) fn examine(path: &Path, _verify: bool) -> Result<Store, Problem> {
    path.metadata().map_err(|error| Problem::io(path, &error))?;
    let problem = Kind::Unchecked.because("this build cannot read a store").at(path.display());
    Err(problem.remedy("build quorate-admin with the feature `kv-redb`"))
}
