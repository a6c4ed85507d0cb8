//! The calls with which jobs write their own records, even in a full store.

use quorate_raft::client::{ClientError, Consistency};

use crate::Kv;
use crate::types::error::Refusal;
use crate::types::message::{Command, Reply, StoreCommand, StoreReply};

impl Kv {
    /// A linearizable handle whose leases and keys under `quorate/` are exempt from the store's limit. It is
    /// for the quorate crates.
    #[doc(hidden)]
    #[must_use]
    pub fn for_own_records(&self) -> Self {
        let mut kv = self.with_consistency(Consistency::Linearizable);
        kv.is_exempt = true;
        kv
    }

    /// The ordinary command goes first, because each application version takes it.
    pub(super) async fn propose_exempt(&self, command: Command) -> Result<StoreReply, ClientError> {
        let reply = self.client.propose(StoreCommand(command.clone())).await?;
        if !matches!(reply, StoreReply(Reply::Refused(Refusal::Full { .. }))) {
            return Ok(reply);
        }
        let exempt = match command {
            Command::Txn(txn) => Command::ExemptTxn(txn),
            Command::Grant(ttl) => Command::ExemptGrant(ttl),
            _ => return Ok(reply),
        };
        match self.client.propose(StoreCommand(exempt)).await {
            // The cluster has not committed version 2.
            Err(ClientError::VersionRequired(_)) => Ok(reply),
            result => result,
        }
    }
}
