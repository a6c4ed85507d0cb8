//! Follows a name's holder from outside the group.

use tokio::time::sleep;

use super::LockTable;
use super::limits::RETRY_PAUSE;
use super::table::Held;
use crate::client::{Client, ClientError};

/// Waits until a name's holder satisfies `until`, also through outages.
pub(super) async fn wait_for(
    client: &Client<LockTable>,
    name: &str,
    until: impl Fn(Option<&Held>) -> bool,
) -> Result<Option<Held>, ClientError> {
    loop {
        match client.query_and_subscribe(name.to_owned()).await {
            Ok((held, _)) if until(held.as_ref()) => return Ok(held),
            // Whatever ends the wait, the next query finds the truth.
            Ok((_, handovers)) => {
                if handovers.with_keys(name).next().await.is_err() {
                    sleep(RETRY_PAUSE).await;
                }
            }
            Err(error) if error.is_transient() => sleep(RETRY_PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}
