//! Draws an SVG timeline of the values read at each node.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_core::Outcome;

use super::story::Story;
use super::watch::What;
use super::{BEFORE, JOINED, LEFT, RIGHT};

/// Both stories, one beneath the other, as SVG.
pub(super) fn draw(raft: &Story, quorum: &Story) -> String {
    let mut svg = String::new();
    let height = TOP + 2.0 * PANEL + 70.0;
    let _ = write!(
        svg,
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#22303c">
<defs><pattern id="silent" width="8" height="8" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><rect width="8" height="8" fill="#f4f1ee"/><rect width="3" height="8" fill="#d9c9c0"/></pattern></defs>
<rect width="{WIDTH}" height="{height}" fill="#ffffff"/>
<text x="{LEFT_EDGE}" y="34" font-size="21" font-weight="bold">One partition, two answers</text>
<text x="{LEFT_EDGE}" y="56" fill="#5b6b78">Five processes keep one key. A ribbon has the colour of what a client reads at that node; marks are writes.</text>
"##
    );
    panel(&mut svg, raft, TOP, "raft: the smaller side refuses, and nothing diverges");
    panel(
        &mut svg,
        quorum,
        TOP + PANEL,
        "quorums at level ONE: both sides answer, diverge, and heal with siblings",
    );
    legend(&mut svg, TOP + 2.0 * PANEL + 22.0);
    svg.push_str("</svg>\n");
    svg
}

fn panel(svg: &mut String, story: &Story, top: f64, title: &str) {
    let last = story.seen.events.iter().map(|event| event.ended).max().unwrap_or(Duration::from_secs(1));
    let scale = (WIDTH - LEFT_EDGE - RIGHT_EDGE) / last.as_secs_f64();
    let x = |moment: Duration| LEFT_EDGE + moment.as_secs_f64() * scale;
    let lanes: Vec<u64> = story.minority.iter().chain(&story.majority).copied().collect();
    let y =
        |lane: usize| top + 34.0 + lane as f64 * LANE + if lane < story.minority.len() { 0.0 } else { WALL };
    let (from, to, bottom) = (x(story.cut), x(story.healed), y(lanes.len() - 1) + RIBBON + 8.0);
    let _ = write!(
        svg,
        r##"<text x="{LEFT_EDGE}" y="{:.1}" font-size="15" font-weight="bold">{title}</text>
<rect x="{from:.1}" y="{:.1}" width="{:.1}" height="{:.1}" fill="#eef2f5"/>
"##,
        top + 14.0,
        top + 26.0,
        to - from,
        bottom - top - 26.0,
    );
    for (lane, node) in lanes.iter().enumerate() {
        let _ = writeln!(
            svg,
            r##"<text x="{:.1}" y="{:.1}" text-anchor="end">node {node}</text>"##,
            LEFT_EDGE - 12.0,
            y(lane) + RIBBON / 2.0 + 4.5
        );
        for (begun, ended, values) in stretches(story, *node, last) {
            stretch(svg, x(begun), x(ended) - x(begun), y(lane), values.as_deref());
        }
    }
    let wall = y(story.minority.len()) - (WALL + LANE - RIBBON) / 2.0;
    let _ = write!(
        svg,
        r##"<line x1="{from:.1}" y1="{wall:.1}" x2="{to:.1}" y2="{wall:.1}" stroke="#c0392b" stroke-width="3" stroke-dasharray="9 5"/>
<text x="{:.1}" y="{:.1}" text-anchor="middle" fill="#c0392b" font-size="12">cut for {:.1} s</text>
"##,
        (from + to) / 2.0,
        wall - 5.0,
        (story.healed - story.cut).as_secs_f64(),
    );
    for event in &story.seen.events {
        if let (What::Write(outcome), Some(lane)) =
            (&event.what, lanes.iter().position(|node| *node == event.node))
        {
            mark(svg, *outcome, x(event.begun), y(lane) + RIBBON / 2.0);
        }
    }
}

