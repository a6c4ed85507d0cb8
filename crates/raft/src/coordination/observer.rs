//! Follows the holder of a lock, from a member or from a client.

use quorate_driver::simulation;
use tokio::time::sleep;

use super::claim::race;
use super::limits::RETRY_PAUSE;
use super::table::{Held, Holder};
use super::waiting::wait_for;
use super::{Access, Coordinator, LockError, LockTable};
use crate::ReadError;

/// Follows the holder of one name, from [`Coordinator::observe`].
#[derive(Debug)]
pub struct Observer {
    access: Access,
    name: String,
    /// The last result of `next`.
    seen: Option<Option<Holder>>,
}

impl Observer {
    pub(super) fn new(access: Access, name: &str) -> Self {
        Self { access, name: name.to_owned(), seen: None }
    }

    /// Returns the current holder on the first call, and afterwards waits for a change. `None` means vacant.
    ///
    /// Holders come in order, but one that lasted briefly may be skipped. Without a quorum the call keeps
    /// waiting, so the last result may be stale.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future loses no change.
    ///
    /// # Errors
    ///
    /// [`LockError::Read`] once the node has stopped, or its transport has shut down. [`LockError::Propose`]
    /// within seconds if the node is misconfigured or was removed from the group.
    pub async fn next(&mut self) -> Result<Option<Holder>, LockError> {
        match &self.access.clone() {
            access @ Access::Member(coordinator) => race(self.changed(coordinator), access.cut_off())
                .await
                .unwrap_or(Err(ReadError::Stopped.into())),
            Access::Remote(client) => {
                let is_new = |held: Option<&Held>| self.seen != Some(held.cloned().map(Held::holder));
                let held = wait_for(client, &self.name, is_new).await?;
                Ok(self.seen.insert(held.map(Held::holder)).clone())
            }
        }
    }

    async fn changed(&mut self, coordinator: &Coordinator) -> Result<Option<Holder>, LockError> {
        let node = coordinator.node();
        let mut progress = coordinator.0.progress.clone();
        loop {
            let problem = progress.borrow_and_update().problem.clone();
            match problem {
                Some(problem) if node.status().leader.is_none() => return Err(problem.into()),
                _ => {}
            }
            let name = self.name.clone();
            let find = move |table: &LockTable| table.holder(&name);
            // A node that has just started replays old holders, so the first read must be linearizable.
            let found = if self.seen.is_none() { node.read(find).await } else { node.local(find).await };
            match found {
                Ok(holder) if self.seen.as_ref() == Some(&holder) => {
                    simulation::in_order(progress.changed()).await.map_err(|_| ReadError::Stopped)?;
                }
                Ok(holder) => return Ok(self.seen.insert(holder).clone()),
                Err(ReadError::Stopped) => return Err(ReadError::Stopped.into()),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }
}
