//! Draws the space-time diagram of the guide: a small execution, run on the crate's clocks, each event with
//! its Lamport time and its vector.
//!
//! ```sh
//! cargo run -p quorate-clocks --example space_time
//! ```
//!
//! It writes `docs/space-time.svg` into the crate. A test compares that file with what this program draws.

use quorate_clocks::lamport::LamportStamp;
use quorate_clocks::{Causality, LamportClock, VectorClock, VersionVector};
use quorate_core::svg::Svg;
use quorate_core::{NodeId, StoreId};

/// The events from left to right: the process and, for a receive event, the index of the send event.
const SCRIPT: [(usize, Option<usize>); 9] = [
    (0, None),    // a: P1 sends to P2
    (1, Some(0)), // b: P2 receives a
    (2, None),    // c: P3 sends to P2
    (1, Some(2)), // d: P2 receives c
    (2, None),    // e: a local event on P3
    (0, None),    // f: a local event on P1
    (1, None),    // g: P2 sends to P3
    (2, Some(6)), // h: P3 receives g, and so follows every earlier event except f
    (0, None),    // i: a local event on P1
];

/// Two events whose Lamport times are in order, though neither could have caused the other: c and f.
const PAIR: (usize, usize) = (2, 5);

struct Event {
    process: usize,
    cause: Option<usize>,
    lamport: LamportStamp,
    vector: VersionVector,
}

fn run() -> Result<Vec<Event>, quorate_clocks::Error> {
    let mut clocks: Vec<_> = (1..=PROCESSES)
        .map(|process| {
            (LamportClock::new(NodeId::new(process)), VectorClock::new(StoreId::new(process.into())))
        })
        .collect();
    let mut events: Vec<Event> = Vec::new();
    for (process, cause) in SCRIPT {
        let (lamport, vector) = &mut clocks[process];
        let stamp = match cause {
            Some(cause) => {
                vector.receive(&events[cause].vector)?;
                lamport.receive(events[cause].lamport)?
            }
            None => {
                vector.tick()?;
                lamport.tick()?
            }
        };
        events.push(Event { process, cause, lamport: stamp, vector: vector.stamp().clone() });
    }
    Ok(events)
}

fn x(event: usize) -> usize {
    110 + 76 * event
}

fn y(process: usize) -> usize {
    70 + 90 * process
}

/// Renders the diagram. It has no blank lines, so that it can be embedded in Markdown.
pub(crate) fn draw() -> Result<String, Box<dyn std::error::Error>> {
    let events = run()?;
    let (first, second) = (&events[PAIR.0], &events[PAIR.1]);
    assert!(first.lamport.time < second.lamport.time, "the pair must be in order by Lamport time");
    assert_eq!(first.vector.compare(&second.vector), Causality::Concurrent, "the pair must be concurrent");
    let (width, height) = (x(SCRIPT.len() - 1) + 70, y(PROCESSES as usize - 1) + 110);
    let mut svg = Svg::new(width as f64, height as f64, ROOT_ATTRIBUTES);
    svg.shape("rect", format_args!(r##"width="{width}" height="{height}" rx="8" fill="#ffffff""##));
    for process in 0..PROCESSES as usize {
        let (y, end, label) = (y(process), width - 24, format!("P{}", process + 1));
        svg.text(format_args!(r##"x="20" y="{}" font-weight="bold" fill="#222222""##, y + 5), &label);
        svg.shape("path", format_args!(r##"d="M56 {y}H{end}" stroke="#888888" stroke-width="1.5""##));
    }
    for (index, event) in events.iter().enumerate() {
        let Some(cause) = event.cause else { continue };
        arrow(&mut svg, (x(cause), y(events[cause].process)), (x(index), y(event.process)));
    }
    for (index, event) in events.iter().enumerate() {
        dot(&mut svg, index, event, label_rows(&events, index));
    }
    let caption = format!(
        "{} and {}: Lamport says {} before {}, the vectors say concurrent.",
        name(PAIR.0),
        name(PAIR.1),
        first.lamport.time,
        second.lamport.time
    );
    svg.text(format_args!(r##"x="20" y="{}" fill="#b3261e""##, height - 20), &caption);
    Ok(svg.finish())
}

fn arrow(svg: &mut Svg, from: (usize, usize), to: (usize, usize)) {
    let (from_x, from_y, to_x, to_y) = (from.0 as f64, from.1 as f64, to.0 as f64, to.1 as f64);
    let length = (to_x - from_x).hypot(to_y - from_y);
    let (along_x, along_y) = ((to_x - from_x) / length, (to_y - from_y) / length);
    // From the edge of one dot to the edge of the other. The arrowhead is 10 units long.
    let tip = (to_x - 8.0 * along_x, to_y - 8.0 * along_y);
    let neck = (tip.0 - 10.0 * along_x, tip.1 - 10.0 * along_y);
    let [tail, left, right, tip, neck] = [
        (from_x + 7.0 * along_x, from_y + 7.0 * along_y),
        (neck.0 - 4.0 * along_y, neck.1 + 4.0 * along_x),
        (neck.0 + 4.0 * along_y, neck.1 - 4.0 * along_x),
        tip,
        neck,
    ]
    .map(|(x, y)| format!("{x:.1} {y:.1}"));
    svg.shape("path", format_args!(r##"d="M{tail}L{neck}" stroke="#1565c0" stroke-width="1.5""##));
    svg.shape("path", format_args!(r##"d="M{tip}L{left}L{right}Z" fill="#1565c0""##));
}

/// The y coordinates of an event's two labels: above the event, unless its arrow is there.
fn label_rows(events: &[Event], index: usize) -> [usize; 2] {
    let other = events[index].cause.or(events.iter().position(|event| event.cause == Some(index)));
    let below = other.is_some_and(|other| events[other].process < events[index].process);
    let y = y(events[index].process);
    if below { [y + 24, y + 41] } else { [y - 30, y - 13] }
}

fn dot(svg: &mut Svg, index: usize, event: &Event, [upper, lower]: [usize; 2]) {
    let (x, y) = (x(index), y(event.process));
    let marked = index == PAIR.0 || index == PAIR.1;
    let colour = if marked { "#b3261e" } else { "#222222" };
    let counts: Vec<String> =
        (1..=PROCESSES).map(|process| event.vector.get(StoreId::new(process.into())).to_string()).collect();
    svg.shape("circle", format_args!(r#"cx="{x}" cy="{y}" r="6" fill="{colour}""#));
    svg.text(
        format_args!(r#"x="{x}" y="{upper}" text-anchor="middle" fill="{colour}""#),
        &format!("{} · {}", name(index), event.lamport.time),
    );
    svg.text(
        format_args!(r#"x="{x}" y="{lower}" text-anchor="middle" font-size="12" fill="{colour}""#),
        &format!("[{}]", counts.join(" ")),
    );
}

fn name(index: usize) -> char {
    char::from(b'a' + index as u8)
}

const PROCESSES: u64 = 3;
const ROOT_ATTRIBUTES: &str = r#"role="img" aria-label="Space-time diagram of three processes" font-family="sans-serif" font-size="13""#;

/// The file that the guide embeds.
pub(crate) const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/space-time.svg");

#[allow(dead_code, reason = "the test that includes this file draws and does not write")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    std::fs::write(PATH, draw()?)?;
    println!("written: {PATH}");
    Ok(())
}
