//! Elects one of three processes to run a job. Run it three times, with the arguments 1, 2 and 3.

use std::{sync::Arc, time::Duration};

use quorate_net::{ClusterId, Endpoint};
use quorate_raft::{Config, Log, coordination::Coordinator};

const MEMBERS: [(u64, &str); 3] = [(1, "127.0.0.1:7201"), (2, "127.0.0.1:7202"), (3, "127.0.0.1:7203")];

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let id: u64 = std::env::args().nth(1).ok_or("usage: election ID")?.parse()?;
    let (_, address) = MEMBERS.iter().find(|member| member.0 == id).ok_or("the ID must be 1, 2 or 3")?;
    let transport =
        Arc::new(Endpoint::builder(ClusterId::from_name("example")?, id.into()).bind(address).await?);
    let log = Log::open_healing(format!("election-{id}"))?;
    let coordinator = Coordinator::start(Config::new(id).members(MEMBERS), log, transport).await?;
    loop {
        let lease = coordinator.campaign("scheduler", address, Duration::from_secs(5)).await?;
        println!("leading with fencing token {}", lease.token());
        lease.lost().await; // run the job in a `tokio::select!` with this
        println!("no longer leading");
    }
}
