//! Adopts and persists leader epochs.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, StoreId};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::entry::{Epoch, Mark, put_epoch, put_mark, read_epoch, read_mark};
use super::handshake::Contact;
use super::io::{Event, STATE_BASE, STATE_REIGN, STATE_STANDING};
use super::log::put_base;
use super::node::{Node, Promise, Role};
use super::repair::Repairs;
use super::standing::Standing;
use super::tentative::Tentative;

/// What a node remembers of its epoch.
#[derive(Default)]
pub(crate) struct Reign {
    pub(crate) history: StoreId,
    pub(crate) epoch: Epoch,
    pub(crate) is_trusted: bool,
    pub(crate) floor: Mark,
    pub(crate) has_led: bool,
    pub(crate) leader: Option<NodeId>,
}

pub(crate) fn read_reign(bytes: &Bytes) -> Result<Reign, WireError> {
    let mut reader = Reader::new(bytes.clone());
    let (history, epoch) = (StoreId::new(reader.u128()?), read_epoch(&mut reader)?);
    let (is_trusted, has_led) = (reader.flag("trust")?, reader.flag("reign")?);
    let is_known = reader.flag("leader")?;
    let leader = Some(NodeId::new(reader.u64()?)).filter(|_| is_known);
    let floor = read_mark(&mut reader)?;
    reader.finish()?;
    Ok(Reign { history, epoch, is_trusted, floor, has_led, leader })
}

impl Node {
    /// Starts a new log, with this node as its leader.
    pub(crate) fn bootstrap(&mut self) {
        (self.history, self.group.is_unfollowed) = (self.store, true);
        self.reign(Epoch { number: 1, store: self.store }, Some(self.config.node));
        self.offer_at = None;
        self.lead();
    }

    /// Takes an epoch over, without a word in it before it is durable.
    pub(crate) fn reign(&mut self, epoch: Epoch, leader: Option<NodeId>) {
        // A restarted leader renews its epoch, which is no rival promotion.
        let canvass =
            self.canvass.take_if(|canvass| canvass.request.is_some() && epoch.is_related(self.epoch));
        self.give_up_requests();
        self.canvass = canvass;
        self.offer_after(if self.role == Role::Leader { 1 } else { self.turn_to_offer() });
        (self.epoch, self.leader, self.has_led) = (epoch, leader, false);
        self.role = Role::Replica;
        self.peers.clear();
        self.contacts.values_mut().for_each(Contact::new_epoch);
        self.restart.new_epoch();
        self.repairs = Repairs::default();
        self.pulling.reset();
        self.standing = match std::mem::replace(&mut self.standing, Standing::Full) {
            // What was fetched may be of entries that the new leader hasn't got.
            Standing::Mending { keys, .. } => Standing::mending(keys),
            Standing::Filling { .. } | Standing::Settling { .. } => Standing::Clearing,
            Standing::New { .. } => Standing::New { through: None },
            standing => standing,
        };
        self.write_standing();
        self.write_reign();
        self.speaks = false;
        self.stage.promise(Promise::Reign(epoch));
    }

    /// Leads from here on.
    pub(crate) fn lead(&mut self) {
        self.role = Role::Leader;
        (self.has_led, self.is_trusted, self.standing, self.group.restore) =
            (true, true, Standing::Full, None);
        self.end_probation();
        self.write_reign();
        self.write_standing();
        self.write_group();
        self.pulling.reset();
        self.queries.begin_again();
        // An entry of its own marks the beginning of the epoch in the log. Nobody is told to take anything back before
        // it is durable: if it were lost, nobody might have more than those who did.
        let last = self.append(&[]);
        self.tentative = Tentative::inherit(last);
        self.speaks = false;
        self.stage.promise(Promise::Reign(self.epoch));
        self.event(Event::Leads(self.epoch));
    }

    pub(crate) fn write_base(&mut self) {
        let mut value = BytesMut::new();
        put_base(&mut value, &self.log.base_at(self.log.base().index));
        self.write_state(STATE_BASE, &value);
    }

    pub(crate) fn write_standing(&mut self) {
        let value = self.standing.to_bytes();
        self.write_state(STATE_STANDING, &value);
    }

    pub(crate) fn write_reign(&mut self) {
        let mut value = BytesMut::new();
        value.put_u128_le(self.history.get());
        put_epoch(&mut value, self.epoch);
        value.put_u8(u8::from(self.is_trusted));
        value.put_u8(u8::from(self.has_led));
        value.put_u8(u8::from(self.leader.is_some()));
        value.put_u64_le(self.leader.map_or(0, NodeId::get));
        put_mark(&mut value, self.floor);
        self.write_state(STATE_REIGN, &value);
    }
}
