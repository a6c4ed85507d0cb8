use std::fmt;

use super::history::{Operation, Reply};
use super::models::Call;
use super::value::Value;

/// Displays the response to a [`Call`], printing `ok` for a plain acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Answer<'a> {
    call: &'a Call,
    output: &'a Value,
}

impl fmt::Display for Answer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.call, self.output) {
            (Call::Read | Call::Dequeue, output) => output.fmt(f),
            (_, Value::Nil) => f.write_str("ok"),
            (_, output) => output.fmt(f),
        }
    }
}

impl Operation {
    /// Returns a view of the operation for display, with its response wrapped in [`Answer`].
    ///
    /// ```
    /// use quorate_check::history::Operation;
    /// use quorate_check::{Call, History, Value, picture};
    /// let mut history = History::new();
    /// let write = history.invoke(1, "x".into(), Call::Write(5.into()));
    /// history.returned(write, Value::Nil);
    /// let words: Vec<_> = history.operations().iter().map(Operation::in_words).enumerate().collect();
    /// let drawn: Vec<_> = words.iter().map(|(id, operation)| (*id, operation)).collect();
    /// assert!(picture::svg("one write", &drawn, &[], None).contains("write 5 → ok"));
    /// ```
    pub fn in_words(&self) -> Operation<&Call, Answer<'_>> {
        let Self { process, key, call, invoked, reply } = self;
        let reply = match reply {
            Reply::Returned { at, output } => Reply::Returned { at: *at, output: Answer { call, output } },
            Reply::Failed => Reply::Failed,
            Reply::Unknown => Reply::Unknown,
        };
        Operation { process: *process, key: key.clone(), call, invoked: *invoked, reply }
    }
}

impl<I: fmt::Display, O> Operation<I, O> {
    /// Formats the request, prefixed by its key unless that is nil: `"x": write 5`.
    pub fn asked(&self) -> String {
        match &self.key {
            Value::Nil => self.call.to_string(),
            key => format!("{key}: {}", self.call),
        }
    }
}
