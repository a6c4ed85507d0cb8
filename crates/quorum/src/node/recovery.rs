//! Starts a node from its stored metadata entries.
//!
//! [`Node::new`] has these phases:
//!
//! 1. It [converts](crate::upgrade) and decodes the [entries](states), and checks the configuration against
//!    them.
//! 2. It drops what a restored backup cannot vouch for, and takes a new actor ID. Components
//!    copy those values, so this precedes them.
//! 3. It builds the context and the components, still without a view.
//! 4. It adopts the first view as it would any later one, which starts the state transfer if one is due.
//! 5. It rewrites the entries, with what the earlier phases have changed. The start is one batch, so a crash
//!    cannot leave a restore half handled, or a dot under an actor ID that was not stored.

mod states;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{BootId, Checkable, Rng, StoreId, Time};
use quorate_storage::Recovered;
use quorate_storage::error::InvalidConfig;
use quorate_storage::internal::clock::StampClock;
use quorate_storage::internal::{restored, retired};

#[cfg(feature = "driver")]
pub(crate) use self::states::is_caught_up;
use self::states::{Reservations, States, StoredViews};
#[cfg(feature = "driver")]
pub(crate) use self::states::{stored_keyspaces, stored_view};
use super::Node;
use super::catalog::{self, Catalog, Listed};
use super::reconfigure::Origin;
use crate::maintenance::state_transfer::StateTransfer;
use crate::maintenance::storage_scan::Maintenance;
use crate::replication::context::standing::{Leftovers, Standing};
use crate::replication::context::{Backlog, ClockCheck, Ctx, Outbox};
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::replication::replica::Replica;
use crate::types::config::{Config, Start};
use crate::types::io::{
    STATE_ADDRESSES, STATE_CLOCK, STATE_ENCODING, STATE_FEATURES, STATE_LOSSES, STATE_ORDINALS,
};
use crate::types::layout::Entry;
use crate::types::message::Epoch;
use crate::types::version::Ordinals;
use crate::types::view::View;

/// How this process incarnation finds its storage.
#[derive(Clone, Copy)]
struct Startup {
    boot: BootId,
    store: StoreId,
    /// Whether the storage was restored from the backup of one node.
    is_restored: bool,
    /// Whether that node had not caught up. Its backup bootstraps nothing.
    is_incomplete: bool,
    /// Whether the storage continues a member's life. A restore that seeds a new cluster does not.
    has_run_before: bool,
    /// Whether the storage may lack its last commits: after a crash, or as a snapshot of a running node.
    has_crashed: bool,
    /// Whether no node has used the storage, and no backup has filled it.
    is_empty: bool,
}

impl Node {
    /// Creates a node from its recovered state.
    ///
    /// `boot` must be new on each start. `seed` drives retry jitter and should differ between nodes.
    ///
    /// Metadata in an older storage format is converted by the node's first [`Output::Persist`](crate::protocol::Output::Persist).
    ///
    /// # Errors
    ///
    /// Fails if the configuration is invalid or contradicts the recovered state, or that state cannot be
    /// decoded.
    pub fn new(
        config: Config,
        recovered: Recovered,
        boot: BootId,
        seed: u64,
        now: Time,
    ) -> Result<Self, InvalidConfig> {
        config.check()?;
        let source = backup_source(&recovered)?;
        let mut states = States::load(&config, &recovered, source)?;
        let startup = begin_incarnation(&config, &recovered, &mut states, source, boot);

        let configured = config.view.clone();
        let stored = states.take_views(&recovered);
        let reservations = states.reservations;
        let cx = build_context(config, &mut states, startup, seed, now);
        let mut node = Self::assemble(cx, states, startup);

        node.adopt_first_view(stored, configured, &recovered)?;

        node.write_metadata(reservations);
        if startup.is_restored {
            node.finish_restore(startup);
        }
        node.restart_scan();
        node.cx.reserve_versions();
        Ok(node)
    }

    /// Builds the components, and gives each its stored state.
    fn assemble(cx: Ctx, states: States, startup: Startup) -> Self {
        let marks = states.marks.unwrap_or_default();
        let mut peers = Peers::new(&cx, marks.start(cx.boot, states.counters.batches()));
        peers.addresses = states.addresses;
        peers.origin = states.origin;
        if startup.has_crashed {
            peers.renew_reservation();
        }
        let mut transfer = StateTransfer::new(&cx, states.checkpoint);
        transfer.lost = states.lost;
        Self {
            peers,
            membership: Membership::new(states.votes),
            coordinator: Default::default(),
            replica: Replica::new(&cx, states.counters, startup.is_empty),
            handoff: Default::default(),
            transfer,
            transfer_source: Default::default(),
            storage_scan: Default::default(),
            offers: Default::default(),
            maintenance: Maintenance::new(&cx),
            sweep: Default::default(),
            scans: Default::default(),
            procedures: Default::default(),
            #[cfg(feature = "driver")]
            probe_at: Time::ZERO,
            may_stop: false,
            is_joining: states.is_joining,
            forsaken_early: Vec::new(),
            dirty: true,
            woken: Time::ZERO,
            cx,
        }
    }

