//! Clients that hold a read token, and the history that must be sequentially consistent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, Outcome, Time};
use quorate_raft::session::ReadToken;
use quorate_raft::storage::Index;
use quorate_sim::Violation;
use quorate_sim::check::history::Reply;
use quorate_sim::check::{self, Call, Register, Value, Verdict};
use quorate_sim::traces::Trace;

use super::clients::{Client, Level, OperationId};
use super::history::{BUDGET, value};
use super::seen::Answer;

/// Each token holder is one process of the history. So is each start of a node, for its local reads.
#[derive(Debug, Default)]
pub(super) struct Holders {
    holders: [Holder; Client::HOLDERS],
    history: check::History,
    crashes: BTreeMap<NodeId, u64>,
}

#[derive(Debug, Default)]
struct Holder {
    token: ReadToken,
    /// The newest index that it has written or read.
    seen: Index,
    /// The operation that it waits for, its place in the history, and when it gives up.
    open: Option<(OperationId, check::history::OperationId, Time)>,
}

impl Holders {
    /// The level of this holder's next read, or `None` while it waits for an answer.
    pub(super) fn level(&self, holder: usize, now: Time) -> Option<Level> {
        let Holder { token, seen, open } = self.holders[holder];
        open.is_none_or(|(.., deadline)| deadline <= now).then_some(Level::Sequential { token, seen })
    }

    pub(super) fn invoke(&mut self, holder: usize, operation: OperationId, writes: bool, now: Time) {
        let call = if writes { Call::Write(value(operation)) } else { Call::Read };
        let id = self.history.invoke(holder as u64, operation.key(), call);
        self.holders[holder].open = Some((operation, id, now + Duration::from_millis(300)));
    }

    pub(super) fn crashed(&mut self, node: NodeId) {
        *self.crashes.entry(node).or_default() += 1;
    }

    pub(super) fn answered(
        &mut self,
        node: NodeId,
        operation: OperationId,
        answer: Answer,
        token: ReadToken,
    ) {
        let read = |written: Option<OperationId>| written.map_or(Value::Nil, value);
        if let (Client::Local, Answer::Read { value, .. }) = (operation.client(), answer) {
            let process = node.get() << 32 | self.crashes.get(&node).copied().unwrap_or(0);
            let id = self.history.invoke(process, operation.key(), Call::Read);
            return self.history.returned(id, read(value));
        }
        let Client::Holder(holder) = operation.client() else { return };
        let holder = &mut self.holders[holder];
        let Some((_, id, _)) = holder.open.take_if(|(open, ..)| *open == operation) else { return };
        let (index, output) = match answer {
            Answer::Written(index) => (index, Value::Nil),
            Answer::Read { index, value } => (index, read(value)),
            Answer::Failed(Outcome::NotDone) | Answer::TokenRefused => return self.history.failed(id),
            _ => return,
        };
        // The token travels as text, as in a cookie.
        (holder.token, holder.seen) = (token.to_string().parse().expect("a token parses"), index);
        self.history.returned(id, output);
    }

    pub(super) fn check(&self, trace: &Trace) -> Result<(), Violation> {
        let operations = self.history.operations();
        // An unknown write that no read saw may never have happened. Leaving it out shortens the search.
        let read: BTreeSet<_> = operations.iter().filter_map(|operation| operation.output()).collect();
        let mut history = check::History::new();
        for operation in operations {
            let was_read = matches!(&operation.call, Call::Write(value) if read.contains(value));
            if was_read || matches!(operation.reply, Reply::Returned { .. }) {
                history.push(operation.clone());
            }
        }
        match check::sequential(&Register::default(), &history, &BUDGET) {
            Verdict::Holds(_) => {}
            Verdict::Unknown(_) => trace.note_undecided(),
            Verdict::Violated(found) => {
                let blocked = &history.operations()[found.blocked];
                return Err(Violation::new("history is sequential", format!("no order admits {blocked:?}")));
            }
        }
        Ok(())
    }
}
