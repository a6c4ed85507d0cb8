//! What a node's report to an operator needs beyond its [`Status`](crate::status::Status).

use crate::engine::status::Awaited;
use crate::node::Node;
use crate::node::driver::Request;
use crate::types::error::AdminError;
use crate::types::state_machine::StateMachine;

/// For `quorate-operator` only.
#[doc(hidden)]
#[derive(Debug)]
pub struct Measures {
    /// The size of the state machine's database, or else of its newest snapshot and the entries after that.
    pub bytes: Option<u64>,
    /// The bytes received of a leader's snapshot, and the total.
    pub download: Option<(u64, u64)>,
    pub is_trying_migration: bool,
}

impl<S: StateMachine> Node<S> {
    /// For `quorate-operator` only. It sends no message, and waits for neither the disk nor the state machine.
    #[doc(hidden)]
    pub async fn measures(&self) -> Result<Measures, AdminError> {
        let sizes = self.any.ask(Request::Sizes).await?;
        let is_trying_migration = self.any.status().awaited == Some(Awaited::Trial);
        Ok(Measures { bytes: sizes.bytes, download: sizes.download, is_trying_migration })
    }
}
