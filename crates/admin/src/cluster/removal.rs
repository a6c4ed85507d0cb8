//! `remove-node`, which removes stopped or lost nodes from all services of a `Cluster`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use quorate_operator::protocol::{Removal, Request};
use quorate_raft::NodeId;
use quorate_raft::client::ClientError;
use serde_json::json;
use tokio::time::{sleep, timeout_at};

use super::nodes::{self, NO_CLUSTER, Nodes, deadline_after};
use super::service;
use crate::Failure;
use crate::arguments::Arguments;
use crate::arguments::cluster::RemoveArguments;
use crate::connect::Connection;
use crate::output::{Report, printable};
use crate::progress::with_progress;

pub(crate) async fn run(arguments: &Arguments, removal: &RemoveArguments) -> Result<Report, Failure> {
    let connection = Connection::open(arguments)?;
    let nodes = Nodes::find(&connection, connection.timeout).await?;
    let mut run = Run { removal, members: BTreeSet::new(), losses: Vec::new(), has_begun: false };
    let obstacle = RefCell::new("the other nodes are taking the data over".to_owned());
    let attempts = timeout_at(deadline_after(removal.wait), run.repeat(nodes, &obstacle));
    let error = match with_progress(attempts, async || obstacle.borrow().clone()).await {
        Ok(Ok(())) => return Ok(run.report()),
        Ok(Err(refusal)) if !run.has_begun => refusal,
        Ok(Err(ClientError::Refused(cause))) => ClientError::Indeterminate(cause),
        Ok(Err(error)) => error,
        Err(_) => ClientError::Indeterminate(format!("the removal has not finished: {}", obstacle.borrow())),
    };
    for loss in &run.losses {
        eprintln!("{}", printable(loss));
    }
    Err(error.into())
}

struct Run<'a> {
    removal: &'a RemoveArguments,
    /// The named nodes that a service had.
    members: BTreeSet<NodeId>,
    /// What the services have given up.
    losses: Vec<String>,
    /// Whether any service may have changed.
    has_begun: bool,
}

impl Run<'_> {
    async fn repeat(&mut self, mut nodes: Nodes<'_>, obstacle: &RefCell<String>) -> Result<(), ClientError> {
        let mut number = 0;
        loop {
            match self.attempt(&nodes, number).await {
                Err(ClientError::Unavailable(cause) | ClientError::Indeterminate(cause)) => {
                    obstacle.replace(cause)
                }
                result => return result,
            };
            // The attempt may have ended without an answer.
            self.has_begun = true;
            number += 1;
            sleep(RETRY_PAUSE).await;
            // During an outage, the next attempt asks the earlier nodes and reports their errors.
            if let Ok(current) = Nodes::find_quietly(nodes.connection, nodes.connection.timeout).await {
                nodes = current;
            }
        }
    }

    async fn attempt(&mut self, nodes: &Nodes<'_>, number: usize) -> Result<(), ClientError> {
        let named = &self.removal.nodes;
        if !nodes.is_cluster() {
            let advice = "otherwise use `change --remove`, `sharded drain` or `quorum remove-node`";
            return Err(ClientError::Refused(format!("the servers are {NO_CLUSTER}; {advice}")));
        }
        if let Some(node) = named.iter().find(|node| nodes.has(**node)) {
            return Err(ClientError::Refused(format!("node {node} is running; stop it first")));
        }
        if self.removal.lost {
            for service in nodes.services().iter().filter(|service| service.is_required) {
                let losses = service::give_up(nodes.connection, service, named).await?;
                self.has_begun |= !losses.is_empty();
                self.losses.extend(losses.iter().map(|loss| format!("{}: {loss}", service.name)));
            }
        }
        let contact = nodes.contact(number);
        // The contact removes a node only from its own services.
        if let Some(service) = nodes.lacked_by(contact) {
            return Err(ClientError::Unavailable(format!("node {contact} has not started `{service}`")));
        }
        for &node in named {
            let request = Request::RemoveNode { node: node.get() };
            let answer = nodes::call(nodes.connection, contact, &request, self.removal.wait).await;
            let Removal { was_member, obstacle } = answer.map_err(|error| nodes::explain(error, contact))?;
            self.has_begun = true;
            if was_member {
                self.members.insert(node);
            }
            if let Some(obstacle) = obstacle {
                return Err(ClientError::Unavailable(obstacle));
            }
        }
        Ok(())
    }

    fn report(&self) -> Report {
        let mut text = String::from_iter(self.losses.iter().map(|loss| printable(loss) + "\n"));
        for node in &self.removal.nodes {
            // This shows a mistyped ID. Lost nodes may have left through `recover` or above.
            if self.members.contains(node) || self.removal.lost {
                text += &format!("node {node} is removed from all services\n");
            } else {
                text += &format!("nothing was changed, because no service has node {node}\n");
            }
        }
        let removed = Vec::from_iter(self.members.iter().map(NodeId::to_string));
        Report {
            text,
            json: json!({ "result": "done", "removed": removed, "losses": self.losses }),
            status: 0,
        }
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(500);
