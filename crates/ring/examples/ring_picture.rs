//! Draws a ring before and after a node joins, compared with `hash % n`. Writes SVG to the named file or to standard
//! output.

use std::fmt::Write;

use quorate_ring::hashing::KeyHash;
use quorate_ring::movement::diff;
use quorate_ring::{NodeId, Ring, RingConfig};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let svg = picture()?;
    match std::env::args().nth(1) {
        Some(file) => std::fs::write(file, svg)?,
        None => print!("{svg}"),
    }
    Ok(())
}

/// The whole picture. Few points a node, so that single arcs can be seen.
pub(crate) fn picture() -> Result<String, Box<dyn std::error::Error>> {
    let config = RingConfig { points_per_weight: 12, ..RingConfig::default() };
    let before = Ring::with_config(config, 1..=4)?;
    let after = before.with(5)?;
    let mut svg = String::new();
    writeln!(
        svg,
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 760 300" width="760" height="300" font-family="sans-serif" font-size="13" role="img">"##
    )?;
    writeln!(svg, r##"<title>Ownership arcs before and after a node joins</title>"##)?;
    writeln!(svg, r##"<rect width="760" height="300" fill="#ffffff"/>"##)?;
    let moved = diff(&before, &after);
    ring(&mut svg, 130.0, &before, "four nodes")?;
    ring(&mut svg, 380.0, &after, "a fifth joins")?;
    for range in &moved.moves {
        arc(&mut svg, 380.0, (range.start, range.end), (112.0, 6.0), "#222222")?;
    }
    modulo(&mut svg, 630.0)?;
    let share = moved.share() * 100.0;
    writeln!(svg, r##"<text x="130" y="285" text-anchor="middle">each arc is one point's</text>"##)?;
    writeln!(
        svg,
        r##"<text x="380" y="285" text-anchor="middle">moved: {share:.0} %, all to node 5</text>"##
    )?;
    writeln!(svg, r##"<text x="630" y="285" text-anchor="middle">moved: 80 %, to and from all</text>"##)?;
    writeln!(svg, "</svg>")?;
    Ok(svg)
}

fn ring(svg: &mut String, x: f64, ring: &Ring, title: &str) -> Result<(), std::fmt::Error> {
    let mut start = KeyHash::new(0);
    for (end, node) in ring.points() {
        arc(svg, x, (start, end), (90.0, 30.0), colour(node))?;
        start = KeyHash::new(end.get().saturating_add(1));
    }
    if let Some((_, node)) = ring.points().next() {
        arc(svg, x, (start, KeyHash::new(u64::MAX)), (90.0, 30.0), colour(node))?;
    }
    label(svg, x, title)?;
    for (row, node) in ring.nodes().enumerate() {
        let y = 112 + row * 18;
        writeln!(
            svg,
            r##"<rect x="{}" y="{}" width="11" height="11" fill="{}"/>"##,
            x - 32.0,
            y,
            colour(node.id)
        )?;
        writeln!(svg, r##"<text x="{}" y="{}">node {}</text>"##, x - 15.0, y + 10, node.id)?;
    }
    Ok(())
}

/// Where `hash % 4` and `hash % 5` differ, drawn over slices of the hash: four in five.
fn modulo(svg: &mut String, x: f64) -> Result<(), std::fmt::Error> {
    const SLICES: u64 = 60;
    let slice = u64::MAX / SLICES;
    for number in 0..SLICES {
        let range = (KeyHash::new(number * slice), KeyHash::new((number + 1) * slice - 1));
        arc(svg, x, range, (90.0, 30.0), colour(NodeId::new(number % 5 + 1)))?;
        if number % 4 != number % 5 {
            arc(svg, x, range, (112.0, 6.0), "#222222")?;
        }
    }
    label(svg, x, "hash modulo n instead")?;
    writeln!(svg, r##"<text x="{x}" y="145" text-anchor="middle">black:</text>"##)?;
    writeln!(svg, r##"<text x="{x}" y="162" text-anchor="middle">changed hands</text>"##)
}

fn label(svg: &mut String, x: f64, title: &str) -> Result<(), std::fmt::Error> {
    writeln!(svg, r##"<text x="{x}" y="22" text-anchor="middle" font-weight="bold">{title}</text>"##)
}

/// A piece of a circle from one hash to another, clockwise from the top: radius and width in `size`.
fn arc(
    svg: &mut String,
    x: f64,
    (start, end): (KeyHash, KeyHash),
    (radius, width): (f64, f64),
    colour: &str,
) -> Result<(), std::fmt::Error> {
    let turn = |hash: KeyHash| hash.get() as f64 / u64::MAX as f64 * std::f64::consts::TAU;
    let place = |angle: f64| (x + radius * angle.sin(), 150.0 - radius * angle.cos());
    let (from, to) = (turn(start), turn(end));
    let ((x1, y1), (x2, y2)) = (place(from), place(to));
    let large = u8::from(to - from > std::f64::consts::PI);
    writeln!(
        svg,
        r##"<path d="M {x1:.1} {y1:.1} A {radius} {radius} 0 {large} 1 {x2:.1} {y2:.1}" fill="none" stroke="{colour}" stroke-width="{width}"/>"##
    )
}

fn colour(node: NodeId) -> &'static str {
    const COLOURS: [&str; 5] = ["#4c78a8", "#f2b447", "#54a24b", "#b279a2", "#e45756"];
    COLOURS[(node.get() as usize + 4) % COLOURS.len()]
}
