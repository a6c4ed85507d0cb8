//! The commands for a cluster of `quorate-sharded`, whatever its state machine.

pub(crate) mod service;

use futures_util::future::join_all;
use quorate_raft::NodeId;
use quorate_raft::error::Outcome;
use quorate_sharded::partition::PartitionId;
use quorate_sharded::{
    Client, ClientConfig, Context, Error, NodeState, NodeStatus, RangeStatus, Shard, Status,
};
use serde_json::{Value, json};

use crate::Failure;
use crate::arguments::Arguments;
use crate::arguments::sharded::Command;
use crate::connect::Connection;
use crate::output::{Report, or_dash, printable, table};
use crate::progress::with_progress;

pub(crate) async fn run(arguments: &Arguments, command: &Command) -> Result<Report, Failure> {
    let work = async {
        let client = || client(&Connection::open(arguments)?);
        Ok(match command {
            Command::Status => status(&client()?.last_known_status().await?),
            Command::Health => health(&client()?).await?,
            Command::SafeToStop { node, reserve } => match client()?.reserve_stop(*node, *reserve).await {
                Err(Error::Rejected(reason)) => crate::commands::stop_verdict(*node, Some(reason)),
                result => result.map(|()| crate::commands::stop_verdict(*node, None))?,
            },
            Command::Drain { node } => {
                client()?.drain(*node).await?;
                done(format!("node {node} is drained and can be stopped"))
            }
            Command::CommitVersion { version } => commit_version(&client()?, *version).await?,
            Command::KeepReplica { node, ranges } => keep_replica(&client()?, *node, ranges).await?,
            Command::Backup { file } => {
                client()?.backup_to(file).await?;
                done(format!("wrote {}", file.display()))
            }
            Command::Verify { file } => {
                let ranges = quorate_sharded::recovery::verify_backup(file)?;
                Report {
                    json: json!({ "result": "ok", "ranges": ranges }),
                    ..done(format!("its {ranges} ranges are intact"))
                }
            }
            Command::Restore { file } => {
                client()?.restore_from(file).await?;
                done(format!("restored {}", file.display()))
            }
            Command::Recover { range, abandon, skip, .. } => {
                match (skip, abandon) {
                    (Some(index), _) => client()?.skip_command(*range, *index).await?,
                    (None, true) => client()?.abandon_range(*range).await?,
                    (None, false) => client()?.recover_range(*range).await?,
                }
                done(format!("range {range} has a majority"))
            }
        })
    };
    with_progress(work, async || "waiting for the cluster".to_owned()).await
}

fn client(connection: &Connection) -> Result<Client<Opaque>, Failure> {
    let mut config = ClientConfig::default();
    config.timeout = connection.timeout;
    Ok(Client::connect_with(connection.transport.clone(), &connection.seed, &config)?)
}

fn done(text: String) -> Report {
    Report { text: format!("{}\n", printable(&text)), json: json!({ "result": "done" }), status: 0 }
}

async fn commit_version(client: &Client<Opaque>, version: u32) -> Result<Report, Error> {
    client.commit_version(version).await?;
    Ok(done(format!("application version {version} is committed")))
}

fn status(status: &Status) -> Report {
    let state = |node: &NodeStatus| format!("{:?}", node.state).to_lowercase();
    let node_row = |node: &NodeStatus| {
        [
            node.id.to_string(),
            node.address.clone(),
            or_dash(Some(&node.zone)),
            state(node),
            node.replicas.to_string(),
        ]
    };
    let nodes_of =
        |range: &RangeStatus| Vec::from_iter(range.partition.replicas().iter().map(NodeId::to_string));
    let start = |range: &RangeStatus| range.partition.start().escape_ascii().to_string();
    let range_row = |range: &RangeStatus| {
        let note = if !range.has_majority {
            "no majority"
        } else if range.is_disputed {
            "disputed"
        } else if range.is_stuck {
            "stuck"
        } else {
            ""
        };
        let id = range.partition.id().to_string();
        let start = format!("\"{}\"", start(range));
        [id, start, nodes_of(range).join(","), or_dash(range.leader), or_dash(range.bytes), note.to_owned()]
    };
    let node_object = |node: &NodeStatus| json!({ "id": node.id.to_string(), "address": node.address, "zone": node.zone, "state": state(node), "replicas": node.replicas });
    let range_object = |range: &RangeStatus| {
        json!({
            "id": range.partition.id().to_string(), "start": start(range), "nodes": nodes_of(range),
            "leader": range.leader.map(|it| it.to_string()), "bytes": range.bytes, "has_majority": range.has_majority,
            "stuck": range.is_stuck, "disputed": range.is_disputed,
        })
    };
    let nodes = table(["ID", "ADDRESS", "ZONE", "STATE", "REPLICAS"], status.nodes.iter().map(node_row));
    let ranges =
        table(["RANGE", "START", "NODES", "LEADER", "BYTES", "NOTES"], status.ranges.iter().map(range_row));
    let stale = if status.is_stale { STALE } else { "" };
    let json = json!({
        "stale": status.is_stale, "fault_tolerance": status.fault_tolerance, "nodes": Value::from_iter(status.nodes.iter().map(node_object)),
        "ranges": Value::from_iter(status.ranges.iter().map(range_object)),
    });
    Report {
        text: format!("{nodes}\n{ranges}\nfault tolerance {}\n{stale}", status.fault_tolerance),
        json,
        status: 0,
    }
}

