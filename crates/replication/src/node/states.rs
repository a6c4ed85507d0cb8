use quorate_core::StoreId;

use super::Standing;
use crate::config::Config;
use crate::error::ConfigError;
use crate::fill::Progress;
use crate::io::{
    Recovered, STATE_CLOCK, STATE_DOTS, STATE_FILLING, STATE_FLOOR, STATE_ORDINALS, STATE_ROSTER,
    STATE_STANDING, STATE_VIEW,
};
use crate::message::Roster;
use crate::storage::StateName;
use crate::storage::owner::WRONG_NODE;
use crate::survey::Leftovers;
use crate::view::View;
use crate::wire::{Reader, WireError, read_roster, read_view};

/// The pieces of state, read.
pub(super) struct States {
    pub(super) standing: Option<Standing>,
    pub(super) ordinals: u64,
    pub(super) clock: u64,
    pub(super) floor: u64,
    /// The incarnation, and the greatest dot that was removed.
    pub(super) dots: (u32, u64),
    pub(super) view: Option<View>,
    pub(super) roster: Option<Roster>,
    pub(super) filling: Option<Progress>,
}

impl States {
    /// Rejects a configuration that contradicts the stored state.
    pub(super) fn check(&self, config: &Config, store: StoreId) -> Result<(), ConfigError> {
        let is_foreign = match (&self.roster, &self.view, self.standing) {
            (Some(roster), ..) => {
                roster.stores.values().any(|known| known.1 == store) && !roster.has(config.node, store)
            }
            // A node that never had a peer has stored no roster.
            (None, Some(view), Some(standing)) => standing.is_full && !view.is_member(config.node),
            _ => false,
        };
        if is_foreign {
            return Err(WRONG_NODE);
        }
        if self.view.as_ref().is_some_and(|view| view.epoch == config.view.epoch && *view != config.view) {
            let reason = "differs from the stored view of the same epoch; restore it, and change members with a joint view";
            return Err(ConfigError { field: "view", reason });
        }
        Ok(())
    }

    pub(super) fn read(recovered: &Recovered) -> Result<Self, WireError> {
        let find = |name: StateName| {
            let found = recovered.states.iter().find(|(other, _)| *other == name);
            found.map(|(_, value)| Reader::new(value.clone()))
        };
        let number = |name: StateName| -> Result<u64, WireError> {
            let Some(mut reader) = find(name) else { return Ok(0) };
            let number = reader.u64()?;
            reader.finish().map(|()| number)
        };
        let standing = match find(STATE_STANDING) {
            Some(mut reader) => {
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
                let standing = Standing { is_full, is_founding, filled, generation, leftovers };
                reader.finish()?;
                Some(standing)
            }
            None => None,
        };
        let view = find(STATE_VIEW).map(|mut reader| read_view(&mut reader)).transpose()?;
        let roster = find(STATE_ROSTER).map(|mut reader| read_roster(&mut reader)).transpose()?;
        let (ordinals, clock) = (number(STATE_ORDINALS)?, number(STATE_CLOCK)?);
        let floor = number(STATE_FLOOR)?;
        let dots = match find(STATE_DOTS) {
            Some(mut reader) => {
                let dots = (reader.u32()?, reader.u64()?);
                reader.finish()?;
                dots
            }
            None => (0, 0),
        };
        let filling = find(STATE_FILLING).map(|mut reader| Progress::decode(&mut reader)).transpose()?;
        Ok(Self { filling, standing, ordinals, clock, floor, dots, view, roster })
    }
}

pub(super) const STANDING_FILLING: u8 = 0;
pub(super) const STANDING_FULL: u8 = 1;
pub(super) const STANDING_FOUNDING: u8 = 2;
