//! The background work on a WAL: the durability marker, shrinking, the scrub, and the decision to replace it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_wal::disk::Disk;
use quorate_wal::{Error as WalError, Scrub};

use super::device::Device;
use super::errors::failed;
use super::files::group_of;
use super::mutex::lock;
use crate::storage::StorageError;
use crate::storage::health::{Findings, Maintenance, TICK};
use crate::types::identity::Identity;
use crate::types::membership::VoterAddresses;

pub(super) struct Maintainer<D: Disk> {
    /// Taken away when the log is dropped, because it keeps the directory locked.
    work: Mutex<Option<Work<D>>>,
    heals: bool,
}

struct Work<D: Disk> {
    device: Arc<Device<D>>,
    /// The sum of the ticks so far.
    now: Duration,
    /// The last written group at the previous tick.
    written: u64,
    /// Since when the segments have been larger than the log needs.
    oversized_since: Option<Duration>,
    pass: Option<Pass<D>>,
    next_pass: Option<Duration>,
    /// What the scrub has found in the segments. It ends when they are retired.
    scrubbed: Option<String>,
    was_damaged: bool,
    confirmations: BTreeMap<u64, Confirmation>,
}

/// A leader's word that one group has a quorum without this log.
struct Confirmation {
    valid_until: Duration,
    /// Whether the group's node has stopped using the log.
    is_suspended: bool,
}

struct Pass<D: Disk> {
    scrub: Scrub<D>,
    began: Duration,
    is_clean: bool,
}

impl<D: Disk> Maintainer<D> {
    pub(super) fn new(device: Arc<Device<D>>) -> Self {
        let heals = device.healer.is_some();
        let confirmations = BTreeMap::new();
        let work = Work {
            device,
            now: Duration::ZERO,
            written: 0,
            oversized_since: None,
            pass: None,
            next_pass: None,
            scrubbed: None,
            was_damaged: false,
            confirmations,
        };
        Self { work: Mutex::new(Some(work)), heals }
    }

    pub(super) fn check(&self) -> Result<(), StorageError> {
        lock(&self.work).as_ref().map_or(Ok(()), Work::check)
    }

    pub(super) fn close(&self) {
        lock(&self.work).take();
    }
}

impl<D: Disk> Maintenance for Maintainer<D> {
    fn tick(&self, scrub_interval: Option<Duration>) -> Findings {
        let mut work = lock(&self.work);
        let mut findings = Findings::default();
        let Some(work) = work.as_mut() else { return findings };
        work.now += TICK;
        work.mark_if_idle();
        work.shrink_if_oversized();
        match scrub_interval.map_or(Ok(()), |interval| work.scrub(interval)) {
            Err(error) if error.is_corruption() => work.classify(&error, &mut findings),
            result => findings.skipped = result.err().map(|error| error.to_string()),
        }
        let log = work.damage();
        Findings { was_damaged: std::mem::replace(&mut work.was_damaged, log.is_some()), log, ..findings }
    }

    fn heals(&self) -> bool {
        self.heals
    }

    fn identity(&self, group: u64) -> Option<(Identity, VoterAddresses)> {
        let work = lock(&self.work);
        let healer = lock(work.as_ref()?.device.healer.as_ref()?);
        let identity = healer.groups().get(&group).filter(|identity| identity.instance.is_some())?;
        Some((*identity, healer.voters(group)))
    }

    fn confirm(&self, group: u64, is_suspended: bool, valid_for: Duration) -> Result<bool, StorageError> {
        lock(&self.work).as_mut().map_or(Ok(false), |work| {
            let valid_until = work.now.saturating_add(valid_for);
            work.confirmations.insert(group, Confirmation { valid_until, is_suspended });
            work.replace_if_confirmed()
        })
    }
}

impl<D: Disk> Work<D> {
    fn check(&self) -> Result<(), StorageError> {
        self.device
            .files
            .with(|sealed| sealed.check().map_err(failed))
            .inspect_err(|error| self.device.note_corruption(error))
    }

    fn damage(&self) -> Option<String> {
        self.device.damage().or_else(|| self.scrubbed.clone())
    }