/// A range without a majority or in a dispute fails it too, although that range's nodes are healthy.
async fn health(client: &Client<Opaque>) -> Result<Report, Error> {
    let Status { mut nodes, ranges, is_stale, fault_tolerance, .. } = client.last_known_status().await?;
    nodes.retain(|node| node.state != NodeState::Removed);
    let ask = async |node: &NodeStatus| match client.node_health(node.id).await {
        Err(Error::Rejected(problem) | Error::Unavailable(problem)) => Some(problem),
        result => result.err().map(|error| error.to_string()),
    };
    let problems = join_all(nodes.iter().map(ask)).await;
    let lost =
        Vec::from_iter(ranges.iter().filter(|it| !it.has_majority).map(|it| it.partition.id().to_string()));
    let disputed =
        Vec::from_iter(ranges.iter().filter(|it| it.is_disputed).map(|it| it.partition.id().to_string()));
    let is_healthy =
        !is_stale && lost.is_empty() && disputed.is_empty() && problems.iter().all(Option::is_none);
    let rows = nodes.iter().zip(&problems).map(|(node, problem)| {
        [node.id.to_string(), node.address.clone(), problem.as_deref().unwrap_or("ok").to_owned()]
    });
    let objects = nodes.iter().zip(&problems).map(|(node, problem)| {
        json!({ "id": node.id.to_string(), "address": node.address, "healthy": problem.is_none(), "problem": problem })
    });
    let mut notes = String::from_iter(lost.iter().map(|range| format!("range {range} has no majority\n")));
    if !disputed.is_empty() {
        let advice = crate::commands::dispute_advice("sharded keep-replica");
        notes += &format!("\ndisputed ranges: {}\n{advice}", disputed.join(", "));
    }
    Ok(Report {
        text: table(["ID", "ADDRESS", "HEALTH"], rows) + &notes + if is_stale { STALE } else { "" },
        json: json!({
            "healthy": is_healthy, "stale": is_stale, "nodes": Value::from_iter(objects), "unavailable_ranges": lost,
            "disputed": !disputed.is_empty(), "disputed_ranges": disputed, "fault_tolerance": fault_tolerance,
        }),
        status: (!is_healthy).into(),
    })
}

/// One range's failure does not hold up the others.
async fn keep_replica(client: &Client<Opaque>, node: NodeId, named: &[PartitionId]) -> Result<Report, Error> {
    let mut ranges = named.to_vec();
    // The disputed ranges of which the node has no replica.
    let mut elsewhere = Vec::new();
    if named.is_empty() {
        let status = client.status().await?;
        if status.node(node).is_none() {
            return Err(Error::Rejected(format!("node {node} is not in the cluster")));
        }
        for range in status.ranges.iter().filter(|range| range.is_disputed) {
            if range.partition.replicas().contains(&node) {
                ranges.push(range.partition.id());
            } else {
                elsewhere.push(range.partition.id().to_string());
            }
        }
    }
    let mut rows = Vec::new();
    let mut objects = Vec::new();
    let mut status = 0;
    for range in ranges {
        let error = client.keep_replica(range, node).await.err();
        if let Some(error) = &error {
            status = status.max(if error.outcome() == Outcome::Unknown { 3 } else { 1 });
        }
        let error = error.map(|error| error.to_string());
        rows.push([range.to_string(), error.clone().unwrap_or_else(|| "ok".to_owned())]);
        objects.push(json!({ "id": range.to_string(), "error": error }));
    }
    let mut text = table(["RANGE", "RESULT"], rows);
    if !elsewhere.is_empty() {
        text += &format!("\nstill disputed, without a replica on node {node}: {}\n", elsewhere.join(", "));
    }
    let json = json!({ "kept": node.to_string(), "ranges": objects, "disputed_elsewhere": elsewhere });
    Ok(Report { text, json, status })
}

const STALE: &str = "the metadata group has no majority; this is what one node has last seen\n";

/// The type of a client that sends no command or query.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Opaque;

impl Shard for Opaque {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &[u8], (): (), _: &Context<'_>) {}

    fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}

    fn split(&mut self, _: &[u8]) -> Self {
        Self
    }

    fn merge(&mut self, Self: Self) {}

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        std::iter::empty::<(&[u8], u64)>()
    }
}
