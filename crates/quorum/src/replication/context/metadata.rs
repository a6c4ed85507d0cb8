//! Stores the context's view, roster, standing and version reservations.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::KeyspaceId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::{ClockCheck, Ctx, Deferred};
use crate::types::fields::{put_list, put_optional};
use crate::types::io::{STATE_CLOCK, STATE_ORDINALS, STATE_PLAN, STATE_ROSTER, STATE_STANDING, STATE_VIEW};
use crate::types::layout::Entry;
use crate::types::roster::put_roster;
use crate::types::view::{View, put_view, read_view};

/// The view entry.
pub(crate) struct Views {
    pub(crate) current: View,
    pub(crate) pending: Option<View>,
    pub(crate) layout: Vec<Entry>,
}

impl Views {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_view(&self.current, &mut out);
        put_optional(&mut out, self.pending.as_ref(), put_view);
        put_list(&mut out, &self.layout, Entry::encode);
        out.freeze()
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let current = read_view(reader)?;
        Ok(Self { current, pending: reader.optional(read_view)?, layout: reader.list(Entry::decode)? })
    }
}

impl Ctx {
    pub(crate) fn write_standing(&mut self) {
        self.outbox.write_state(STATE_STANDING, &self.standing.encode());
    }

    pub(crate) fn write_view(&mut self) -> u64 {
        if let Some(plan) = &self.plan {
            let mut value = BytesMut::new();
            value.put_u64_le(self.view.epoch);
            plan.encode(&mut value);
            self.outbox.write_state(STATE_PLAN, &value);
        }
        let current = self.view.clone();
        let pending = self.pending_view.clone();
        let views = Views { current, pending, layout: self.layout.used() };
        self.outbox.write_state(STATE_VIEW, &views.encode())
    }

    pub(crate) fn write_roster(&mut self) -> u64 {
        let mut value = BytesMut::new();
        put_roster(&self.roster, &mut value);
        self.outbox.write_state(STATE_ROSTER, &value)
    }

    /// Reserves more ordinals and timestamps before they run out.
    pub(crate) fn reserve_versions(&mut self) {
        if let Some(reserved) = self.ordinals.reserve_next() {
            let sequence = self.outbox.write_state(STATE_ORDINALS, &reserved.to_le_bytes());
            self.outbox.defer(sequence, Deferred::Ordinals(reserved));
        }
        // The next start continues above the reservation, so one from a wrong clock would outlast the
        // correction.
        if self.clock_check != ClockCheck::Agrees {
            return;
        }
        if let Some(reserved) = self.clock.reserve_next(self.now) {
            let sequence = self.outbox.write_state(STATE_CLOCK, &reserved.to_le_bytes());
            self.outbox.defer(sequence, Deferred::Clock(reserved));
        }
    }

    /// Records that the storage holds a record of the keyspace.
    pub(crate) fn use_keyspace(&mut self, keyspace: KeyspaceId) {
        if self.layout.use_keyspace(keyspace) {
            self.write_view();
        }
    }
}
