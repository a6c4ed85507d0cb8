//! Group commit for the leader styles.

use std::collections::VecDeque;

use quorate_core::BootId;

use crate::Write;
use crate::io::{Work, WriteId};

/// Gathers what one wake-up wants written into a single batch, and holds promises back until the write they depend on
/// is durable: there is no way to get at one before [`persisted`](Self::persisted) has passed its write.
#[derive(Clone, Debug)]
pub struct Stage<P> {
    boot: BootId,
    /// The sequence of the last batch that was sealed.
    sealed: u64,
    persisted: u64,
    /// Being gathered; its sequence will be `sealed + 1`.
    staged: Vec<Write>,
    promised: VecDeque<(u64, P)>,
}

impl<P> Stage<P> {
    pub fn new(boot: BootId) -> Self {
        Self { boot, sealed: 0, persisted: 0, staged: Vec::new(), promised: VecDeque::new() }
    }

    /// Adds to the batch that is being gathered.
    pub fn write(&mut self, write: Write) {
        self.staged.push(write);
    }

    /// The sequence of the batch that holds the newest write.
    pub fn newest(&self) -> u64 {
        self.sealed + u64::from(!self.staged.is_empty())
    }

    /// Holds something back until everything that was written so far is durable.
    pub fn promise(&mut self, promise: P) {
        self.promised.push_back((self.newest(), promise));
    }

    /// Hands the gathered batch out, if there is one.
    pub fn seal(&mut self) -> Option<Work> {
        if self.staged.is_empty() {
            return None;
        }
        self.sealed += 1;
        let id = WriteId { boot: self.boot, sequence: self.sealed };
        Some(Work::Persist { id, batch: std::mem::take(&mut self.staged) })
    }

    /// Takes a completion in. One that is none of this boot's writes changes nothing.
    pub fn persisted(&mut self, id: WriteId) {
        if id.boot == self.boot && id.sequence <= self.sealed {
            self.persisted = self.persisted.max(id.sequence);
        }
    }

    /// A promise whose write is durable.
    pub fn kept(&mut self) -> Option<P> {
        let (sequence, _) = self.promised.front()?;
        if *sequence > self.persisted {
            return None;
        }
        self.promised.pop_front().map(|(_, promise)| promise)
    }

    /// Whether there is a promise whose write is durable.
    pub fn has_kept(&self) -> bool {
        self.promised.front().is_some_and(|(sequence, _)| *sequence <= self.persisted)
    }

    /// How many promises wait.
    pub fn promised(&self) -> usize {
        self.promised.len()
    }
}
