//! The replicated state: the leases of each service.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;

use bytes::Bytes;
use quorate_core::Fingerprint;
use quorate_raft::StateMachine;
use quorate_raft::state_machine::RestoreError;
use tokio::sync::watch;
use tokio::time::Instant;

use super::message::{Command, Response};
use super::status::{Publisher, RegistryEvent};
use crate::provider::{Lease, Renewal};
use crate::wire;

/// Shares the table between Raft, which writes it, and the calls that wait for a change.
pub(super) struct Machine {
    pub(super) table: watch::Sender<Table>,
    pub(super) publisher: Publisher,
}

#[derive(Default)]
pub(super) struct Table {
    services: BTreeMap<String, Service>,
    /// The number of puts so far.
    revision: u64,
    bytes: usize,
    instances: usize,
}

#[derive(Default)]
struct Service {
    entries: BTreeMap<String, Entry>,
    bytes: usize,
    /// The sum of the entries' hashes.
    hash: u64,
}

pub(super) struct Entry {
    pub(super) lease: Lease,
    pub(super) revision: u64,
    /// When the lease ends. It is not replicated, and only the leader's counts.
    pub(super) deadline: Instant,
}

impl Table {
    /// Identifies the service's list. It is odd, so 0 matches no list.
    pub(super) fn digest(&self, service: &str) -> u64 {
        self.services.get(service).map_or(0, |service| service.hash) | 1
    }

    pub(super) fn list(&self, service: &str) -> Response {
        let entries = self.services.get(service).into_iter().flat_map(|service| service.entries.values());
        let instances = entries.map(|entry| entry.lease.instance.clone()).collect();
        Response::Listed { digest: self.digest(service), instances }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.services.values().flat_map(|service| service.entries.values())
    }

    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.services.values_mut().flat_map(|service| service.entries.values_mut())
    }

    /// Extends the lease if it is stored. A longer grace period stays.
    pub(super) fn renew(&mut self, lease: &Lease) -> Renewal {
        let service = self.services.get_mut(&lease.service);
        let Some(entry) = service.and_then(|service| service.entries.get_mut(&lease.instance.id)) else {
            return Renewal::Outdated;
        };
        if entry.lease.token == lease.token {
            entry.deadline = entry.deadline.max(Instant::now() + entry.lease.ttl);
        }
        lease.compare(Some((entry.lease.token, &entry.lease.instance)))
    }

    fn apply(&mut self, command: Command, events: &mut Vec<RegistryEvent>) -> Response {
        match command {
            Command::Put(lease) => return self.put(lease, events),
            Command::Revoke(lease) => {
                if self.stored(&lease).is_some_and(|stored| stored.token == lease.token) {
                    self.remove(&lease);
                    events
                        .push(RegistryEvent::Deregistered { service: lease.service, id: lease.instance.id });
                }
            }
            Command::Expire(revisions) => {
                let revisions = BTreeSet::from_iter(revisions);
                let expired = self.entries().filter(|entry| revisions.contains(&entry.revision));
                for lease in expired.map(|entry| entry.lease.clone()).collect::<Vec<_>>() {
                    self.remove(&lease);
                    events.push(RegistryEvent::Expired { service: lease.service, id: lease.instance.id });
                }
            }
        }
        Response::Done
    }

    fn put(&mut self, lease: Lease, events: &mut Vec<RegistryEvent>) -> Response {
        let growth = measure(&lease).0.saturating_sub(self.stored(&lease).map_or(0, |old| measure(old).0));
        let service_bytes = self.services.get(&lease.service).map_or(0, |service| service.bytes);
        if service_bytes + growth > SERVICE_BYTES_MAX || self.bytes + growth > TABLE_BYTES_MAX {
            return Response::Refused(format!(
                "the registry is full: service {:?} has {service_bytes} of {SERVICE_BYTES_MAX} bytes, and all \
                 services have {} of {TABLE_BYTES_MAX}; use less metadata",
                lease.service, self.bytes
            ));
        }
        events.push(RegistryEvent::Registered {
            service: lease.service.clone(),
            id: lease.instance.id.clone(),
        });
        self.revision += 1;
        self.insert(self.revision, lease);
        Response::Done
    }

    fn stored(&self, lease: &Lease) -> Option<&Lease> {
        Some(&self.services.get(&lease.service)?.entries.get(&lease.instance.id)?.lease)
    }

    fn insert(&mut self, revision: u64, lease: Lease) {
        self.remove(&lease);
        let (bytes, hash) = measure(&lease);
        let service = self.services.entry(lease.service.clone()).or_default();
        self.instances += 1;
        self.bytes += bytes;
        service.bytes += bytes;
        service.hash = service.hash.wrapping_add(hash);
        let deadline = Instant::now() + lease.ttl;
        service.entries.insert(lease.instance.id.clone(), Entry { lease, revision, deadline });
    }

    /// Removes the entry that has the lease's service and instance ID.
    fn remove(&mut self, lease: &Lease) {
        let Some(service) = self.services.get_mut(&lease.service) else { return };
        let Some(entry) = service.entries.remove(&lease.instance.id) else { return };
        let (bytes, hash) = measure(&entry.lease);
        self.instances -= 1;
        self.bytes -= bytes;
        service.bytes -= bytes;
        service.hash = service.hash.wrapping_sub(hash);
        if service.entries.is_empty() {
            self.services.remove(&lease.service);
        }
    }
}

