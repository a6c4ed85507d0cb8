//! Serves verified records for state transfer and repair.
//!
//! A page is resent only when it is known to be lost. A repeated request gets a small [`Payload::Probe`] on
//! the page's lane, and a request that follows the answer to that shows the loss.
//!
//! A page with a corrupt record waits for as long as repairs succeed. It then names the key as corrupt.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::Scanned;
use quorate_storage::internal::checksum::TRAILER_BYTES;
use quorate_storage::internal::outbox::{Read, ReadResult, next_page};
use quorate_storage::io::ReadId;

use super::context::Ctx;
use super::format::{CHECKSUMS, RECORDS, expected_checksum, is_intact};
use super::message::{FETCH_KEYS_MAX, Fetched, Payload, Wanted};
use super::outbox::{Fetch, Purpose};
use super::repair::Repairs;

#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers {
    /// The ID and state of each peer's latest request for records.
    requests: BTreeMap<NodeId, (u64, Page)>,
    /// Until then, pages do not wait for repairs, because one has just waited in vain.
    no_wait_until: Time,
    /// The count of successful repairs, and when a page first saw that count.
    progress: (u64, Time),
}

/// The state of a peer's request for records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Page {
    Reading,
    InFlight,
    /// A repeated request is served again.
    Settled,
    /// The page has had a corrupt record since this time. A repeated request reads it again.
    Corrupt(Time),
}

/// The contents of a [`Fetched`].
#[derive(Default)]
struct Verified {
    records: Vec<(Bytes, Option<Bytes>)>,
    corrupt: Vec<(Bytes, Bytes)>,
    next: Option<Bytes>,
}

impl Verified {
    /// `expected` is the result of [`damage`].
    fn push(&mut self, key: Bytes, record: Option<Bytes>, expected: Option<Bytes>) {
        match expected {
            None => self.records.push((key, record)),
            Some(checksum) => self.corrupt.push((key, checksum)),
        }
    }
}

impl Transfers {
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.requests.remove(&node);
    }

    pub(crate) fn on_fetch(
        &mut self,
        cx: &mut Ctx,
        to: NodeId,
        call: u64,
        wanted: Wanted,
        is_verified: bool,
    ) {
        let corrupt_since = match self.requests.get(&to).copied() {
            Some((latest, Page::InFlight)) if latest == call => {
                return cx.send_after_sync(to, Payload::Probe { call });
            }
            Some((latest, page)) if latest > call || (latest, page) == (call, Page::Reading) => return,
            Some((latest, Page::Corrupt(since))) if latest == call => Some(since),
            _ => None,
        };
        self.requests.insert(to, (call, Page::Reading));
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
        let fetch = Fetch {
            to,
            call,
            through: cx.log.last().index,
            keys,
            corrupt_since,
            is_verified,
            checksums: None,
        };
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
        let Fetch { to, call, through, keys, corrupt_since, is_verified, checksums } = fetch;
        let Some((_, page)) = self.requests.get_mut(&to).filter(|latest| **latest == (call, Page::Reading))
        else {
            return;
        };
        let Verified { records, corrupt, next } = match (records, checksums) {
            (ReadResult::Records(records), Some(ReadResult::Records(checksums))) => {
                verify_keys(keys, records, &checksums)
            }
            (ReadResult::Page(records), Some(ReadResult::Page(checksums))) => {
                verify_scan(records, checksums, cx.config.batch_bytes_max)
            }
            _ => return *page = Page::Settled,
        };
        // If a follower asked its leader back at once, the two would ask each other without a pause.
        let report = if cx.is_leader() { Repairs::report_requested } else { Repairs::mark };
        corrupt.iter().for_each(|(key, _)| report(repairs, cx, key.clone()));
        if self.progress.0 != repairs.succeeded() {
            self.progress = (repairs.succeeded(), cx.now);
            self.no_wait_until = cx.now;
        }
        let since = corrupt_since.unwrap_or(cx.now).max(self.progress.1);
        let has_waited = cx.now >= since + cx.config.backoff(1) || cx.now < self.no_wait_until;
        if corrupt.is_empty() || is_verified && has_waited {
            if !corrupt.is_empty() {
                self.no_wait_until = cx.now + cx.config.election_timeout();
            }
            *page = Page::InFlight;
            cx.send_after_sync(to, Payload::Fetched(Fetched { call, through, records, corrupt, next }));
        } else {
            *page = Page::Corrupt(since);
        }
    }

    /// The probe followed the page, so the page has arrived or is lost.
    pub(crate) fn probe_answered(&mut self, from: NodeId, call: u64) {
        if let Some((_, page)) =
            self.requests.get_mut(&from).filter(|latest| **latest == (call, Page::InFlight))
        {
            *page = Page::Settled;
        }
    }
}

/// Returns the checksum of an intact copy if the record is corrupt.
fn damage(key: &[u8], record: Option<&Bytes>, checksum: Option<&Bytes>) -> Option<Bytes> {
    (!is_intact(key, record, checksum)).then(|| expected_checksum(key, record, checksum))
}

/// The keys that did not fit are requested again.
fn verify_keys(keys: Vec<Bytes>, records: Vec<Option<Bytes>>, checksums: &[Option<Bytes>]) -> Verified {
    let mut page = Verified::default();
    for ((key, record), checksum) in keys.into_iter().zip(records).zip(checksums) {
        let expected = damage(&key, record.as_ref(), checksum.as_ref());
        page.push(key, record, expected);
    }
    page
}

/// The page ends where the first of the two scans does, or at `bytes_max` on the wire.
fn verify_scan(records: Scanned, checksums: Scanned, bytes_max: usize) -> Verified {
    let next = next_page(&records).into_iter().chain(next_page(&checksums)).min();
    let mut pairs: BTreeMap<Bytes, (Option<Bytes>, Option<Bytes>)> =
        records.records.into_iter().map(|(key, record)| (key, (Some(record), None))).collect();
    for (key, checksum) in checksums.records {
        pairs.entry(key).or_default().1 = Some(checksum);
    }
    let mut page = Verified::default();
    let mut bytes = 0;
    for (key, (record, checksum)) in
        pairs.into_iter().filter(|(key, _)| next.as_ref().is_none_or(|next| key < next))
    {
        let expected = damage(&key, record.as_ref(), checksum.as_ref());
        // A corrupt key is listed twice.
        let size = 8
            + key.len()
            + record
                .as_ref()
                .filter(|_| expected.is_none())
                .map_or(8 + key.len() + TRAILER_BYTES, Bytes::len);
        if bytes > 0 && bytes + size > bytes_max {
            return Verified { next: Some(key), ..page };
        }
        bytes += size;
        page.push(key, record, expected);
    }
    Verified { next, ..page }
}