    /// Without the marker, damage to the last write would look like a torn write after a crash. A damaged
    /// segment is retired here, once its entries are discarded.
    fn mark_if_idle(&mut self) {
        if let Ok(Ok(wal)) = self.device.wal.try_lock().as_deref_mut() {
            if std::mem::replace(&mut self.written, wal.written()) == wal.written() {
                // A failure stops the WAL, which the next check reports.
                let _ = if self.scrubbed.is_some() { wal.maintain() } else { wal.mark() };
                wal.record_end();
            }
        }
    }

    /// Gives back the space that a burst has taken. A busy log is short after each compaction, and must not
    /// shrink each time.
    fn shrink_if_oversized(&mut self) {
        if let Ok(Ok(wal)) = self.device.wal.try_lock().as_deref_mut() {
            if !wal.can_shrink() {
                self.oversized_since = None;
            } else if self.now - *self.oversized_since.get_or_insert(self.now) >= SHRINK_AFTER {
                // A failure stops the WAL, which the next check reports. On a full disk, the large files
                // stay.
                let _ = wal.maintain();
            }
        }
    }

    fn scrub(&mut self, interval: Duration) -> Result<(), WalError> {
        // Opening has just read the segments, so the first pass waits too.
        if self.pass.is_none() && *self.next_pass.get_or_insert(self.now.saturating_add(interval)) <= self.now
        {
            self.next_pass = None;
            let scrub = lock(&self.device.wal).as_ref().ok().map(|wal| wal.scrub()).transpose()?;
            self.pass = scrub.map(|scrub| Pass { scrub, began: self.now, is_clean: true });
        }
        let Some(pass) = &mut self.pass else { return Ok(()) };
        if pass.scrub.step(STEP_BYTES)? {
            if pass.is_clean {
                self.scrubbed = None;
            }
            // The scrub runs for at most a tenth of the time.
            self.next_pass = Some(self.now.saturating_add(interval.max((self.now - pass.began) * 9)));
            self.pass = None;
            if let Some(healer) = &self.device.healer {
                // After a failure, the next pass tries again.
                let _ = lock(healer).refresh();
            }
        }
        Ok(())
    }

    /// Passes on corruption that one group can repair by itself, and records any other.
    fn classify(&mut self, error: &WalError, findings: &mut Findings) {
        let (file, text) = match error {
            WalError::Damaged { file, offset, reason } => {
                (&file[..], format!("{file} is damaged at byte {offset}: {reason}"))
            }
            WalError::SegmentLength { file, .. } => (&file[..], error.to_string()),
            error => ("", error.to_string()),
        };
        if let Some(group) = group_of(file) {
            findings.snapshot = Some((group, text));
            return;
        }
        if let Some(pass) = &mut self.pass {
            pass.is_clean = false;
        }
        self.scrubbed = Some(text);
        // A failure stops the WAL or, on a full disk, leaves the segment to the next pass.
        findings.has_abandoned_segment =
            lock(&self.device.wal).as_mut().is_ok_and(|wal| wal.abandon_segment(file).unwrap_or(false));
    }

    /// Replaces a corrupt WAL in two steps, and returns whether the log is sound.
    ///
    /// Once each group has a quorum without the log, no acknowledged write depends on it, and it fails all
    /// calls. Once each group's node has also stopped using it, its files are set aside.
    fn replace_if_confirmed(&mut self) -> Result<bool, StorageError> {
        let checked = self.check();
        let (Some(cause), Some(healer)) = (self.damage(), &self.device.healer) else {
            self.confirmations.clear();
            return checked.map(|()| true);
        };
        let mut wal = lock(&self.device.wal);
        let mut healer = lock(healer);
        let number = healer.next_number(&cause)?;
        self.confirmations.retain(|_, confirmation| confirmation.valid_until >= self.now);
        if !healer.groups().keys().all(|group| self.confirmations.contains_key(group)) {
            return Ok(false);
        }
        self.pass = None;
        self.scrubbed = None;
        self.device.install(&mut wal, Err(StorageError::corruption(cause)));
        if !self.confirmations.values().all(|confirmation| confirmation.is_suspended) {
            return Ok(false);
        }
        self.confirmations.clear();
        self.device.install(&mut wal, Ok(healer.replace(number)?));
        Ok(true)
    }
}

/// With four ticks a second, this is 4 MiB/s.
const STEP_BYTES: usize = 1 << 20;
/// How long the log must stay small before its segments shrink.
const SHRINK_AFTER: Duration = Duration::from_secs(15);
