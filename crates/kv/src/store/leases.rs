//! Grants, renews and expires leases on the replicated clock.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_raft::ApplyContext;

use super::rows::{self, ATTACHED, LEASES, LeaseRecord, OVERHEAD_BYTES, Record, RecordHead, numbered_row};
use super::state::{State, reply_to_each};
use super::view::{Rows, View};
use crate::LeaseId;
use crate::types::error::{Refusal, Size};
use crate::types::lease_info::LeaseInfo;
use crate::types::message::{BATCH_CALLS_MAX, Reply};
use crate::types::wire::{self, Packed};

/// When the next lease ends, unless it is renewed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    /// On the replicated monotonic clock.
    pub(crate) deadline: Duration,
    /// From the last command on.
    pub(crate) remaining: Duration,
}

impl State {
    pub(super) fn grant(&mut self, ttl: Duration, context: &ApplyContext) -> Result<Reply, Refusal> {
        if !TTL.contains(&ttl) {
            return Err(Refusal::InvalidTtl(ttl));
        }
        Size::Leases.check(self.usage.leases + 1)?;
        // A restore from a backup takes the counter back. The wall clock carries it past the forgotten
        // leases.
        let id = unix_micros(context).max(self.last_lease + 1);
        let deadline = self.now + ttl;
        self.atomically(|state| {
            state.set_lease(id.into(), Some(&LeaseRecord { ttl, deadline, bytes: 0 }))?;
            state.usage.leases += 1;
            state.usage.bytes += OVERHEAD_BYTES;
            Ok(())
        })?;
        self.last_lease = id;
        self.deadlines.insert((deadline, id.into()));
        Ok(Reply::Lease { id: id.into(), remaining: ttl })
    }

    pub(super) fn renew(&mut self, id: LeaseId) -> Result<Reply, Refusal> {
        let mut lease = self.usable_lease(id)?;
        self.deadlines.remove(&(lease.deadline, id));
        lease.deadline = self.now + lease.ttl;
        self.deadlines.insert((lease.deadline, id));
        self.set_lease(id, Some(&lease))?;
        self.tables.keep();
        Ok(Reply::Lease { id, remaining: lease.ttl })
    }

    pub(super) fn renew_each(&mut self, leases: Packed) -> Result<Packed, Refusal> {
        reply_to_each(leases.values().take(BATCH_CALLS_MAX), |id| self.renew(id))
    }

    pub(super) fn inspect(&self, id: LeaseId) -> Result<Reply, Refusal> {
        Ok(Reply::Lease { id, remaining: self.live_lease(id)?.deadline - self.now })
    }

    /// Ends a lease, and deletes its keys in one revision. Returns their cost.
    pub(super) fn revoke(&mut self, id: LeaseId) -> Result<u64, Refusal> {
        let lease = self.lease(id)?;
        self.atomically(|state| {
            let attached = state.attached(id)?.collect::<Result<Vec<_>, _>>()?;
            for (row, _) in attached {
                let (_, key) = rows::split_numbered(&row)?;
                state.note_cleared(key, key);
                state.write(key, None)?;
            }
            state.set_lease(id, None)?;
            state.usage.leases -= 1;
            state.usage.bytes -= OVERHEAD_BYTES;
            Ok(())
        })?;
        self.deadlines.remove(&(lease.deadline, id));
        Ok(lease.bytes)
    }

    /// Moves the clock, and revokes some of the leases that have expired. Later commands revoke the rest.
    pub(super) fn advance(&mut self, context: &ApplyContext) -> Result<(), Refusal> {
        self.now = self.now.max(context.lease_clock());
        let mut bytes = 0;
        while let Some(&(deadline, id)) = self.deadlines.first() {
            if deadline > self.now || bytes >= EXPIRED_BYTES {
                break;
            }
            bytes += self.revoke(id)? + OVERHEAD_BYTES;
        }
        Ok(())
    }

    pub(super) fn next_expiry(&self) -> Option<Expiry> {
        let &(deadline, _) = self.deadlines.first()?;
        Some(Expiry { deadline, remaining: deadline.saturating_sub(self.now) })
    }

