//! Draws the space-time diagram of the guide: a small execution, run on the crate's clocks, each event with its
//! Lamport time and its vector.
//!
//! ```sh
//! cargo run -p quorate-clocks --example space_time
//! ```
//!
//! It writes `docs/space-time.svg` into the crate. A test compares that file with what this program draws.

use std::fmt::Write;

use quorate_clocks::lamport::LamportStamp;
use quorate_clocks::{Causality, LamportClock, VectorClock, VersionVector};
use quorate_core::{NodeId, StoreId};

/// The events from left to right: the process and, for a receive event, the index of the send event.
const SCRIPT: [(usize, Option<usize>); 9] = [
    (0, None),    // a: P1 writes, and tells P2
    (1, Some(0)), // b: P2 hears of it
    (2, None),    // c: P3 writes, and tells P2
    (1, Some(2)), // d: P2 hears of that too
    (2, None),    // e: P3 writes again, and knows of nobody
    (0, None),    // f: P1 writes again
    (1, None),    // g: P2 tells P3
    (2, Some(6)), // h: P3 hears of everything so far but f
    (0, None),    // i: P1 writes a last time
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
    assert_eq!(first.vector.compare(&second.vector), Causality::Concurrent, "and concurrent in truth");
    let mut svg = String::new();
    let (width, height) = (x(SCRIPT.len() - 1) + 70, y(PROCESSES as usize - 1) + 110);
    writeln!(
        svg,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" role=\"img\" \
         aria-label=\"Space-time diagram of three processes\" font-family=\"sans-serif\" font-size=\"13\">"
    )?;
    writeln!(svg, "<rect width=\"{width}\" height=\"{height}\" rx=\"8\" fill=\"#ffffff\"/>")?;
    for process in 0..PROCESSES as usize {
        let y = y(process);
        writeln!(
            svg,
            "<text x=\"20\" y=\"{}\" font-weight=\"bold\" fill=\"#222222\">P{}</text>",
            y + 5,
            process + 1
        )?;
        writeln!(svg, "<path d=\"M56 {y}H{}\" stroke=\"#888888\" stroke-width=\"1.5\"/>", width - 24)?;
    }
    for (place, event) in events.iter().enumerate() {
        let Some(cause) = event.cause else { continue };
        arrow(&mut svg, (x(cause), y(events[cause].process)), (x(place), y(event.process)))?;
    }
    for (place, event) in events.iter().enumerate() {
        dot(&mut svg, place, event, side(&events, place))?;
    }
    let names = (name(PAIR.0), name(PAIR.1));
    writeln!(
        svg,
        "<text x=\"20\" y=\"{}\" fill=\"#b3261e\">{} and {}: Lamport says {} before {}, the vectors say \
         concurrent.</text>",
        height - 20,
        names.0,
        names.1,
        first.lamport.time,
        second.lamport.time
    )?;
    writeln!(svg, "</svg>")?;
    Ok(svg)
}

fn arrow(svg: &mut String, from: (usize, usize), to: (usize, usize)) -> std::fmt::Result {
    let (from_x, from_y, to_x, to_y) = (from.0 as f64, from.1 as f64, to.0 as f64, to.1 as f64);
    let length = (to_x - from_x).hypot(to_y - from_y);
    let (along_x, along_y) = ((to_x - from_x) / length, (to_y - from_y) / length);
    // From the rim of one dot to the rim of the other, with a head of ten.
    let tip = (to_x - 8.0 * along_x, to_y - 8.0 * along_y);
    let neck = (tip.0 - 10.0 * along_x, tip.1 - 10.0 * along_y);
    writeln!(
        svg,
        "<path d=\"M{:.1} {:.1}L{:.1} {:.1}\" stroke=\"#1565c0\" stroke-width=\"1.5\"/>",
        from_x + 7.0 * along_x,
        from_y + 7.0 * along_y,
        neck.0,
        neck.1
    )?;
    writeln!(
        svg,
        "<path d=\"M{:.1} {:.1}L{:.1} {:.1}L{:.1} {:.1}Z\" fill=\"#1565c0\"/>",
        tip.0,
        tip.1,
        neck.0 - 4.0 * along_y,
        neck.1 + 4.0 * along_x,
        neck.0 + 4.0 * along_y,
        neck.1 - 4.0 * along_x
    )
}

/// Where the texts stand, away from the event's arrow: above, unless its message comes from or goes to above.
fn side(events: &[Event], place: usize) -> [usize; 2] {
    let other = events[place].cause.or(events.iter().position(|event| event.cause == Some(place)));
    let below = other.is_some_and(|other| events[other].process < events[place].process);
    let y = y(events[place].process);
    if below { [y + 24, y + 41] } else { [y - 30, y - 13] }
}

fn dot(svg: &mut String, place: usize, event: &Event, [upper, lower]: [usize; 2]) -> std::fmt::Result {
    let (x, y) = (x(place), y(event.process));
    let marked = place == PAIR.0 || place == PAIR.1;
    let colour = if marked { "#b3261e" } else { "#222222" };
    let counts: Vec<String> =
        (1..=PROCESSES).map(|process| event.vector.get(StoreId::new(process.into())).to_string()).collect();
    writeln!(svg, "<circle cx=\"{x}\" cy=\"{y}\" r=\"6\" fill=\"{colour}\"/>")?;
    writeln!(
        svg,
        "<text x=\"{x}\" y=\"{}\" text-anchor=\"middle\" fill=\"{colour}\">{} · {}</text>",
        upper,
        name(place),
        event.lamport.time
    )?;
    writeln!(
        svg,
        "<text x=\"{x}\" y=\"{}\" text-anchor=\"middle\" font-size=\"12\" fill=\"{colour}\">[{}]</text>",
        lower,
        counts.join(" ")
    )
}

fn name(place: usize) -> char {
    char::from(b'a' + place as u8)
}

const PROCESSES: u64 = 3;

/// Where the guide looks for it.
pub(crate) const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/space-time.svg");

#[allow(dead_code, reason = "the test that includes this file draws and does not write")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    std::fs::write(PATH, draw()?)?;
    println!("written: {PATH}");
    Ok(())
}
