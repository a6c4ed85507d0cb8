//! The event store and the broker on NATS JetStream.

use std::sync::Arc;

use async_nats::{Client, jetstream};
use futures_util::{TryFutureExt, TryStreamExt};
use quorate_cqrs::{EventStore, store};
use quorate_messaging::{Broker, JetStream, JetStreamConfig};

use crate::{PATIENCE, Result};

pub(crate) async fn open(urls: &str, name: &str) -> Result<(EventStore, Arc<dyn Broker>)> {
    let client = connect(urls).await?;
    let config = store::JetStreamConfig::new(name).with_timeout(PATIENCE);
    let store = EventStore::new(store::JetStream::connect(client.clone(), config).await?);
    let mut config = JetStreamConfig::default();
    (config.namespace, config.retry_timeout) = (name.to_owned(), PATIENCE);
    Ok((store, Arc::new(JetStream::with_client(client, config)?)))
}

/// Deletes the streams of a temporary run. Its name ends in random digits, so no other stream starts with it.
pub(crate) async fn delete_streams(urls: &str, name: &str) -> Result {
    let context = jetstream::new(connect(urls).await?);
    let streams: Vec<String> = context.stream_names().try_collect().await?;
    for stream in streams.iter().filter(|stream| stream.starts_with(name)) {
        context.delete_stream(stream).await?;
    }
    Ok(())
}

/// Tries three times, because the client gives up if a server dies during the handshake.
async fn connect(urls: &str) -> Result<Client> {
    let attempt = || async_nats::connect(Vec::from_iter(urls.split(',').map(str::trim)));
    let client = attempt().or_else(|_| attempt()).or_else(|_| attempt()).await;
    Ok(client.map_err(|error| format!("cannot connect to `--nats {urls}`: {error}"))?)
}
