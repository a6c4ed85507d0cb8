//! What `quorate-admin` reads from a stopped node's storage and from backups. Any release may change these
//! items.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use quorate_core::{BootId, ClusterId, NodeId};

use super::backup::{Backup, MAGIC};
use super::error::RecoveryError;
use super::forced::configuration;
pub use super::skip::skip;
use super::stream::Chunks;
pub use super::stream::restore_file;
use crate::engine::compat::format_1::{self, is_format_1};
use crate::engine::compat::owner::{check_owner, sole_owner};
use crate::engine::streams::Snapshots;
use crate::engine::{ApplyError, application_version_of, recorded_poison};
use crate::storage::streams::SESSIONS_PREFIX;
use crate::storage::{Recovered, Storage, StorageError};
use crate::types::entry::{EntryId, Index, Term};
use crate::types::error::Misconfiguration;
use crate::types::identity::{Identity, Instance};
use crate::types::membership::{Configuration, Goal};
use crate::types::state_machine::Checkpoint;

/// One group's stored state.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Replica {
    /// The owner, unless format 1 leaves it in doubt.
    pub node: Option<NodeId>,
    /// The cluster instance that wrote the entries. Format 1 has none.
    pub instance: Option<u64>,
    /// No node starts on it before a conversion.
    pub is_format_1: bool,
    pub name: Option<ClusterId>,
    /// The identity names a newer instance than the log, as after an interrupted recovery.
    pub is_ahead_of_log: bool,
    pub term: Term,
    pub last: EntryId,
    pub snapshot: Option<EntryId>,
    /// Each member, its address and whether it is a voter.
    pub members: Vec<(NodeId, String, bool)>,
    pub is_voter: bool,
    /// It is new or on a replaced disk, and its log does not show that it has caught up.
    pub is_rebuilding: bool,
    pub is_quarantined: bool,
    pub is_fenced: bool,
    /// The state machine's database stands in for the snapshot, or refers to a session file.
    pub needs_database: bool,
    /// What a storage wrapper has mixed into the upper half of a voter's store ID, or zero.
    pub store_tag: u64,
    /// The corruption in a part of the snapshot. A database that covers the snapshot does without it.
    pub snapshot_damage: Option<String>,
    /// The first and the last entry that may have caused the panic at which the node has stopped.
    pub poison: Option<(Index, Index)>,
    has_snapshot_data: bool,
    configuration: Configuration,
    recovered: Recovered,
}

impl Replica {
    /// Recovers the storage, which may write to it. With `verify`, it also reads all parts of the snapshot.
    pub fn read(mut storage: impl Storage, verify: bool) -> Result<Self, StorageError> {
        let recovered = storage.recover()?;
        let configuration = recovered.latest_membership().map(configuration).transpose()?.unwrap_or_default();
        let SnapshotCheck { has_data: has_snapshot_data, damage: snapshot_damage } =
            read_snapshot(&mut storage, &recovered, verify)?;
        let files = storage.snapshot_files();
        let poison = files.as_deref().and_then(|files| recorded_poison(files).ok()?);
        let files = files.map(|files| files.list()).transpose()?.unwrap_or_default();

        let node = sole_owner(&recovered);
        let identity = Identity::read(&recovered.hard_state).unwrap_or_default();
        let sets = [&configuration.voters, &configuration.outgoing];
        // This node votes if a voter set binds it to this store. A wrapper may have changed the ID's upper
        // half.
        let bound = sets.iter().filter_map(|voters| *voters.get(node?)?);
        let mut differences = bound.map(|store| store.get() ^ identity.store(recovered.store).get());
        let tag = differences.find(|bits| *bits as u64 == 0).map(|bits| (bits >> 64) as u64);
        let is_voter = match configuration.has_instance() {
            true => tag.is_some(),
            false => format_1::is_voter(&recovered),
        };
        let record = node.and_then(|node| configuration.members.get(node));
        let members = configuration
            .members
            .iter()
            .map(|(&id, member)| (id, member.address.clone(), sets.iter().any(|voters| voters.contains(id))));
        Ok(Self {
            node,
            instance: configuration.instance.map(number),
            is_format_1: is_format_1(&recovered),
            name: identity.name,
            is_ahead_of_log: identity.instance != configuration.instance,
            term: recovered.hard_state.term,
            last: entry_at(&recovered, recovered.last),
            snapshot: recovered.snapshot.as_ref().map(|meta| meta.last),
            members: members.collect(),
            is_voter,
            is_rebuilding: !is_voter && record.is_none_or(|record| record.goal == Goal::Voter),
            is_quarantined: identity.quarantined,
            is_fenced: identity.fenced,
            needs_database: !has_snapshot_data || files.iter().any(|name| name.starts_with(SESSIONS_PREFIX)),
            store_tag: tag.unwrap_or(0),
            has_snapshot_data: has_snapshot_data && snapshot_damage.is_none(),
            snapshot_damage,
            poison,
            configuration,
            recovered,
        })
    }

    /// Whether this node is the only voter, so that no other node is known to have all of its data.
    pub fn is_only_copy(&self) -> bool {
        self.is_voter && self.members.iter().filter(|(_, _, is_voter)| *is_voter).count() == 1
    }

    /// Whether the cluster has been restored or recovered from another.
    pub fn is_successor(&self) -> bool {
        !self.configuration.predecessors.is_empty()
    }

