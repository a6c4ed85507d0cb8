//! The state machine: it routes each input to a component, and runs the components' pending work when it is
//! polled.

#[cfg(feature = "driver")]
pub(crate) mod call;
#[cfg(feature = "driver")]
mod redundancy;

use std::hash::{Hash, Hasher};

use quorate_clocks::VersionVector;
use quorate_core::{BootId, Core, Fingerprint, NodeId, Time};
use quorate_storage::error::InvalidConfig;
use quorate_storage::internal::outbox::ReadResult;
use quorate_storage::io::Finished;

use super::batch::Batch;
use super::catch_up::CatchUps;
use super::config::Config;
use super::context::{Ctx, Deferred};
use super::error::{Error, UNLINKED};
use super::evict::Evictor;
use super::index::IndexCorrupt;
use super::io::{Event, Input, Output, Recovered};
use super::jobs::Jobs;
use super::message::Payload;
use super::metadata::{Counts, Metadata};
use super::prune::Pruner;
use super::pull::Puller;
use super::purpose::Purpose;
use super::recovery::Recovery;
use super::repair::Repairs;
use super::scope::Scope;
use super::serve::Server;
use super::status::Status;

/// One site as a sans-IO state machine. Most applications use [`Site`](super::Site), which runs it on Tokio.
///
/// A driver follows the [`Core`] contract, executes each [`Work`](quorate_storage::io::Work) request, and
/// sends [`Input::Wall`].
#[derive(Clone, Debug)]
pub struct Node {
    cx: Ctx,
    recovery: Recovery,
    jobs: Jobs,
    puller: Puller,
    server: Server,
    repairs: Repairs,
    evictor: Evictor,
    pruner: Pruner,
    catch_ups: CatchUps,
    /// Whether an input has arrived since the last poll.
    has_input: bool,
}

impl Node {
    /// Creates a site from its recovered state. `boot` must be random on each start, also after a restore: it
    /// keeps version numbers from being reused.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid, or the recovered state is corrupt, another node's, or written
    /// under another conflict policy, or if the storage needs an [`upgrade`](crate::protocol::upgrade).
    pub fn new(
        config: Config,
        recovered: &Recovered,
        boot: BootId,
        now: Time,
    ) -> Result<Self, InvalidConfig> {
        config.validate()?;
        let mut metadata = Metadata::open(&config, recovered, boot)?;
        let checkpoints = std::mem::take(&mut metadata.checkpoints);
        let lost_checkpoint = metadata.lost_checkpoint;
        let mut cx = Ctx::new(config, metadata, recovered.store, boot, now);
        if lost_checkpoint {
            cx.event(Event::MetadataDamaged { what: "a link's checkpoint" });
        }
        Ok(Self {
            recovery: Recovery::new(&cx),
            jobs: Jobs::default(),
            puller: Puller::new(&cx, checkpoints),
            server: Server::default(),
            repairs: Repairs::new(boot),
            evictor: Evictor::default(),
            pruner: Pruner::new(&cx),
            catch_ups: CatchUps::default(),
            has_input: true,
            cx,
        })
    }

    /// Sets the largest [encoded](crate::protocol::Message::encode) message that the transport carries. Default: unlimited.
    ///
    /// The site withholds a record that leaves less than 32 KiB of that for the rest of its message, and
    /// emits [`Event::Oversized`].
    pub fn set_message_bytes_max(&mut self, bytes: usize) {
        self.cx.sendable_bytes_max = bytes.saturating_sub(HEAD_BYTES);
    }

    /// Returns the site's current status.
    pub fn status(&self) -> Status {
        let Ctx { config, store, counts, now, .. } = &self.cx;
        Status {
            node: config.node,
            store: *store,
            writes: counts.writes,
            changes: counts.changes,
            removed: counts.tombstones,
            links: self.puller.lags(*now),
        }
    }

    /// Returns the version vector that this site has applied for all keys in `scope`.
    pub fn known(&self, scope: &Scope) -> VersionVector {
        self.cx.known(scope)
    }

    /// Allows the next site that is heard as `peer` to be of another cluster. The two clusters then become
    /// one, and their records merge. This cannot be undone. The permission ends when the site stops.
    ///
    /// # Errors
    ///
    /// Fails if `peer` is not in [`Config::links`].
    pub fn merge_with(&mut self, peer: NodeId) -> Result<(), Error> {
        self.cx.peers.allow_merge(peer).ok_or(UNLINKED)
    }

    /// Whether the indexes are loaded, so that requests are served.
    pub(crate) fn is_ready(&self) -> bool {
        self.recovery.is_done()
    }

