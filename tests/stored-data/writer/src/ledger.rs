//! The state machine of the data that release 0.1.3 added. The readers share it, because each type takes long
//! to compile.

use quorate_core::Schema;
use quorate_raft::client::Queryable;
use quorate_raft::storage::Storage;
use quorate_raft::{ApplyContext, Log, SerdeStateMachine};
use serde::{Deserialize, Serialize};

use crate::Result;

/// The sum of all commands. A command that overflows the sum panics.
///
/// The archives hold a hash of these fields, so they cannot change.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) total: u64,
    #[serde(default)]
    pub(crate) owner: String,
}

impl SerdeStateMachine for Ledger {
    type Command = u64;
    type Response = u64;

    const SCHEMA: Schema = Schema::strict();

    fn apply(&mut self, amount: u64, _: &ApplyContext) -> u64 {
        self.total = self.total.checked_add(amount).expect("an injected bug");
        self.total
    }
}

impl Queryable for Ledger {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

/// The parts of a Raft group's stored identity that release 0.1.3 added.
pub(crate) struct Identity {
    pub(crate) is_quarantined: bool,
    pub(crate) is_restored: bool,
    /// The hash of the last strict program, zero without one, or 24 ones for any program.
    pub(crate) program: u32,
    pub(crate) cluster_name: Option<u64>,
}

impl Identity {
    /// Decodes the reserved entries of the hard state, without the code under test.
    pub(crate) fn read(mut log: Log) -> Result<Self> {
        let entries = log.recover()?.hard_state.stores;
        let low_half = |key: &[u8; 8]| {
            let entry = entries.get(&u64::from_be_bytes(*key).into())?;
            Some(entry.get() as u64)
        };
        let flags = low_half(b"\xffqrCLUST").ok_or("the log has no identity")? as u32;
        Ok(Self {
            is_quarantined: flags & 4 != 0,
            is_restored: flags & 8 != 0,
            program: flags >> 8,
            cluster_name: low_half(b"\xffqrCNAME"),
        })
    }
}
