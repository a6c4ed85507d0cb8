//! Rollback and state transfer, for a node that cannot catch up from the log alone.
//!
//! Log replication continues during the transfer. Fetched records reflect some index up to `through`. Entries hold
//! absolute values, so the records are correct once the log reaches `through`. A reply must not overwrite keys that
//! entries changed after the request was sent.
//!
//! A node with usable data [stages](super::staging) the records. Only one without any writes them in place.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::io::{ReadId, Urgency, Work};
use quorate_storage::{Key, KeyspaceId, Scanned, Write};

use super::entry::{Mark, decode};
use super::follow::Pulling;
use super::format::{Segments, read_segment};
use super::io::{CHECKSUMS, Event, LOG, Output, RECORDS, after, log_key};
use super::log::{Base, Log};
use super::message::{Body, Wanted};
use super::node::{Node, Purpose};
use super::standing::Standing;
use super::transfer::FETCH_KEYS_MAX;

/// Records that were asked for.
#[derive(Clone, Debug)]
pub(crate) struct Fetching {
    /// The same when it is asked again, so that a late answer counts too.
    call: u64,
    pub(crate) resend_at: Time,
    sent: u32,
    /// The keys that entries have changed since it was asked first.
    pub(crate) touched: BTreeSet<Bytes>,
}

/// Entries of the end of the log that the leader hasn't got.
#[derive(Clone, Debug)]
pub(crate) struct Rewind {
    /// The last entry that stays.
    pub(crate) to: u64,
    /// The last entry that can have been acknowledged.
    pub(crate) acknowledged: Mark,
    /// The next to be read.
    next: u64,
    /// Whether mending the keys is enough; otherwise all records are fetched.
    pub(crate) is_usable: bool,
    pub(crate) keys: BTreeSet<Bytes>,
    /// The entries that stay in the segment that is cut.
    pub(crate) kept: Vec<Bytes>,
    /// The end of the source's log, if this pass only prepares a staged transfer and so reports no loss yet.
    theirs: Option<Base>,
    reading: Option<ReadId>,
}

impl Rewind {
    pub(crate) fn new(to: u64, acknowledged: Mark, is_usable: bool, theirs: Option<Base>) -> Self {
        Self {
            to,
            acknowledged,
            next: to + 1,
            is_usable,
            keys: BTreeSet::new(),
            kept: Vec::new(),
            theirs,
            reading: None,
        }
    }
}

impl Node {
    /// Reads what was lost, to tell of it and to know which keys it has changed. Whether there is something to be taken
    /// back.
    pub(crate) fn take_back(&mut self) -> bool {
        let last = self.last().index;
        let Some(rewind) = &mut self.pulling.rewind else { return false };
        if rewind.next > last {
            self.taken_back();
            return self.pulling.staging.is_none();
        }
        if rewind.reading.is_none() {
            let (from, bytes_max) = (log_key(rewind.next), self.config.batch_bytes_max);
            let id = self.read(Purpose::Rewind, |id| Work::Scan { id, keyspace: LOG, from, bytes_max });
            self.pulling.rewind.iter_mut().for_each(|rewind| rewind.reading = Some(id));
        }
        true
    }

    pub(crate) fn rewind_read(&mut self, id: ReadId, scanned: &Scanned) {
        let rewind = self.pulling.rewind.as_mut().filter(|rewind| rewind.reading == Some(id));
        let Some(rewind) = rewind else { return };
        rewind.reading = None;
        let first = rewind.next;
        let intact = scanned.records.iter().filter_map(|(key, segment)| read_segment(key, segment));
        for (index, entry) in intact.flatten() {
            if index <= rewind.to {
                rewind.kept.push(entry);
                continue;
            }
            let Ok((epoch, changes)) = decode(&entry) else { continue };
            if index != rewind.next {
                // The keys that the missing entries changed are unknown.
                rewind.is_usable = false;
                self.out.push_back(Output::Event(Event::Damaged { index: rewind.next }));
            }
            rewind.next = index.saturating_add(1);
            if rewind.keys.len() <= self.config.mend_keys_max {
                rewind.keys.extend(changes.iter().map(|change| change.key.clone()));
            }
            if !changes.is_empty() && rewind.theirs.is_none() {
                let mark = Mark { epoch, index };
                self.out.push_back(Output::Event(Event::Lost { mark, changes }));
            }
        }
        if rewind.next == first {
            (rewind.next, rewind.is_usable) = (u64::MAX, false);
            self.event(Event::Damaged { index: first });
        }
    }

    fn taken_back(&mut self) {
        let Some(mut rewind) = self.pulling.rewind.take() else { return };
        if let Standing::Mending { keys, .. } = &self.standing {
            rewind.keys.extend(keys.iter().cloned());
        }
        let bytes: usize = rewind.keys.iter().map(Bytes::len).sum();
        let are_few = rewind.keys.len() <= self.config.mend_keys_max && bytes <= MEND_BYTES_MAX;
        let is_mendable = rewind.is_usable && are_few;
        if let Some(theirs) = rewind.theirs.take().filter(|_| !is_mendable || !rewind.keys.is_empty()) {
            return self.begin_staging(rewind, (!is_mendable).then_some(theirs));
        }
        if self.standing == Standing::Full {
            // From here on the end of the log doesn't tell what was acknowledged.
            self.floor = self.floor.max(rewind.acknowledged);
            self.write_reign();
        }
        if let Some(staging) = self.pulling.staging.take() {
            return self.switch(staging, rewind);
        }
        if !is_mendable {
            self.standing = Standing::Clearing;
            self.write_standing();
            return self.event(Event::Filling);
        }
        self.stage.extend(self.segments.truncate(rewind.to, rewind.kept));
        self.log.truncate(rewind.to);
        self.log_replaced();
        if !rewind.keys.is_empty() {
            self.standing = Standing::mending(rewind.keys);
            self.write_standing();
        }
    }

