//! The commands that a connection has queued between MULTI and EXEC.

use bytes::Bytes;

use super::reply::Token;
use super::table::{Admin, ErrorText};
use crate::store::{BATCH_HEADER_BYTES, COMMAND_BYTES_MAX, Op};

/// An open transaction. Nothing reaches the store before EXEC.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    ops: Vec<Op>,
    steps: Vec<Step>,
    /// What the operations take in the log, and the other commands in memory.
    bytes: usize,
    aborted: bool,
    /// The reply to each command, if the transaction is refused from the start.
    refusal: Option<&'static str>,
}

/// The source of one element of EXEC's reply.
#[derive(Debug)]
pub(super) enum Step {
    /// The answer to the next operation.
    Store,
    /// A command that the connection answers, after the store has executed the operations.
    Admin(Admin, Vec<Bytes>),
    Invalid(ErrorText),
}

impl Transaction {
    /// A refusal is reported for each queued command, because client libraries look for the cause there.
    pub(super) fn new(refusal: Option<&'static str>) -> Self {
        Self { aborted: refusal.is_some(), refusal, ..Self::default() }
    }

    /// Queues a read or write, and returns the reply.
    pub(super) fn push_op(&mut self, op: Op) -> Token {
        let reply = self.push(Step::Store, op.encoded_len());
        if !self.aborted {
            self.ops.push(op);
        }
        reply
    }

    pub(super) fn push_admin(&mut self, kind: Admin, args: Vec<Bytes>) -> Token {
        // A membership change is no part of the transaction's log entry, so it could not be atomic.
        if kind == Admin::Raft {
            return self.reject("ERR Command not allowed inside a transaction".into());
        }
        let bytes = args.iter().map(|arg| size_of::<Bytes>() + arg.len()).sum();
        self.push(Step::Admin(kind, args), bytes)
    }

    pub(super) fn push_invalid(&mut self, text: ErrorText) -> Token {
        let bytes = text.len();
        self.push(Step::Invalid(text), bytes)
    }

    /// Aborts the transaction and returns the command's reply. Later commands are acknowledged and dropped.
    pub(super) fn reject(&mut self, text: ErrorText) -> Token {
        *self = Self { aborted: true, refusal: self.refusal, ..Self::default() };
        Token::Error(text)
    }

    /// Returns what EXEC has to do, or its error.
    pub(super) fn finish(self) -> Result<(Vec<Op>, Vec<Step>), Token> {
        if self.aborted {
            return Err(Token::Error("EXECABORT Transaction discarded because of previous errors.".into()));
        }
        Ok((self.ops, self.steps))
    }

    fn push(&mut self, step: Step, bytes: usize) -> Token {
        if let Some(refusal) = self.refusal {
            return Token::Error(format!("ERR {refusal}").into());
        }
        if !self.aborted {
            self.bytes += bytes;
            let framing = BATCH_HEADER_BYTES + Op::Reserve(0).encoded_len();
            if framing + self.bytes > COMMAND_BYTES_MAX || self.steps.len() == COMMANDS_MAX {
                let limits = format!("{COMMAND_BYTES_MAX} bytes or {COMMANDS_MAX} commands");
                return self.reject(format!("ERR the transaction exceeds {limits}; split it").into());
            }
            self.steps.push(step);
        }
        Token::Simple("QUEUED")
    }
}

/// The most commands in a transaction.
const COMMANDS_MAX: usize = 65_536;
