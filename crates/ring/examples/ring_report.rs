//! Reports a ring's balance and the keys that move when a node joins.
//!
//! ```text
//! cargo run -p quorate-ring --example ring_report -- 1 2 3:2 4
//! cargo run -p quorate-ring --example ring_report -- --points 1024 1 2 3
//! ```
//!
//! Each node is `ID` or `ID:WEIGHT`.

use std::process::ExitCode;

use quorate_ring::movement::diff;
use quorate_ring::{Node, Ring, RingConfig};

fn main() -> ExitCode {
    match report(std::env::args().skip(1)) {
        Ok(report) => {
            print!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("ring_report: {error}\nusage: ring_report [--points N] NODE[:WEIGHT]...");
            ExitCode::FAILURE
        }
    }
}

/// The report on the nodes in the arguments.
pub(crate) fn report(arguments: impl Iterator<Item = String>) -> Result<String, Box<dyn std::error::Error>> {
    let (config, nodes) = parse(arguments)?;
    let ring = Ring::with_config(config, nodes)?;
    let weights: u64 = ring.nodes().map(|node| u64::from(node.weight)).sum();
    let mut lines = format!(
        "{} nodes, {} points, {} KiB, {}\n\n   node  weight   share   ideal   ratio\n",
        ring.nodes().len(),
        ring.points().len(),
        ring.memory() / 1024,
        ring.config().placement,
    );
    let mut peak = 0.0f64;
    for (node, (id, share)) in ring.nodes().zip(ring.shares()) {
        let share = share as f64 / (1u128 << 64) as f64;
        let ideal = f64::from(node.weight) / weights.max(1) as f64;
        let ratio = if ideal > 0.0 { share / ideal } else { 0.0 };
        peak = peak.max(ratio);
        lines += &format!(
            "{:>7} {:>7} {:>6.2}% {:>6.2}% {:>7.3}\n",
            id.get(),
            node.weight,
            share * 100.0,
            ideal * 100.0,
            ratio
        );
    }
    let next = unused(&ring);
    let joins = ring.with(next)?;
    let change = diff(&ring, &joins);
    // Of the numbers below n · (n + 1), which repeat, hash % n and hash % (n + 1) agree on n.
    let modulo = ring.len() as f64 / (ring.len() + 1) as f64;
    lines += &format!(
        "\npeak over mean {peak:.3}\na node that leaves gives its share to the others, and nothing else moves\n\
         a node {next} of weight 1 would take {:.2}% in {} ranges (ideal {:.2}%; hash % n would move {:.2}%)\n",
        change.share() * 100.0,
        change.moves.len(),
        100.0 / (weights + 1) as f64,
        modulo * 100.0
    );
    Ok(lines)
}

/// An unused node ID: the one after the highest, or else the lowest free one.
fn unused(ring: &Ring) -> u64 {
    let ids = || ring.nodes().map(|node| node.id.get());
    let lowest = || ids().zip(0..).find(|(id, number)| id != number).map_or(0, |(_, number)| number);
    ids().last().and_then(|last| last.checked_add(1)).unwrap_or_else(lowest)
}

fn parse(
    mut arguments: impl Iterator<Item = String>,
) -> Result<(RingConfig, Vec<Node>), Box<dyn std::error::Error>> {
    let mut config = RingConfig::default();
    let mut nodes = Vec::new();
    while let Some(argument) = arguments.next() {
        if argument == "--points" {
            let points = arguments.next().ok_or("--points needs a number")?;
            config.points_per_weight =
                points.parse().map_err(|_| format!("--points needs a whole number, got {points}"))?;
            continue;
        }
        let (id, weight) = argument.split_once(':').unwrap_or((&argument, "1"));
        let wrong = |_| format!("{argument}: not a node number, or one with :weight");
        nodes.push(Node::from((id.parse::<u64>().map_err(wrong)?, weight.parse::<u32>().map_err(wrong)?)));
    }
    if nodes.is_empty() {
        return Err("no nodes".into());
    }
    Ok((config, nodes))
}
