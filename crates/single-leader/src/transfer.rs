//! Serves verified records for state transfer and repair.
//!
//! A page is resent only when it is known to be lost. A repeated request gets a small [`Body::Canvass`] on the page's
//! lane, and a request that follows the answer to that shows the loss.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::io::{Finished, ReadId, Work};
use quorate_storage::{Key, Scanned};

use super::format::is_intact;
use super::io::{CHECKSUMS, RECORDS, after};
use super::message::{Body, Wanted};
use super::node::{Node, Promise, Purpose, Role};

/// The state of a peer's request for records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Page {
    Reading,
    InFlight,
    /// A repeated request is served again.
    Settled,
}

/// Records that are being read for a peer.
#[derive(Clone, Debug)]
pub(crate) struct Fetch {
    to: NodeId,
    call: u64,
    through: u64,
    /// The requested keys; empty for a scan.
    keys: Vec<Bytes>,
    /// The result of the preceding read.
    pub(crate) checksums: Option<Finished>,
}

/// A page and the start of the next one, or the corrupt keys in it.
type Verified = Result<(Vec<(Bytes, Option<Bytes>)>, Option<Bytes>), BTreeSet<Bytes>>;

impl Node {
    pub(crate) fn fetch_requested(&mut self, to: NodeId, call: u64, wanted: Wanted) {
        let is_in_step =
            self.peers.contains_key(&to) || self.role == Role::Replica && self.pulling.is_matched();
        if !self.may_serve(to) || !self.is_full() || !is_in_step {
            return;
        }
        let contact = self.contacts.entry(to).or_default();
        match contact.page {
            Some((latest, Page::InFlight)) if latest == call => {
                return self.send_bulk(to, Body::Canvass { call });
            }
            Some((latest, page)) if latest > call || (latest, page) == (call, Page::Reading) => return,
            _ => contact.page = Some((call, Page::Reading)),
        }
        let (from, keys) = match wanted {
            Wanted::From(from) => (Some(from), Vec::new()),
            Wanted::Keys(keys) => (None, keys.into_iter().take(FETCH_KEYS_MAX).collect()),
        };
        let bytes_max = self.config.batch_bytes_max;
        let work = |keyspace, id| match from.clone() {
            Some(from) => Work::Scan { id, keyspace, from, bytes_max },
            None => {
                let keys = keys.iter().map(|key| Key::new(keyspace, key.clone())).collect();
                Work::Read { id, keys, bytes_max }
            }
        };
        // No write comes between the two reads.
        self.read(Purpose::Checksums, |id| work(CHECKSUMS, id));
        let fetch = Fetch { to, call, through: self.last().index, keys: keys.clone(), checksums: None };
        self.read(Purpose::Fetch(Box::new(fetch)), |id| work(RECORDS, id));
    }

    pub(crate) fn checksums_read(&mut self, id: ReadId, checksums: Finished) {
        if let Some(Purpose::Fetch(fetch)) = self.reading.get_mut(&ReadId(id.0 + 1)) {
            fetch.checksums = Some(checksums);
        }
    }

    pub(crate) fn records_read(&mut self, fetch: Fetch, records: Finished) {
        let Fetch { to, call, through, keys, checksums } = fetch;
        let verified = match (records, checksums) {
            (Finished::Read { records, .. }, Some(Finished::Read { records: checksums, .. })) => {
                verify_keys(keys, records, &checksums)
            }
            (Finished::Scanned { scanned, .. }, Some(Finished::Scanned { scanned: checksums, .. })) => {
                verify_scan(scanned, checksums, self.config.batch_bytes_max)
            }
            _ => Err(BTreeSet::new()),
        };
        if !self.advance_page(
            to,
            call,
            Page::Reading,
            verified.as_ref().map_or(Page::Settled, |_| Page::InFlight),
        ) {
            return;
        }
        match verified {
            Ok((records, next)) => self.send_bulk(to, Body::Fetched { call, through, records, next }),
            Err(keys) => keys.into_iter().for_each(|key| self.corrupt(key)),
        }
    }

    /// Changes the state of a request, if it is the peer's latest and in state `from`.
    pub(crate) fn advance_page(&mut self, node: NodeId, call: u64, from: Page, to: Page) -> bool {
        let contact = self.contacts.get_mut(&node).filter(|contact| contact.page == Some((call, from)));
        contact.map(|contact| contact.page = Some((call, to))).is_some()
    }

    /// Waits for the sync, because no peer may get records that a crash could still undo here.
    fn send_bulk(&mut self, to: NodeId, body: Body) {
        self.stage.promise(Promise::Send { to, epoch: self.epoch, body: Box::new(body) });
    }
}

/// The keys that did not fit are requested again.
fn verify_keys(keys: Vec<Bytes>, records: Vec<Option<Bytes>>, checksums: &[Option<Bytes>]) -> Verified {
    let page: Vec<_> = keys.into_iter().zip(records).take(checksums.len()).collect();
    let pairs = page.iter().zip(checksums);
    let corrupt =
        pairs.filter(|((key, record), checksum)| !is_intact(key, record.as_ref(), checksum.as_ref()));
    let corrupt: BTreeSet<Bytes> = corrupt.map(|((key, _), _)| key.clone()).collect();
    if corrupt.is_empty() { Ok((page, None)) } else { Err(corrupt) }
}

/// The page ends where the first of the two scans does, or at `bytes_max` on the wire.
fn verify_scan(records: Scanned, checksums: Scanned, bytes_max: usize) -> Verified {
    let end = |scan: &Scanned| scan.records.last().filter(|_| !scan.ended).map(|(key, _)| after(key));
    let mut next = end(&records).into_iter().chain(end(&checksums)).min();
    let is_covered = |(key, _): &(Bytes, Bytes)| next.as_ref().is_none_or(|next| key < next);
    let mut checksums: BTreeMap<Bytes, Bytes> = checksums.records.into_iter().filter(is_covered).collect();
    let mut page: Vec<_> = records.records.into_iter().filter(is_covered).collect();
    let corrupt =
        page.iter().filter(|(key, value)| !is_intact(key, Some(value), checksums.remove(key).as_ref()));
    let mut corrupt: BTreeSet<Bytes> = corrupt.map(|(key, _)| key.clone()).collect();
    corrupt.extend(checksums.into_keys());
    if !corrupt.is_empty() {
        return Err(corrupt);
    }
    let mut bytes = 0;
    let fits = |(key, value): &&(Bytes, Bytes)| {
        bytes += 8 + key.len() + value.len();
        bytes <= bytes_max
    };
    let count = page.iter().take_while(fits).count().max(1);
    if count < page.len() {
        page.truncate(count);
        next = page.last().map(|(key, _)| after(key));
    }
    Ok((page.into_iter().map(|(key, value)| (key, Some(value))).collect(), next))
}

/// How many keys one request lists.
pub(crate) const FETCH_KEYS_MAX: usize = 256;
