//! Grants, renews and expires leases on the replicated clock.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_raft::ApplyContext;

use super::rows::{self, ATTACHED, LEASES, LeaseRecord, OVERHEAD_BYTES, Record, RecordHead, numbered_row};
use super::state::State;
use super::tables::View;
use crate::LeaseId;
use crate::types::error::{Refusal, Size};
use crate::types::message::Reply;
use crate::types::wire;

impl State {
    pub(super) fn grant(&mut self, ttl: Duration, context: &ApplyContext) -> Result<Reply, Refusal> {
        if !TTL.contains(&ttl) {
            return Err(Refusal::InvalidTtl(ttl));
        }
        Size::Leases.check(self.usage.leases + 1)?;
        // A restore from a backup takes the counter back. The wall clock carries it past the forgotten leases.
        let (id, deadline) = (unix_micros(context).max(self.last_lease + 1), self.now + ttl);
        self.atomically(|state| {
            state.set_lease(id.into(), Some(&LeaseRecord { ttl, deadline, bytes: 0 }))?;
            (state.usage.leases, state.usage.bytes) =
                (state.usage.leases + 1, state.usage.bytes + OVERHEAD_BYTES);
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

    pub(super) fn inspect(&self, id: LeaseId) -> Result<Reply, Refusal> {
        Ok(Reply::Lease { id, remaining: self.live_lease(id)?.deadline - self.now })
    }

    /// Ends a lease, and deletes its keys in one revision. Returns their cost.
    pub(super) fn revoke(&mut self, id: LeaseId) -> Result<u64, Refusal> {
        let lease = self.lease(id)?;
        self.atomically(|state| {
            let next = u64::from(id).saturating_add(1);
            let attached =
                state.tables.range(&numbered_row(ATTACHED, id, &[]), &numbered_row(ATTACHED, next, &[]))?;
            for (row, _) in attached.collect::<Result<Vec<_>, _>>()? {
                state.write(Bytes::copy_from_slice(rows::split_numbered(&row)?.1), None)?;
            }
            state.set_lease(id, None)?;
            (state.usage.leases, state.usage.bytes) =
                (state.usage.leases - 1, state.usage.bytes - OVERHEAD_BYTES);
            Ok(())
        })?;
        self.deadlines.remove(&(lease.deadline, id));
        Ok(lease.bytes)
    }

    /// Moves the clock, and revokes some of the leases that have expired. Later commands revoke the rest.
    pub(super) fn advance(&mut self, context: &ApplyContext) -> Result<(), Refusal> {
        self.now = self.now.max(context.lease_clock());
        let mut bytes = 0;
        while let Some(&(_, id)) =
            self.deadlines.first().filter(|(at, _)| *at <= self.now && bytes < EXPIRED_BYTES)
        {
            bytes += self.revoke(id)? + OVERHEAD_BYTES;
        }
        Ok(())
    }

    /// The time from the last command to the next expiry.
    pub(super) fn until_expiry(&self) -> Option<Duration> {
        self.deadlines.first().map(|(deadline, _)| deadline.saturating_sub(self.now))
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
        lease.bytes -= record.cost;
        self.set_lease(id, Some(&lease))?;
        let row = numbered_row(ATTACHED, id, key);
        let hash = rows::hash(&row, &[]);
        self.tables.replace(row, Some(hash), None);
        Ok(())
    }

    fn lease(&self, id: LeaseId) -> Result<LeaseRecord, Refusal> {
        self.get(&numbered_row(LEASES, id, &[]))?.ok_or(Refusal::LeaseNotFound(id))
    }

    fn live_lease(&self, id: LeaseId) -> Result<LeaseRecord, Refusal> {
        Some(self.lease(id)?).filter(|lease| lease.deadline > self.now).ok_or(Refusal::LeaseNotFound(id))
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
