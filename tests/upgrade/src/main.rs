//! A node or client that the upgrade tests control. It is built against the last release and against the
//! current crates, so it may use only what both document.
//!
//! It answers the requests on standard input concurrently, and stops gracefully at the end of that input.

mod cluster;
mod gossip;
mod leaders;
mod network;
mod protocol;
mod services;
mod workload;

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::json;
use tokio::sync::mpsc;

use crate::protocol::{Answer, Failure, Request, Role, Settings};
use crate::workload::Workloads;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// What a role does beside its workloads.
#[async_trait]
trait Control: Send + Sync {
    async fn answer(&self, request: Request) -> Answer;

    async fn stop(&self) -> Result;
}

struct Program {
    control: Box<dyn Control>,
    workloads: Workloads,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    let settings = std::env::args().nth(1).ok_or("usage: upgrade-node SETTINGS")?;
    let settings: Settings = serde_json::from_str(&settings)?;
    let mut lines = input_lines();
    let program = Arc::new(start(&settings).await?);
    while let Some(line) = lines.recv().await {
        let (number, request): (u64, Request) = serde_json::from_str(&line)?;
        let program = Arc::clone(&program);
        tokio::spawn(async move {
            let answer = program.answer(request).await;
            println!("{}", json!([number, answer]));
        });
    }
    program.control.stop().await
}

fn input_lines() -> mpsc::UnboundedReceiver<String> {
    let (sender, receiver) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(std::io::Result::ok).try_for_each(|line| sender.send(line))
    });
    receiver
}

async fn start(settings: &Settings) -> Result<Program> {
    match settings.role {
        Role::ClusterNode => cluster::start_node(settings).await,
        Role::ClusterClient => cluster::start_client(settings).await,
        Role::SingleLeader => leaders::start_replica(settings).await,
        Role::MultiLeader => leaders::start_site(settings).await,
        Role::Gossip => gossip::start(settings).await,
    }
}

impl Program {
    async fn answer(&self, request: Request) -> Answer {
        match request {
            Request::Workloads => Ok(json!(self.workloads.guarantees())),
            Request::Write { workload, key, count } => {
                self.workloads.get(&workload)?.write(key, count).await.map(to_json)
            }
            Request::Read { workload, key } => self.workloads.get(&workload)?.read(key).await.map(to_json),
            request => self.control.answer(request).await,
        }
    }
}

fn to_json(value: impl serde::Serialize) -> serde_json::Value {
    json!(value)
}

fn unsupported(request: &Request) -> Answer {
    Err(Failure::Wrong(format!("this role does not answer {request:?}")))
}