    /// One page of the leases, from the ID `first` on.
    pub(super) fn list_leases(&self, first: LeaseId) -> Result<Reply, Refusal> {
        let mut leases = Vec::new();
        let mut bytes = 0;
        for row in self.tables.range(&numbered_row(LEASES, first, &[]), &[LEASES + 1])? {
            let (row, value) = row?;
            let id = LeaseId::from(rows::split_numbered(&row)?.0);
            if bytes >= LISTED_BYTES_MAX {
                return Ok(Reply::Leases { leases, next: Some(id) });
            }
            let mut keys = Vec::new();
            for row in self.attached(id)?.take(LeaseInfo::KEYS_MAX) {
                keys.push(Bytes::copy_from_slice(rows::split_numbered(&row?.0)?.1));
            }
            bytes += OVERHEAD_BYTES + keys.iter().map(|key| rows::cost(key, &[])).sum::<u64>();
            let lease = rows::decode::<LeaseRecord>(value)?;
            leases.push(LeaseInfo {
                id,
                ttl: lease.ttl,
                remaining: lease.deadline.saturating_sub(self.now),
                keys,
            });
        }
        Ok(Reply::Leases { leases, next: None })
    }

    /// The rows that name a lease's keys.
    fn attached(&self, id: LeaseId) -> std::io::Result<Rows<'_>> {
        let next = u64::from(id).saturating_add(1);
        self.tables.range(&numbered_row(ATTACHED, id, &[]), &numbered_row(ATTACHED, next, &[]))
    }

    pub(super) fn attach(&mut self, key: &[u8], record: &Record) -> Result<(), Refusal> {
        let Some(id) = record.lease else { return Ok(()) };
        let mut lease = self.usable_lease(id)?;
        lease.bytes += record.cost(key);
        // The limit lets the lease end in one revision.
        Size::Lease.check(lease.bytes)?;
        self.set_lease(id, Some(&lease))?;
        self.tables.replace(numbered_row(ATTACHED, id, key), None, Some(Bytes::new()));
        Ok(())
    }

    pub(super) fn detach(&mut self, key: &[u8], record: &RecordHead) -> Result<(), Refusal> {
        let Some(id) = record.lease else { return Ok(()) };
        let lease = self.get::<LeaseRecord>(&numbered_row(LEASES, id, &[]))?;
        let mut lease = lease.ok_or_else(|| self.tables.report("a key's lease is missing"))?;
        lease.bytes -= record.cost(key);
        self.set_lease(id, Some(&lease))?;
        let row = numbered_row(ATTACHED, id, key);
        let hash = rows::hash(&row, &[]);
        self.tables.replace(row, Some(hash), None);
        Ok(())
    }

    fn lease(&self, id: LeaseId) -> Result<LeaseRecord, Refusal> {
        self.get(&numbered_row(LEASES, id, &[]))?.ok_or(Refusal::LeaseNotFound(id))
    }

    /// An expired lease keeps its row until a command revokes it, but already counts as ended.
    fn live_lease(&self, id: LeaseId) -> Result<LeaseRecord, Refusal> {
        let lease = self.lease(id)?;
        if lease.deadline <= self.now {
            return Err(Refusal::LeaseNotFound(id));
        }
        Ok(lease)
    }

    /// A restored lease takes no renewal and no key.
    fn usable_lease(&self, id: LeaseId) -> Result<LeaseRecord, Refusal> {
        if self.advanced.follows(id) { Err(Refusal::LeaseNotFound(id)) } else { self.live_lease(id) }
    }

    fn set_lease(&mut self, id: LeaseId, lease: Option<&LeaseRecord>) -> std::io::Result<()> {
        self.tables.set(numbered_row(LEASES, id, &[]), lease.map(wire::encode))
    }
}

pub(super) fn unix_micros(context: &ApplyContext) -> u64 {
    context.time().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

const TTL: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(365 * 24 * 3600);
/// A command revokes no further lease once it has deleted this much.
const EXPIRED_BYTES: u64 = 128 << 10;
/// A page of leases ends once it has this much.
const LISTED_BYTES_MAX: u64 = 128 << 10;
