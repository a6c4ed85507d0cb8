//! Replaces a corrupt WAL with an empty one of the same node and cluster, and keeps its files.
//!
//! The intent is durable before the first file moves, so a crash resumes the replacement and never leads to a
//! bootstrap.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use quorate_wal::disk::{Disk, has_log, is_log_file, set_aside};
use quorate_wal::{Config, Log as Wal, Salvage, StreamId};

use super::errors::{damaged, failed, opening};
use super::identities::{Identities, recorded};
use crate::storage::StorageError;
use crate::storage::layout::{decode_state, encode_state};
use crate::types::entry::EntryId;
use crate::types::identity::Identity;
use crate::types::membership::VoterAddresses;

pub(super) struct Healer<D: Disk> {
    disk: D,
    config: Config,
    identities: Identities,
}

impl<D: Disk> Healer<D> {
    pub(super) fn new(disk: D, config: Config) -> Result<Self, StorageError> {
        let identities =
            Identities::load(&disk).map_err(|error| StorageError::Unavailable(error.to_string()))?;
        Ok(Self { disk, config, identities: identities.unwrap_or_default() })
    }

    pub(super) fn groups(&self) -> &BTreeMap<u64, Identity> {
        &self.identities.groups
    }

    pub(super) fn voters(&self, group: u64) -> VoterAddresses {
        self.identities.voters.get(&group).cloned().unwrap_or_default()
    }

    /// Opens the WAL, after finishing an interrupted replacement.
    pub(super) fn open(&mut self) -> Result<Wal<D>, StorageError> {
        let setting_aside = self.identities.setting_aside;
        if !has_log(&self.disk).map_err(io_failed)? && !self.groups().is_empty() {
            let lost = || {
                StorageError::corruption(
                    "the directory has a node's identity, but its file `store` is missing",
                )
            };
            self.move_files(setting_aside.ok_or_else(lost)?)?;
        }
        let mut wal = Wal::with_disk(self.disk.clone(), self.config.clone()).map_err(opening)?;
        for (&group, identity) in self.groups() {
            // In a replacement, each group gets a new store ID. The old store's votes are lost, so the node
            // must not vote as it.
            if setting_aside.is_some() && wal.state(StreamId::new(group)).is_none() {
                let hard = identity.replacement(self.disk.random().map_err(io_failed)? as u64);
                let state = encode_state(&hard, EntryId::ZERO);
                wal.set_state(StreamId::new(group), &state).and_then(|()| wal.write()).map_err(failed)?;
            }
        }
        wal.sync().map_err(failed)?;
        let groups = identities(wal.streams().map(|stream| (stream, wal.state(stream))))?;
        self.identities.voters.retain(|group, _| groups.contains_key(group));
        self.identities.setting_aside = None;
        self.identities.groups = groups;
        self.refresh().map(|()| wal)
    }

    /// Adds the groups that a corrupt WAL still names, for one that was last opened without healing. Returns
    /// whether each group has a cluster to ask.
    pub(super) fn salvage_identities(&mut self) -> Result<bool, StorageError> {
        let salvage = match Salvage::scan(&self.disk) {
            Err(error) if error.is_corruption() => None,
            salvage => Some(salvage.map_err(opening)?),
        };
        if let Some(salvage) = salvage {
            let found = identities(salvage.streams().map(|stream| (stream, salvage.state(stream))))?;
            for stream in salvage.streams().filter(|stream| salvage.range(*stream).end > 0) {
                self.identities
                    .groups
                    .entry(stream.get())
                    .or_insert(found.get(&stream.get()).copied().unwrap_or_default());
            }
        }
        Ok(!self.groups().is_empty() && self.groups().values().all(|identity| identity.instance.is_some()))
    }

    /// Records a group's identity, or that it has none.
    pub(super) fn record(&mut self, group: u64, identity: Option<Identity>) -> Result<(), StorageError> {
        let previous = match identity {
            Some(identity) => self.identities.groups.insert(group, identity),
            None => {
                self.identities.voters.remove(&group);
                self.identities.groups.remove(&group)
            }
        };
        if previous == identity { Ok(()) } else { self.refresh() }
    }

    /// Records the voters of a group that has an identity.
    pub(super) fn record_voters(&mut self, group: u64, voters: VoterAddresses) -> Result<(), StorageError> {
        if voters.is_empty() || voters == self.voters(group) || !self.groups().contains_key(&group) {
            return Ok(());
        }
        self.identities.voters.insert(group, voters);
        match self.refresh() {
            // The voters are only a hint, and the scrub writes the file again.
            Err(StorageError::Full(_)) => Ok(()),
            result => result,
        }
    }

    /// Rewrites the file of identities if it is outdated or corrupt.
    pub(super) fn refresh(&self) -> Result<(), StorageError> {
        if Identities::load(&self.disk).map_err(io_failed)?.unwrap_or_default() == self.identities {
            return Ok(());
        }
        self.identities.save(&self.disk).map_err(io_failed)
    }

    /// The number for the next set of damaged files. Fails at the limit, which a bad disk or a bug reaches.
    pub(super) fn next_number(&self, cause: &str) -> Result<u32, StorageError> {
        let names = self.disk.list().map_err(io_failed)?;
        let aside =
            names.iter().filter_map(|name| name.rsplit_once(SUFFIX)).filter(|(name, _)| is_log_file(name));
        let numbers = aside.filter_map(|(_, number)| number.parse::<u16>().ok());
        let numbers = BTreeSet::from_iter(numbers.map(u32::from));
        if numbers.len() >= SETS_MAX {
            let advice = format!(
                "not healed, because files were set aside {SETS_MAX} times; check the disk, move the `*{SUFFIX}*` files away and restart"
            );
            return Err(damaged(&advice, cause));
        }
        Ok(numbers.last().map_or(1, |last| last + 1))
    }

    /// Sets the closed WAL aside, and returns its replacement.
    pub(super) fn replace(&mut self, number: u32) -> Result<Wal<D>, StorageError> {
        // If the lock file is gone, another process may have the directory.
        self.disk.claim().and_then(|_claim| self.disk.check_files()).map_err(io_failed)?;
        self.identities.setting_aside = Some(number);
        self.refresh()?;
        self.move_files(number)?;
        self.open()
    }

    fn move_files(&self, number: u32) -> Result<(), StorageError> {
        set_aside(&self.disk, &format!("{SUFFIX}{number}")).map_err(io_failed)
    }
}

fn identities(
    states: impl Iterator<Item = (StreamId, Option<Bytes>)>,
) -> Result<BTreeMap<u64, Identity>, StorageError> {
    let mut groups = BTreeMap::new();
    for (stream, state) in states {
        let hard = state.map(decode_state).transpose().map_err(|error| damaged("the hard state", error))?;
        if let Some(identity) = hard.and_then(|(hard, _)| recorded(&hard)) {
            groups.insert(stream.get(), identity);
        }
    }
    Ok(groups)
}

fn io_failed(error: io::Error) -> StorageError {
    let text = format!("cannot record the node's identity or set damaged files aside: {error}");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StorageError::Full(text),
        _ => StorageError::Failed(text),
    }
}

const SUFFIX: &str = ".damaged-";
const SETS_MAX: usize = 3;
