//! Starts a node from its stored metadata entries.
//!
//! In format 2, all entries have the storage trailer, and those in [`OPTIONAL`] may be missing. Each start rewrites the
//! others in one batch, which also migrates format 1. Format 1 has no trailers and no marks entry.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Rng, StoreId, Time};
use quorate_storage::error::{ConfigError, WireError};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::clock::StampClock;
use quorate_storage::internal::config::Broken;
use quorate_storage::internal::owner::wrong_node;
use quorate_storage::internal::wire::Reader;
use quorate_storage::internal::{restored, retired};
use quorate_storage::{Recovered, StateName};

use super::Node;
use super::catalog::{self, Catalog, Listed};
use super::reconfigure::Origin;
use crate::maintenance::state_transfer::{Checkpoint, Lost, StateTransfer};
use crate::maintenance::storage_scan::Maintenance;
use crate::replication::context::metadata::{Leftovers, Standing, Views};
use crate::replication::context::{Backlog, ClockCheck, Ctx, Outbox};
use crate::replication::membership::Membership;
use crate::replication::peers::{Marks, Peers, origin};
use crate::replication::replica::{Counters, DotsEntry, Replica};
use crate::types::config::{Config, Start};
use crate::types::envelope::addresses::Addresses;
use crate::types::envelope::control::Votes;
use crate::types::envelope::losses::Losses;
use crate::types::io::{
    STATE_ADDRESSES, STATE_CLOCK, STATE_DOTS, STATE_ENCODING, STATE_FEATURES, STATE_FILLING, STATE_FLOOR,
    STATE_JOINING, STATE_LOSSES, STATE_LOST, STATE_MARKS, STATE_ORDINALS, STATE_PLAN, STATE_ROSTER,
    STATE_STANDING, STATE_STOPPED, STATE_UNMERGED, STATE_VIEW, STATE_VOTES,
};
use crate::types::layout::Entry;
use crate::types::message::{Epoch, Roster};
use crate::types::version::Ordinals;
use crate::types::view::{Plan, PlannedView, View};
use crate::types::wire::read_roster;

