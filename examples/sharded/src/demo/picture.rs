//! Draws ownership, with a column for each range and a row for each node.

use quorate_sharded::{NodeState, RangeStatus};

use crate::{BoxError, Client};

pub(crate) async fn draw(client: &Client) -> Result<String, BoxError> {
    let (status, mut lines) = (client.0.status().await?, Vec::new());
    for columns in status.ranges.chunks(COLUMNS_MAX) {
        let mut row = |label: &str, cell: &dyn Fn(&RangeStatus) -> String| {
            let cells = String::from_iter(columns.iter().map(|range| format!(" {:4.4}", cell(range))));
            lines.push(format!("{label:9}{cells}").trim_end().to_owned());
        };
        row("range", &|range| range.partition.id().to_string());
        row("from key", &|range| String::from_utf8_lossy(range.partition.start()).escape_debug().to_string());
        row("KiB", &|range| match range.bytes {
            Some(bytes @ ..10_000_000) => bytes.div_ceil(1 << 10).to_string(),
            Some(bytes) => format!("{}M", bytes >> 20),
            None => "?".to_owned(),
        });
        for node in &status.nodes {
            let held =
                if matches!(node.state, NodeState::Down | NodeState::Dead) { "xxxx" } else { "████" };
            let cell = |it: &RangeStatus| {
                if it.partition.replicas().contains(&node.id) { held } else { "····" }.to_owned()
            };
            row(&format!("node {}", node.id), &cell);
        }
        lines.push(String::new());
    }
    let totals = status.nodes.iter().map(|node| match node.state {
        NodeState::Up => format!("{} on node {}", node.replicas, node.id),
        NodeState::Removed => format!("node {} removed", node.id),
        state => format!("{} on node {} ({state:?})", node.replicas, node.id).to_lowercase(),
    });
    lines.push(format!("replicas: {}", Vec::from_iter(totals).join(", ")));
    lines.extend(
        status.ranges.is_empty().then(|| "the cluster needs three nodes before it serves".to_owned()),
    );
    for RangeStatus { partition, has_majority, is_stuck, .. } in &status.ranges {
        lines.extend(
            (!has_majority).then(|| format!("no majority, so restart one of its nodes: {partition}")),
        );
        lines.extend(
            (*has_majority && *is_stuck)
                .then(|| format!("a step is stuck and is being retried: {partition}")),
        );
    }
    Ok(lines.join("\n"))
}

const COLUMNS_MAX: usize = 16;
