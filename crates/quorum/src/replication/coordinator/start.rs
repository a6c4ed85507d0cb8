//! Validates an operation and starts or restarts its first phase.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::Key;

use super::Coordinator;
use super::pending::{Origin, Pending, Phase, Target, empty_tally};
use super::progress::WriteOrder;
use super::round::Round;
use super::sloppy;
use crate::replication::context::Ctx;
use crate::replication::peers::Peers;
#[cfg(feature = "driver")]
use crate::replication::scan::agreed::Agreed;
use crate::types::config::unions;
use crate::types::crdt::Update;
use crate::types::error::Error;
use crate::types::io::Output;
use crate::types::keyspace::{Kind, Manner};
use crate::types::level::Level;
use crate::types::message::Epoch;
use crate::types::operation::{Action, Change, Operation, OperationId};
use crate::types::session::{Floor, Token};
use crate::types::version::Ordinal;
use crate::types::view::{Member, Owners};

impl Coordinator {
    /// Starts a client's operation. Its result becomes an [`Output::Reply`].
    pub(crate) fn operate(&mut self, cx: &mut Ctx, peers: &mut Peers, id: OperationId, operation: Operation) {
        match self.prepare_operation(cx, peers, id, operation) {
            Ok(pending) => self.start(cx, pending),
            Err(error) => cx.outbox.push(Output::Reply { id, result: Err(error.into()) }),
        }
    }

    /// Starts the read of a key that a scan has listed. Its result becomes an [`Output::Reply`].
    #[cfg(feature = "driver")]
    pub(crate) fn read_listed(
        &mut self,
        cx: &mut Ctx,
        peers: &mut Peers,
        id: OperationId,
        read: Operation,
        agreed: Agreed,
    ) {
        match self.prepare_operation(cx, peers, id, read) {
            Ok(pending) => self.start_read_from(cx, pending, agreed),
            Err(error) => cx.outbox.push(Output::Reply { id, result: Err(error.into()) }),
        }
    }

    /// Starts a read for a backup. The reply is a [`Done::Value`](crate::types::operation::Done::Value) with
    /// the merged records of a quorum.
    #[cfg(feature = "driver")]
    pub(crate) fn export(
        &mut self,
        cx: &mut Ctx,
        peers: &mut Peers,
        id: OperationId,
        key: Key,
        agreed: Option<Box<Agreed>>,
    ) {
        let action = match cx.manner_of(key.keyspace) {
            Some(Manner::Register) => Action::ReadRegister,
            Some(Manner::Consensus) => Action::Change(Change::Read),
            _ => Action::Read { level: Level::QUORUM },
        };
        let operation = Operation { key, action, deadline: Time::MAX, session: None };
        match self.prepare_operation(cx, peers, id, operation) {
            Ok(mut pending) => {
                pending.is_export = true;
                match agreed {
                    Some(agreed) => self.start_read_from(cx, pending, *agreed),
                    None => self.start_read(cx, pending),
                }
            }
            Err(error) => cx.outbox.push(Output::Reply { id, result: Err(error.into()) }),
        }
    }

    /// Validates an operation, and rejects it if too few replicas are available.
    fn prepare_operation(
        &mut self,
        cx: &mut Ctx,
        peers: &mut Peers,
        id: OperationId,
        operation: Operation,
    ) -> Result<Box<Pending>, Error> {
        let Operation { key, action, deadline, mut session } = operation;
        let deadline = deadline.min(cx.now + cx.config.operation_max);
        if deadline <= cx.now {
            return Err(Error::TooLate);
        }
        if let Some(peer) = peers.claimant(cx) {
            return Err(Error::Mismatch { peer, field: "cluster" });
        }
        let limit = cx.config.operations_max;
        if self.len() >= limit {
            return Err(Error::Overloaded { limit });
        }
        let manner = check_request(cx, &key, &action, session.is_some())?;
        let (mut level, sloppy) = match &action {
            Action::Read { level } | Action::Put { level, .. } => (*level, None),
            Action::PutSloppy { sloppy, .. } => (Level::AtLeast(sloppy.nodes.max(1)), Some(*sloppy)),
            _ => (Level::QUORUM, None),
        };
        let owners = cx.owners(&key);
        if let Some(token) = &mut session {
            self.settle_session(cx, token);
            if let Action::Read { .. } = action {
                level = session_level(cx, token, &key, level, &owners);
            }
        }
        let target = Target { key, manner, owners };
        let mut pending = Pending::new(cx, Origin::Application(id), target, action, deadline, session);
        if pending.level != level {
            pending.level = level;
            pending.round.tally = empty_tally(cx, &pending.owners, level);
        }
        pending.sloppy = sloppy;
        check_availability(cx, peers, &pending)?;
        Ok(pending)
    }

