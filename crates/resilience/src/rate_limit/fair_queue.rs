//! Start-time fair queueing: entries leave in the order of their virtual start times, which advance by cost
//! over the tenant's weight.

use std::collections::BTreeMap;
use std::fmt;

use crate::error::{InvalidConfig, Rejected, RejectedBy, check_rules};
use crate::heap::Heap;
use crate::lists::{List, Lists};

/// A weighted fair queue across tenants, using start-time fair queueing (Goyal, Vin and Cheng, 1996).
///
/// # Guarantees
///
/// - For two continuously backlogged tenants, the served cost per weight differs by at most the sum of their
///   largest entries' cost per weight.
/// - An idle tenant earns no credit or debt. Leaving and rejoining gains nothing while the tenant stays in
///   the table.
/// - Each tenant's entries are FIFO.
/// - Tenants, entries per tenant and total entries are bounded. Reaching the per-tenant limit rejects only
///   that tenant.
/// - If the tenant table is full, a new tenant evicts the idle one with the earliest virtual finish time. It
///   is rejected if none is idle.
///
/// # Cost
///
/// Push and pop are O(log tenants). Entry memory is reused. There is no internal locking.
pub(crate) struct FairQueue<T> {
    config: FairQueueConfig,
    index: BTreeMap<u64, u32>,
    tenants: Vec<Tenant>,
    /// Backlogged tenants, ordered by their first entry's virtual start time, then by arrival.
    heads: Heap<(u128, u64)>,
    /// Idle tenants, ordered by virtual finish time.
    idle: Heap<u128>,
    entries: Lists<Entry<T>>,
    /// The start of what was popped last.
    virtual_time: u128,
    /// The largest virtual finish time.
    latest_finish: u128,
    pushed: u64,
    len: usize,
}

struct Tenant {
    id: u64,
    weight: u32,
    /// Virtual finish time of the tenant's last entry.
    finish: u128,
    entries: List,
}

struct Entry<T> {
    item: T,
    tenant: u32,
    cost: u32,
    start: u128,
    /// Virtual time at arrival, a lower bound for `start`.
    arrived_at: u128,
    /// Its cost over the weight.
    length: u128,
    number: u64,
}

/// Capacity limits for the queue of a [`SharedThrottle`](super::SharedThrottle).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FairQueueConfig {
    /// Maximum tenants tracked, 1 to 1,000,000. Default: 1,024.
    pub tenants: usize,
    /// Maximum entries per tenant, 1 to 1,000,000. Default: 64.
    pub entries_per_tenant: usize,
    /// Maximum entries in total, 1 to 10,000,000. Default: 4,096.
    pub entries: usize,
}

impl Default for FairQueueConfig {
    fn default() -> Self {
        Self { tenants: 1_024, entries_per_tenant: 64, entries: 4_096 }
    }
}

impl FairQueueConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub fn check(&self) -> Result<(), InvalidConfig> {
        check_rules([
            ("tenants", &self.tenants, "1 to 1,000,000", (1..=1_000_000).contains(&self.tenants)),
            (
                "entries_per_tenant",
                &self.entries_per_tenant,
                "1 to 1,000,000",
                (1..=1_000_000).contains(&self.entries_per_tenant),
            ),
            ("entries", &self.entries, "1 to 10,000,000", (1..=10_000_000).contains(&self.entries)),
        ])
    }
}

/// An entry returned by a [`FairQueue`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FairEntry<T> {
    /// The tenant ID.
    pub(crate) tenant: u64,
    /// The entry's cost.
    pub(crate) cost: u32,
    /// The queued value.
    pub(crate) item: T,
}

impl<T> FairQueue<T> {
    /// Creates an empty queue.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidConfig`] for the first value that is out of range.
    pub(crate) fn new(config: FairQueueConfig) -> Result<Self, InvalidConfig> {
        config.check()?;
        Ok(Self {
            config,
            index: BTreeMap::new(),
            tenants: Vec::new(),
            heads: Heap::new(),
            idle: Heap::new(),
            entries: Lists::new(),
            virtual_time: 0,
            latest_finish: 0,
            pushed: 0,
            len: 0,
        })
    }

