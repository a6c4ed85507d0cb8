//! Proposing commands.

use quorate_driver::Error as DriverError;
use tokio::sync::oneshot;

use super::Node;
use crate::engine::{Answer, EncodedCommand, Proposal};
use crate::node::driver::{Pending, Reply, Request};
use crate::types::error::ProposeError;
use crate::types::session_id::SessionId;
use crate::types::state_machine::{Command, StateMachine};

/// An encoded command, and the value that its bytes decode to, which saves this node decoding them again.
pub(crate) type Prepared<S> = (EncodedCommand, Option<<S as StateMachine>::Command>);

impl<S: StateMachine> Node<S> {
    /// Replicates a command, and returns its response once it is committed and applied on this node.
    ///
    /// Concurrent proposals are batched, and may be applied in any order. A proposal made after another has
    /// succeeded is applied after it. See the [example](Node).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the command may still be committed.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. Its [`outcome`](ProposeError::outcome) is either not done, so a retry is safe, or
    /// unknown. A [`session`](Node::session) makes all retries safe.
    #[doc(alias("write", "client_write"))]
    pub async fn propose(&self, command: impl Into<S::Command>) -> Result<S::Response, ProposeError> {
        self.propose_encoded(self.encode(command.into(), None)?, None).await
    }

    /// Proposes several commands at once, and returns one result for each, in the same order.
    ///
    /// It costs less than as many concurrent calls of [`propose`](Self::propose), and gives the same guarantees. The
    /// batch is not atomic: each command succeeds or fails on its own. To apply several changes together or in a
    /// fixed order, put them in one command.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, any of the commands may still be committed.
    ///
    /// # Errors
    ///
    /// As for `propose`. The commands beyond `Config::proposals_max` or `Config::uncommitted_bytes_max` fail with
    /// [`ProposeError::Overloaded`], even on an idle node.
    #[doc(alias("client_write_many", "bulk"))]
    pub async fn propose_batch(
        &self,
        commands: impl IntoIterator<Item: Into<S::Command>>,
    ) -> Vec<Result<S::Response, ProposeError>> {
        // The caller's code runs first, so that a panic in it leaves nothing counted.
        let commands = commands.into_iter().map(|command| {
            let (encoded, decoded) = self.encode(command.into(), None)?;
            Ok((self.wrap(encoded, None), decoded))
        });
        let commands: Vec<Result<_, ProposeError>> = commands.collect();
        let (mut batch, mut bytes) = (Vec::with_capacity(commands.len()), 0);
        let mut pending = Vec::from_iter(commands.into_iter().map(|command| {
            let (command, decoded) = command?;
            let (reply, answer) = self.admit(&command, decoded)?;
            bytes += command.len();
            batch.push((command, reply));
            Ok(answer)
        }));
        if let Err(error) = self.send(batch.len(), bytes, Request::ProposeBatch(batch)) {
            pending
                .iter_mut()
                .filter(|answer| answer.is_ok())
                .for_each(|answer| *answer = Err(error.clone()));
        }
        // The last answer usually comes last, so waiting for it first wakes this task only once.
        let mut results = Vec::with_capacity(pending.len());
        for answer in pending.into_iter().rev() {
            results.push(match answer {
                Ok(answer) => {
                    received(answer.await).and_then(|response| response.ok_or(ProposeError::ResponseLost))
                }
                Err(error) => Err(error),
            });
        }
        results.reverse();
        results
    }

    /// `once` is the command's session and its number in that.
    pub(crate) fn propose_encoded(
        &self,
        (command, decoded): Prepared<S>,
        once: Option<(SessionId, u64)>,
    ) -> impl Future<Output = Result<S::Response, ProposeError>> + use<S> {
        let pending = self.enqueue(self.wrap(command, once), decoded);
        async { received(pending?.await)?.ok_or(ProposeError::ResponseLost) }
    }

    fn wrap(&self, command: EncodedCommand, once: Option<(SessionId, u64)>) -> EncodedCommand {
        command.wrap(|command| match once {
            Some((session, sequence)) => Proposal::Once { session, sequence, command },
            None if self.0.uses_time => Proposal::Stamped(command),
            None => Proposal::Command(command),
        })
    }

    #[cfg(feature = "typed")]
    pub(crate) fn schema(&self) -> quorate_core::Schema {
        self.0.schema
    }

    /// `source` is what the command was decoded from. The command itself is never applied, because encoding may have changed it.
    pub(crate) fn encode(
        &self,
        command: S::Command,
        source: Option<&[u8]>,
    ) -> Result<Prepared<S>, ProposeError> {
        let (mut encoded, decoded) =
            EncodedCommand::with_status::<S>(&command, source, self.0.schema, || self.status())?;
        if S::Command::IS_BINCODE.is_some() && encoded.len() > self.0.command_bytes_max / 2 {
            encoded.growth =
                command.encode().map_or(0, |bincode| encoded.len().saturating_sub(bincode.len()));
        }
        // A type that is not `Typed` may keep the buffer that it was decoded from.
        let decoded = decoded.filter(|_| encoded.is_final() && S::Command::IS_BINCODE.is_some());
        Ok((encoded, decoded))
    }

    pub(super) async fn submit(&self, command: impl Into<EncodedCommand>) -> Answer<S::Response> {
        received(self.enqueue(command.into(), None)?.await)
    }

    pub(super) fn enqueue(
        &self,
        command: EncodedCommand,
        decoded: Option<S::Command>,
    ) -> Result<Pending<S>, ProposeError> {
        let (reply, answer) = self.admit(&command, decoded)?;
        self.send(1, command.len(), Request::Propose(command, reply))?;
        Ok(answer)
    }

    fn admit(
        &self,
        command: &EncodedCommand,
        decoded: Option<S::Command>,
    ) -> Result<(Reply<S>, Pending<S>), ProposeError> {
        let (len, max) = (command.len(), self.0.command_bytes_max);
        if len > max {
            return Err(ProposeError::TooLarge { len, max });
        }
        let refusal = |limit| {
            if self.is_stopping() { ProposeError::NotRunning } else { ProposeError::Overloaded(limit) }
        };
        self.0.quota.admit(len, decoded).map_err(refusal)
    }

    /// Sends `count` admitted proposals of `bytes` in all to the engine's task.
    fn send(&self, count: usize, bytes: usize, request: Request<S>) -> Result<(), ProposeError> {
        self.0.driver.send(request).map_err(|error| {
            self.0.quota.subtract(count, bytes);
            match error {
                DriverError::Full { .. } => ProposeError::Overloaded("proposals_max"),
                _ => ProposeError::NotRunning,
            }
        })
    }

    pub(crate) fn is_stopping(&self) -> bool {
        !self.0.driver.inbox().is_running()
    }
}

fn received<T>(answer: Result<Answer<T>, oneshot::error::RecvError>) -> Answer<T> {
    answer.unwrap_or(Err(ProposeError::Stopped))
}
