//! Decodes a node's metadata entries, and checks a configuration against them.
//!
//! Each entry has a checksum. Those in [`OPTIONAL`] may be missing, and each start rewrites the others in one
//! batch.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{BootId, NodeId, StoreId};
use quorate_storage::error::{InvalidConfig, WireError};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::owner::wrong_node;
use quorate_storage::internal::wire::Reader;
use quorate_storage::internal::{restored, retired};
use quorate_storage::{Recovered, StateName};

use crate::maintenance::state_transfer::{Checkpoint, Lost};
use crate::replication::context::metadata::Views;
use crate::replication::context::standing::Standing;
use crate::replication::peers::{Marks, origin};
use crate::replication::replica::{Counters, DotsEntry};
use crate::types::config::{Config, Start};
use crate::types::io::{
    STATE_ADDRESSES, STATE_CLOCK, STATE_DOTS, STATE_ENCODING, STATE_FEATURES, STATE_FILLING, STATE_FLOOR,
    STATE_JOINING, STATE_LOSSES, STATE_LOST, STATE_MARKS, STATE_ORDINALS, STATE_PLAN, STATE_ROSTER,
    STATE_STAMPS, STATE_STANDING, STATE_STOPPED, STATE_UNMERGED, STATE_VIEW, STATE_VOTES,
};
use crate::types::layout::Entry;
use crate::types::message::addresses::Addresses;
use crate::types::message::control::Votes;
use crate::types::message::losses::Losses;
use crate::types::roster::{Roster, read_roster};
use crate::types::view::{Plan, PlannedView, View};
use crate::upgrade;

/// The decoded entries.
pub(super) struct States {
    pub(super) standing: Option<Standing>,
    pub(super) reservations: Reservations,
    pub(super) counters: Counters,
    views: Option<Views>,
    pub(super) roster: Option<Roster>,
    pub(super) checkpoint: Option<Checkpoint>,
    pub(super) marks: Option<Marks>,
    plan: Option<(u64, Plan)>,
    pub(super) votes: Votes,
    pub(super) losses: Losses,
    pub(super) unmerged: Vec<NodeId>,
    pub(super) addresses: Addresses,
    pub(super) origin: origin::Origin,
    pub(super) lost: Lost,
    pub(super) is_joining: bool,
    stopped: Option<BootId>,
}

/// The highest ordinal and timestamp that an earlier process incarnation may have issued.
#[derive(Clone, Copy)]
pub(super) struct Reservations {
    pub(super) ordinals: u64,
    pub(super) clock: u64,
}

/// The view entry, with its plan and without the retired keyspaces.
pub(super) struct StoredViews {
    pub(super) current: PlannedView,
    pub(super) pending: Option<View>,
    pub(super) layout: Vec<Entry>,
}

impl States {
    /// Decodes and checks the entries. Those of a restored backup still name the store that was its `source`.
    pub(super) fn load(
        config: &Config,
        recovered: &Recovered,
        source: Option<StoreId>,
    ) -> Result<Self, InvalidConfig> {
        let states = Self::read(recovered).map_err(|_| {
            InvalidConfig::conflict("recovered", "stored metadata is corrupt or from a newer version")
        })?;
        states.check(config, source.unwrap_or(recovered.store))?;
        Ok(states)
    }

    pub(super) fn take_views(&mut self, recovered: &Recovered) -> Option<StoredViews> {
        let Views { current, pending, mut layout } = self.views.take()?;
        layout.retain(|entry| !retired::contains(&recovered.states, entry.keyspace));
        // The plan's entry outlives its change.
        let plan = self.plan.take().filter(|(epoch, _)| *epoch == current.epoch).map(|(_, plan)| plan);
        Some(StoredViews { current: PlannedView { view: current, plan }, pending, layout })
    }

    /// Whether the last process incarnation was shut down, and all its writes have survived.
    pub(super) fn has_stopped_cleanly(&self) -> bool {
        self.stopped.is_some() && self.stopped == self.marks.as_ref().and_then(Marks::last_boot)
    }

