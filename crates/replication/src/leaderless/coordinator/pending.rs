use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use super::overtaken::Overtaken;
use super::round::{Entry, Round, State};
use crate::error::{Error, Refusal};
use crate::key::Key;
use crate::leaderless::level::{Level, Sloppy};
use crate::leaderless::message::Epoch;
use crate::leaderless::operation::{Action, Context, Errand, OperationId, Seen};
use crate::leaderless::record::{Proposal, Record};
use crate::leaderless::session::Token;
use crate::leaderless::version::Ordinal;
use crate::leaderless::view::Owners;
use crate::manner::Manner;

/// An operation under way.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    pub(super) number: u64,
    pub(super) origin: Origin,
    pub(super) key: Key,
    pub(super) manner: Manner,
    pub(super) action: Action,
    pub(super) deadline: Time,
    pub(super) session: Option<Token>,
    pub(super) level: Level,
    pub(super) sloppy: Option<Sloppy>,
    /// Nodes that are no owners, and keep the write for one.
    pub(super) stood_in: BTreeSet<NodeId>,
    pub(super) owners: Owners,
    /// In which epoch the round is counted.
    pub(super) epoch: Epoch,
    /// Counts rounds.
    pub(super) attempt: u32,
    pub(super) phase: Phase,
    pub(super) round: Round,
    /// It waits for a stamp or an ordinal.
    pub(super) wants_number: bool,
    /// A change that was proposed, and may or may not have taken effect.
    pub(super) proposed: Option<Proposed>,
    /// A write or a request for a dot was sent before, or a dot was made: an owner may have stored the write though it refuses now.
    pub(super) maybe_written: bool,
    /// Of a last-writer value: who had a later one.
    pub(super) overtaken: Overtaken,
    /// How often it was outbid.
    pub(super) outbid: u32,
    /// Under which time it stands in the timers.
    pub(super) timer: Option<Time>,
}

/// Who wants an operation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Origin {
    /// The application, which is to be answered.
    Application(OperationId),
    /// The node itself.
    Errand(Errand),
}

/// A change of a consensus register that may have been accepted somewhere.
#[derive(Clone, Debug)]
pub(super) struct Proposed {
    /// Every ballot under which it was proposed. Any of them may come to light yet, however many came after it, until a
    /// quorum has accepted a later proposal of this node.
    pub(super) ballots: Vec<Ordinal>,
    /// The value that it made.
    pub(super) value: Option<Bytes>,
}

/// Where an operation is.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    /// It has to wait its turn, or for a number.
    Waiting,
    /// It asks for records, and digests of them.
    Read { replies: Vec<(NodeId, Reply)>, is_behind: bool },
    /// It brings owners up to date before a read is answered.
    Repair { record: Box<Record>, digest: u128 },
    /// It waits for another read that does so, with the same record.
    Joined { record: Box<Record> },
    /// It asks for tags.
    Tag,
    /// It has an owner make a dot.
    Mint,
    /// It writes a record.
    Write { record: Bytes, context: Context },
    /// It asks for promises.
    Prepare { ballot: Ordinal, highest: Box<Proposal> },
    /// It asks for acceptance.
    Accept { proposal: Box<Proposal>, promise: Option<Ordinal>, applied: bool },
    /// It was outbid, and tries again then.
    Pause { until: Time },
}

/// What an owner has answered to a read.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    /// Of its record; zero if it has none.
    pub(super) digest: u128,
    /// The record, and as it is stored. `None` if there is none, or if only the digest is known.
    pub(super) record: Option<Box<(Record, Bytes)>>,
}

impl Reply {
    /// Whether all is known that the owner has.
    pub(super) fn is_whole(&self) -> bool {
        self.digest == 0 || self.record.is_some()
    }
}

impl Phase {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Read { .. } => "read",
            Self::Repair { .. } => "repair",
            Self::Joined { .. } => "joined",
            Self::Tag => "tag",
            Self::Mint => "mint",
            Self::Write { .. } => "write",
            Self::Prepare { .. } => "prepare",
            Self::Accept { .. } => "accept",
            Self::Pause { .. } => "pause",
        }
    }
}

impl Pending {
    /// When it next wants to be looked at.
    pub(super) fn wake(&self) -> Time {
        match self.phase {
            Phase::Pause { until } => until.min(self.deadline),
            Phase::Waiting | Phase::Joined { .. } => self.deadline,
            _ => {
                let hedge = self.round.hedge_at.unwrap_or(Time::MAX);
                self.deadline.min(self.round.resend_at).min(hedge)
            }
        }
    }

    /// A last-writer value that was not acknowledged may be found yet: what the session writes next must be stamped later. Not
    /// if an owner found the stamp too far ahead, or the session could write no more until the clocks have come that far.
    pub(super) fn remember_attempt(&mut self) {
        let (Phase::Write { context, .. }, Some(token)) = (&self.phase, &mut self.session) else { return };
        let has_drifted = |entry: &Entry| entry.state == State::Refused(Refusal::Drift);
        if let (Seen::Stamp(stamp), false) = (&context.seen, self.round.entries.iter().any(has_drifted)) {
            token.dependencies.follow(stamp.hybrid);
        }
    }

    /// What the application is told if it ends here.
    pub(super) fn failure(&self) -> Error {
        let short = self.round.tally.standing();
        let unanswered = Error::Unanswered { answered: short.have, needed: short.needed };
        let indeterminate = Error::Indeterminate { acked: short.have, needed: short.needed };
        let refusal = self.round.refusal();
        if self.proposed.is_some() {
            // The acknowledgements of this round are not those of the proposal.
            return Error::Indeterminate { acked: 0, needed: short.needed };
        }
        match (&self.phase, refusal) {
            (Phase::Read { is_behind: true, .. }, _) => Error::Behind,
            (Phase::Pause { .. }, Some(refusal)) if !self.maybe_written => Error::Refused(refusal),
            (Phase::Waiting | Phase::Pause { .. }, _) if self.maybe_written => indeterminate,
            (Phase::Waiting | Phase::Pause { .. } | Phase::Joined { .. }, _) => unanswered,
            (Phase::Mint | Phase::Write { .. }, _) if self.maybe_written => indeterminate,
            (_, Some(refusal)) if self.round.tally.acknowledged() == 0 => Error::Refused(refusal),
            (Phase::Read { .. } | Phase::Repair { .. } | Phase::Tag | Phase::Prepare { .. }, _) => unanswered,
            (Phase::Accept { applied: false, .. }, _) => unanswered,
            (Phase::Mint | Phase::Write { .. } | Phase::Accept { .. }, _) => indeterminate,
        }
    }
}