impl Node {
    /// Creates a node from its recovered state.
    ///
    /// `boot` must be new on each start. `seed` drives retry jitter and should differ between nodes.
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or contradicts the recovered state, or that state cannot be decoded.
    pub fn new(
        config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, ConfigError> {
        config.validate().map_err(Broken::logged)?;
        // If the storage was restored from a backup, this is the store that was backed up.
        let source = restored::source(&recovered.states).map_err(|_| ConfigError {
            field: "recovered",
            reason: "a restore did not finish; restore the backup again into empty storage",
        })?;
        let mut states = States::read(&recovered).map_err(|_| ConfigError {
            field: "recovered",
            reason: "stored metadata is corrupt or from a newer version",
        })?;
        states.check(&config, source.unwrap_or(recovered.store))?;
        let source = source.filter(|_| !catalog::is_whole_backup(&recovered));
        // A backup of a node that had not caught up bootstraps nothing.
        let is_incomplete =
            source.is_some() && !states.standing.is_some_and(|standing| standing.is_caught_up);
        let start = if is_incomplete { Start::Join } else { config.start };
        if source.is_some() {
            states.restore(config.start, restored::Rename::of(&recovered.states));
        }
        let has_run_before = states.standing.is_some();
        // After a crash, or on a snapshot of a running node, the storage may lack its last commits. Other replicas may hold the dots, tags
        // and ballots of those commits, so the node continues under a new ID.
        let has_crashed = has_run_before && !states.has_stopped_cleanly();
        if has_crashed {
            states.counters.next_incarnation(boot);
        }
        let store = recovered.store;
        let standing = states.standing.unwrap_or(Standing {
            is_caught_up: false,
            is_bootstrapping: start == Start::Found,
            transferred_epoch: 0,
            generation: u32::from(start == Start::Join),
            leftovers: if source.is_some() { Leftovers::Unowned } else { Leftovers::Nothing },
        });
        let mut roster = states.roster.unwrap_or_default();
        roster.note(config.node, standing.generation, store);
        let first = config.view.clone();
        let cx = Ctx {
            boot,
            store,
            actor: states.counters.actor(store),
            now,
            rng: Rng::from_seed(seed),
            clock: StampClock::new(states.clock, config.drift_max),
            ordinals: Ordinals::new(states.counters.actor(store), states.ordinals),
            view: View { epoch: 0, ..first.clone() },
            plan: None,
            pending_view: None,
            layout: Default::default(),
            epoch: Epoch { view: 0, roster: roster.hash() },
            roster,
            standing,
            losses: states.losses,
            unmerged: states.unmerged,
            suspected: BTreeSet::new(),
            unanswered: BTreeMap::new(),
            unconfirmed: BTreeSet::new(),
            peer_clocks: BTreeMap::new(),
            clock_check: ClockCheck::Pending,
            outbox: Outbox::new(boot),
            backlog: Backlog::default(),
            counts: Default::default(),
            pages: 0,
            cap_max: usize::MAX,
            config,
        };
        let marks = states.marks.unwrap_or_default().start(boot, states.counters.batches(), has_run_before);
        let mut node = Self::assemble(cx, marks, states.counters, states.checkpoint, states.votes);
        node.peers.addresses = states.addresses;
        node.peers.encoding.has_switched = states.has_switched;
        node.peers.has_features = states.has_features;
        node.peers.origin = states.origin;
        if has_crashed {
            node.peers.renew_reservation();
        }
        node.transfer.lost = states.lost;
        node.is_joining = states.is_joining;
        if let Some(mut stored) = states.views {
            stored.layout.retain(|entry| !retired::contains(&recovered.states, entry.keyspace));
            let plan = states.plan.filter(|(epoch, _)| *epoch == stored.current.epoch).map(|(_, plan)| plan);
            node.adopt(PlannedView { view: stored.current, plan }, Origin::Stored);
            node.cx.layout.check(&stored.layout)?;
            if let Some(pending) = stored.pending {
                node.submit_view(pending);
            }
            node.submit_view(first);
        } else {
            node.adopt(first.into(), Origin::New);
            node.take_whole_backup(&recovered)?;
        }
        node.write_metadata(states.ordinals, states.clock);
        if source.is_some() {
            node.cx.outbox.write(restored::handled());
            for name in [STATE_LOSSES, STATE_ADDRESSES] {
                // An empty list.
                node.cx.outbox.write_state(name, &[0; 4]);
            }
            node.peers.origin.write(&mut node.cx);
            if node.cx.config.start == Start::Found {
                node.cx.mark_peers_unmerged();
            }
            if has_run_before || (is_incomplete && node.peers.origin != Default::default()) {
                node.rejoin(0);
            }
        }
        node.restart_scan();
        node.cx.reserve_versions();
        Ok(node)
    }

    /// Starts on a restored backup of a whole store. The node is like one that bootstraps alone, except that it has records.
    fn take_whole_backup(&mut self, recovered: &Recovered) -> Result<(), ConfigError> {
        if !catalog::is_whole_backup(recovered) {
            return Ok(());
        }
        if !self.cx.standing.is_bootstrapping || self.cx.view.nodes() != [self.cx.config.node] {
            let reason =
                "a backup of a whole store starts as the only member; use a seed or `Config::single_node`";
            return Err(ConfigError { field: "view", reason });
        }
        let mut listed = Catalog::read(recovered).0;
        listed.retain(|it| !retired::contains(&recovered.states, it.keyspace));
        // The only member holds each key, whatever the strategy.
        let entry = |it: &Listed| Entry {
            keyspace: it.keyspace,
            kind: it.kind,
            placement: self.cx.layout.placement(it.keyspace).unwrap_or_default(),
        };
        let entries = Vec::from_iter(listed.iter().map(entry));
        self.cx.layout.check(&entries)?;
        self.cx.outbox.write(restored::handled());
        Ok(())
    }

    fn assemble(
        cx: Ctx,
        marks: Marks,
        counters: Counters,
        checkpoint: Option<Checkpoint>,
        votes: Votes,
    ) -> Self {
        Self {
            peers: Peers::new(&cx, marks),
            membership: Membership::new(votes),
            coordinator: Default::default(),
            replica: Replica::new(&cx, counters),
            handoff: Default::default(),
            transfer: StateTransfer::new(&cx, checkpoint),
            transfer_source: Default::default(),
            storage_scan: Default::default(),
            offers: Default::default(),
            maintenance: Maintenance::new(&cx),
            sweep: Default::default(),
            scans: Default::default(),
            #[cfg(feature = "procedures")]
            procedures: Default::default(),
            #[cfg(feature = "driver")]
            probe_at: Time::ZERO,
            may_stop: false,
            is_joining: false,
            forsaken_early: Vec::new(),
            dirty: true,
            woken: Time::ZERO,
            cx,
        }
    }

    fn write_metadata(&mut self, ordinals: u64, clock: u64) {
        let cx = &mut self.cx;
        cx.outbox.write_state(STATE_ORDINALS, &ordinals.to_le_bytes());
        cx.outbox.write_state(STATE_CLOCK, &clock.to_le_bytes());
        self.transfer.rewrite_checkpoint(cx);
        cx.write_standing();
        cx.write_view();
        cx.write_roster();
        self.peers.write_marks(cx);
        self.replica.write_counters(cx);
    }
}

/// The decoded entries.
struct States {
    standing: Option<Standing>,
    ordinals: u64,
    clock: u64,
    counters: Counters,
    views: Option<Views>,
    roster: Option<Roster>,
    checkpoint: Option<Checkpoint>,
    marks: Option<Marks>,
    has_switched: bool,
    has_features: bool,
    plan: Option<(u64, Plan)>,
    votes: Votes,
    losses: Losses,
    unmerged: Vec<NodeId>,
    addresses: Addresses,
    origin: origin::Origin,
    lost: Lost,
    is_joining: bool,
    stopped: Option<BootId>,
}

impl States {
    /// Whether the last process incarnation was shut down, and all its writes have survived.
    fn has_stopped_cleanly(&self) -> bool {
        self.stopped.is_some() && self.stopped == self.marks.as_ref().and_then(Marks::last_boot)
    }

