//! Lets the typed writes of one client change a key in turns, so that they do not fail each other's
//! comparisons. The turns only save work: each write is still conditional.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    by_key: BTreeMap<Vec<u8>, Queue>,
    last_ticket: u64,
}

#[derive(Debug)]
struct Queue {
    /// The calls by their tickets. The first has the turn.
    calls: BTreeMap<u64, Arc<Notify>>,
    /// When that turn began.
    since: Instant,
}

/// A place in a key's queue, until it is dropped.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    key: &'a [u8],
    ticket: u64,
}

impl Turns {
    /// Waits for the earlier calls on `key`, at most until `deadline`. Once one of them has taken
    /// [`TURN_MAX`], as in an outage or if it is not polled, all go ahead.
    pub(super) async fn take<'a>(&'a self, key: &'a [u8], deadline: Instant) -> Turn<'a> {
        let woken = Arc::new(Notify::new());
        let ticket = {
            let mut queues = self.queues();
            queues.last_ticket += 1;
            let ticket = queues.last_ticket;
            let new = || Queue { calls: BTreeMap::new(), since: Instant::now() };
            queues.by_key.entry(key.to_vec()).or_insert_with(new).calls.insert(ticket, Arc::clone(&woken));
            ticket
        };
        let turn = Turn { turns: self, key, ticket };
        while let Some(until) = turn.waits_until().filter(|_| Instant::now() < deadline) {
            let _ = timeout_at(until, woken.notified()).await;
        }
        turn
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Turn<'_> {
    /// When to look again, or `None` if the call may go ahead.
    fn waits_until(&self) -> Option<Instant> {
        let mut queues = self.turns.queues();
        let queue = queues.by_key.get(self.key)?;
        let (&first, _) = queue.calls.first_key_value()?;
        // A later ticket is first if this call's queue was dissolved.
        if first >= self.ticket {
            return None;
        }
        let until = queue.since + TURN_MAX;
        if Instant::now() < until {
            return Some(until);
        }
        for woken in queues.by_key.remove(self.key)?.calls.values() {
            woken.notify_one();
        }
        None
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.queues();
        let Some(queue) = queues.by_key.get_mut(self.key) else { return };
        if queue.calls.remove(&self.ticket).is_none() {
            return;
        }
        match queue.calls.first_key_value() {
            Some((&next, woken)) if next > self.ticket => {
                woken.notify_one();
                queue.since = Instant::now();
            }
            Some(_) => {}
            None => drop(queues.by_key.remove(self.key)),
        }
    }
}

const TURN_MAX: Duration = Duration::from_millis(250);
