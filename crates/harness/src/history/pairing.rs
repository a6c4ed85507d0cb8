//! Pairs the clients' commands with log entries. Equal commands can be paired in several ways, so it is a
//! bipartite matching.

use crate::journal::{Action, Call, Entry, Journal};
use crate::machine::{CallKind, Value};
use crate::release::Releases;
use crate::report::text::short;

pub(super) struct Pairing<'a> {
    /// The entries that the model applies, each with its call. It leaves out repeats, and commands that
    /// failed as not done.
    pub(super) entries: Vec<(&'a Entry, Option<usize>)>,
    /// The call and a description of each entry that is left out, or else of a command that has none.
    pub(super) anomalies: Vec<(usize, String)>,
    entry_of: Vec<Option<usize>>,
}

impl<'a> Pairing<'a> {
    pub(super) fn new(journal: &'a Journal, releases: &Releases) -> Self {
        let log = Vec::from_iter(journal.log.values());
        let calls = &journal.calls;
        let senders = Vec::from_iter(log.iter().map(|entry| {
            Vec::from_iter((0..calls.len()).filter(|number| may_have_sent(&calls[*number], entry, releases)))
        }));
        let [call_of, entry_of] = match_calls(&log, calls, &senders, releases);
        let mut entries = Vec::new();
        let mut anomalies = Vec::new();
        for (position, entry) in log.iter().enumerate() {
            // An entry that no client has sent is a migration, or a command of the service itself.
            let Some(&number) = senders[position].last().filter(|_| call_of[position].is_none()) else {
                entries.push((*entry, call_of[position]));
                continue;
            };
            let command = short(&calls[number].input.text);
            let index = entry.context.index();
            let text = match (
                entry_of[number].map(|other| log[other].context.index()),
                calls[number].output(),
            ) {
                (Some(other), _) => {
                    let first = index.min(other);
                    let second = index.max(other);
                    format!(
                        "one call of {command} was applied twice, at index {first} and {second}; retry in a session"
                    )
                }
                (None, Some(_)) => {
                    format!("{command} was applied at index {index}, but not as its caller was told")
                }
                (None, None) => format!("{command} failed as not done, but was applied at index {index}"),
            };
            anomalies.push((number, text));
        }
        if anomalies.is_empty() {
            let mut unlogged = calls.iter().enumerate().filter(|(number, _)| entry_of[*number].is_none());
            anomalies.extend(
                unlogged.find_map(|(number, call)| Some((number, describe_unlogged(call, &entries)?))),
            );
        }
        Self { entries, anomalies, entry_of }
    }

    pub(super) fn is_logged(&self, call: usize) -> bool {
        self.entry_of[call].is_some()
    }
}

fn describe_unlogged(call: &Call, entries: &[(&Entry, Option<usize>)]) -> Option<String> {
    let (returned, _) = call.output().filter(|_| call.kind == CallKind::Command)?;
    let mut during = entries
        .iter()
        .filter(|(entry, call_of)| call_of.is_none() && (call.invoked..returned).contains(&entry.at));
    let hint = during.find_map(|(entry, _)| entry.command()).map(|logged| {
        format!(
            "\nthe log has {}; if your service changes commands, add `.same_command(|sent, logged| ..)`",
            short(&logged.text)
        )
    });
    Some(format!("{} succeeded, but is not in the log{}", short(&call.input.text), hint.unwrap_or_default()))
}

fn may_have_sent(call: &Call, entry: &Entry, releases: &Releases) -> bool {
    let Some(command) = entry.command().filter(|_| call.kind == CallKind::Command && call.invoked < entry.at)
    else {
        return false;
    };
    // An older node drops the fields that it does not know.
    let mut versions = releases.0.iter().skip(if call.is_mixed { 0 } else { releases.0.len() - 1 });
    versions.any(|release| release.same_command(&call.input.bytes, &command.bytes))
}

/// Returns each entry's call, and each call's entry. It first accounts for the entries that are least likely
/// to be harmless repeats, and then for the successful calls.
fn match_calls(
    log: &[&Entry],
    calls: &[Call],
    senders: &[Vec<usize>],
    releases: &Releases,
) -> [Vec<Option<usize>>; 2] {
    let fits = |entry: &Entry, call: &Call| match (call.output(), &entry.action) {
        (Some((at, output)), Action::Command { response, .. }) => {
            entry.at < at && releases.same_output(call.kind, response, output, call.is_mixed)
        }
        _ => !call.error().is_some_and(|error| error.is_not_done),
    };
    let mut edges = [vec![Vec::new(); log.len()], vec![Vec::new(); calls.len()]];
    for (position, senders) in senders.iter().enumerate() {
        for &number in senders.iter().filter(|number| fits(log[position], &calls[**number])) {
            edges[ENTRIES][position].push(number);
            edges[CALLS][number].push(position);
        }
    }
    let mut matching = Matching { edges: &edges, mates: [vec![None; log.len()], vec![None; calls.len()]] };
    let mut order = Vec::from_iter(0..log.len());
    order.sort_by_cached_key(|&position| {
        let entry = log[position];
        let earlier = &log[..position];
        let bytes = |entry: &Entry| entry.command().map(|Value { bytes, .. }| bytes.clone());
        (
            earlier.last().is_some_and(|last| last.state.equals(&*entry.state)),
            earlier.iter().any(|other| bytes(other) == bytes(entry)),
        )
    });
    for position in order {
        matching.claim(ENTRIES, position, &|_| false, &mut vec![false; calls.len()]);
    }
    for number in (0..calls.len()).filter(|number| calls[*number].output().is_some()) {
        if matching.mates[CALLS][number].is_none() {
            matching.claim(
                CALLS,
                number,
                &|other| calls[other].output().is_none(),
                &mut vec![false; log.len()],
            );
        }
    }
    matching.mates
}

/// Both arrays have the entries, and then the calls.
struct Matching<'a> {
    edges: &'a [Vec<Vec<usize>>; 2],
    mates: [Vec<Option<usize>>; 2],
}

impl Matching<'_> {
    /// Finds a mate along an augmenting path (Kuhn's algorithm). Only a vertex that `may_lose` its mate can
    /// be left without one.
    fn claim(
        &mut self,
        side: usize,
        vertex: usize,
        may_lose: &impl Fn(usize) -> bool,
        seen: &mut [bool],
    ) -> bool {
        for &other in &self.edges[side][vertex] {
            if std::mem::replace(&mut seen[other], true) {
                continue;
            }
            let holder = self.mates[1 - side][other];
            match holder {
                Some(rival) if may_lose(rival) => self.mates[side][rival] = None,
                Some(rival) if !self.claim(side, rival, may_lose, seen) => continue,
                _ => {}
            }
            (self.mates[side][vertex], self.mates[1 - side][other]) = (Some(other), Some(vertex));
            return true;
        }
        false
    }
}

const ENTRIES: usize = 0;
const CALLS: usize = 1;
