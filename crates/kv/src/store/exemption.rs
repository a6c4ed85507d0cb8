//! Lets jobs keep their records in a full store, so that a job can free space and a backup can record itself.

use std::io;
use std::time::Duration;

use quorate_raft::ApplyContext;

use super::state::State;
use crate::types::error::Refusal;
use crate::types::message::Reply;
use crate::types::txn::Kind;
use crate::{Keys, Op, Txn};

impl State {
    /// Only a transaction whose puts are all under `quorate/` is exempt.
    pub(super) fn transact_exempt(&mut self, txn: Txn) -> Result<Reply, Refusal> {
        let puts_other_key =
            |op: &Op| matches!(&op.kind, Kind::Put { key, .. } if !key.starts_with(OWN_PREFIX));
        if txn.then.iter().chain(&txn.otherwise).any(puts_other_key) {
            return self.transact(txn).map(Reply::Txn);
        }
        self.exempt(|state| state.transact(txn).map(Reply::Txn))
    }

    pub(super) fn grant_exempt(&mut self, ttl: Duration, context: &ApplyContext) -> Result<Reply, Refusal> {
        self.exempt(|state| state.grant(ttl, context))
    }

    fn exempt(&mut self, work: impl FnOnce(&mut Self) -> Result<Reply, Refusal>) -> Result<Reply, Refusal> {
        self.is_exempt = self.has_room_for_own_keys()?;
        let result = work(self);
        self.is_exempt = false;
        result
    }

    /// The bound is on these keys and not on the store's excess, because an operator can set the limit far
    /// below the store's size.
    fn has_room_for_own_keys(&self) -> io::Result<bool> {
        let keys = Keys::prefix(OWN_PREFIX);
        let mut records = self.tombstones.records(&self.tables, &keys, self.usage.revision)?;
        let mut bytes = 0;
        while let Some((row, record)) = records.next()? {
            bytes += record.cost(&row[1..]);
            if bytes >= OWN_BYTES_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

const OWN_PREFIX: &[u8] = b"quorate/";
/// Replicas replay their logs with it, so it cannot change.
const OWN_BYTES_MAX: u64 = 1 << 20;