    /// Removes log and records, if they can't be used. Whether that goes on.
    pub(crate) fn clear(&mut self) -> bool {
        if self.standing != Standing::Clearing {
            return false;
        }
        if self.pulling.clearing.is_none() {
            self.clear_next(LOG);
        }
        true
    }

    fn clear_next(&mut self, keyspace: KeyspaceId) {
        let bytes_max = self.config.batch_bytes_max;
        let purpose = Purpose::Clear(keyspace);
        let id = self.read(purpose, |id| Work::Scan { id, keyspace, from: Bytes::new(), bytes_max });
        self.pulling.clearing = Some(id);
    }

    pub(crate) fn clear_read(&mut self, id: ReadId, keyspace: KeyspaceId, scanned: &Scanned) {
        if self.standing != Standing::Clearing || self.pulling.clearing != Some(id) {
            return;
        }
        for (key, _) in &scanned.records {
            self.stage.write(Write::Record { key: Key::new(keyspace, key.clone()), record: None });
        }
        if !scanned.ended {
            return self.clear_next(keyspace);
        }
        match keyspace {
            LOG => return self.clear_next(RECORDS),
            RECORDS => return self.clear_next(CHECKSUMS),
            _ => {}
        }
        self.pulling.clearing = None;
        self.segments = Segments::default();
        self.log = Log::new(Base::default());
        self.log_replaced();
        self.standing = Standing::New { through: None };
        self.write_base();
        self.write_standing();
    }

    /// Asks for records that are lacking, unless that was done.
    pub(crate) fn fetch(&mut self, upstream: NodeId) {
        if self.pulling.fetching.as_ref().is_some_and(|fetching| self.now < fetching.resend_at) {
            return;
        }
        let wanted = match self.pulling.staging.as_ref().map_or(&self.standing, |staging| &staging.progress) {
            Standing::Filling { cursor, .. } => Wanted::From(cursor.clone()),
            Standing::Mending { keys, next: Some(next), .. } => {
                let mut bytes = 0;
                let fits = |key: &&Bytes| {
                    bytes += key.len();
                    bytes <= Key::BYTES_MAX.max(self.config.batch_bytes_max)
                };
                let keys = keys.range(next.clone()..).take(FETCH_KEYS_MAX).take_while(fits);
                Wanted::Keys(keys.cloned().collect())
            }
            _ => return,
        };
        let (now, Pulling { fetches, fetching, .. }) = (self.now, &mut self.pulling);
        let fetching = fetching.get_or_insert_with(|| {
            *fetches += 1;
            Fetching { call: *fetches, resend_at: now, sent: 0, touched: BTreeSet::new() }
        });
        fetching.resend_at = now + self.config.backoff(fetching.sent);
        fetching.sent = fetching.sent.saturating_add(1);
        let call = fetching.call;
        self.send(upstream, Body::Fetch { call, wanted }, Urgency::Normal);
    }

    pub(crate) fn fetched(
        &mut self,
        from: NodeId,
        call: u64,
        as_of: u64,
        records: Vec<(Bytes, Option<Bytes>)>,
        next: Option<Bytes>,
    ) {
        let expected = self.upstream() == Some(from) && !self.clear_pending();
        let fetching = self.pulling.fetching.take_if(|fetching| expected && fetching.call == call);
        let Some(Fetching { touched, .. }) = fetching else { return };
        let progress =
            self.pulling.staging.as_mut().map_or(&mut self.standing, |staging| &mut staging.progress);
        *progress = match std::mem::replace(progress, Standing::Clearing) {
            Standing::Filling { through, .. } => {
                let through = through.max(as_of);
                match next {
                    Some(cursor) => Standing::Filling { cursor, through },
                    None => Standing::Settling { through },
                }
            }
            Standing::Mending { keys, next, through } => {
                // The first of those that were asked for: as many as fit.
                let next = records.last().map(|(key, _)| after(key)).or(next);
                let next = next.filter(|next| keys.range(next.clone()..).next().is_some());
                Standing::Mending { keys, next, through: through.max(as_of) }
            }
            standing => standing,
        };
        for (key, record) in records.into_iter().filter(|(key, _)| !touched.contains(key)) {
            let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
            self.write_record(copy(key), record.map(copy));
        }
        // After a crash, keys are mended from the first on: there are few.
        if matches!(self.standing, Standing::Filling { .. } | Standing::Settling { .. }) {
            self.write_standing();
        }
    }

    pub(crate) fn clear_pending(&self) -> bool {
        self.standing == Standing::Clearing || self.pulling.rewind.is_some()
    }
}

/// How many bytes of keys are mended one by one: they are a piece of the storage's state meanwhile.
const MEND_BYTES_MAX: usize = 1 << 20;