    /// Only new storage adopts the configured view. Otherwise that view is submitted like any later one, and
    /// is ignored if it is old.
    fn adopt_first_view(
        &mut self,
        stored: Option<StoredViews>,
        configured: View,
        recovered: &Recovered,
    ) -> Result<(), InvalidConfig> {
        let Some(stored) = stored else {
            self.adopt(configured.into(), Origin::New);
            return self.take_whole_backup(recovered);
        };
        self.adopt(stored.current, Origin::Stored);
        // The stored placements are those of the stored view, so they are compared before another view is
        // submitted.
        self.cx.layout.check(&stored.layout)?;
        if let Some(pending) = stored.pending {
            self.submit_view(pending);
        }
        self.submit_view(configured);
        Ok(())
    }

    /// Starts on a restored backup of a whole store. The node is like one that bootstraps alone, except that
    /// it has records.
    fn take_whole_backup(&mut self, recovered: &Recovered) -> Result<(), InvalidConfig> {
        if !catalog::is_whole_backup(recovered) {
            return Ok(());
        }
        if !self.cx.standing.is_bootstrapping || self.cx.view.nodes() != [self.cx.config.node] {
            let reason =
                "a backup of a whole store starts as the only member; use a seed or `Config::single_node`";
            return Err(InvalidConfig::conflict("view", reason));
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

    fn write_metadata(&mut self, reservations: Reservations) {
        let cx = &mut self.cx;
        cx.outbox.write_state(STATE_ORDINALS, &reservations.ordinals.to_le_bytes());
        cx.outbox.write_state(STATE_CLOCK, &reservations.clock.to_le_bytes());
        cx.outbox.write_state(STATE_ENCODING, &[]);
        cx.outbox.write_state(STATE_FEATURES, &[]);
        self.transfer.rewrite_checkpoint(cx);
        cx.write_standing();
        cx.write_view();
        cx.write_roster();
        self.peers.write_marks(cx);
        self.replica.write_counters(cx);
    }

    /// Stores what the restore has dropped. A node that returns to a cluster then catches up, because its
    /// backup is out of date.
    fn finish_restore(&mut self, startup: Startup) {
        self.cx.outbox.write(restored::handled());
        for name in [STATE_LOSSES, STATE_ADDRESSES] {
            // An empty list.
            self.cx.outbox.write_state(name, &[0; 4]);
        }
        self.peers.origin.write(&mut self.cx);
        if self.cx.config.start == Start::Found {
            self.cx.mark_peers_unmerged();
        }
        if startup.has_run_before || (startup.is_incomplete && self.peers.origin != Default::default()) {
            self.rejoin(0);
        }
    }
}

/// The store that was backed up, if the storage was restored from a backup.
fn backup_source(recovered: &Recovered) -> Result<Option<StoreId>, InvalidConfig> {
    restored::source(&recovered.states).map_err(|_| {
        InvalidConfig::conflict(
            "recovered",
            "a restore did not finish; restore the backup again into empty storage",
        )
    })
}

/// Decides how far the stored state can be trusted, and changes `states` to match.
fn begin_incarnation(
    config: &Config,
    recovered: &Recovered,
    states: &mut States,
    source: Option<StoreId>,
    boot: BootId,
) -> Startup {
    let is_restored = source.is_some() && !catalog::is_whole_backup(recovered);
    let is_incomplete = is_restored && !states.standing.is_some_and(|standing| standing.is_caught_up);
    if is_restored {
        states.restore(config.start, restored::Rename::of(&recovered.states));
    }
    let has_run_before = states.standing.is_some();
    let has_crashed = has_run_before && !states.has_stopped_cleanly();
    if has_run_before || source.is_some() {
        // The storage may lack its last commits, or be a copy from an earlier shutdown or restore. Peers or
        // clients may then hold dots, tags and ballots that it does not know, so the node takes a new ID.
        states.counters.next_incarnation(boot);
    }
    Startup {
        boot,
        store: recovered.store,
        is_restored,
        is_incomplete,
        has_run_before,
        has_crashed,
        is_empty: recovered.states.is_empty(),
    }
}

/// Builds the context, and takes its parts out of `states`. Its view has epoch zero, which each real view
/// follows.
fn build_context(config: Config, states: &mut States, startup: Startup, seed: u64, now: Time) -> Ctx {
    let Startup { boot, store, .. } = startup;
    let start = if startup.is_incomplete { Start::Join } else { config.start };
    let standing = states.standing.unwrap_or(Standing {
        is_caught_up: false,
        is_bootstrapping: start == Start::Found,
        transferred_epoch: 0,
        generation: u32::from(start == Start::Join),
        leftovers: if startup.is_restored { Leftovers::Unowned } else { Leftovers::Nothing },
    });
    let mut roster = states.roster.take().unwrap_or_default();
    roster.note(config.node, standing.generation, store);
    Ctx {
        boot,
        store,
        actor: states.counters.actor(store),
        now,
        rng: Rng::from_seed(seed),
        clock: StampClock::new(states.reservations.clock, config.drift_max),
        ordinals: Ordinals::new(states.counters.actor(store), states.reservations.ordinals),
        view: View { epoch: 0, ..config.view.clone() },
        plan: None,
        pending_view: None,
        layout: Default::default(),
        epoch: Epoch { view: 0, roster: roster.hash() },
        roster,
        standing,
        losses: std::mem::take(&mut states.losses),
        unmerged: std::mem::take(&mut states.unmerged),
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
    }
}