/// A write, where it began.
fn mark(svg: &mut String, outcome: Outcome, x: f64, y: f64) {
    let dot =
        |fill: &str| format!(r##"<circle cx="{x:.1}" cy="{y:.1}" r="6" fill="{fill}" stroke="#22303c"/>"##);
    let drawn = match outcome {
        Outcome::Done => dot("#fff"),
        Outcome::NotDone => {
            let (left, right, up, down) = (x - 4.5, x + 4.5, y - 4.5, y + 4.5);
            format!(
                r##"<path d="M{left:.1} {up:.1}L{right:.1} {down:.1}M{right:.1} {up:.1}L{left:.1} {down:.1}" stroke="#c0392b" stroke-width="3"/>"##
            )
        }
        Outcome::Unknown => {
            let middle = y + 4.0;
            dot("#f4d9a0")
                + &format!(
                    r##"<text x="{x:.1}" y="{middle:.1}" text-anchor="middle" font-size="11">?</text>"##
                )
        }
    };
    let _ = writeln!(svg, "{drawn}");
}

type Stretch = (Duration, Duration, Option<Vec<String>>);

/// What was read at a node, from when to when; `None` where nobody answered.
fn stretches(story: &Story, node: u64, last: Duration) -> Vec<Stretch> {
    let mut stretches: Vec<Stretch> = Vec::new();
    for event in story.seen.events.iter().filter(|event| event.node == node) {
        let What::Read(values) = &event.what else { continue };
        // An answer holds from when it came; silence from when the question was asked.
        let at = if values.is_some() { event.ended } else { event.begun };
        match stretches.last_mut() {
            Some(stretch) if stretch.2 == *values => stretch.1 = event.ended,
            Some(stretch) => {
                stretch.1 = at;
                stretches.push((at, event.ended, values.clone()));
            }
            None => stretches.push((Duration::ZERO, event.ended, values.clone())),
        }
    }
    if let Some(stretch) = stretches.last_mut() {
        stretch.1 = last;
    }
    stretches
}

/// A ribbon of as many strands as there are values.
fn stretch(svg: &mut String, x: f64, width: f64, y: f64, values: Option<&[String]>) {
    let mut strand = |fill: &str, y: f64, height: f64| {
        let _ = writeln!(
            svg,
            r##"<rect x="{x:.1}" y="{y:.1}" width="{:.1}" height="{height:.1}" fill="{fill}"/>"##,
            width.max(0.5)
        );
    };
    match values {
        None => strand("url(#silent)", y, RIBBON),
        Some([]) => strand("#e3e7ea", y, RIBBON),
        Some(values) => {
            let height = RIBBON / values.len() as f64;
            for (place, value) in values.iter().enumerate() {
                strand(colour(value), y + place as f64 * height, height);
            }
        }
    }
}

fn legend(svg: &mut String, y: f64) {
    let mut x = LEFT_EDGE;
    let values = [BEFORE, LEFT, RIGHT, JOINED].map(|value| (value, colour(value)));
    for (text, fill) in values.into_iter().chain([("no answer", "url(#silent)")]) {
        let _ = writeln!(
            svg,
            r##"<rect x="{x}" y="{y}" width="22" height="14" fill="{fill}"/><text x="{}" y="{}">{text}</text>"##,
            x + 29.0,
            y + 12.0
        );
        x += 62.0 + 7.5 * text.len() as f64;
    }
    x += 24.0;
    for (outcome, text) in [
        (Outcome::Done, "write, done"),
        (Outcome::NotDone, "refused"),
        (Outcome::Unknown, "unknown whether done"),
    ] {
        mark(svg, outcome, x, y + 7.0);
        let _ = writeln!(svg, r##"<text x="{}" y="{}">{text}</text>"##, x + 12.0, y + 12.0);
        x += 36.0 + 7.0 * text.len() as f64;
    }
}

fn colour(value: &str) -> &'static str {
    match value {
        BEFORE => "#e9b949",
        LEFT => "#4f9fcf",
        RIGHT => "#a8325e",
        JOINED => "#5d4a9c",
        _ => "#8a949c",
    }
}

const WIDTH: f64 = 1100.0;
const LEFT_EDGE: f64 = 90.0;
const RIGHT_EDGE: f64 = 30.0;
const TOP: f64 = 84.0;
const PANEL: f64 = 256.0;
const LANE: f64 = 32.0;
const RIBBON: f64 = 24.0;
/// How much farther the two sides are from each other.
const WALL: f64 = 22.0;
