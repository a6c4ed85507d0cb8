//! The HTML page of a failed run. Its filters are radio buttons and CSS, so it needs no script.

use std::fmt::{self, Display, Write};

use quorate_core::NodeId;

use super::Report;
use super::recording::{Event, Kind, seconds};
use crate::journal::NoteKind;

pub(super) fn page(report: &Report) -> String {
    let mut page = String::new();
    write_page(&mut page, report).expect("writing to a string cannot fail");
    page
}

fn write_page(page: &mut String, report: &Report) -> fmt::Result {
    let names = &report.recording.names;
    let title = format!("Seed {} violates: {}", report.seed, report.property());
    writeln!(page, "{HEAD}<title>{}</title>\n<style>\n{STYLE}", Text(&title))?;
    for id in names.keys() {
        writeln!(page, "#n{id}:checked ~ table tbody tr:not(.n{id}) {{ display: none }}")?;
    }
    writeln!(
        page,
        "</style>\n<h1>{}</h1>\n<pre>{}</pre>\n<h2>Timeline</h2>",
        Text(&title),
        Text(&report.to_string())
    )?;
    writeln!(page, r#"<input type="radio" name="node" id="all" checked><label for="all">all</label>"#)?;
    for (id, name) in names {
        writeln!(page, r#"<input type="radio" name="node" id="n{id}"><label for="n{id}">{name}</label>"#)?;
    }
    page.push_str(TABLE_HEAD);
    let members =
        Vec::from_iter(names.iter().filter(|(_, name)| name.starts_with("node")).map(|(id, _)| *id));
    members.iter().try_for_each(|id| write!(page, "<th>node {id}"))?;
    page.push_str("\n<tbody>\n");
    for event @ Event { at, kind, nodes, is_heartbeat, .. } in &report.recording.events {
        let word = match kind {
            Kind::Note(NoteKind::Fault) => "fault",
            Kind::Note(NoteKind::Recovery) => "recovery",
            Kind::Note(NoteKind::Apply) => "state",
            Kind::Call { is_blamed: false } => "call",
            Kind::Call { is_blamed: true } => "blamed",
            Kind::Delivered => "message",
            Kind::Lost => "lost",
        };
        write!(page, r#"<tr class="{word}{}"#, if *is_heartbeat { " heartbeat" } else { "" })?;
        nodes.iter().try_for_each(|id| write!(page, " n{id}"))?;
        write!(page, r#""{}><td>{}"#, if word == "blamed" { FOCUS } else { "" }, seconds(*at))?;
        write_lanes(page, &members, event)?;
    }
    let focus = if report.recording.blamed.is_none() { FOCUS } else { "" };
    let finding = report.finding().join("\n");
    writeln!(page, r#"<tfoot><tr{focus}><td colspan="{}">{}"#, members.len() + 2, Text(&finding))?;
    writeln!(page, "</table>\n</html>")
}

/// The clients share the first lane. A message or a call is in its sender's lane, and a fault spans its
/// nodes.
fn write_lanes(page: &mut String, members: &[NodeId], event: &Event) -> fmt::Result {
    let lanes = Vec::from_iter(
        event.nodes.iter().map(|id| members.binary_search(id).map_or(0, |position| position + 1)),
    );
    let spanned = if matches!(event.kind, Kind::Note(_)) { &lanes[..] } else { &lanes[..lanes.len().min(1)] };
    let [first, last] = [spanned.iter().min(), spanned.iter().max()].map(|lane| lane.copied().unwrap_or(0));
    for lane in (0..=members.len()).filter(|lane| !(first + 1..=last).contains(lane)) {
        match lane == first {
            true => {
                write!(page, r#"<td class="event" colspan="{}">{}"#, last - first + 1, Text(&event.text))?
            }
            false => page.push_str(if lanes.contains(&lane) { r#"<td class="peer">"# } else { "<td>" }),
        }
    }
    writeln!(page)
}

/// The content of an element.
struct Text<'a>(&'a str);

impl Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|c| match c {
            '&' => f.write_str("&amp;"),
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            c => f.write_char(c),
        })
    }
}

const HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
"#;
const TABLE_HEAD: &str = r#"<br><input type="checkbox" id="messages" checked><label for="messages">messages</label>
<input type="checkbox" id="heartbeats"><label for="heartbeats">heartbeats</label>
<table>
<thead><tr><th>time<th>clients"#;
/// A browser scrolls to this element, without a script.
const FOCUS: &str = r#" tabindex="-1" autofocus"#;
const STYLE: &str = include_str!("timeline.css");
