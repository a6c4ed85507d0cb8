//! Proposing commands.

use std::cell::LazyCell;

use quorate_driver::Error as DriverError;

use super::{AnyNode, Node};
#[cfg(feature = "typed")]
use crate::engine::Priority;
use crate::engine::{Answer, EncodedCommand, Proposal, Slot};
use crate::node::driver::{Pending, Reply, Request};
use crate::types::error::ProposeError;
use crate::types::session_id::SessionId;
use crate::types::state_machine::{Command, StateMachine};

/// An encoded command, and the slot for its response.
pub(crate) struct Prepared {
    pub(super) command: EncodedCommand,
    pub(super) slot: Slot,
}

#[cfg(feature = "typed")]
impl Prepared {
    pub(crate) fn with_priority(mut self, priority: Priority) -> Self {
        self.command.priority = priority;
        self
    }
}

/// # Proposals
impl<S: StateMachine> Node<S> {
    /// Replicates a command, and returns its response once it is committed and applied on this node.
    ///
    /// Concurrent proposals are batched, and may be applied in any order. A proposal made after another has
    /// succeeded is applied after it. The examples on this page use the `Counter` at its [top](Node).
    ///
    /// ```
    #[doc = include_str!("doctest_counter.txt")]
    /// use quorate_raft::{Node, ProposeError};
    ///
    /// async fn add_five(node: &Node<Counter>) -> Result<(), ProposeError> {
    ///     let total = node.propose(5_u32).await?;
    ///     println!("the total is {total}");
    ///     Ok(())
    /// }
    /// # }
    /// ```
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
        let proposed = self.any.propose(prepare::<S>(&self.any, command.into(), None)?, None);
        proposed.await.map(response::<S>)
    }

    /// Proposes several commands at once, and returns one result for each, in the same order.
    ///
    /// It costs less than as many concurrent calls of [`propose`](Self::propose), and gives the same
    /// guarantees. The batch is not atomic: each command succeeds or fails on its own. To apply several
    /// changes together or in a fixed order, put them in one command.
    ///
    /// ```
    #[doc = include_str!("doctest_counter.txt")]
    /// use quorate_raft::Node;
    ///
    /// async fn add_all(node: &Node<Counter>) {
    ///     for result in node.propose_batch([1_u32, 2, 3]).await {
    ///         match result {
    ///             Ok(total) => println!("the total was {total}"),
    ///             Err(error) => println!("{:?}: {error}", error.outcome()),
    ///         }
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, any of the commands may still be committed.
    ///
    /// # Errors
    ///
    /// As for `propose`. The commands beyond `Config::proposals_max` or `Config::uncommitted_bytes_max` fail
    /// with [`ProposeError::Overloaded`], even on an idle node.
    #[doc(alias("client_write_many", "bulk"))]
    pub async fn propose_batch(
        &self,
        commands: impl IntoIterator<Item: Into<S::Command>>,
    ) -> Vec<Result<S::Response, ProposeError>> {
        // The caller's code runs first, so that a panic in it leaves nothing counted.
        let commands = commands.into_iter().map(|command| prepare::<S>(&self.any, command.into(), None));
        let pending = self.any.enqueue_batch(commands.collect());
        // The last answer usually comes last, so waiting for it first wakes this task only once.
        let mut results = Vec::with_capacity(pending.len());
        for pending in pending.into_iter().rev() {
            results.push(filled_slot(pending).await.map(response::<S>));
        }
        results.reverse();
        results
    }
}

/// Like [`Node::propose`], ahead of the proposals that wait on this node.
#[cfg(feature = "typed")]
pub(crate) async fn propose_urgent<S: StateMachine>(
    node: &Node<S>,
    command: S::Command,
) -> Result<S::Response, ProposeError> {
    let prepared = prepare::<S>(&node.any, command, None)?.with_priority(Priority::Urgent);
    node.any.propose(prepared, None).await.map(response::<S>)
}

/// Encodes a command for a node that runs an `S`.
///
/// `source` is what the command was decoded from. The command itself is never applied, because encoding may
/// have changed it.
pub(crate) fn prepare<S: StateMachine>(
    node: &AnyNode,
    command: S::Command,
    source: Option<&[u8]>,
) -> Result<Prepared, ProposeError> {
    let status = LazyCell::new(|| node.status());
    let (mut encoded, decoded) = EncodedCommand::with_status::<S>(&command, source, node.schema, || *status)?;
    let is_typed = S::Command::HOOKS.bincode.is_some();
    if is_typed && encoded.len() > node.command_bytes_max / 2 {
        if let Some(len) = S::Command::HOOKS.bincode.and_then(|bincode| (bincode.len)(&command)) {
            encoded.growth = encoded.len().saturating_sub(len);
        }
    }
    // The decoded command saves this node decoding it again. A type that is not `Typed` may keep the buffer
    // that it was decoded from. While older members may transcode the command, this node must apply what the
    // log has.
    let is_logged_as_is = is_typed && node.exact_version <= status.application_version;
    let decoded = if is_logged_as_is { decoded } else { None };
    Ok(Prepared { command: encoded, slot: Slot::new::<S::Command, S::Response>(decoded) })
}

