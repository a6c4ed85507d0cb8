//! The demonstration: load, split, add a node, drain a node, scan, delete and merge.

pub(crate) mod picture;
pub(crate) mod progress;
pub(crate) mod records;
mod workload;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_sharded::RangeStatus;
use tokio::time::sleep;

pub use self::workload::Workload;
use crate::cli::Tuning;
use crate::store::Entry;
use crate::{BoxError, Client, Processes};

pub(crate) async fn run(file: Option<PathBuf>, keys: u32, tuning: Tuning) -> Result<(), BoxError> {
    let Tuning { range_bytes, move_bytes_per_second: rate } = tuning;
    let directory = tempfile::tempdir()?;
    let file = file.map_or_else(|| records::generate(directory.path(), keys), Ok)?;
    let entries = records::read(&file)?;

    println!("== Start three nodes");
    let options: [&str; 3] =
        [&format!("--range-bytes={range_bytes}"), &format!("--move-bytes-per-second={rate}"), "--log=error"];
    let mut processes = Processes::new(std::env::current_exe()?, &options)?;
    for node in 1..=3 {
        println!("node {node} listens on {}", processes.start(node).await?);
    }
    let client = processes.client().await?;

    println!("\n== Load {}; ranges split above {range_bytes} bytes", file.display());
    load(&client, &entries, range_bytes).await?;
    println!("\n{}", picture::draw(&client).await?);

    let mut workload = Workload::new(client.clone(), entries);
    rebalance(&mut processes, &client, &mut workload).await?;
    println!("\n== Scan across ranges");
    scan(&client, &workload.verify().await?).await?;

    println!("\n== Delete 15 of each 16 keys; small neighbours merge");
    println!("deleted {} keys", workload.thin_out(16).await?);
    let kept = workload.verify().await?;
    let is_small = |range: &RangeStatus| bytes_in(range, &kept) <= range_bytes / 4;
    progress::follow(&client, |status| !status.ranges.windows(2).any(|pair| pair.iter().all(is_small)))
        .await?;
    println!("\n{}", picture::draw(&client).await?);
    println!("\nverified {} keys: no acknowledged write was lost", workload.verify().await?.len());
    Ok(())
}

/// Loads the entries in parts, to show the ranges after each.
async fn load(client: &Client, entries: &[Entry], range_bytes: u64) -> Result<(), BoxError> {
    let mut loaded = 0;
    for part in entries.chunks(entries.len().div_ceil(3)) {
        progress::load(client, part).await?;
        loaded += part.len();
        // A range with a single large key cannot split.
        let largest =
            entries.iter().map(|(key, value)| (key.len() + value.len()) as u64).fold(range_bytes, u64::max);
        let stored = Vec::from_iter(BTreeMap::from_iter(entries[..loaded].iter().cloned()));
        let is_split = |range: &RangeStatus| range.bytes.is_some() && bytes_in(range, &stored) <= largest;
        let status = progress::follow(client, |status| status.ranges.iter().all(is_split)).await?;
        println!("{loaded} lines loaded; ranges: {}", status.ranges.len());
    }
    Ok(())
}

/// Adds node 4 and drains node 2 under load, and compares the latency with that before and after.
async fn rebalance(
    processes: &mut Processes,
    client: &Client,
    workload: &mut Workload,
) -> Result<(), BoxError> {
    let rest = async || {
        sleep(STEADY_TIME).await;
        Ok(())
    };
    let mut steady = workload.during(rest()).await?;

    println!("\n== Add node 4, at {} requests a second", Workload::RATE);
    println!("node 4 listens on {}", processes.start(4).await?);
    let balanced = progress::follow(client, |status| {
        let counts = Vec::from_iter(status.nodes.iter().map(|node| node.replicas));
        counts.len() == 4 && counts.iter().all(|count| counts.iter().all(|other| *count <= other + 1))
    });
    let mut moving = workload.during(balanced).await?;
    println!("\n{}", picture::draw(client).await?);

    println!("\n== Drain node 2");
    moving.extend(workload.during(progress::drain(client, 2)).await?);
    processes.kill(2).await?;
    println!("\n{}", picture::draw(client).await?);

    steady.extend(workload.during(rest()).await?);
    println!("\n== Latency of reads and writes");
    let steady = print_latency("steady state", steady);
    let ratio = print_latency("rebalancing", moving).div_duration_f64(steady);
    println!(
        "p99 during rebalancing is {ratio:.2} times steady state; {} requests failed",
        workload.failures()
    );
    Ok(())
}

/// Returns the 99th percentile.
fn print_latency(label: &str, mut samples: Vec<Duration>) -> Duration {
    samples.sort();
    let [p50, p99, max] = [50, 99, 100].map(|percent| {
        samples.get((samples.len() * percent).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
    });
    println!("{label:12}  p50 {p50:>9.2?}  p99 {p99:>9.2?}  max {max:>9.2?}  ({} requests)", samples.len());
    p99
}

/// Scans the middle half of the keys.
async fn scan(client: &Client, all: &[Entry]) -> Result<(), BoxError> {
    let (start, end) = (all[all.len() / 4].0.clone(), all[all.len() * 3 / 4].0.clone());
    let entries = client.scan(start.clone(), Some(end.clone())).await?;
    if entries != all[all.len() / 4..all.len() * 3 / 4] {
        return Err("the scan differs from what was written".into());
    }
    let starts = client.0.status().await?.ranges.into_iter().map(|range| range.partition.start().to_vec());
    let ranges = 1 + starts.filter(|first| start < *first && end > *first).count();
    let (start, end) = (start.escape_ascii(), end.escape_ascii());
    println!("\"{start}\" to \"{end}\": {} keys in order, from {ranges} ranges", entries.len());
    Ok(())
}

/// The size of a range's part of the sorted entries. The status has only the latest measurement.
fn bytes_in(RangeStatus { partition, .. }: &RangeStatus, entries: &[Entry]) -> u64 {
    let from = &entries[entries.partition_point(|(key, _)| *key < partition.start())..];
    from.iter()
        .take_while(|(key, _)| partition.contains(key))
        .map(|(key, value)| (key.len() + value.len()) as u64)
        .sum()
}

const STEADY_TIME: Duration = Duration::from_secs(2);
