//! The event store and the broker on NATS JetStream.

use std::sync::Arc;

use futures_util::TryStreamExt;
use quorate_cqrs::{EventStore, store};
use quorate_messaging::nats::{Connection, async_nats};
use quorate_messaging::settings::JetStreamConfig;
use quorate_messaging::{Broker, JetStream};

use crate::{PATIENCE, Result};

pub(crate) async fn open(urls: &str, name: &str) -> Result<(EventStore, Arc<dyn Broker>)> {
    let connection = connect(urls).await?;
    let config = store::JetStreamConfig::new(name).with_timeout(PATIENCE);
    let store = EventStore::new(store::JetStream::open(connection.clone(), config).await?);
    let mut config = JetStreamConfig::default();
    (config.namespace, config.retry_timeout) = (name.to_owned(), PATIENCE);
    Ok((store, Arc::new(JetStream::with_connection(connection, config)?)))
}

/// Deletes the streams of a temporary run. Its name ends in random digits, so no other stream starts with it.
pub(crate) async fn delete_streams(urls: &str, name: &str) -> Result {
    let client = connect(urls).await?.client();
    let context = async_nats::jetstream::new(client);
    let streams: Vec<String> = context.stream_names().try_collect().await?;
    for stream in streams.iter().filter(|stream| stream.starts_with(name)) {
        context.delete_stream(stream).await?;
    }
    Ok(())
}

async fn connect(urls: &str) -> Result<Connection> {
    // The URLs may have a password, so the error leaves them out.
    Ok(Connection::connect(urls)
        .await
        .map_err(|error| format!("cannot connect to the `--nats` servers: {error}"))?)
}
