//! Draws ownership, with a column for each range and a row for each node.

use quorate_partition::Partition;

use crate::metadata::State;
use crate::{BoxError, Client};

pub(crate) async fn draw(client: &Client) -> Result<String, BoxError> {
    let (metadata, sizes) = (client.metadata().await?, client.sizes().await);
    let partitions =
        Vec::from_iter(metadata.catalog().iter().flat_map(|catalog| catalog.map().iter()).cloned());
    let mut lines = Vec::new();
    for columns in partitions.chunks(COLUMNS_MAX) {
        let mut row = |label: &str, cell: &dyn Fn(&Partition) -> String| {
            let cells =
                String::from_iter(columns.iter().map(|partition| format!(" {:4.4}", cell(partition))));
            lines.push(format!("{label:9}{cells}").trim_end().to_owned());
        };
        row("range", &|partition| partition.id().to_string());
        row("from key", &|partition| String::from_utf8_lossy(partition.start()).escape_debug().to_string());
        row("KiB", &|partition| match sizes.get(&partition.id().get()) {
            Some(bytes @ ..10_000_000) => bytes.div_ceil(1 << 10).to_string(),
            Some(bytes) => format!("{}M", bytes >> 20),
            None => "?".to_owned(),
        });
        for &node in metadata.nodes.keys() {
            let cell = |it: &Partition| {
                if it.replicas().contains(&node.into()) { "████" } else { "····" }.to_owned()
            };
            row(&format!("node {node}"), &cell);
        }
        lines.push(String::new());
    }
    let totals = metadata.nodes.iter().map(|(node, member)| match member.state {
        State::Active => format!("{} on node {node}", metadata.replicas_on(*node)),
        State::Draining => format!("{} on node {node} (draining)", metadata.replicas_on(*node)),
        State::Removed => format!("node {node} removed"),
    });
    lines.push(format!("replicas: {}", Vec::from_iter(totals).join(", ")));
    Ok(lines.join("\n"))
}

const COLUMNS_MAX: usize = 16;
