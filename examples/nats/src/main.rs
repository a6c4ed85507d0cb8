//! Two nodes with their own NATS connections make a typed call.
//!
//! `cargo run -p quorate-example-nats -- 127.0.0.1:4222`

use std::error::Error;
use std::time::Duration;

use quorate_transport::channel::Config;
use quorate_transport::{ClusterId, NodeId, ProtocolId, Rpc, Transport};
use tokio::time::timeout;

const GREET: Rpc<String, String> = Rpc::named(ProtocolId::USER);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let address = std::env::args().nth(1).ok_or("usage: quorate-example-nats NATS_SERVER_ADDRESS")?;
    let start = async |node| {
        let client = timeout(Duration::from_secs(5), async_nats::connect(&address))
            .await
            .map_err(|_| format!("no answer from {address} within 5 s"))?
            .map_err(|error| format!("cannot reach {address}: {error}"))?;
        quorate_example_nats::start(client, Config::new(ClusterId::new(1), NodeId::new(node))).await
    };
    let server = start(1).await?;
    let _registration =
        GREET.serve(&server, async |from, name| Ok(format!("hello, {name} on node {}", from.node)))?;

    let client = start(2).await?;
    let peer = client.dial("channel:1").await?;
    println!("{}", GREET.call(&client, peer, &"world".to_owned()).await?);
    Ok(())
}
