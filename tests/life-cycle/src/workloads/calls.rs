//! `Cluster::call`. A write asks one member after another, until a call ends otherwise than as not done.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::{Client, Cluster};
use quorate::core::{NodeId, Outcome};
use quorate::transport::{ProtocolId, Rpc};
use tokio::time::sleep;

use crate::Result;
use crate::workload::{Access, Answer, Failure, Node, Service, Target, Workload, Writes};

pub(super) struct Calls;

#[async_trait]
impl Service for Calls {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        let own = node.cluster.node_id();
        node.cluster.serve(ECHO, move |_, sequence| async move {
            // A stop must find calls in flight.
            sleep(Duration::from_millis(50)).await;
            Ok(echo(own, sequence))
        })?;
        Ok(vec![Access::new(CALL, Caller(node.cluster.clone()))])
    }

    fn connect(&self, _: &Client) -> Result<Vec<Access>> {
        Ok(Vec::new())
    }
}

fn echo(member: NodeId, sequence: u64) -> String {
    format!("{member} has answered {sequence}")
}

struct Caller(Cluster);

#[async_trait]
impl Target for Caller {
    async fn write(&self, _: &str, sequence: u64) -> Answer<()> {
        let not_done = |text: String| Failure::Call { outcome: Outcome::NotDone, text };
        let members = self.0.members().await.map_err(|error| not_done(error.to_string()))?.nodes;
        let mut last = not_done("there is no member".to_owned());
        for member in members.iter().cycle().skip(sequence as usize).take(members.len()) {
            match self.0.call(ECHO, member.id, &sequence).await {
                Ok(answer) if answer == echo(member.id, sequence) => return Ok(()),
                Ok(answer) => return Err(Failure::WrongAnswer(format!("{} has said: {answer}", member.id))),
                Err(error) if error.outcome() == Outcome::NotDone => last = error.into(),
                Err(error) => return Err(error.into()),
            }
        }
        Err(last)
    }

    async fn read(&self, _: &str) -> Answer<u64> {
        Ok(0)
    }
}

const CALL: Workload = Workload { name: "calls/echo", writes: Writes::Nothing, is_linearizable: false };
const ECHO: Rpc<u64, String> = Rpc::new(ProtocolId::USER);
