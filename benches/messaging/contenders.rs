//! The same work on each broker. Each has one consumer, which fetches up to [`BATCH`] messages at a time and
//! does not wait for an acknowledgement's confirmation before it fetches again.

use std::sync::Arc;

use async_nats::jetstream::{self, consumer::pull, stream::RetentionPolicy};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use quorate_messaging::{Broker, Consumer, Queue, Raw};
use redis::aio::MultiplexedConnection;
use tokio::sync::Mutex;

use crate::{BODY, Result};

const BATCH: usize = 256;
const ACKS_IN_FLIGHT: usize = 1024;

pub(crate) trait Contender: Clone + Send + 'static {
    fn produce(self, count: usize) -> impl Future<Output = Result<()>> + Send;

    fn consume(self, count: usize) -> impl Future<Output = Result<()>> + Send;
}

#[derive(Clone)]
pub(crate) struct Ours {
    queue: Queue<Raw>,
    consumer: Arc<Mutex<Consumer<Raw>>>,
}

impl Ours {
    pub(crate) async fn open(broker: Arc<dyn Broker>) -> Result<Self> {
        let queue = Queue::attach(broker, "bench").await?;
        Ok(Self { consumer: Arc::new(Mutex::new(queue.consumer().prefetch(BATCH))), queue })
    }
}

impl Contender for Ours {
    async fn produce(self, count: usize) -> Result<()> {
        for _ in 0..count {
            self.queue.send(Raw(Bytes::from_static(&BODY))).await?;
        }
        Ok(())
    }

    async fn consume(self, count: usize) -> Result<()> {
        let mut consumer = self.consumer.lock().await;
        let acked = consumer.by_ref().take(count).try_for_each_concurrent(ACKS_IN_FLIGHT, |delivery| {
            assert_eq!(delivery.body.0.len(), BODY.len());
            delivery.ack()
        });
        Ok(acked.await?)
    }
}

/// The producers share one pipelined connection, so that Redis syncs once for many of them. The consumer
/// acknowledges a whole batch with one command, and deletes nothing.
#[derive(Clone)]
pub(crate) struct RedisStreams {
    writer: MultiplexedConnection,
    reader: MultiplexedConnection,
}

impl RedisStreams {
    pub(crate) async fn open(address: &str) -> Result<Self> {
        let client = redis::Client::open(format!("redis://{address}"))?;
        let config =
            redis::AsyncConnectionConfig::new().set_response_timeout(None).set_pipeline_buffer_size(1024);
        let mut writer = client.get_multiplexed_async_connection_with_config(&config).await?;
        redis::cmd("XGROUP")
            .arg(&["CREATE", "bench", "workers", "$", "MKSTREAM"])
            .exec_async(&mut writer)
            .await?;
        Ok(Self { writer, reader: client.get_multiplexed_async_connection_with_config(&config).await? })
    }
}

impl Contender for RedisStreams {
    async fn produce(mut self, count: usize) -> Result<()> {
        let mut add = redis::cmd("XADD");
        add.arg(&["bench", "*", "body"]).arg(&BODY[..]);
        for _ in 0..count {
            add.exec_async(&mut self.writer).await?;
        }
        Ok(())
    }

    async fn consume(mut self, mut count: usize) -> Result<()> {
        type Entries = Vec<(String, (String, Vec<u8>))>;
        let mut read = redis::cmd("XREADGROUP");
        read.arg(&["GROUP", "workers", "one", "BLOCK", "0", "COUNT"])
            .arg(BATCH)
            .arg(&["STREAMS", "bench", ">"]);
        let mut acks = tokio::task::JoinSet::new();
        while count > 0 {
            let ((_, entries),): ((String, Entries),) = read.query_async(&mut self.reader).await?;
            count -= entries.len();
            let (mut ack, mut writer) = (redis::cmd("XACK"), self.writer.clone());
            ack.arg(&["bench", "workers"]);
            for (id, (_, body)) in entries {
                assert_eq!(body.len(), BODY.len());
                ack.arg(id);
            }
            acks.spawn(async move { ack.exec_async(&mut writer).await });
        }
        Ok(acks.join_all().await.into_iter().collect::<redis::RedisResult<()>>()?)
    }
}

/// Whether the consumer learns that the server has an acknowledgement, as quorate's does.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Acks {
    Confirmed,
    Unconfirmed,
}

/// A work-queue stream on file storage, through async-nats alone.
#[derive(Clone)]
pub(crate) struct BareNats {
    context: jetstream::Context,
    subject: async_nats::Subject,
    messages: Arc<Mutex<pull::Stream>>,
    acks: Acks,
}

impl BareNats {
    pub(crate) async fn open(address: &str, acks: Acks) -> Result<Self> {
        let (context, name) = (jetstream::new(async_nats::connect(address).await?), format!("{acks:?}"));
        let config = jetstream::stream::Config {
            name: name.clone(),
            retention: RetentionPolicy::WorkQueue,
            ..Default::default()
        };
        let stream = context.create_stream(config).await?;
        let config = pull::Config {
            durable_name: Some("workers".to_owned()),
            max_ack_pending: 10_000,
            ..Default::default()
        };
        let messages =
            stream.create_consumer(config).await?.stream().max_messages_per_batch(BATCH).messages().await?;
        Ok(Self { context, subject: name.into(), messages: Arc::new(Mutex::new(messages)), acks })
    }
}

impl Contender for BareNats {
    async fn produce(self, count: usize) -> Result<()> {
        for _ in 0..count {
            self.context.publish(self.subject.clone(), Bytes::from_static(&BODY)).await?.await?;
        }
        Ok(())
    }

    async fn consume(self, count: usize) -> Result<()> {
        let (client, acks, mut messages) = (&self.context.client(), self.acks, self.messages.lock().await);
        let acked = messages.by_ref().take(count).err_into().try_for_each_concurrent(
            ACKS_IN_FLIGHT,
            |message| async move {
                assert_eq!(message.payload.len(), BODY.len());
                if acks == Acks::Unconfirmed {
                    return message.ack().await;
                }
                // A request avoids the subscription that `double_ack` makes for each message.
                client.request(message.message.reply.ok_or("no reply subject")?, Bytes::new()).await?;
                Ok(())
            },
        );
        acked.await
    }
}
