//! The state machine of the data that release 0.1.3 added. The readers share it, because each type takes long
//! to compile.

use quorate_core::Schema;
use quorate_raft::client::Queryable;
use quorate_raft::{ApplyContext, SerdeStateMachine};
use serde::{Deserialize, Serialize};

/// The sum of all commands. A command that overflows the sum panics.
///
/// The archives hold these fields, so they cannot change.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) total: u64,
    #[serde(default)]
    pub(crate) owner: String,
}

impl SerdeStateMachine for Ledger {
    type Command = u64;
    type Response = u64;

    const SCHEMA: Schema = Schema::exact();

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
