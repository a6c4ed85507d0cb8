//! Draws an SVG timeline of the values read at each node.

use std::time::Duration;

use quorate_core::Outcome;
use quorate_core::svg::Svg;

use super::story::Story;
use super::watch::What;
use super::{BEFORE, JOINED, LEFT, RIGHT};

/// Draws the Raft run above the quorum run.
pub(super) fn draw(raft: &Story, quorum: &Story) -> String {
    let height = TOP + 2.0 * PANEL + 70.0;
    let attributes = r##"font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#22303c""##;
    let mut svg = Svg::new(WIDTH, height, attributes);
    svg.markup(format_args!("{NO_ANSWER_PATTERN}"));
    svg.shape("rect", format_args!(r##"width="{WIDTH}" height="{height}" fill="#ffffff""##));
    svg.text(
        format_args!(r#"x="{LEFT_EDGE}" y="34" font-size="21" font-weight="bold""#),
        "One partition, two answers",
    );
    svg.text(
        format_args!(r##"x="{LEFT_EDGE}" y="56" fill="#5b6b78""##),
        "Five processes keep one key. A ribbon has the colour of what a client reads at that node; marks are writes.",
    );
    panel(&mut svg, raft, TOP, "raft: the smaller side refuses, and nothing diverges");
    panel(
        &mut svg,
        quorum,
        TOP + PANEL,
        "quorums at level ONE: both sides answer, diverge, and heal with siblings",
    );
    legend(&mut svg, TOP + 2.0 * PANEL + 22.0);
    svg.finish()
}

fn panel(svg: &mut Svg, story: &Story, top: f64, title: &str) {
    let last = story.seen.events.iter().map(|event| event.ended).max().unwrap_or(Duration::from_secs(1));
    let scale = (WIDTH - LEFT_EDGE - RIGHT_EDGE) / last.as_secs_f64();
    let x = |moment: Duration| LEFT_EDGE + moment.as_secs_f64() * scale;
    let lanes: Vec<u64> = story.minority.iter().chain(&story.majority).copied().collect();
    let y =
        |lane: usize| top + 34.0 + lane as f64 * LANE + if lane < story.minority.len() { 0.0 } else { WALL };
    let (from, to, bottom) = (x(story.cut), x(story.healed), y(lanes.len() - 1) + RIBBON + 8.0);
    svg.text(
        format_args!(r#"x="{LEFT_EDGE}" y="{:.1}" font-size="15" font-weight="bold""#, top + 14.0),
        title,
    );
    rectangle(svg, (from, top + 26.0), (to - from, bottom - top - 26.0), "#eef2f5");
    for (lane, node) in lanes.iter().enumerate() {
        let (end, baseline) = (LEFT_EDGE - 12.0, y(lane) + RIBBON / 2.0 + 4.5);
        svg.text(
            format_args!(r#"x="{end:.1}" y="{baseline:.1}" text-anchor="end""#),
            &format!("node {node}"),
        );
        for (begun, ended, values) in stretches(story, *node, last) {
            stretch(svg, x(begun), x(ended) - x(begun), y(lane), values.as_deref());
        }
    }
    let wall = y(story.minority.len()) - (WALL + LANE - RIBBON) / 2.0;
    let ends = format!(r#"x1="{from:.1}" y1="{wall:.1}" x2="{to:.1}" y2="{wall:.1}""#);
    svg.shape("line", format_args!(r##"{ends} stroke="#c0392b" stroke-width="3" stroke-dasharray="9 5""##));
    let position = format!(r#"x="{:.1}" y="{:.1}""#, (from + to) / 2.0, wall - 5.0);
    svg.text(
        format_args!(r##"{position} text-anchor="middle" fill="#c0392b" font-size="12""##),
        &format!("cut for {:.1} s", (story.healed - story.cut).as_secs_f64()),
    );
    for event in &story.seen.events {
        if let (What::Write(outcome), Some(lane)) =
            (&event.what, lanes.iter().position(|node| *node == event.node))
        {
            mark(svg, *outcome, x(event.begun), y(lane) + RIBBON / 2.0);
        }
    }
}

fn rectangle(svg: &mut Svg, (x, y): (f64, f64), (width, height): (f64, f64), fill: &str) {
    svg.shape(
        "rect",
        format_args!(r#"x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{fill}""#),
    );
}

/// Draws the symbol for a write's outcome.
fn mark(svg: &mut Svg, outcome: Outcome, x: f64, y: f64) {
    let dot = |fill: &str| format!(r##"cx="{x:.1}" cy="{y:.1}" r="6" fill="{fill}" stroke="#22303c""##);
    match outcome {
        Outcome::Done => svg.shape("circle", dot("#fff")),
        Outcome::NotDone => {
            let (left, right, up, down) = (x - 4.5, x + 4.5, y - 4.5, y + 4.5);
            let cross =
                format!("M{left:.1} {up:.1}L{right:.1} {down:.1}M{right:.1} {up:.1}L{left:.1} {down:.1}");
            svg.shape("path", format_args!(r##"d="{cross}" stroke="#c0392b" stroke-width="3""##));
        }
        Outcome::Unknown => {
            svg.shape("circle", dot("#f4d9a0"));
            svg.text(
                format_args!(r#"x="{x:.1}" y="{:.1}" text-anchor="middle" font-size="11""#, y + 4.0),
                "?",
            );
        }
    }
}

type Stretch = (Duration, Duration, Option<Vec<String>>);

/// The values read at a node in each time interval; `None` if the node did not answer.
fn stretches(story: &Story, node: u64, last: Duration) -> Vec<Stretch> {
    let mut stretches: Vec<Stretch> = Vec::new();
    for event in story.seen.events.iter().filter(|event| event.node == node) {
        let What::Read(values) = &event.what else { continue };
        // An answered interval starts at the response, an unanswered one at the request.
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

/// Draws one interval as a band with one stripe per value.
fn stretch(svg: &mut Svg, x: f64, width: f64, y: f64, values: Option<&[String]>) {
    let mut strand = |fill: &str, y: f64, height: f64| rectangle(svg, (x, y), (width.max(0.5), height), fill);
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

fn legend(svg: &mut Svg, y: f64) {
    let mut x = LEFT_EDGE;
    let values = [BEFORE, LEFT, RIGHT, JOINED].map(|value| (value, colour(value)));
    for (text, fill) in values.into_iter().chain([("no answer", "url(#silent)")]) {
        rectangle(svg, (x, y), (22.0, 14.0), fill);
        svg.text(format_args!(r#"x="{}" y="{}""#, x + 29.0, y + 12.0), text);
        x += 62.0 + 7.5 * text.len() as f64;
    }
    x += 24.0;
    for (outcome, text) in [
        (Outcome::Done, "write, done"),
        (Outcome::NotDone, "refused"),
        (Outcome::Unknown, "unknown whether done"),
    ] {
        mark(svg, outcome, x, y + 7.0);
        svg.text(format_args!(r#"x="{}" y="{}""#, x + 12.0, y + 12.0), text);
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
/// The extra gap between the two sides of the partition.
const WALL: f64 = 22.0;
const NO_ANSWER_PATTERN: &str = r##"<defs><pattern id="silent" width="8" height="8" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><rect width="8" height="8" fill="#f4f1ee"/><rect width="3" height="8" fill="#d9c9c0"/></pattern></defs>"##;