    /// Drops what a restored backup cannot vouch for.
    fn restore(&mut self, start: Start, rename: Option<restored::Rename>) {
        self.marks = None;
        self.checkpoint = None;
        // A restored cluster may be on other machines, and must not contact the original.
        self.losses = Losses::default();
        self.addresses = Addresses::default();
        if let Some((roster, rename)) = self.roster.as_mut().zip(rename) {
            for (_, store) in roster.stores.values_mut() {
                *store = rename.store(*store);
            }
        }
        if start == Start::Found {
            // The backups seed a new cluster. A node that had neither caught up nor met a peer is of no cluster.
            let was_caught_up = self.standing.take().is_some_and(|standing| standing.is_caught_up);
            if let Some(roster) = self.roster.take().filter(|roster| was_caught_up || roster.stores.len() > 1)
            {
                self.origin = origin::Origin::of(&roster);
            }
        }
    }

    /// Rejects a configuration that contradicts the stored state of `store`.
    fn check(&self, config: &Config, store: StoreId) -> Result<(), ConfigError> {
        let view = self.views.as_ref().map(|views| &views.current);
        let is_foreign = match (&self.roster, view, self.standing) {
            (Some(roster), ..) => {
                roster.stores.values().any(|known| known.1 == store) && !roster.has(config.node, store)
            }
            // In format 1, a node that never had a peer has stored no roster.
            (None, Some(view), Some(standing)) => standing.is_caught_up && !view.is_member(config.node),
            _ => false,
        };
        if is_foreign {
            let mut stores = self.roster.iter().flat_map(|roster| &roster.stores);
            return Err(wrong_node(
                config.node,
                stores.find(|(_, known)| known.1 == store).map(|(node, _)| *node),
            ));
        }
        let Some(view) = view else { return Ok(()) };
        let rejected = |reason| {
            Err(ConfigError { field: "view", reason }
                .logged(format_args!("got {:?}, stored {view:?}", config.view)))
        };
        if view.epoch == config.view.epoch && *view != config.view {
            let reason = "differs from the stored view of the same epoch; restore it, and change members with a joint view";
            return rejected(reason);
        }
        let replicas =
            self.plan.as_ref().filter(|(epoch, _)| *epoch == view.epoch).map(|(_, plan)| plan.replicas);
        let is_planned = replicas == Some(config.view.replicas);
        if view.epoch < config.view.epoch && !is_planned && !config.view.may_follow(view) {
            let reason = "cannot follow the stored view; restore it, and change members with a joint view";
            return rejected(reason);
        }
        Ok(())
    }