    /// Starts an operation that has had no effect yet.
    pub(super) fn start(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        match (&pending.action, pending.manner) {
            (Action::Read { .. } | Action::ReadRegister | Action::Change(Change::Read), _) => {
                self.start_read(cx, pending)
            }
            _ if pending.is_update(cx) => self.start_tag(cx, pending),
            // The session has seen a later view, so this node may have been removed, and the write's readers
            // would not see what it depends on. A quorum read first brings this node the later view.
            (Action::Put { .. } | Action::PutSloppy { .. }, _)
                if !pending.maybe_written
                    && pending.session.as_ref().is_some_and(|it| it.epoch > cx.view.epoch) =>
            {
                pending.level = Level::QUORUM;
                self.start_read(cx, pending);
            }
            // The version that the write would depend on may have been purged. A read first checks that it
            // still exists.
            (_, Manner::Causal) if pending.attempt == 0 && pending.has_old_session_entry(cx) => {
                pending.level = Level::ONE;
                self.start_read(cx, pending);
            }
            (Action::Put { .. } | Action::PutSloppy { .. }, Manner::Causal) => self.request_dot(cx, pending),
            (Action::Put { .. } | Action::PutSloppy { .. }, _) => self.start_last_writer_wins(cx, pending),
            (Action::WriteRegister { .. }, _) => self.start_tag(cx, pending),
            (Action::Change(_), _) => self.start_change(cx, pending),
        }
    }

    /// Continues after a pause or a reservation.
    pub(super) fn resume(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        pending.awaits_reservation = false;
        match &pending.action {
            Action::Change(_) => self.propose(cx, pending),
            _ => self.start(cx, pending),
        }
    }

    /// Repeats the current round in a new epoch. A write keeps its version, so that it does not become two
    /// writes.
    pub(super) fn restart(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        self.leave_repair(cx, &pending, None);
        match std::mem::replace(&mut pending.phase, Phase::Waiting) {
            phase @ (Phase::Waiting | Phase::Pause { .. } | Phase::Mint) => {
                pending.phase = phase;
                self.put(pending);
            }
            Phase::Read { .. } | Phase::Repair { .. } | Phase::Joined { .. } => self.start_read(cx, pending),
            Phase::Tag => self.start_tag(cx, pending),
            Phase::Timestamps => self.ask_for_timestamps(cx, pending),
            Phase::Write { record, context } => {
                pending.maybe_written = true;
                self.write(cx, pending, record, context, None);
            }
            Phase::Prepare { .. } => self.propose(cx, pending),
            phase @ Phase::Accept { .. } => {
                // Part of a quorum may have accepted it in the old epoch: the next round finds out.
                pending.phase = phase;
                self.outbid(cx, pending, Ordinal::ZERO);
            }
        }
    }
}

impl Pending {
    /// Creates an operation at the level that its action names.
    pub(super) fn new(
        cx: &mut Ctx,
        origin: Origin,
        Target { key, manner, owners }: Target,
        action: Action,
        deadline: Time,
        session: Option<Token>,
    ) -> Box<Pending> {
        let level = match &action {
            Action::Read { level } | Action::Put { level, .. } => *level,
            _ => Level::QUORUM,
        };
        let tally = empty_tally(cx, &owners, level);
        Box::new(Pending {
            number: cx.outbox.next_number(),
            origin,
            key,
            manner,
            action,
            began: cx.now,
            deadline,
            session,
            level,
            sloppy: None,
            fallbacks: BTreeSet::new(),
            owners,
            epoch: Epoch::default(),
            attempt: 0,
            phase: Phase::Waiting,
            round: Round::new(tally, Vec::new()),
            awaits_reservation: false,
            proposed: None,
            maybe_written: false,
            order: WriteOrder::default(),
            updating: Default::default(),
            is_export: false,
            outbid: 0,
            timer: None,
        })
    }
}

/// Checks that the keyspace supports an action of this size. Returns the keyspace's
/// consistency mode.
fn check_request(cx: &Ctx, key: &Key, action: &Action, has_session: bool) -> Result<Manner, Error> {
    let invalid = |field, reason| Err(Error::Invalid { field, reason });
    if key.bytes.len() > Key::BYTES_MAX {
        return invalid("key", "exceeds 4,096 bytes");
    }
    let Some(keyspace) = cx.config.keyspaces.get(&key.keyspace) else {
        return invalid("key", "its keyspace is not in `Config::keyspaces`");
    };
    let manner = keyspace.manner();
    let kind = keyspace.kind();
    if !is_supported(action, manner) {
        return invalid("action", "not supported by the keyspace's consistency mode");
    }
    check_data_type_and_ttl(action, kind, has_session)?;
    if let Some(value) = value(action) {
        check_size(cx, value, kind)?;
    }
    Ok(manner)
}

