//! A run as one list of events in words.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_core::{NodeId, Time};
use quorate_sim::Violation;
use quorate_sim::traces::{Record, What};

use super::text::{contrast, line, short};
use crate::journal::{Call, NoteKind};
use crate::machine::CallKind;
use crate::run::{Ids, Outcome};

#[derive(Debug)]
pub(crate) struct Recording {
    pub(crate) violation: Option<Violation>,
    /// In order of time.
    pub(super) events: Vec<Event>,
    pub(super) names: BTreeMap<NodeId, String>,
    /// The duration and the participants of the blamed call.
    pub(super) blamed: Option<(RangeInclusive<Time>, Vec<NodeId>)>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Event {
    pub(super) at: Time,
    pub(super) kind: Kind,
    /// For a message, its sender and its receiver.
    pub(super) nodes: Vec<NodeId>,
    pub(super) text: String,
    pub(super) is_heartbeat: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Kind {
    Note(NoteKind),
    /// The start of a call, with its result.
    Call {
        is_blamed: bool,
    },
    Delivered,
    Lost,
}

impl Recording {
    /// Two lines with the first events that differ, under a heading.
    pub(crate) fn first_difference(&self, other: &Self) -> Option<String> {
        // A call's line has its result, so the cause of another result comes later in the list.
        let [ours, theirs] = [self, other].map(|run| {
            let (calls, others): (Vec<_>, Vec<_>) =
                run.events.iter().partition(|it| matches!(it.kind, Kind::Call { .. }));
            let events =
                others.into_iter().chain(calls).map(|event| format!("{} {}", seconds(event.at), event.text));
            let verdict =
                run.violation.iter().flat_map(|violation| violation.detail.lines().map(str::to_owned));
            events.chain(verdict).map(Some).chain([None])
        });
        let (ours, theirs) = ours.zip(theirs).find(|(ours, theirs)| ours != theirs)?;
        let [ours, theirs] = [ours, theirs].map(|event| event.unwrap_or_else(|| "the run ends".to_owned()));
        let ours = ours.trim();
        let theirs = theirs.trim();
        Some(format!(
            "two runs of the same steps first differ here:\n{}",
            contrast([("one", ours), ("other", theirs)])
        ))
    }
}

/// A failure before the run began.
impl From<Violation> for Recording {
    fn from(violation: Violation) -> Self {
        Self { violation: Some(violation), events: Vec::new(), names: BTreeMap::new(), blamed: None }
    }
}

impl From<Outcome> for Recording {
    fn from(Outcome { ids, journal, trace, result }: Outcome) -> Self {
        let journal = journal.lock();
        let mut records = trace.records();
        // What follows is the teardown.
        records.truncate(
            records.iter().position(|it| matches!(it.what, What::Violated { .. })).unwrap_or(records.len()),
        );
        let mut events = Vec::from_iter(records.iter().filter_map(|record| message(record, ids)));
        for note in &journal.notes {
            let kind = Kind::Note(note.kind);
            let nodes = note.nodes.clone();
            let text = note.text.clone();
            events.push(Event { at: note.at.time, kind, nodes, text, is_heartbeat: false });
        }
        let mut blamed = None;
        for (number, made) in journal.calls.iter().enumerate() {
            let is_blamed = journal.blamed == Some(number);
            let during = made.invoked.time..=made.ended.as_ref().map_or(Time::MAX, |(at, _)| at.time);
            let server = server(made, &during, &records);
            let nodes = Vec::from_iter([made.client].into_iter().chain(server));
            blamed = blamed.or(is_blamed.then(|| (during, nodes.clone())));
            let kind = Kind::Call { is_blamed };
            let text = call(made, server, ids);
            events.push(Event { at: made.invoked.time, kind, nodes, text, is_heartbeat: false });
        }
        events.sort_by_key(|event| (event.at, !matches!(event.kind, Kind::Call { .. })));
        let names = events.iter().flat_map(|event| &event.nodes).map(|id| (*id, ids.name(*id))).collect();
        Self { violation: result.err(), events, names, blamed }
    }
}

pub(super) fn seconds(at: Time) -> String {
    format!("{:.3}s", at.since(Time::ZERO).as_secs_f64())
}

fn message(record: &Record, ids: Ids) -> Option<Event> {
    let (at, kind, from, to, label) = match &record.what {
        What::Delivered { from, to, label, .. } => (record.at, Kind::Delivered, from, to, label),
        What::Lost { from, to, sent, label, .. } => (*sent, Kind::Lost, from, to, label),
        _ => return None,
    };
    let lost = if kind == Kind::Lost { ", LOST" } else { "" };
    let text = format!("{} -> {}{lost}: {}", ids.name(*from), ids.name(*to), line(label, 200));
    Some(Event { at, kind, nodes: vec![*from, *to], text, is_heartbeat: label.starts_with("Heartbeat") })
}

/// The node that received the call's last attempt.
fn server(call: &Call, during: &RangeInclusive<Time>, records: &[Record]) -> Option<NodeId> {
    records.iter().rev().find_map(|record| match &record.what {
        What::Delivered { from, to, sent, label, .. }
            if *from == call.client && during.contains(&record.at) =>
        {
            let is_attempt =
                ["call Propose", "call Query", "call Service"].iter().any(|it| label.starts_with(it));
            (is_attempt && during.contains(sent)).then_some(*to)
        }
        _ => None,
    })
}

fn call(call: &Call, server: Option<NodeId>, ids: Ids) -> String {
    let via = server.map(|id| format!(" via {}", ids.name(id))).unwrap_or_default();
    let result = match &call.ended {
        None => "no answer yet".to_owned(),
        Some((at, Ok(output))) => format!("{} at {}", short(&output.text), seconds(at.time)),
        Some((at, Err(error))) => {
            let outcome = if error.is_not_done { "not done" } else { "outcome unknown" };
            let message = error.to_string();
            let cause = message.strip_prefix(outcome).unwrap_or(&message).trim_start_matches([':', ' ']);
            format!("{outcome} at {} ({})", seconds(at.time), short(cause))
        }
    };
    let kind = if call.kind == CallKind::Query { "query " } else { "" };
    format!("{}{via}: {kind}{} -> {result}", ids.name(call.client), short(&call.input.text))
}
