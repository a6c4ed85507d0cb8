//! The node's metadata entries.
//!
//! In format 2, all entries except the state transfer progress exist and have the storage trailer. Each start rewrites
//! them in one batch, which also migrates format 1. Format 1 has no trailers and no marks entry.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::StoreId;

use super::{Node, Standing};
use crate::error::ConfigError;
use crate::io::Recovered;
use crate::key::KeyspaceId;
use crate::leaderless::config::Config;
use crate::leaderless::io::{
    STATE_CLOCK, STATE_DOTS, STATE_FILLING, STATE_FLOOR, STATE_MARKS, STATE_ORDINALS, STATE_ROSTER,
    STATE_STANDING, STATE_VIEW,
};
use crate::leaderless::layout::Entry;
use crate::leaderless::message::Roster;
use crate::leaderless::peers::Marks;
use crate::leaderless::peers::message::{put_list, put_optional};
use crate::leaderless::state_transfer::Progress;
use crate::leaderless::survey::Leftovers;
use crate::leaderless::view::View;
use crate::leaderless::wire::{put_roster, put_view, read_roster, read_view};
use crate::storage::checksum::Location;
use crate::storage::owner::WRONG_NODE;
use crate::storage::{StateName, Write};
use crate::wire::{Reader, WireError};

/// The decoded entries.
pub(super) struct States {
    pub(super) standing: Option<Standing>,
    pub(super) ordinals: u64,
    pub(super) clock: u64,
    pub(super) floor: u64,
    /// The actor's incarnation, the highest purged dot, and the mark counter.
    pub(super) dots: (u32, u64, u64),
    pub(super) views: Option<Views>,
    pub(super) roster: Option<Roster>,
    pub(super) filling: Option<Progress>,
    pub(super) marks: Option<Marks>,
}

/// The view entry.
pub(super) struct Views {
    pub(super) current: View,
    /// A submitted view that waits for its members to catch up.
    pub(super) pending: Option<View>,
    pub(super) layout: Vec<Entry>,
}

impl Views {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_view(&self.current, &mut out);
        put_optional(&mut out, self.pending.as_ref(), put_view);
        put_list(&mut out, &self.layout, Entry::encode);
        out.freeze()
    }

    fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let current = read_view(reader)?;
        if reader.is_empty() {
            return Ok(Self { current, pending: None, layout: Vec::new() });
        }
        Ok(Self { current, pending: reader.optional(read_view)?, layout: reader.list(Entry::decode)? })
    }
}

impl States {
    /// Rejects a configuration that contradicts the stored state of `store`.
    pub(super) fn check(&self, config: &Config, store: StoreId) -> Result<(), ConfigError> {
        let view = self.views.as_ref().map(|views| &views.current);
        let is_foreign = match (&self.roster, view, self.standing) {
            (Some(roster), ..) => {
                roster.stores.values().any(|known| known.1 == store) && !roster.has(config.node, store)
            }
            // In format 1, a node that never had a peer has stored no roster.
            (None, Some(view), Some(standing)) => standing.is_full && !view.is_member(config.node),
            _ => false,
        };
        if is_foreign {
            return Err(WRONG_NODE);
        }
        if view.is_some_and(|view| view.epoch == config.view.epoch && *view != config.view) {
            let reason = "differs from the stored view of the same epoch; restore it, and change members with a joint view";
            return Err(ConfigError { field: "view", reason });
        }
        if view.is_some_and(|view| view.epoch < config.view.epoch && !config.view.may_follow(view)) {
            let reason = "cannot follow the stored view; restore it, and change members with a joint view";
            return Err(ConfigError { field: "view", reason });
        }
        Ok(())
    }

