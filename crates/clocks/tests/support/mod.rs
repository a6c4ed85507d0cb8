//! Random executions whose true causality is known.

use quorate_core::Rng;

/// What one event of an execution does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Local,
    Send,
    /// Receives the message that this event sent.
    Receive(usize),
}

/// An event: its process, its action and its causal past, including itself.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) process: usize,
    pub(crate) action: Action,
    pub(crate) past: Set,
}

/// A set of events of an execution of at most 256.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Set([u64; 4]);

impl Set {
    pub(crate) fn insert(&mut self, event: usize) {
        self.0[event / 64] |= 1 << (event % 64);
    }

    pub(crate) fn join(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }

    pub(crate) fn within(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0).all(|(mine, theirs)| mine & !theirs == 0)
    }
}

/// Up to 8 processes and 200 events; messages are lost, late, and received several times.
pub(crate) fn execution(seed: u64) -> (usize, Vec<Event>) {
    let mut rng = Rng::from_seed(seed);
    let processes = 1 + rng.index(8);
    let mut now = vec![Set::default(); processes];
    let mut events: Vec<Event> = Vec::new();
    let mut sent = Vec::new();
    for event in 0..1 + rng.index(200) {
        let process = rng.index(processes);
        let mut action = [Action::Local, Action::Send][rng.index(2)];
        if !sent.is_empty() && rng.chance(500_000) {
            let message: usize = sent[rng.index(sent.len())];
            now[process].join(&events[message].past);
            action = Action::Receive(message);
        }
        if action == Action::Send {
            sent.push(event);
        }
        now[process].insert(event);
        events.push(Event { process, action, past: now[process] });
    }
    (processes, events)
}