/// Like [`prepare`], for a command whose `bytes` need no check beyond having decoded.
///
/// `bytes` may be a slice of a transport's buffer. The log does not retain that, because a stamp makes a
/// copy.
#[cfg(feature = "typed")]
pub(crate) fn prepare_canonical<S: StateMachine>(
    node: &AnyNode,
    command: &S::Command,
    bytes: bytes::Bytes,
) -> Prepared {
    debug_assert!(node.uses_time);
    let command = EncodedCommand::requiring(bytes, S::required_version(command), || node.status());
    Prepared { command, slot: Slot::new::<S::Command, S::Response>(None) }
}

/// The response in a slot that an `S` has filled.
pub(crate) fn response<S: StateMachine>(slot: Slot) -> S::Response {
    slot.into_response::<S::Command, S::Response>()
}

impl AnyNode {
    /// Proposes a command now, and returns a future of its filled slot. `once` is the command's session and
    /// its number in that.
    pub(crate) fn propose(
        &self,
        Prepared { command, slot }: Prepared,
        once: Option<(SessionId, u64)>,
    ) -> impl Future<Output = Result<Slot, ProposeError>> + use<> {
        filled_slot(self.enqueue(self.wrap(command, once), Some(slot)))
    }

    /// Proposes a change of the sessions or the time.
    pub(super) async fn propose_without_command(&self, proposal: Proposal) -> Result<(), ProposeError> {
        answer(self.enqueue(proposal.into(), None)).await.map(drop)
    }

    fn wrap(&self, command: EncodedCommand, once: Option<(SessionId, u64)>) -> EncodedCommand {
        command.wrap(|command| match once {
            Some((session, sequence)) => Proposal::Once { session, sequence, command },
            None if self.uses_time => Proposal::Stamped(command),
            None => Proposal::Command(command),
        })
    }

    pub(super) fn enqueue(
        &self,
        command: EncodedCommand,
        slot: Option<Slot>,
    ) -> Result<Pending, ProposeError> {
        let (reply, answer) = self.admit(&command, slot)?;
        self.send(1, command.len(), Request::Propose(command, reply))?;
        Ok(answer)
    }

    fn enqueue_batch(
        &self,
        commands: Vec<Result<Prepared, ProposeError>>,
    ) -> Vec<Result<Pending, ProposeError>> {
        let mut batch = Vec::with_capacity(commands.len());
        let mut bytes = 0;
        let mut pending = Vec::from_iter(commands.into_iter().map(|prepared| {
            let Prepared { command, slot } = prepared?;
            let command = self.wrap(command, None);
            let (reply, answer) = self.admit(&command, Some(slot))?;
            bytes += command.len();
            batch.push((command, reply));
            Ok(answer)
        }));
        if let Err(error) = self.send(batch.len(), bytes, Request::ProposeBatch(batch)) {
            for answer in pending.iter_mut().filter(|answer| answer.is_ok()) {
                *answer = Err(error.clone());
            }
        }
        pending
    }

    fn admit(&self, command: &EncodedCommand, slot: Option<Slot>) -> Result<(Reply, Pending), ProposeError> {
        let len = command.len();
        let max = self.command_bytes_max;
        if len > max {
            return Err(ProposeError::TooLarge { len, max });
        }
        let refusal = |limit| {
            if self.is_stopping() { ProposeError::NotRunning } else { ProposeError::Overloaded(limit) }
        };
        self.quota.admit(len, command.priority, slot).map_err(refusal)
    }

    /// Sends `count` admitted proposals of `bytes` in all to the engine's task.
    fn send(&self, count: usize, bytes: usize, request: Request) -> Result<(), ProposeError> {
        self.driver.send(request).map_err(|error| {
            self.quota.subtract(count, bytes);
            match error {
                DriverError::Full { .. } => ProposeError::Overloaded("proposals_max"),
                _ => ProposeError::NotRunning,
            }
        })
    }
}

pub(super) async fn answer(pending: Result<Pending, ProposeError>) -> Answer<Slot> {
    pending?.await.unwrap_or(Err(ProposeError::Stopped))
}

async fn filled_slot(pending: Result<Pending, ProposeError>) -> Result<Slot, ProposeError> {
    answer(pending).await?.ok_or(ProposeError::ResponseLost)
}