    /// Enqueues an item and returns a handle for [`take_out`](Self::take_out). A zero weight or cost is
    /// treated as 1.
    ///
    /// Returns the item with [`RejectedBy::QueueFull`] if the tenant or queue is at capacity, or with
    /// [`RejectedBy::TooManyTenants`].
    pub(crate) fn put(&mut self, tenant: u64, weight: u32, cost: u32, item: T) -> Result<u32, (T, Rejected)> {
        let at = match self.room_for(tenant) {
            Ok(at) => at,
            Err(reason) => return Err((item, Rejected::new(reason, None))),
        };
        let weight = weight.max(1);
        let cost = cost.max(1);
        self.pushed += 1;
        let known = &mut self.tenants[at as usize];
        known.weight = weight;
        let start = known.finish.max(self.virtual_time);
        let length = u128::from(cost) * SCALE / u128::from(weight);
        let number = self.pushed;
        let arrived_at = self.virtual_time;
        known.finish = start + length;
        self.latest_finish = self.latest_finish.max(known.finish);
        if known.entries.is_empty() {
            self.idle.remove(at);
            self.heads.set(at, (start, number));
        }
        self.len += 1;
        let entry = Entry { item, tenant: at, cost, start, arrived_at, length, number };
        Ok(self.entries.push(&mut known.entries, entry))
    }

    /// Removes and returns the next entry.
    pub(crate) fn pop(&mut self) -> Option<FairEntry<T>> {
        let Entry { item, tenant, cost, start, .. } = self.unlink(self.first()?)?;
        self.virtual_time = start;
        // The tenant's later entries keep their start times.
        self.place(tenant);
        if self.len == 0 {
            // The queue is idle, so all tenants start level.
            self.virtual_time = self.latest_finish;
        }
        Some(FairEntry { tenant: self.tenants[tenant as usize].id, cost, item })
    }

    /// Returns the next entry without removing it.
    pub(crate) fn peek(&self) -> Option<FairEntry<&T>> {
        let Entry { item, tenant, cost, .. } = self.entries.get(self.first()?)?;
        Some(FairEntry { tenant: self.tenants[*tenant as usize].id, cost: *cost, item })
    }

    /// Cancels an entry and moves its tenant's later entries up.
    pub(crate) fn take_out(&mut self, entry: u32) -> Option<T> {
        self.entries.get(entry)?;
        let mut next = self.entries.after(entry);
        let Entry { item, tenant, start: mut finish, .. } = self.unlink(entry)?;
        while let Some(later) = next {
            next = self.entries.after(later);
            let later = self.entries.get_mut(later)?;
            later.start = finish.max(later.arrived_at);
            finish = later.start + later.length;
        }
        self.tenants[tenant as usize].finish = finish;
        self.place(tenant);
        Some(item)
    }

    /// The entry that is next.
    pub(crate) fn first(&self) -> Option<u32> {
        self.heads.first().and_then(|(_, tenant)| self.tenants[tenant as usize].entries.first())
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of tenants tracked, including idle ones.
    #[cfg(test)]
    pub(crate) fn tenants(&self) -> usize {
        self.tenants.len()
    }

    /// Finds or allocates the tenant's slot, checking capacity.
    fn room_for(&mut self, tenant: u64) -> Result<u32, RejectedBy> {
        let known = self.index.get(&tenant).copied();
        let full = |at: u32| self.tenants[at as usize].entries.len() >= self.config.entries_per_tenant;
        if known.is_some_and(full) || self.len >= self.config.entries {
            return Err(RejectedBy::QueueFull);
        }
        if let Some(known) = known {
            return Ok(known);
        }
        let new = Tenant { id: tenant, weight: 1, finish: self.virtual_time, entries: List::EMPTY };
        let at = if self.tenants.len() < self.config.tenants {
            self.tenants.push(new);
            (self.tenants.len() - 1) as u32
        } else {
            let (_, least) = self.idle.first().ok_or(RejectedBy::TooManyTenants)?;
            self.idle.remove(least);
            let old = std::mem::replace(&mut self.tenants[least as usize], new);
            self.index.remove(&old.id);
            least
        };
        self.index.insert(tenant, at);
        Ok(at)
    }

    /// Takes an entry out of its tenant's list.
    fn unlink(&mut self, entry: u32) -> Option<Entry<T>> {
        let tenant = self.entries.get(entry)?.tenant;
        self.len -= 1;
        self.entries.remove(&mut self.tenants[tenant as usize].entries, entry)
    }

    /// Repositions a tenant in the heaps.
    fn place(&mut self, tenant: u32) {
        let known = &self.tenants[tenant as usize];
        match known.entries.first().and_then(|first| self.entries.get(first)) {
            None => {
                self.heads.remove(tenant);
                self.idle.set(tenant, known.finish);
            }
            Some(first) => self.heads.set(tenant, (first.start, first.number)),
        }
    }
}

/// Fixed-point scale for cost divided by weight.
const SCALE: u128 = 1 << 32;

impl<T> fmt::Debug for FairQueue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FairQueue({} entries, {} tenants)", self.len, self.tenants.len())
    }
}
