//! `status`, `wait` and `node-id`, which read the status that a node makes of its whole cluster.

mod text;

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_operator::protocol::Request;
use quorate_operator::status::{ClusterStatus, State};
use quorate_raft::NodeId;
use quorate_raft::client::ClientError;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout_at};

use super::nodes::{self, Nodes, deadline_after};
use crate::Failure;
use crate::arguments::Arguments;
use crate::arguments::cluster::WaitArguments;
use crate::connect::Connection;
use crate::output::{Report, printable};
use crate::progress::{Step, with_progress};

/// One node's view of the cluster.
pub(super) struct View {
    pub(super) status: ClusterStatus,
    /// It keeps the fields that a later release has added.
    json: Value,
}

pub(crate) async fn show(arguments: &Arguments) -> Result<Report, Failure> {
    let View { status, json } = View::with_progress(&Connection::open(arguments)?).await?;
    Ok(Report { text: text::of(&status), json, status: 0 })
}

pub(crate) async fn node_id(arguments: &Arguments, address: &str) -> Result<Report, Failure> {
    let status = View::with_progress(&Connection::open(arguments)?).await?.status;
    let found = Vec::from_iter(status.nodes.iter().filter(|node| node.address.as_deref() == Some(address)));
    if let [node] = found[..] {
        return Ok(Report { text: printable(&node.id) + "\n", json: json!({ "id": node.id }), status: 0 });
    }
    let count = if found.is_empty() { "no node has" } else { "several nodes have" };
    Err(format!("{count} the address {address}; `quorate-admin status` lists each node's address and ID")
        .into())
}

pub(crate) async fn wait(arguments: &Arguments, wanted: &WaitArguments) -> Result<Report, Failure> {
    let connection = Connection::open(arguments)?;
    let limit = arguments.timeout.unwrap_or(WAIT_DEFAULT);
    let obstacle = RefCell::new(Step::from("no node has answered yet".to_owned()));
    let attempts = async {
        loop {
            let attempt = connection.timeout.min(ATTEMPT_MAX);
            let view = match Nodes::find_quietly(&connection, attempt).await {
                Ok(nodes) => View::of(&nodes, attempt).await,
                Err(error) if error.is_transient() => Err(error),
                Err(refusal) => return Err(refusal),
            };
            match view {
                Ok(view) => match view.obstacle(wanted) {
                    Some(step) => obstacle.replace(step),
                    None => return Ok(view),
                },
                Err(error) => obstacle.replace(error.to_string().into()),
            };
            sleep(RETRY_PAUSE).await;
        }
    };
    match with_progress(timeout_at(deadline_after(limit), attempts), async || obstacle.borrow().clone()).await
    {
        Ok(Err(refusal)) => Err(refusal.into()),
        Ok(Ok(View { status, json })) => {
            let text = format!("the cluster is healthy, and {}\n", text::tolerance(&status));
            Ok(Report { text, json, status: 0 })
        }
        Err(_) => {
            let limit = humantime::format_duration(limit);
            Err(format!("the cluster is not healthy after {limit}: {}", obstacle.borrow().text).into())
        }
    }
}

impl View {
    pub(super) async fn with_progress(connection: &Connection) -> Result<Self, ClientError> {
        with_progress(Self::fetch(connection, connection.timeout), async || "asking the nodes".to_owned())
            .await
    }

    pub(super) async fn fetch(connection: &Connection, limit: Duration) -> Result<Self, ClientError> {
        Self::of(&Nodes::find_quietly(connection, limit).await?, limit).await
    }

    /// A node that is cut off knows little. So if the first node misses one that answers here, the widest
    /// view counts.
    async fn of(nodes: &Nodes<'_>, limit: Duration) -> Result<Self, ClientError> {
        let connection = nodes.connection;
        if !nodes.is_cluster() {
            let ids = Vec::from_iter(nodes.other_servers.iter().map(NodeId::to_string)).join(", ");
            return Err(ClientError::Refused(format!(
                "the nodes that answer ({ids}) are {}; otherwise use `health`",
                super::nodes::NO_CLUSTER
            )));
        }
        let contact = nodes.contact(0);
        let first = Self::ask(connection, contact, limit).await;
        if first.as_ref().is_ok_and(|view| nodes.answering.iter().all(|node| view.reaches(node.id))) {
            return first;
        }
        let others = nodes.answering.iter().filter(|node| node.id != contact);
        let others = join_all(others.map(|node| Self::ask(connection, node.id, limit))).await;
        let width = |view: &Result<Self, ClientError>| view.as_ref().ok().map(Self::answering);
        others.into_iter().chain([first]).max_by_key(width).expect("the first answer is among them")
    }

    async fn ask(connection: &Connection, node: NodeId, limit: Duration) -> Result<Self, ClientError> {
        let answer = nodes::call::<String>(connection, node, &Request::Status, limit).await;
        let text = answer.map_err(|error| nodes::explain(error, node))?;
        let unreadable = |error| {
            ClientError::Refused(format!(
                "cannot read the status ({error}); use the nodes' release of quorate-admin"
            ))
        };
        Ok(Self {
            status: serde_json::from_str(&text).map_err(unreadable)?,
            json: serde_json::from_str(&text).map_err(unreadable)?,
        })
    }

    fn reaches(&self, id: NodeId) -> bool {
        self.status.nodes.iter().any(|node| node.id == id.to_string() && node.state.answers())
    }

    fn answering(&self) -> usize {
        self.status.nodes.iter().filter(|node| node.state.answers()).count()
    }

    /// What `wait` still waits for.
    fn obstacle(&self, wanted: &WaitArguments) -> Option<Step> {
        let status = &self.status;
        if status.state == State::Healthy {
            let answering = self.answering();
            return (answering < wanted.nodes)
                .then(|| format!("{answering} of {} nodes answer", wanted.nodes).into());
        }
        let step =
            Step::from(format!("{} {}", status.verdict, status.next_step.as_deref().unwrap_or_default()));
        let counted = status.work.iter().find_map(|item| item.work.done.zip(item.work.total));
        Some(match counted {
            Some((done, total)) => step.at(done, total),
            None => step,
        })
    }
}

const WAIT_DEFAULT: Duration = Duration::from_secs(300);
/// A node that hangs must not use up all the time of `wait`.
const ATTEMPT_MAX: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
