//! Holds a request back briefly while its node cannot serve.

use std::time::Duration;

use quorate_driver::Handle;
use tokio::time::timeout;

use crate::client::protocol::{Code, Failure};
use crate::engine::Status;
use crate::engine::status::Availability;
use crate::node::AnyNode;
use crate::types::error::DISPUTE;

/// Admits a user's request, which a dispute refuses.
pub(super) async fn ready(node: &AnyNode) -> Result<Status, Failure> {
    let status = caught_up(node).await?;
    if status.is_disputed {
        return Err(Code::Disputed.because(DISPUTE));
    }
    Ok(status)
}

/// Waits briefly for an election. A refusal tells the client that the request had no effect, which a timeout
/// would not.
pub(super) async fn caught_up(node: &AnyNode) -> Result<Status, Failure> {
    // If nothing commits, no other node would do better, and reads and the member list still work.
    let is_ready =
        |status: &Status| status.is_caught_up() || status.availability == Availability::CommitStalled;
    let status = node.status();
    if is_ready(&status) {
        return Ok(status);
    }
    match Box::pin(timeout(READY_WAIT, node.wait(is_ready))).await {
        Ok(status) => status.map_err(|reason| Code::Closed.because(reason)),
        Err(_) => {
            let why =
                node.health().err().map_or_else(|| "it was not ready".to_owned(), |why| why.to_string());
            Err(Code::Elsewhere.because(format!("node {}: {why}", node.id())))
        }
    }
}

const READY_WAIT: Duration = Duration::from_millis(250);