    /// Whether both were read from the same state, with or without `verify`.
    pub fn has_same_log(&self, other: &Self) -> bool {
        self.recovered == other.recovered
    }

    /// Refuses a node that cannot have written this state.
    pub fn check_owner(&self, node: NodeId) -> Result<(), Misconfiguration> {
        check_owner(&self.recovered, node)
    }

    /// Checks that a database with this checkpoint and the log together hold the whole state, as a start
    /// does.
    pub fn check_database(&self, checkpoint: Option<&Checkpoint>) -> Result<(), Misconfiguration> {
        let (applied, instance) = checkpoint.map_or((EntryId::ZERO, None), |it| (it.applied, it.instance));
        let own = Identity::read(&self.recovered.hard_state).and_then(|identity| identity.instance);
        let Configuration { predecessors, changes, version, .. } = &self.configuration;
        let snapshot = self.snapshot.unwrap_or_default();
        let is_new = self.is_voter && !predecessors.is_empty() && changes.is_empty();
        let is_from_backup = is_new && *version == self.last.index && snapshot == self.last;
        let is_related = instance == own || instance.is_none_or(|instance| predecessors.contains(&instance));
        let is_behind = applied.index < snapshot.index;
        let is_logged =
            applied.index <= self.last.index && entry_at(&self.recovered, applied.index) == applied;
        if is_from_backup && applied.index > 0 && instance != own {
            Err(Misconfiguration::RestoreOverStateMachine)
        } else if !is_related || !(is_behind || is_logged) {
            Err(Misconfiguration::ForeignStateMachine { applied, last: self.last })
        } else if is_behind && !self.has_snapshot_data {
            Err(Misconfiguration::StateMachineLost { needed: snapshot })
        } else {
            Ok(())
        }
    }
}

struct SnapshotCheck {
    /// False if the snapshot's data was left to a database.
    has_data: bool,
    /// The corruption in one of its parts.
    damage: Option<String>,
}

/// Opens the snapshot, and with `verify` reads all its parts.
fn read_snapshot(
    storage: &mut dyn Storage,
    recovered: &Recovered,
    verify: bool,
) -> Result<SnapshotCheck, StorageError> {
    let intact = SnapshotCheck { has_data: true, damage: None };
    let Some(meta) = recovered.snapshot.clone() else { return Ok(intact) };
    let mut reader = match Snapshots::new(storage.snapshot_files(), BootId::default(), 0).open(meta, storage)
    {
        Ok(reader) if verify => reader,
        Ok(_) => return Ok(intact),
        Err(ApplyError::Storage(error)) => return Err(error),
        Err(_) => return Ok(SnapshotCheck { has_data: false, damage: None }),
    };
    // The reader keeps its error for `finish`.
    let _ = io::copy(&mut reader, &mut io::sink());
    let Err(error) = reader.finish() else { return Ok(intact) };
    match &error {
        StorageError::Damaged(what) | StorageError::Failed(what) if error.is_corruption() => {
            Ok(SnapshotCheck { has_data: true, damage: Some(what.clone()) })
        }
        _ => Err(error),
    }
}

fn entry_at(recovered: &Recovered, index: Index) -> EntryId {
    let run = recovered.terms.iter().rfind(|run| run.first <= index);
    EntryId::new(run.map_or(recovered.before_first.term, |run| run.term), index)
}

fn number(instance: Instance) -> u64 {
    instance.0.get()
}

/// What a file turned out to be.
#[derive(Debug)]
pub enum BackupFile {
    Intact { last: EntryId, instance: Option<u64> },
    Damaged,
    NewerFormat,
    Unrelated,
}

/// The service that a backup names. Call it on a file that [`verify_backup`] has found intact.
pub fn backup_service(path: &Path) -> Result<Option<String>, RecoveryError> {
    Ok(Backup::decode(Chunks::open(path, &|_| ())?.read()?)?.service)
}

/// The application version of a backup's state. Call it on a file that [`verify_backup`] has found intact.
pub fn backup_application_version(path: &Path) -> io::Result<u32> {
    let head = Chunks::open(path, &|_| ()).and_then(|mut chunks| chunks.read()).map_err(io::Error::other)?;
    let head_bytes = head.len();
    let state_offset = head_bytes - Backup::decode(head).map_err(io::Error::other)?.data.len();
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(state_offset as u64))?;
    application_version_of(&mut file)
}

/// Reads a whole backup in bounded memory. `progress` gets the size of each piece.
pub fn verify_backup(path: &Path, progress: &dyn Fn(u64)) -> io::Result<BackupFile> {
    let mut start = Vec::new();
    File::open(path)?.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    // A backup's prefix can be damaged too.
    if start.iter().zip(MAGIC).filter(|(found, expected)| found != expected).count() > start.len() / 4 {
        return Ok(BackupFile::Unrelated);
    }
    let head = Chunks::open(path, progress).and_then(|mut chunks| {
        let head = chunks.read()?;
        chunks.find_map(Result::err).map_or(Ok(head), Err)
    });
    match head.map(Backup::decode) {
        Ok(Ok(Backup { last, lineage, .. })) => {
            Ok(BackupFile::Intact { last, instance: lineage.last().copied().map(number) })
        }
        Ok(Err(_)) => Ok(BackupFile::NewerFormat),
        Err(RecoveryError::File { source, .. }) => Err(source),
        Err(_) => Ok(BackupFile::Damaged),
    }
}
