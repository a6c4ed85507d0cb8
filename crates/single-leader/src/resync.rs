//! Rollback and state transfer, for a node that cannot catch up from the log alone.
//!
//! Log replication continues during the transfer. Fetched records reflect some index up to `through`. Entries
//! hold absolute values, so the records are correct once the log reaches `through`. A reply must not
//! overwrite keys that entries changed after the request was sent.
//!
//! For a key that is corrupt at the source, the node keeps its own record, which may be the last intact copy.
//! It serves that record only if it came from the log during the transfer, or the source has only a damaged
//! checksum of it.
//!
//! A node with usable data [stages](staging) the records. Only one without any writes them in place.

mod rollback;
mod staging;

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::internal::outbox::Read;
use quorate_storage::io::ReadId;
use quorate_storage::{Key, KeyspaceId, Scanned};

use self::rollback::Rollback;
use self::staging::Staging;
use super::context::Ctx;
use super::entry::{Change, Epoch, Mark};
use super::followers::Followers;
use super::format::{CHECKSUMS, LOG, RECORDS, STAGED, Unverified, is_intact, read_staged};
use super::io::Event;
use super::log::Base;
use super::message::{Fetched, Payload};
use super::outbox::Purpose;
use super::records::Records;
use super::sync_state::SyncState;

#[derive(Clone, Debug, Default)]
pub(crate) struct Resync {
    rollback: Option<Rollback>,
    staging: Option<Staging>,
    fetch: Option<OpenFetch>,
    /// The read of the next page to erase.
    clearing: Option<ReadId>,
}

#[derive(Clone, Debug)]
struct OpenFetch {
    /// A resend keeps the ID, so that a late reply counts too.
    call: u64,
    resend_at: Time,
    sent: u32,
    /// The keys that entries have changed since the first request.
    touched: BTreeSet<Bytes>,
    /// The reply, while this node reads its own copies of the corrupt keys.
    reply: Option<HeldPage>,
}

#[derive(Clone, Debug)]
struct HeldPage {
    page: Fetched,
    /// How many of its corrupt keys are written.
    done: usize,
    read: ReadId,
}

impl Resync {
    /// Call this after `rollback` or `staging` is set or cleared.
    fn publish(&self, cx: &mut Ctx) {
        cx.is_rolling_back = self.rollback.is_some();
        cx.is_staging = self.staging.is_some();
    }

    pub(crate) fn reset(&mut self, cx: &mut Ctx) {
        self.clearing = None;
        self.abandon(cx);
    }

    pub(crate) fn abandon(&mut self, cx: &mut Ctx) {
        self.staging = None;
        self.rollback = None;
        self.fetch = None;
        self.publish(cx);
    }

    pub(crate) fn cancel_fetch(&mut self) {
        self.fetch = None;
    }

    /// The node whose records are being staged.
    pub(crate) fn source(&self) -> Option<NodeId> {
        self.staging.as_ref().map(|staging| staging.source)
    }

    /// The entry that the next pull continues from.
    pub(crate) fn position(&self, cx: &Ctx) -> Mark {
        self.staging.as_ref().map_or_else(|| cx.log.last(), Staging::last)
    }

    /// False while the remains of an earlier transfer are being removed.
    pub(crate) fn is_open(&self) -> bool {
        self.staging.as_ref().is_none_or(|staging| staging.is_open)
    }

    /// Whether the transfer can take another batch of entries.
    pub(crate) fn has_room(&self, cx: &Ctx) -> bool {
        self.fetch.as_ref().is_none_or(|fetch| fetch.touched.len() < TOUCHED_MAX)
            && self.staging.as_ref().is_none_or(|staging| staging.is_durable(cx))
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.fetch.as_ref().map(|fetch| fetch.resend_at)
    }

    /// Applies a pulled entry, or stages it.
    pub(crate) fn append(
        &mut self,
        cx: &mut Ctx,
        records: &mut Records,
        epoch: Epoch,
        entry: Bytes,
        changes: &[Change],
    ) {
        if let Some(fetch) = &mut self.fetch {
            fetch.touched.extend(changes.iter().map(|change| change.key.clone()));
        }
        match &mut self.staging {
            Some(staging) => staging.append(cx, epoch, entry, changes),
            None => records.apply(cx, epoch, entry, changes),
        }
    }