    pub(super) fn read(recovered: &Recovered) -> Result<Self, WireError> {
        let entries = Entries::new(recovered);
        let number = |name| entries.read(name, Reader::u64).map(Option::unwrap_or_default);
        let dots = |reader: &mut Reader| {
            Ok((reader.u32()?, reader.u64()?, if entries.is_format_2 { reader.u64()? } else { 0 }))
        };
        Ok(Self {
            standing: entries.read(STATE_STANDING, read_standing)?,
            ordinals: number(STATE_ORDINALS)?,
            clock: number(STATE_CLOCK)?,
            floor: number(STATE_FLOOR)?,
            dots: entries.read(STATE_DOTS, dots)?.unwrap_or_default(),
            views: entries.read(STATE_VIEW, Views::decode)?,
            roster: entries.read(STATE_ROSTER, read_roster)?,
            filling: entries.read(STATE_FILLING, Progress::decode)?,
            marks: entries.read(STATE_MARKS, Marks::decode)?,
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
            None if self.is_format_2 && name != STATE_FILLING => return Err(WireError::Short),
            None => return Ok(None),
            Some((_, value)) if !self.is_format_2 => value.clone(),
            Some((_, value)) => Location::from(name).verify(value).ok_or(WireError::Field("checksum"))?,
        };
        let mut reader = Reader::new(value);
        let value = read(&mut reader)?;
        reader.finish().map(|()| Some(value))
    }
}

impl Recovered {
    /// Lets a leaderless node start without a keyspace that its storage holds records of.
    ///
    /// The records stay in the storage and are no longer replicated. Do not use the ID again.
    pub fn retire_keyspace(&mut self, keyspace: KeyspaceId) {
        let entries = Entries::new(self);
        let (true, Ok(Some(mut views))) = (entries.is_format_2, entries.read(STATE_VIEW, Views::decode))
        else {
            return;
        };
        views.layout.retain(|entry| entry.keyspace != keyspace);
        self.states.retain(|(name, _)| *name != STATE_VIEW);
        self.states.push((STATE_VIEW, Location::from(STATE_VIEW).protect(&views.encode())));
    }
}

impl Node {
    pub(crate) fn write_state(&mut self, name: StateName, value: &[u8]) -> u64 {
        self.outbox.write(Write::State { name, value: Location::from(name).protect(value) })
    }

    pub(super) fn write_all_states(&mut self, ordinals: u64, clock: u64) {
        for (name, number) in [(STATE_ORDINALS, ordinals), (STATE_CLOCK, clock), (STATE_FLOOR, self.floor)] {
            self.write_state(name, &number.to_le_bytes());
        }
        if let Some(progress) = self.filled_before.as_ref().map(Progress::encode) {
            self.write_state(STATE_FILLING, &progress);
        }
        self.write_standing();
        self.write_view();
        self.write_roster();
        self.write_marks();
        self.restart_marks();
    }

    pub(crate) fn write_standing(&mut self) -> u64 {
        let mut value = BytesMut::new();
        value.put_u8(match self.standing {
            Standing { is_full: true, .. } => STANDING_FULL,
            Standing { is_founding: true, .. } => STANDING_FOUNDING,
            _ => STANDING_FILLING,
        });
        value.put_u64_le(self.standing.filled);
        value.put_u32_le(self.standing.generation);
        value.put_u8(self.standing.leftovers as u8);
        self.write_state(STATE_STANDING, &value)
    }

    pub(crate) fn write_view(&mut self) -> u64 {
        let views =
            Views { current: self.view.clone(), pending: self.pending_view(), layout: self.layout.used() };
        self.view_written = self.write_state(STATE_VIEW, &views.encode());
        self.view_written
    }

    pub(crate) fn write_roster(&mut self) -> u64 {
        let mut value = BytesMut::new();
        put_roster(&self.roster, &mut value);
        self.write_state(STATE_ROSTER, &value)
    }

    pub(crate) fn write_dots(&mut self) -> u64 {
        let mut value = [0; 20];
        let mut out = &mut value[..];
        out.put_u32_le(self.incarnation);
        out.put_u64_le(self.dots);
        out.put_u64_le(self.marks.counter);
        self.write_state(STATE_DOTS, &value)
    }
}

fn read_standing(reader: &mut Reader) -> Result<Standing, WireError> {
    let (is_full, is_founding) = match reader.u8()? {
        STANDING_FILLING => (false, false),
        STANDING_FULL => (true, false),
        STANDING_FOUNDING => (false, true),
        _ => return Err(WireError::Field("standing")),
    };
    let (filled, generation) = (reader.u64()?, reader.u32()?);
    let leftovers = match reader.u8()? {
        0 => Leftovers::Nothing,
        1 => Leftovers::Unowned,
        2 => Leftovers::Everything,
        _ => return Err(WireError::Field("leftovers")),
    };
    Ok(Standing { is_full, is_founding, filled, generation, leftovers })
}

const STANDING_FILLING: u8 = 0;
const STANDING_FULL: u8 = 1;
const STANDING_FOUNDING: u8 = 2;
