use quorate_core::{NodeId, Outcome};
use quorate_raft::engine::ProposalId;
use quorate_raft::session::ReadToken;
use quorate_raft::status::Event;
use quorate_raft::storage::{EntryId, Index, Term};

use super::clients::{Invocation, OperationId};
use super::machine::Execution;

/// What a host did in its last event, for the invariants to check.
#[derive(Clone, Debug)]
pub enum Seen {
    /// It sent a vote for this node.
    Voted {
        /// The vote's term.
        term: Term,
        /// The node that got the vote.
        candidate: NodeId,
    },
    /// It told a leader that it holds the leader's log, durably.
    Accepted {
        /// The leader's term.
        term: Term,
        /// The last matching index.
        matched: Index,
    },
    /// It changed its log in memory and gave the change to its disk; entries from here on are new.
    Wrote {
        /// The first new index.
        from: Index,
    },
    /// It wrote a configuration to its log.
    Configured {
        /// The entry.
        id: EntryId,
        /// The voters, of both sets if it is joint.
        voters: Vec<NodeId>,
    },
    /// An administrative request failed as not done.
    RequestRefused(u64),
    /// It emitted an event.
    Told(Event),
    /// Its state machine applied an entry.
    Applied {
        /// The entry.
        id: EntryId,
        /// A hash of all that was applied so far, this included.
        history: u64,
        /// The command that the application ran for it, if any.
        execution: Option<Execution>,
        /// The answer to its proposer, if it is a proposal.
        answer: Option<Answer>,
        /// The proposal that the entry was said to answer.
        proposal: Option<ProposalId>,
    },
    /// Its state machine was restored from a snapshot, or found in its database.
    Restored {
        /// As of this entry.
        last: EntryId,
        /// The hash of all that was applied up to there.
        history: u64,
    },
    /// A client asked for something.
    Invoked {
        /// The operation.
        operation: OperationId,
        /// What it asks for.
        call: Invocation,
    },
    /// A client got its answer.
    Answered {
        /// The operation.
        operation: OperationId,
        /// The response.
        answer: Answer,
        /// The node's read token at that moment.
        token: ReadToken,
    },
    /// Something to count in the [`Totals`](super::Totals).
    Counted(&'static str),
}

/// A response to a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// A write was applied at this index.
    Written(Index),
    /// A read of the operation's register.
    Read {
        /// The last index that the read reflects.
        index: Index,
        /// What the register held: the operation that wrote it last.
        value: Option<OperationId>,
    },
    /// An error, with what it says of the outcome.
    Failed(Outcome),
    /// The read's token was taken for another cluster's.
    TokenRefused,
    /// A session was opened or closed.
    Done,
    /// The session is unknown.
    SessionExpired,
    /// The session has applied a later command.
    Superseded,
}
