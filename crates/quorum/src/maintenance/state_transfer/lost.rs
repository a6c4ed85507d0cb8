//! The keys that may have lost their latest write. They are stored, so that a procedure that is repeated
//! still names them.

use std::collections::BTreeSet;

use bytes::{BufMut, BytesMut};
use quorate_storage::Key;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::replication::context::Ctx;
use crate::types::fields::{put_key, put_list, read_key};
use crate::types::io::{Event, STATE_LOST};
use crate::types::message::control::Report;

/// The view epoch of the last state transfer that found any, and some of its keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Lost {
    epoch: u64,
    keys: BTreeSet<Key>,
}

impl Lost {
    pub(super) fn add(&mut self, cx: &mut Ctx, keys: Vec<Key>) {
        if keys.is_empty() {
            return;
        }
        if std::mem::replace(&mut self.epoch, cx.view.epoch) != cx.view.epoch {
            self.keys.clear();
        }
        let room = Report::KEYS_MAX.saturating_sub(self.keys.len());
        self.keys.extend(keys.iter().take(room).cloned());
        cx.outbox.write_state(STATE_LOST, &self.encode());
        for key in keys {
            cx.event(Event::Lost { key });
        }
    }

    /// The lost keys of the current view, and of the change that has led to it.
    pub(crate) fn recent(&self, cx: &Ctx) -> Vec<Key> {
        if self.epoch.saturating_add(1) < cx.view.epoch {
            return Vec::new();
        }
        self.keys.iter().cloned().collect()
    }

    fn encode(&self) -> BytesMut {
        let mut out = BytesMut::new();
        out.put_u64_le(self.epoch);
        put_list(&mut out, &self.keys, put_key);
        out
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self { epoch: reader.u64()?, keys: reader.list(read_key)? })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_storage::KeyspaceId;

    use super::*;

    proptest! {
        #[test]
        fn an_entry_decodes_unless_it_is_truncated(epoch: u64, keys: Vec<(u32, Vec<u8>)>, cut: prop::sample::Index) {
            let lost = Lost { epoch, keys: keys.into_iter().map(|(id, bytes)| Key::new(KeyspaceId::new(id), bytes)).collect() };
            let bytes = lost.encode().freeze();
            prop_assert!(Lost::decode(&mut Reader::new(bytes.slice(..cut.index(bytes.len())))).is_err());
            prop_assert_eq!(Lost::decode(&mut Reader::new(bytes)), Ok(lost));
        }
    }
}