impl Machine {
    fn report(&self) {
        let table = self.table.borrow();
        let counts = (table.services.len(), table.instances);
        self.publisher.update_status(|status| {
            let changed = (status.services, status.instances) != counts;
            (status.services, status.instances) = counts;
            changed
        });
        #[cfg(feature = "metrics")]
        {
            metrics::gauge!("quorate_discovery_registry_instances").set(table.instances as f64);
            metrics::gauge!("quorate_discovery_registry_bytes").set(table.bytes as f64);
        }
    }
}

impl StateMachine for Machine {
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, batch: Vec<Command>) -> Vec<Response> {
        let mut responses = Vec::new();
        let mut events = Vec::new();
        self.table.send_modify(|table| {
            responses.extend(batch.into_iter().map(|command| table.apply(command, &mut events)))
        });
        self.report();
        events.into_iter().for_each(|event| self.publisher.emit(event));
        responses
    }

    fn snapshot(&self) -> Bytes {
        let table = self.table.borrow();
        let entries: Vec<_> = table.entries().map(|entry| (entry.revision, entry.lease.clone())).collect();
        wire::encode(&(table.revision, entries)).into()
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        let (revision, entries): (u64, Vec<(u64, Lease)>) = wire::decode(&snapshot).map_err(RestoreError)?;
        let mut table = Table { revision, ..Table::default() };
        entries.into_iter().for_each(|(revision, lease)| table.insert(revision, lease));
        self.table.send_replace(table);
        self.report();
        Ok(())
    }
}

/// A lease's encoded size and hash.
fn measure(lease: &Lease) -> (usize, u64) {
    let bytes = wire::encode(lease);
    let mut hasher = Fingerprint::default();
    hasher.write(&bytes);
    (bytes.len(), hasher.finish())
}

// Replicas must agree on these limits, so changing one needs a new format version.
/// A service's list fits in one message on any transport.
const SERVICE_BYTES_MAX: usize = 1_000_000;
const TABLE_BYTES_MAX: usize = 16_000_000;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Instance;

    #[test]
    fn a_late_expiry_spares_an_entry_written_after_a_snapshot() {
        let lease = Lease::new("s", Instance::new("a", "h:1"), Duration::from_secs(1)).unwrap();
        let [mut old, mut new] = [(); 2].map(|()| Machine {
            table: watch::Sender::default(),
            publisher: Publisher::new(Default::default()),
        });
        old.apply(vec![Command::Put(lease.clone())]);
        let one = 1u64.to_le_bytes();
        assert_eq!(old.snapshot(), [&[1], &one[..], &one[..4], &one, &wire::encode(&lease)[1..]].concat());
        new.restore(old.snapshot()).unwrap();
        new.apply(vec![Command::Put(lease), Command::Expire(vec![1])]);
        assert_eq!(new.table.borrow().list("s"), old.table.borrow().list("s"));
        new.apply(vec![Command::Expire(vec![2])]);
        assert_eq!((new.table.borrow().bytes, new.table.borrow().services.len()), (0, 0));
    }
}
