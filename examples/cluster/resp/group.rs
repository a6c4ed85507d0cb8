//! Gathers pipelined requests into one write or one read.

use bytes::Bytes;

use super::reply::Token;
use crate::store::{BATCH_HEADER_BYTES, Op, Query};

/// Requests that are answered together.
#[derive(Default)]
pub(super) struct Group {
    pub(super) work: Work,
    pub(super) slots: Vec<Slot>,
    // The memory size of its requests.
    bytes: usize,
}

#[derive(Default)]
pub(super) enum Work {
    #[default]
    None,
    Writes {
        ops: Vec<Op>,
        // Their size in the log.
        bytes: usize,
    },
    Reads(Vec<Query>),
}

/// A place in the order of the replies.
pub(super) enum Slot {
    /// A reply that needs no work.
    Ready(Token),
    /// The next reply of the group's work.
    Work,
}

impl Group {
    pub(super) fn count(&mut self, args: &[Bytes]) {
        self.bytes += args.iter().map(|arg| arg.len() + ARG_BYTES).sum::<usize>();
    }

    pub(super) fn is_full(&self) -> bool {
        self.slots.len() >= GROUP_REQUESTS_MAX || self.bytes >= GROUP_BYTES_MAX
    }

    pub(super) fn has_room_for_write(&self, op: &Op) -> bool {
        match &self.work {
            Work::None => true,
            Work::Writes { bytes, .. } => bytes + op.encoded_len() <= GROUP_BYTES_MAX,
            Work::Reads(_) => false,
        }
    }

    pub(super) fn has_room_for_read(&self) -> bool {
        !matches!(self.work, Work::Writes { .. })
    }

    pub(super) fn push_write(&mut self, op: Op) {
        let len = op.encoded_len();
        match &mut self.work {
            Work::Writes { ops, bytes } => {
                ops.push(op);
                *bytes += len;
            }
            work => *work = Work::Writes { ops: vec![op], bytes: BATCH_HEADER_BYTES + len },
        }
        self.slots.push(Slot::Work);
    }

    pub(super) fn push_read(&mut self, query: Query) {
        match &mut self.work {
            Work::Reads(queries) => queries.push(query),
            work => *work = Work::Reads(vec![query]),
        }
        self.slots.push(Slot::Work);
    }
}

/// The maximum number of requests in a group.
const GROUP_REQUESTS_MAX: usize = 1024;
/// The maximum bytes of a group's requests, and of its writes in one log command, unless a single request is
/// larger.
const GROUP_BYTES_MAX: usize = 128 << 10;
/// The memory overhead of an argument.
const ARG_BYTES: usize = 32;
