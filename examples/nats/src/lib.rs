//! A quorate transport over NATS. Each node subscribes to the subject `quorate.CLUSTER.NODE`.

use std::error::Error;

use async_nats::{Client, Subscriber};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use quorate_transport::channel::{ChannelTransport, Config, Receiver, Sender};
use quorate_transport::{ClusterId, NodeId};

/// Starts a node's transport on a connected NATS client.
pub async fn start(
    client: Client,
    mut config: Config,
) -> Result<ChannelTransport, Box<dyn Error + Send + Sync>> {
    config.frame_bytes_max = config.frame_bytes_max.min(client.server_info().max_payload);
    let subscription = Subscription(client.subscribe(subject(config.cluster, config.node)).await?);
    let publisher = Publisher { client, cluster: config.cluster };
    Ok(ChannelTransport::start(config, publisher, subscription)?)
}

struct Publisher {
    client: Client,
    cluster: ClusterId,
}

#[async_trait]
impl Sender for Publisher {
    async fn send(&self, to: NodeId, frame: Bytes) -> Result<(), Box<dyn Error + Send + Sync>> {
        Ok(self.client.publish(subject(self.cluster, to), frame).await?)
    }
}

struct Subscription(Subscriber);

#[async_trait]
impl Receiver for Subscription {
    async fn receive(&mut self) -> Option<Bytes> {
        Some(self.0.next().await?.payload)
    }
}

fn subject(cluster: ClusterId, node: NodeId) -> String {
    format!("quorate.{cluster}.{node}")
}
