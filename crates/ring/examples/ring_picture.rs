//! Draws a ring before and after a node joins, compared with `hash % n`. Writes SVG to the named file or to
//! standard output.

use quorate_core::svg::Svg;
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

/// Renders the picture, with few virtual nodes so that single arcs are visible.
pub(crate) fn picture() -> Result<String, Box<dyn std::error::Error>> {
    let config = RingConfig { points_per_weight: 12, ..RingConfig::default() };
    let before = Ring::with_config(config, 1..=4)?;
    let after = before.with(5)?;
    let attributes = r#"width="760" height="300" font-family="sans-serif" font-size="13" role="img""#;
    let mut svg = Svg::new(760.0, 300.0, attributes);
    svg.plain("title", "Ownership arcs before and after a node joins");
    svg.shape("rect", r##"width="760" height="300" fill="#ffffff""##);
    let moved = diff(&before, &after);
    ring(&mut svg, 130.0, &before, "four nodes");
    ring(&mut svg, 380.0, &after, "a fifth joins");
    for range in &moved.moves {
        arc(&mut svg, 380.0, (range.start, range.end), (112.0, 6.0), "#222222");
    }
    modulo(&mut svg, 630.0);
    let share = moved.share() * 100.0;
    caption(&mut svg, 130.0, 285, "each arc is one point's");
    caption(&mut svg, 380.0, 285, &format!("moved: {share:.0} %, all to node 5"));
    caption(&mut svg, 630.0, 285, "moved: 80 %, to and from all");
    Ok(svg.finish())
}

fn ring(svg: &mut Svg, x: f64, ring: &Ring, title: &str) {
    let mut start = KeyHash::new(0);
    for (end, node) in ring.points() {
        arc(svg, x, (start, end), (90.0, 30.0), colour(node));
        start = KeyHash::new(end.get().saturating_add(1));
    }
    if let Some((_, node)) = ring.points().next() {
        arc(svg, x, (start, KeyHash::new(u64::MAX)), (90.0, 30.0), colour(node));
    }
    label(svg, x, title);
    for (row, node) in ring.nodes().enumerate() {
        let (y, fill) = (112 + row * 18, colour(node.id));
        svg.shape("rect", format_args!(r#"x="{}" y="{y}" width="11" height="11" fill="{fill}""#, x - 32.0));
        svg.text(format_args!(r#"x="{}" y="{}""#, x - 15.0, y + 10), &format!("node {}", node.id));
    }
}

/// Draws `hash % 5` and marks the slices where `hash % 4` differs: four in five.
fn modulo(svg: &mut Svg, x: f64) {
    const SLICES: u64 = 60;
    let slice = u64::MAX / SLICES;
    for number in 0..SLICES {
        let range = (KeyHash::new(number * slice), KeyHash::new((number + 1) * slice - 1));
        arc(svg, x, range, (90.0, 30.0), colour(NodeId::new(number % 5 + 1)));
        if number % 4 != number % 5 {
            arc(svg, x, range, (112.0, 6.0), "#222222");
        }
    }
    label(svg, x, "hash modulo n instead");
    caption(svg, x, 145, "black:");
    caption(svg, x, 162, "changed hands");
}

fn label(svg: &mut Svg, x: f64, title: &str) {
    svg.text(format_args!(r#"x="{x}" y="22" text-anchor="middle" font-weight="bold""#), title);
}

fn caption(svg: &mut Svg, x: f64, y: u32, text: &str) {
    svg.text(format_args!(r#"x="{x}" y="{y}" text-anchor="middle""#), text);
}

/// Draws the arc between two hashes, clockwise from the top.
fn arc(svg: &mut Svg, x: f64, (start, end): (KeyHash, KeyHash), (radius, width): (f64, f64), colour: &str) {
    let turn = |hash: KeyHash| hash.get() as f64 / u64::MAX as f64 * std::f64::consts::TAU;
    let place = |angle: f64| (x + radius * angle.sin(), 150.0 - radius * angle.cos());
    let (from, to) = (turn(start), turn(end));
    let ((x1, y1), (x2, y2)) = (place(from), place(to));
    let large = u8::from(to - from > std::f64::consts::PI);
    let path = format!("M {x1:.1} {y1:.1} A {radius} {radius} 0 {large} 1 {x2:.1} {y2:.1}");
    svg.shape("path", format_args!(r#"d="{path}" fill="none" stroke="{colour}" stroke-width="{width}""#));
}

fn colour(node: NodeId) -> &'static str {
    const COLOURS: [&str; 5] = ["#4c78a8", "#f2b447", "#54a24b", "#b279a2", "#e45756"];
    COLOURS[(node.get() as usize + 4) % COLOURS.len()]
}
