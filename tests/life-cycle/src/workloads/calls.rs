//! `Cluster::call` and `call_owner`. With the first, a write asks one member after another, until a call ends
//! otherwise than as not done. With the second, a write is one call.
//!
//! The new release inserts a variant into the request. An old member must refuse that variant, and must not
//! take it for another.

use std::time::Duration;

use async_trait::async_trait;
use quorate::cluster::{Client, Cluster};
use quorate::core::{NodeId, Outcome};
use quorate::transport::error::RpcError;
use quorate::transport::{ProtocolId, Rpc};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::Result;
use crate::workload::{Access, Answer, Failure, Node, Release, Service, Target, Workload, Writes};

pub(super) struct Calls;

#[async_trait]
impl Service for Calls {
    async fn start(&self, node: &Node<'_>) -> Result<Vec<Access>> {
        let own = node.cluster.node_id();
        if node.release == Release::Old {
            node.cluster.serve(OLD, move |_, OldRequest::Echo(sequence)| async move {
                Ok(handle(own, NewRequest::Echo(sequence)).await)
            })?;
        } else {
            node.cluster.serve(NEW, move |_, request| async move { Ok(handle(own, request).await) })?;
        }
        let caller = || Caller { cluster: node.cluster.clone(), release: node.release };
        Ok(vec![Access::new(CALL, caller()), Access::new(ROUTED, Router(caller()))])
    }

    fn connect(&self, _: &Client) -> Result<Vec<Access>> {
        Ok(Vec::new())
    }
}

#[derive(Serialize, Deserialize)]
enum OldRequest {
    Echo(u64),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum NewRequest {
    Preview(u64),
    Echo(u64),
}

async fn handle(member: NodeId, request: NewRequest) -> String {
    // A stop must find calls in flight.
    sleep(Duration::from_millis(50)).await;
    answer_of(member, request)
}

fn answer_of(member: NodeId, request: NewRequest) -> String {
    format!("{member} has answered {request:?}")
}

struct Caller {
    cluster: Cluster,
    release: Release,
}

impl Caller {
    /// The new release tries its own variant first, in each second write.
    async fn call(&self, member: NodeId, sequence: u64) -> std::result::Result<Reply, RpcError> {
        let echo = NewRequest::Echo(sequence);
        if self.release == Release::Old {
            let text = self.cluster.call(OLD, member, &OldRequest::Echo(sequence)).await?;
            return Ok(Reply { request: echo, text });
        }
        if sequence.is_multiple_of(2) {
            let request = NewRequest::Preview(sequence);
            match self.cluster.call(NEW, member, &request).await {
                Err(error) if error.outcome() == Outcome::NotDone => {}
                result => return Ok(Reply { request, text: result? }),
            }
        }
        Ok(Reply { request: echo, text: self.cluster.call(NEW, member, &echo).await? })
    }
}

/// A member's response, with the request that was sent.
struct Reply {
    request: NewRequest,
    text: String,
}

#[async_trait]
impl Target for Caller {
    async fn write(&self, _: &str, sequence: u64) -> Answer<()> {
        let not_done = |text: String| Failure::Call { outcome: Outcome::NotDone, text };
        let members = self.cluster.members().await.map_err(|error| not_done(error.to_string()))?.nodes;
        let mut last = not_done("there is no member".to_owned());
        for member in members.iter().cycle().skip(sequence as usize).take(members.len()) {
            match self.call(member.id, sequence).await {
                Ok(reply) if reply.text == answer_of(member.id, reply.request) => return Ok(()),
                Ok(Reply { request, text }) => {
                    return Err(Failure::WrongAnswer(format!("{request:?} to {} got: {text}", member.id)));
                }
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

struct Router(Caller);

#[async_trait]
impl Target for Router {
    async fn write(&self, key: &str, sequence: u64) -> Answer<()> {
        let Caller { cluster, release } = &self.0;
        // Each write has another key, so that all members get calls.
        let key = format!("{key}/{sequence}");
        let echo = NewRequest::Echo(sequence);
        let text = match release {
            Release::Old => cluster.call_owner(OLD, &key, &OldRequest::Echo(sequence)).await?,
            Release::New | Release::Broken => cluster.call_owner(NEW, &key, &echo).await?,
        };
        if text.ends_with(&format!(" has answered {echo:?}")) {
            Ok(())
        } else {
            Err(Failure::WrongAnswer(format!("{echo:?} to the owner of {key} got: {text}")))
        }
    }

    async fn read(&self, _: &str) -> Answer<u64> {
        Ok(0)
    }
}

const CALL: Workload = Workload { name: "calls/echo", writes: Writes::Nothing, is_linearizable: false };
const ROUTED: Workload = Workload { name: "calls/routed", ..CALL };
const OLD: Rpc<OldRequest, String> = Rpc::named(ProtocolId::USER);
const NEW: Rpc<NewRequest, String> = Rpc::named(ProtocolId::USER);