    /// Drops what a restored backup cannot vouch for.
    pub(super) fn restore(&mut self, start: Start, rename: Option<restored::Rename>) {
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
            // The backups seed a new cluster. A node that had neither caught up nor met a peer is of no
            // cluster.
            let was_caught_up = self.standing.take().is_some_and(|standing| standing.is_caught_up);
            if let Some(roster) = self.roster.take().filter(|roster| was_caught_up || roster.stores.len() > 1)
            {
                self.origin = origin::Origin::of(&roster);
            }
        }
    }

    /// Rejects a configuration that contradicts the stored state of `store`.
    fn check(&self, config: &Config, store: StoreId) -> Result<(), InvalidConfig> {
        let view = self.views.as_ref().map(|views| &views.current);
        let is_foreign = match (&self.roster, view, self.standing) {
            (Some(roster), ..) => {
                roster.stores.values().any(|known| known.1 == store) && !roster.has(config.node, store)
            }
            (None, Some(view), Some(standing)) => {
                upgrade::is_of_other_node(config.node, view, standing.is_caught_up)
            }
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
            let reason = format!("{reason} (got {:?}, stored {view:?})", config.view);
            Err(InvalidConfig::conflict("view", reason))
        };
        if view.epoch == config.view.epoch && *view != config.view {
            let reason = "differs from the stored view of the same epoch; restore it, and change members with `add_node` or `remove_node`";
            return rejected(reason);
        }
        let replicas =
            self.plan.as_ref().filter(|(epoch, _)| *epoch == view.epoch).map(|(_, plan)| plan.replicas);
        let is_planned = replicas == Some(config.view.replicas);
        if view.epoch < config.view.epoch && !is_planned && !config.view.may_follow(view) {
            let reason = "cannot follow the stored view; restore it, and change members with `add_node` or `remove_node`";
            return rejected(reason);
        }
        Ok(())
    }

    fn read(recovered: &Recovered) -> Result<Self, WireError> {
        let entries = Entries::new(recovered);
        let number = |name| entries.read(name, Reader::u64).map(Option::unwrap_or_default);
        let dots = |reader: &mut Reader| {
            Ok(DotsEntry { incarnation: reader.u32()?, purged_dots: reader.u64()?, batches: reader.u64()? })
        };
        let nodes = |reader: &mut Reader| reader.list(|reader| reader.u64().map(NodeId::new));
        // These have no value, but damage to them is damage to the disk.
        for name in [STATE_ENCODING, STATE_FEATURES] {
            entries.read(name, |_| Ok(()))?;
        }
        Ok(Self {
            standing: entries.read(STATE_STANDING, Standing::decode)?,
            reservations: Reservations { ordinals: number(STATE_ORDINALS)?, clock: number(STATE_CLOCK)? },
            counters: Counters::new(
                number(STATE_FLOOR)?,
                HybridStamp::from_u64(number(STATE_STAMPS)?),
                entries.read(STATE_DOTS, dots)?.unwrap_or_default(),
            ),
            views: entries.read(STATE_VIEW, Views::decode)?,
            roster: entries.read(STATE_ROSTER, read_roster)?,
            checkpoint: entries.read(STATE_FILLING, Checkpoint::decode)?,
            marks: entries.read(STATE_MARKS, Marks::decode)?,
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
    states: Cow<'a, [(StateName, Bytes)]>,
    /// Whether a start has stored its first batch, which has each required entry.
    is_complete: bool,
}

impl<'a> Entries<'a> {
    fn new(recovered: &'a Recovered) -> Self {
        let states = upgrade::to_current_format(&recovered.states);
        Self { is_complete: states.iter().any(|(name, _)| *name == STATE_MARKS), states }
    }

    fn read<T>(
        &self,
        name: StateName,
        read: impl FnOnce(&mut Reader) -> Result<T, WireError>,
    ) -> Result<Option<T>, WireError> {
        let value = match self.states.iter().find(|(other, _)| *other == name) {
            None if self.is_complete && !OPTIONAL.contains(&name) => {
                return Err(WireError::Short);
            }
            None => return Ok(None),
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
) -> std::collections::BTreeMap<quorate_storage::KeyspaceId, crate::types::keyspace::Kind> {
    use crate::node::catalog::{self, Catalog};

    if catalog::is_whole_backup(recovered) {
        return Catalog::read(recovered).0.iter().map(|it| (it.keyspace, it.kind)).collect();
    }
    let views = Entries::new(recovered).read(STATE_VIEW, Views::decode).ok().flatten();
    views.iter().flat_map(|views| &views.layout).map(|it| (it.keyspace, it.kind)).collect()
}

/// Whether these are the entries of a node that has caught up.
#[cfg(feature = "driver")]
pub(crate) fn is_caught_up(recovered: &Recovered) -> bool {
    let standing = Entries::new(recovered).read(STATE_STANDING, Standing::decode);
    matches!(standing, Ok(Some(Standing { is_caught_up: true, .. })))
}

const OPTIONAL: [StateName; 12] = [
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
    STATE_STAMPS,
];