/// Fails at once if the level is out of reach. Nothing was sent yet, so the caller knows that there was no
/// effect.
fn check_availability(cx: &mut Ctx, peers: &mut Peers, pending: &Pending) -> Result<(), Error> {
    let alive = |node| !cx.is_suspected(node) && peers.rejected(node).is_none();
    let short = match pending.sloppy {
        None => pending.round.tally.shortfall(alive),
        Some(sloppy) => {
            // A causal write needs one replica to assign its dot.
            let for_dot = match pending.manner {
                Manner::Causal => empty_tally(cx, &pending.owners, Level::ONE).shortfall(alive),
                _ => None,
            };
            for_dot.or_else(|| sloppy::shortfall(cx, sloppy, &pending.owners))
        }
    };
    let Some(short) = short else { return Ok(()) };
    // A replica with other settings explains the failure better than a count does.
    for Member { node: peer, .. } in pending.owners.all() {
        if let Some(field) = peers.rejected(peer) {
            peers.greet(cx, peer);
            return Err(Error::Mismatch { peer, field });
        }
    }
    Err(Error::Unavailable { alive: short.have, needed: short.needed })
}

/// Raises a read's level as far as the session requires.
fn session_level(cx: &Ctx, token: &Token, key: &Key, mut level: Level, owners: &Owners) -> Level {
    let dependencies = &token.dependencies;
    let majority = owners.sets().map(|set| set.len() / 2 + 1).max().unwrap_or(1) as u8;
    // This applies to tracked keys too: the entry may name an older version, or a sibling, of the evicted
    // one.
    level = at_least(level, dependencies.floor(key), majority);
    if token.epoch > cx.view.epoch {
        // This node may have been removed. A quorum tells it so.
        level = at_least(level, Floor::Quorum, majority);
    }
    if dependencies.is_full() && !level.is_local() {
        // A version on a quorum is cheaper to evict. A zone-local read is exempt, because other zones may be
        // unreachable.
        level = at_least(level, Floor::Quorum, majority);
    }
    level
}

/// The stronger of the level and the floor.
fn at_least(level: Level, floor: Floor, majority: u8) -> Level {
    match (floor, level) {
        (Floor::Any, _) | (_, Level::All) => level,
        (Floor::All, _) => Level::All,
        (Floor::Quorum, Level::AtLeast(count)) => Level::AtLeast(count.max(majority)),
        (Floor::Quorum, Level::EachQuorum) => level,
        (Floor::Quorum, _) => Level::Quorum,
    }
}

fn check_data_type_and_ttl(action: &Action, kind: Kind, has_session: bool) -> Result<(), Error> {
    let invalid = |field, reason| Err(Error::Invalid { field, reason });
    let ttl = match action {
        Action::Put { context, .. } | Action::PutSloppy { context, .. } => context.ttl.as_deref(),
        _ => None,
    };
    if let Some(ttl) = ttl {
        if kind != Kind::Plain(Manner::LastWriter) {
            return invalid("ttl", "only a last-writer-wins value can expire");
        }
        if !TTL_RANGE.contains(ttl) {
            return invalid("ttl", "must be between a millisecond and 100 years");
        }
        return Ok(());
    }
    let Kind::Crdt(data_type) = kind else { return Ok(()) };
    let is_update = |value: &Bytes| Update::decode(value.clone()).is_ok_and(|it| it.data_type == data_type);
    match action {
        _ if has_session => invalid("session", "sets, maps and counters have no sessions"),
        Action::Read { .. } => Ok(()),
        Action::Put { value: Some(value), .. } if is_update(value) => Ok(()),
        _ => invalid("action", "not an `Update` of the keyspace's data type"),
    }
}

/// Limits the size of a value, or of what an update adds. An update may remove as much as a merged record can
/// hold.
fn check_size(cx: &Ctx, value: &Bytes, kind: Kind) -> Result<(), Error> {
    let invalid = |field, reason| Err(Error::Invalid { field, reason });
    let mut value_bytes = value.len();
    if let Kind::Crdt(_) = kind {
        value_bytes = Update::decode(value.clone()).map_or(value.len(), |update| update.added_bytes());
    }
    if value_bytes > cx.config.value_bytes_max {
        return invalid("value", "exceeds `Config::value_bytes_max`");
    }
    if value.len() > cx.config.record_bytes_max.saturating_mul(unions(cx.view.replicas)) {
        return invalid(
            "observed",
            "has more entries than a record can hold; remove them in parts, with `retain`",
        );
    }
    Ok(())
}

/// Whether a keyspace of this consistency mode has the action.
fn is_supported(action: &Action, manner: Manner) -> bool {
    match action {
        Action::Read { .. } | Action::Put { .. } | Action::PutSloppy { .. } => {
            matches!(manner, Manner::Causal | Manner::LastWriter)
        }
        Action::ReadRegister | Action::WriteRegister { .. } => manner == Manner::Register,
        Action::Change(_) => manner == Manner::Consensus,
    }
}

/// The value that the action writes, if any.
fn value(action: &Action) -> Option<&Bytes> {
    match action {
        Action::Put { value, .. } | Action::PutSloppy { value, .. } | Action::WriteRegister { value } => {
            value.as_ref()
        }
        Action::Change(Change::Set(value) | Change::CompareAndSet { new: value, .. }) => value.as_ref(),
        Action::Read { .. } | Action::ReadRegister | Action::Change(Change::Read) => None,
    }
}

const TTL_RANGE: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(100 * 366 * 86_400);
