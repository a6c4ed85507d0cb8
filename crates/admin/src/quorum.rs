//! The commands for a leaderless store of `quorate-quorum`.

mod files;
pub(crate) mod service;
mod status;

use std::path::Path;

use quorate_quorum::NodeId;
use quorate_quorum::admin::{Admin, AdminError, BackupFile};
use quorate_quorum::procedure::{Completed, MemberChange};
use serde_json::{Value, json};

use crate::Failure;
use crate::arguments::Arguments;
use crate::arguments::quorum::Command;
use crate::connect::Connection;
use crate::output::{Report, table};
use crate::progress::with_progress;

pub(crate) fn run(arguments: &Arguments, command: &Command) -> Result<Report, Failure> {
    match command {
        Command::Status => {
            online(arguments, command, async |admin| Ok(status::describe(&admin.status().await?)))
        }
        Command::Health => online(arguments, command, health),
        Command::RemoveNode { nodes, lost, .. } => online(arguments, command, async |admin| {
            let remove = if *lost { MemberChange::remove_lost_node } else { MemberChange::remove_node };
            let change = nodes.iter().copied().fold(MemberChange::new(), remove);
            let completed = admin.change_members(change).await.map_err(in_shell_terms)?;
            Ok(completion(format!("removed {}, which can be switched off", list(nodes)), &completed))
        }),
        Command::Repair => online(arguments, command, async |admin| {
            let completed = admin.repair().await.map_err(in_shell_terms)?;
            Ok(completion("all replicas are up to date".to_owned(), &completed))
        }),
        Command::Backup { path, whole_store: false } => {
            online(arguments, command, async |admin| backup(admin, path).await)
        }
        Command::Backup { path, whole_store: true } => {
            online(arguments, command, async |admin| backup_whole_store(admin, path).await)
        }
        Command::Verify { files } => files::verify(files),
        Command::Restore { backup, storage } => files::restore(backup, storage),
    }
}

fn online(
    arguments: &Arguments,
    command: &Command,
    work: impl AsyncFnOnce(&Admin) -> Result<Report, Failure>,
) -> Result<Report, Failure> {
    crate::execute(command.has_effect(), async {
        let admin = admin(&Connection::open(arguments)?);
        with_progress(work(&admin), async || "waiting for the cluster".to_owned()).await
    })
}

fn admin(connection: &Connection) -> Admin {
    Admin::new(connection.transport.clone(), &connection.seed).with_timeout(connection.timeout)
}

async fn health(admin: &Admin) -> Result<Report, Failure> {
    let status = admin.status().await?;
    Ok(Report { status: (!status.is_healthy()).into(), ..status::describe(&status) })
}

/// A procedure's error gives its advice in the terms of the Rust API.
fn in_shell_terms(mut error: AdminError) -> AdminError {
    if let AdminError::Failed { reason, .. } = &mut error {
        *reason =
            reason.replace("`MemberChange`", "`remove-node`").replace("`remove_lost_node`", "`--lost --yes`");
    }
    error
}

fn completion(summary: String, completed: &Completed) -> Report {
    let members = completed.view.nodes();
    let lost_keys =
        Vec::from_iter(completed.lost_keys.iter().map(
            |key| json!({ "keyspace": key.keyspace.get(), "key": key.bytes.escape_ascii().to_string() }),
        ));
    let mut text = format!("{summary}; the members are {}\n", list(&members));
    if !completed.unreachable.is_empty() {
        let nodes = list(&completed.unreachable);
        text += &format!("no answer from {nodes}, which may hold the only copy of a write below QUORUM\n");
    }
    for key in &completed.lost_keys {
        text +=
            &format!("\"{}\" in {} may have lost its latest write\n", key.bytes.escape_ascii(), key.keyspace);
    }
    let json = json!({
        "result": "done",
        "members": ids(&members),
        "unreachable": ids(&completed.unreachable),
        "lost_keys": lost_keys,
    });
    Report { text, json, status: 0 }
}

async fn backup(admin: &Admin, directory: &Path) -> Result<Report, Failure> {
    let files = admin.backup(directory).await?;
    let row =
        |file: &BackupFile| [file.node.to_string(), file.path.display().to_string(), file.bytes.to_string()];
    let object = |file: &BackupFile| json!({ "node": file.node.to_string(), "file": file.path.display().to_string(), "bytes": file.bytes });
    Ok(Report {
        text: table(["NODE", "FILE", "BYTES"], files.iter().map(row)),
        json: json!({ "result": "done", "files": Value::from_iter(files.iter().map(object)) }),
        status: 0,
    })
}

async fn backup_whole_store(admin: &Admin, file: &Path) -> Result<Report, Failure> {
    admin.backup_whole_store(file).await?;
    let mut report = crate::reports::backup(file)?;
    report.json["result"] = "done".into();
    Ok(report)
}

fn ids(nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(NodeId::to_string).collect()
}

fn list(nodes: &[NodeId]) -> String {
    ids(nodes).join(", ")
}