    /// Starts to roll back the entries after `to`. See [`Rollback`] for the arguments.
    pub(crate) fn roll_back(
        &mut self,
        cx: &mut Ctx,
        to: u64,
        acknowledged: Mark,
        is_usable: bool,
        theirs: Option<Base>,
    ) {
        self.rollback = Some(Rollback::new(to, acknowledged, is_usable, theirs));
        self.publish(cx);
    }

    /// Once the staged records are complete, starts the rollback that reports the lost entries. Returns
    /// whether it did.
    pub(crate) fn begin_switch(&mut self, cx: &mut Ctx) -> bool {
        let complete =
            self.staging.as_ref().filter(|staging| staging.is_complete() && self.rollback.is_none());
        let Some((to, acknowledged)) = complete.map(|staging| staging.common) else { return false };
        self.roll_back(cx, to.max(cx.log.base().index), acknowledged, true, None);
        true
    }

    /// Continues an installation, or empties the staging area.
    pub(crate) fn install(&mut self, cx: &mut Ctx, records: &mut Records) {
        records.install(cx, self.staging.as_mut().map(|staging| &mut staging.is_open));
    }

    /// Continues to erase or roll back local data. Returns whether pulls must wait for that.
    pub(crate) fn discard(&mut self, cx: &mut Ctx, records: &mut Records, followers: &mut Followers) -> bool {
        if cx.sync == SyncState::Clearing {
            if self.clearing.is_none() {
                self.clear(cx, LOG);
            }
            return true;
        }
        if let Some(rollback) = self.rollback.take_if(|rollback| rollback.is_read(cx)) {
            self.publish(cx);
            self.finish_rollback(cx, records, followers, rollback);
            return self.staging.is_none();
        }
        self.rollback.as_mut().map(|rollback| rollback.read(cx)).is_some()
    }

    pub(crate) fn rollback_read(&mut self, cx: &mut Ctx, id: ReadId, page: &Scanned) {
        self.rollback.iter_mut().for_each(|rollback| rollback.on_page(cx, id, page));
    }

    fn finish_rollback(
        &mut self,
        cx: &mut Ctx,
        records: &mut Records,
        followers: &mut Followers,
        mut rollback: Rollback,
    ) {
        if let SyncState::Refetching { keys, .. } = &cx.sync {
            rollback.keys.extend(keys.iter().cloned());
        }
        let can_refetch = rollback.can_refetch(cx);
        if let Some(theirs) = rollback.theirs.take().filter(|_| !can_refetch || !rollback.keys.is_empty()) {
            self.staging = Staging::begin(cx, rollback, (!can_refetch).then_some(theirs));
            self.publish(cx);
            return self.install(cx, records);
        }
        if cx.sync == SyncState::CaughtUp {
            // From here on, the log's end does not show what this node has acknowledged.
            cx.state.floor = cx.state.floor.max(rollback.acknowledged);
            cx.write_epoch_state();
        }
        if let Some(staging) = self.staging.take() {
            self.publish(cx);
            staging.switch(cx, followers, rollback);
        } else if can_refetch {
            cx.log.truncate(&mut cx.out, rollback.to, rollback.kept);
            followers.log_replaced(&cx.log);
            if !rollback.keys.is_empty() {
                cx.set_sync_state(SyncState::refetching(rollback.keys));
            }
        } else {
            cx.set_sync_state(SyncState::Clearing);
            cx.event(Event::Filling);
        }
    }

    fn clear(&mut self, cx: &mut Ctx, keyspace: KeyspaceId) {
        self.clearing = Some(cx.scan(Purpose::Clear(keyspace), keyspace, Bytes::new()));
    }

    pub(crate) fn clear_read(
        &mut self,
        cx: &mut Ctx,
        followers: &mut Followers,
        id: ReadId,
        keyspace: KeyspaceId,
        page: Scanned,
    ) {
        if cx.sync != SyncState::Clearing || self.clearing != Some(id) {
            return;
        }
        page.records.into_iter().for_each(|(key, _)| cx.out.remove(keyspace, key));
        match keyspace {
            _ if !page.ended => self.clear(cx, keyspace),
            LOG => self.clear(cx, RECORDS),
            RECORDS => self.clear(cx, CHECKSUMS),
            _ => {
                self.clearing = None;
                cx.log.erased(&mut cx.out);
                followers.log_replaced(&cx.log);
                cx.set_sync_state(SyncState::New { through: None });
            }
        }
    }

