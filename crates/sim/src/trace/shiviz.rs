//! Records as a log for ShiViz (Beschastnikh et al., *Debugging Distributed Systems*, CACM 2016).

use std::collections::BTreeMap;
use std::fmt::Write as _;

use quorate_core::NodeId;

use super::record::{Record, What};

type Clock = BTreeMap<NodeId, u64>;

/// Formats the log: the parser's regular expression, an empty line, and two lines for each event.
pub(super) fn log(records: &[Record]) -> String {
    let mut text = String::from("(?<host>\\S*) (?<clock>{.*})\\n(?<event>.*)\n\n");
    let mut clocks: BTreeMap<NodeId, Clock> = BTreeMap::new();
    // The sender's vector clock for each message in flight.
    let mut sent: BTreeMap<u64, Clock> = BTreeMap::new();
    for record in records {
        let (node, event) = match &record.what {
            What::Sent { message, from, to } => {
                let clock = tick(&mut clocks, *from);
                sent.insert(*message, clock.clone());
                (*from, format!("send to n{to}"))
            }
            What::Delivered { message, from, to, label, .. } => {
                if let Some(known) = sent.get(message) {
                    let clock = clocks.entry(*to).or_default();
                    for (node, count) in known {
                        let mine = clock.entry(*node).or_default();
                        *mine = (*mine).max(*count);
                    }
                }
                tick(&mut clocks, *to);
                (*to, format!("from n{from}: {label}"))
            }
            What::Task { node, label } => {
                tick(&mut clocks, *node);
                (*node, format!("task {label}"))
            }
            What::Deadline { node } => {
                tick(&mut clocks, *node);
                (*node, "deadline".into())
            }
            What::Started { node, life } => {
                tick(&mut clocks, *node);
                (*node, format!("START life {life}"))
            }
            What::Crashed { node } => {
                tick(&mut clocks, *node);
                (*node, "CRASH".into())
            }
            What::Role { node, role } if !role.is_empty() => {
                tick(&mut clocks, *node);
                (*node, format!("is now {role}"))
            }
            What::Violated { node: Some(node), invariant, detail } => {
                tick(&mut clocks, *node);
                (*node, format!("VIOLATED {invariant}: {detail}"))
            }
            _ => continue,
        };
        let clock: Vec<_> =
            clocks[&node].iter().map(|(node, count)| format!("\"n{node}\":{count}")).collect();
        let event = event.replace(['\n', '\r'], " ");
        // Writing to a string can't fail.
        let _ = writeln!(text, "n{node} {{{}}}\n{event} @{}", clock.join(", "), record.at);
    }
    text
}

fn tick(clocks: &mut BTreeMap<NodeId, Clock>, node: NodeId) -> &Clock {
    let clock = clocks.entry(node).or_default();
    *clock.entry(node).or_default() += 1;
    clock
}
