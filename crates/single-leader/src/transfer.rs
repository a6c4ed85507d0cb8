//! Serves verified records for state transfer and repair.
//!
//! A page is resent only when it is known to be lost. A repeated request gets a small [`Payload::Probe`] on the page's
//! lane, and a request that follows the answer to that shows the loss.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Scanned;
use quorate_storage::internal::keys::after;
use quorate_storage::internal::outbox::{Read, ReadResult, next_page};
use quorate_storage::io::ReadId;

use super::context::{Ctx, Purpose};
use super::envelope::{Fetched, Payload};
use super::format::is_intact;
use super::io::{CHECKSUMS, RECORDS};
use super::message::Wanted;
use super::repair::Repairs;

/// The ID and state of each peer's latest request for records.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers(BTreeMap<NodeId, (u64, Page)>);

/// The state of a peer's request for records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Page {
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
    checksums: Option<ReadResult>,
}

/// A page and the start of the next one, or the corrupt keys in it.
type Verified = Result<(Vec<(Bytes, Option<Bytes>)>, Option<Bytes>), BTreeSet<Bytes>>;

impl Transfers {
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    pub(crate) fn on_fetch(&mut self, cx: &mut Ctx, to: NodeId, call: u64, wanted: Wanted) {
        match self.0.get(&to).copied() {
            Some((latest, Page::InFlight)) if latest == call => {
                return cx.send_after_sync(to, Payload::Probe { call });
            }
            Some((latest, page)) if latest > call || (latest, page) == (call, Page::Reading) => return,
            _ => _ = self.0.insert(to, (call, Page::Reading)),
        }
        let (from, keys) = match wanted {
            Wanted::From(from) => (Some(from), Vec::new()),
            Wanted::Keys(keys) => (None, keys.into_iter().take(FETCH_KEYS_MAX).collect()),
        };
        let [checksums, records] = [CHECKSUMS, RECORDS].map(|keyspace| match &from {
            Some(from) => Read::Scan(keyspace, from.clone()),
            None => Read::keys(keyspace, keys.iter().cloned()),
        });
        // No write comes between the two reads.
        cx.read(Purpose::Checksums, checksums, cx.config.batch_bytes_max);
        let fetch = Fetch { to, call, through: cx.log.last().index, keys, checksums: None };
        cx.read(Purpose::Fetch(Box::new(fetch)), records, cx.config.batch_bytes_max);
    }

    pub(crate) fn checksums_read(cx: &mut Ctx, id: ReadId, checksums: ReadResult) {
        if let Some(Purpose::Fetch(fetch)) = cx.out.purpose_after(id) {
            fetch.checksums = Some(checksums);
        }
    }

    pub(crate) fn records_read(
        &mut self,
        cx: &mut Ctx,
        repairs: &mut Repairs,
        fetch: Fetch,
        records: ReadResult,
    ) {
        let Fetch { to, call, through, keys, checksums } = fetch;
        let Some((_, page)) = self.0.get_mut(&to).filter(|latest| **latest == (call, Page::Reading)) else {
            return;
        };
        let verified = match (records, checksums) {
            (ReadResult::Records(records), Some(ReadResult::Records(checksums))) => {
                verify_keys(keys, records, &checksums)
            }
            (ReadResult::Page(records), Some(ReadResult::Page(checksums))) => {
                verify_scan(records, checksums, cx.config.batch_bytes_max)
            }
            _ => Err(BTreeSet::new()),
        };
        *page = if verified.is_ok() { Page::InFlight } else { Page::Settled };
        match verified {
            Ok((records, next)) => {
                cx.send_after_sync(to, Payload::Fetched(Fetched { call, through, records, next }))
            }
            Err(keys) => keys.into_iter().for_each(|key| repairs.report(cx, key)),
        }
    }

    /// The probe followed the page, so the page has arrived or is lost.
    pub(crate) fn probe_answered(&mut self, from: NodeId, call: u64) {
        if let Some((_, page)) = self.0.get_mut(&from).filter(|latest| **latest == (call, Page::InFlight)) {
            *page = Page::Settled;
        }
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
    let mut next = next_page(&records).into_iter().chain(next_page(&checksums)).min();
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