    /// Requests the next missing records, unless a request is in flight.
    pub(crate) fn fetch(&mut self, cx: &mut Ctx, upstream: NodeId) {
        if self.deadline().is_some_and(|resend_at| cx.now < resend_at) {
            return;
        }
        let progress = self.staging.as_ref().map_or(&cx.sync, |staging| &staging.progress);
        let Some(wanted) = progress.wanted(cx.config.batch_bytes_max) else { return };
        let new = || OpenFetch {
            call: cx.next_fetch_id(),
            resend_at: cx.now,
            sent: 0,
            touched: BTreeSet::new(),
            reply: None,
        };
        let fetch = self.fetch.get_or_insert_with(new);
        fetch.resend_at = cx.now + cx.config.backoff(fetch.sent);
        fetch.sent = fetch.sent.saturating_add(1);
        cx.send(upstream, Payload::Fetch { call: fetch.call, wanted });
    }

    pub(crate) fn on_fetched(&mut self, cx: &mut Ctx, records: &mut Records, page: Fetched) {
        if self.fetch.as_ref().is_some_and(|fetch| fetch.call == page.call && fetch.reply.is_none()) {
            self.continue_page(cx, records, page, 0);
        }
    }

    /// Writes the next corrupt key of the held page, from this node's own copy if that is current.
    pub(crate) fn copies_read(
        &mut self,
        cx: &mut Ctx,
        records: &mut Records,
        id: ReadId,
        copies: &[Option<Bytes>],
    ) {
        let (Some(fetch), [staged, installed, own_checksum]) = (&mut self.fetch, copies) else { return };
        let Some(HeldPage { page, done, .. }) = fetch.reply.take_if(|held| held.read == id) else { return };
        let (key, checksum) = &page.corrupt[done];
        // The transfer's destination began empty, so what is intact there came from the log and is current.
        let is_current = if cx.is_staging {
            staged.as_ref().is_some_and(|staged| read_staged(key, staged).is_some())
        } else {
            matches!(cx.sync, SyncState::Transferring { .. })
                && installed.is_some()
                && is_intact(key, installed.as_ref(), own_checksum.as_ref())
        };
        if !is_current && !fetch.touched.contains(key) {
            let key = Bytes::copy_from_slice(key);
            let copy = installed.clone();
            if is_intact(&key, copy.as_ref(), Some(checksum)) {
                records.write(cx, key, copy);
            } else {
                records.write_corrupt(cx, key, Unverified { record: copy });
            }
        }
        self.continue_page(cx, records, page, done + 1);
    }

    /// Reads the copies of the page's next corrupt key. After the last one, writes its records and moves past
    /// it.
    fn continue_page(&mut self, cx: &mut Ctx, records: &mut Records, page: Fetched, done: usize) {
        if let (Some(fetch), Some((key, _))) = (&mut self.fetch, page.corrupt.get(done)) {
            let keys = [STAGED, RECORDS, CHECKSUMS].map(|keyspace| Key::new(keyspace, key.clone()));
            let read = cx.read(Purpose::OwnCopies, Read::Keys(keys.into()), usize::MAX);
            fetch.reply = Some(HeldPage { page, done, read });
            return;
        }
        let Some(OpenFetch { touched, .. }) = self.fetch.take() else { return };
        self.staging.as_mut().map_or(&mut cx.sync, |staging| &mut staging.progress).advance(&page);
        for (key, record) in page.records.into_iter().filter(|(key, _)| !touched.contains(key)) {
            let copy = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
            records.write(cx, copy(key), record.map(copy));
        }
        // The progress of a refetch is not stored: its few keys are fetched again after a crash.
        if matches!(cx.sync, SyncState::Transferring { .. } | SyncState::Replaying { .. }) {
            cx.write_sync_state();
        }
    }
}

/// Pulls pause when this many keys have changed during one fetch.
const TOUCHED_MAX: usize = 65_536;
