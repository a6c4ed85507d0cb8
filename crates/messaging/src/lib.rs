//! Work queues and publish/subscribe, in memory, on a write-ahead log or on NATS JetStream.