    fn read(recovered: &Recovered) -> Result<Self, WireError> {
        let entries = Entries::new(recovered);
        let number = |name| entries.read(name, Reader::u64).map(Option::unwrap_or_default);
        let dots = |reader: &mut Reader| {
            Ok(DotsEntry {
                incarnation: reader.u32()?,
                purged_dots: reader.u64()?,
                batches: if entries.is_format_2 { reader.u64()? } else { 0 },
            })
        };
        let nodes = |reader: &mut Reader| reader.list(|reader| reader.u64().map(NodeId::new));
        Ok(Self {
            standing: entries.read(STATE_STANDING, Standing::decode)?,
            ordinals: number(STATE_ORDINALS)?,
            clock: number(STATE_CLOCK)?,
            counters: Counters::new(
                number(STATE_FLOOR)?,
                entries.read(STATE_DOTS, dots)?.unwrap_or_default(),
            ),
            views: entries.read(STATE_VIEW, Views::decode)?,
            roster: entries.read(STATE_ROSTER, read_roster)?,
            checkpoint: entries.read(STATE_FILLING, Checkpoint::decode)?,
            marks: entries.read(STATE_MARKS, Marks::decode)?,
            has_features: entries.read(STATE_FEATURES, |_| Ok(()))?.is_some(),
            has_switched: entries.read(STATE_ENCODING, |_| Ok(()))?.is_some(),
            plan: entries.read(STATE_PLAN, |reader| Ok((reader.u64()?, Plan::decode(reader)?)))?,
            votes: entries.read(STATE_VOTES, Votes::decode)?.unwrap_or_default(),
            losses: entries.read(STATE_LOSSES, Losses::decode)?.unwrap_or_default(),
            unmerged: entries.read(STATE_UNMERGED, nodes)?.unwrap_or_default(),
            addresses: entries.read(STATE_ADDRESSES, Addresses::decode)?.unwrap_or_default(),
            origin: origin::Origin::read(&recovered.states)?,
            lost: entries.read(STATE_LOST, Lost::decode)?.unwrap_or_default(),
            is_joining: entries.read(STATE_JOINING, |reader| reader.flag("joining"))?.unwrap_or_default(),
            stopped: entries.read(STATE_STOPPED, Reader::u64)?.map(BootId::new),
        })
    }
}

struct Entries<'a> {
    states: &'a [(StateName, Bytes)],
    is_format_2: bool,
}

impl<'a> Entries<'a> {
    fn new(Recovered { states, .. }: &'a Recovered) -> Self {
        Self { states, is_format_2: states.iter().any(|(name, _)| *name == STATE_MARKS) }
    }

    fn read<T>(
        &self,
        name: StateName,
        read: impl FnOnce(&mut Reader) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        let value = match self.states.iter().find(|(other, _)| *other == name) {
            None if self.is_format_2 && !OPTIONAL.contains(&name) => {
                return Err(WireError::Short);
            }
            None => return Ok(None),
            Some((_, value)) if !self.is_format_2 => value.clone(),
            Some((_, value)) => Location::from(name).verify(value).ok_or(WireError::Field("checksum"))?,
        };
        let mut reader = Reader::new(value);
        let value = read(&mut reader)?;
        reader.finish().map(|()| Some(value))
    }
}

/// The stored view, if there is a readable one.
#[cfg(feature = "driver")]
pub(crate) fn stored_view(recovered: &Recovered) -> Option<View> {
    Some(Entries::new(recovered).read(STATE_VIEW, Views::decode).ok()??.current)
}

/// The keyspaces of which the storage holds records, and their modes.
#[cfg(feature = "driver")]
pub(crate) fn stored_keyspaces(
    recovered: &Recovered,
) -> BTreeMap<quorate_storage::KeyspaceId, crate::types::keyspace::Kind> {
    if catalog::is_whole_backup(recovered) {
        return Catalog::read(recovered).0.iter().map(|it| (it.keyspace, it.kind)).collect();
    }
    let views = Entries::new(recovered).read(STATE_VIEW, Views::decode).ok().flatten();
    views.iter().flat_map(|views| &views.layout).map(|it| (it.keyspace, it.kind)).collect()
}

/// Whether these are the entries of a node that has caught up.
#[cfg(feature = "driver")]
#[cfg(feature = "backup")]
pub(crate) fn is_caught_up(recovered: &Recovered) -> bool {
    let standing = Entries::new(recovered).read(STATE_STANDING, Standing::decode);
    matches!(standing, Ok(Some(Standing { is_caught_up: true, .. })))
}

const OPTIONAL: [StateName; 11] = [
    STATE_FEATURES,
    STATE_FILLING,
    STATE_ENCODING,
    STATE_PLAN,
    STATE_VOTES,
    STATE_LOSSES,
    STATE_ADDRESSES,
    STATE_LOST,
    STATE_JOINING,
    STATE_UNMERGED,
    STATE_STOPPED,
];
