//! Recognizes the directory of a Raft node, key-value store or leaderless store that has run without a
//! `Cluster`. It writes nothing, so the old program can still start there.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use quorate_operator::layout::{LEADERLESS_FILES, LOG_FOLDER};
use quorate_raft::Log;
use quorate_raft::recovery::offline::Replica;
use quorate_wal::overlay::Overlay;

/// Refuses a directory with such data. `names` are its files, of which none is a `Cluster`'s ID or marker.
///
/// A file that cannot be read proves nothing. If the node needs that file, opening it reports the fault.
pub(super) fn refuse_data(directory: &Path, names: &[String]) -> Result<(), String> {
    let group = used_group(directory).or_else(|| used_group(&directory.join(LOG_FOLDER)));
    let data = match (group, names.iter().find(|name| is_store(directory, name))) {
        (Some(group), _) => format!("the log of Raft group {group}"),
        (None, Some(name)) => format!("the database `{name}`"),
        (None, None) => return Ok(()),
    };
    Err(format!(
        "it has {data}, which a program without a `Cluster` has written, and was not changed; give the node an empty \
         directory, and bring the data along with `quorate-admin backup` and `quorate-admin restore`, as in \"Moving \
         from the separate crates\" in the manual of `quorate::cluster`"
    ))
}

/// The first group that a node has run on, if the folder has a Raft log.
fn used_group(folder: &Path) -> Option<u64> {
    let entries = folder.read_dir().ok()?.flatten();
    let names = Vec::from_iter(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    let disk = Overlay::new(folder, &names, Arc::default());
    if !quorate_wal::disk::has_log(&disk).ok()? {
        return None;
    }
    // The limits of the log's own node are unknown.
    let config =
        quorate_wal::Config { state_bytes_max: 1 << 20, sealed_bytes_max: u64::MAX, ..Default::default() };
    let log = Log::with_disk(disk, config).ok()?;
    let is_used = |group: &u64| Replica::read(log.group(*group), false).is_ok_and(|it| has_run(&it));
    log.groups().into_iter().find(is_used)
}

/// A log that has only a restored backup does not count, because it may have been prepared for this node.
fn has_run(replica: &Replica) -> bool {
    let is_just_restored =
        replica.is_successor() && replica.is_only_copy() && replica.snapshot == Some(replica.last);
    replica.last.index > 0 && !is_just_restored
}

/// `quorate-admin quorum restore` writes `SERVICE.quorum.redb` before a node's first start, so a file with
/// such a name does not count.
fn is_store(directory: &Path, name: &str) -> bool {
    let path = directory.join(name);
    if name.contains(LEADERLESS_FILES) || !path.is_file() {
        return false;
    }
    first_bytes(&path).is_ok_and(|start| start.starts_with(KV_MAGIC) || start.starts_with(REDB_MAGIC))
}

/// Enough of a file's start to tell its format.
pub(super) fn first_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    File::open(path)?.take(64).read_to_end(&mut start)?;
    Ok(start)
}

/// How the file of a key-value store starts. A build without that crate must know it too.
const KV_MAGIC: &[u8] = b"quorate-kv file";
/// The same for a leaderless store, and for a key-value store in format 1.
const REDB_MAGIC: &[u8] = b"redb\x1a\n\xa9\r\n";