    fn receive(&mut self, from: NodeId, payload: Payload) {
        let Self { cx, puller, jobs, .. } = self;
        if !cx.config.links.contains_key(&from) {
            return cx.refuse(from, "the sender is not in `Config::links`");
        }
        match payload {
            Payload::Pull(_, pull) if pull.policy != cx.config.policy().number() => {
                cx.refuse(from, "the sender uses a different `Config::conflicts`");
            }
            Payload::Pull(header, pull) => {
                cx.peers.set_outdated(from, false);
                if cx.admit(from, &header) {
                    puller.on_pull(from, &header);
                    self.server.on_pull(cx, from, header.boot, pull);
                }
            }
            Payload::Changes(header, changes) => puller.on_changes(cx, jobs, from, &header, changes),
            Payload::Page(header, page) => puller.on_page(cx, jobs, from, &header, page),
            Payload::Outdated(_) => {
                cx.peers.set_outdated(from, true);
                cx.refuse(from, "the sender runs a release before 0.1.5; upgrade all sites to 0.1.5 first");
            }
            // These have no header, so the last pull or reply decides.
            Payload::Fetch { .. } | Payload::Fetched { .. } if !cx.peers.is_admitted(from) => {}
            Payload::Fetch { .. } if !self.recovery.is_done() => {}
            Payload::Fetch { call, keys } => Repairs::on_fetch(cx, from, call, keys),
            Payload::Fetched { call, records } => self.repairs.on_fetched(jobs, from, call, records),
        }
    }

    fn finished(&mut self, finished: Finished) -> Result<(), IndexCorrupt> {
        use ReadResult::{Page, Records};
        let Self { cx, recovery, jobs, puller, server, repairs, evictor, pruner, .. } = self;
        let Some((_, purpose, result)) = cx.out.finished(finished) else { return Ok(()) };
        cx.reads_with_vector -= usize::from(purpose.has_vector());
        match (purpose, result) {
            (Purpose::Batch, result) => Batch { cx, jobs, puller, server, repairs, evictor }.run(result),
            (Purpose::Evict, Page(page)) => evictor.on_tombstones(cx, puller, server, jobs, &page)?,
            (Purpose::Prune, Page(page)) => pruner.on_page(cx, server, jobs, &page),
            (Purpose::List(reply), Page(page)) => server.on_listed(cx, reply, &page)?,
            (Purpose::Changed(reply, changes), Records(records)) => {
                server.on_records(cx, puller, repairs, reply, changes, records);
            }
            (Purpose::Page(reply), Page(page)) => server.on_page(cx, repairs, reply, page),
            (Purpose::Audit(reply, first), Page(page)) => server.on_audit(cx, reply, first, &page)?,
            (Purpose::Fetch(reply), Records(records)) => repairs.on_records(cx, reply, records),
            (Purpose::Recover(pass), Page(page)) => recovery.on_page(cx, repairs, pass, &page),
            _ => {}
        }
        Ok(())
    }

    /// Releases what has become durable, and starts the work that is due.
    fn run_pending(&mut self) {
        let Self { cx, recovery, jobs, puller, server, repairs, pruner, .. } = self;
        loop {
            while let Some(action) = cx.out.next_ready() {
                match action {
                    Deferred::Reply { id, result } => cx.reply(id, result),
                    Deferred::Send { to, message } => cx.send(to, message),
                    Deferred::CaughtUp { with, as_of } => puller.set_caught_up(with, as_of),
                }
            }
            if !jobs.is_reading() {
                recovery.start_if_due(cx);
            }
            if recovery.is_done() {
                pruner.start(cx, jobs);
                jobs.start_batch(cx);
                puller.pull(cx);
                repairs.fetch(cx, puller);
                server.serve(cx, puller, repairs);
            }
            if !cx.out.has_ready() {
                break;
            }
        }
        self.catch_ups.answer(cx, puller);
        cx.flush();
    }
}

impl Core for Node {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        self.cx.now = self.cx.now.max(now);
        self.has_input = true;
        match input {
            Input::Message { from, message } => self.receive(from, *message.0),
            Input::Deadline => {}
            Input::Wall(wall) => self.cx.set_wall(wall),
            Input::Request { id, request } => self.jobs.submit(&mut self.cx, id, request),
            Input::Finished(finished) => {
                if self.finished(finished).is_err() && self.recovery.schedule() {
                    // The peers repeat the pulls whose replies are abandoned.
                    self.server = Server::default();
                }
            }
        }
    }

    fn poll(&mut self) -> Option<Output> {
        if std::mem::take(&mut self.has_input) {
            self.run_pending();
        }
        self.cx.out.pop()
    }

    fn deadline(&self) -> Option<Time> {
        let Self { cx, puller, .. } = self;
        let links = [puller.deadline(cx), self.server.deadline(), self.repairs.deadline(cx, puller)];
        links.into_iter().flatten().filter(|_| self.is_ready()).chain(self.catch_ups.deadline()).min()
    }

    fn fingerprint(&self) -> u64 {
        let mut hasher = Fingerprint::default();
        let cx = &self.cx;
        let Counts { writes, changes, last_evicted, tombstones, .. } = cx.counts;
        (cx.store, writes, changes, last_evicted, tombstones, &cx.knowledge).hash(&mut hasher);
        (self.jobs.lengths(), cx.out.deferred()).hash(&mut hasher);
        self.puller.places().for_each(|place| place.hash(&mut hasher));
        hasher.finish()
    }
}

/// Space in a message for the checkpoint and the version vector.
const HEAD_BYTES: usize = 32 << 10;
