//! `raise-replicas`, which gives each key of a `Cluster` as many replicas as `size` asks for.

use quorate_raft::client::ClientError;
use serde_json::json;
use tokio::time::timeout_at;

use super::nodes::{Nodes, deadline_after};
use super::service;
use crate::Failure;
use crate::arguments::Arguments;
use crate::arguments::cluster::RaiseArguments;
use crate::connect::Connection;
use crate::output::{Report, printable};
use crate::progress::with_progress;

pub(crate) async fn run(arguments: &Arguments, raise: &RaiseArguments) -> Result<Report, Failure> {
    let connection = Connection::open(arguments)?;
    let mut services = Nodes::find(&connection, connection.timeout).await?.services();
    services.retain(|it| it.is_required && arguments.service().is_none_or(|name| name == it.name));
    if services.is_empty() {
        let cause = "the servers are no `Cluster`, or do not run that service";
        return Err(ClientError::Refused(cause.to_owned()).into());
    }
    let deadline = deadline_after(raise.wait);
    let mut text = String::new();
    let mut objects = Vec::new();
    for service in &services {
        let name = &service.name;
        let work = timeout_at(deadline, service::raise_replicas(&connection, service));
        let result = with_progress(work, async || format!("copying the keys of `{name}`")).await;
        let late = |_| ClientError::Indeterminate(format!("the new replicas of `{name}` are still copying"));
        let replicas = match result.map_err(late)? {
            Ok(replicas) => replicas,
            Err(error) => {
                // The earlier services keep their new replicas.
                eprint!("{text}");
                return Err(error);
            }
        };
        if let Some(replicas) = replicas {
            text += &format!("{}: each key has {replicas} replicas\n", printable(name));
            objects.push(json!({ "name": name, "replicas": replicas }));
        }
    }
    if objects.is_empty() {
        text += "nothing was changed, because the voters of each service follow `size`\n";
    }
    Ok(Report { text, json: json!({ "result": "done", "services": objects }), status: 0 })
}
