//! etcd's reads and watches. A connection's watches share one gRPC stream, as in etcd's own client.

use futures::stream::{self, BoxStream, StreamExt};
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;

use crate::etcd::Connection;
use crate::load::{Client, Watcher};

impl Client for Connection {
    async fn put(&mut self, key: &[u8], value: &[u8]) {
        self.write(key, value).await;
    }

    async fn get(&mut self, key: &[u8]) -> usize {
        let found = self.call::<RangeResponse>("/etcdserverpb.KV/Range", Key { key: key.to_vec() }).await;
        found.expect("the read succeeds").kvs.first().map_or(0, |pair| pair.value.len())
    }
}

impl Watcher for Connection {
    async fn watch(&mut self, key: &[u8], count: usize) -> Vec<BoxStream<'static, Vec<u8>>> {
        let requests = vec![WatchRequest { create: Some(Key { key: key.to_vec() }) }; count];
        let (requests, path) = (stream::iter(requests).chain(stream::pending()), "/etcdserverpb.Watch/Watch");
        self.0.ready().await.expect("the connection is open");
        let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
        let started =
            self.0.streaming(tonic::Request::new(requests), PathAndQuery::from_static(path), codec).await;
        let mut responses =
            started.expect("the stream opens").into_inner().map(|it| it.expect("the watch continues"));
        assert!(responses.by_ref().take(count).all(|response| async move { response.created }).await);
        let events = responses.flat_map(|response| stream::iter(response.events));
        vec![events.map(|event| event.kv.expect("it is a put").value).boxed()]
    }
}

// The fields of etcd's `rpc.proto` and `kv.proto` that are used here.

/// A `RangeRequest` or a `WatchCreateRequest`.
#[derive(Clone, prost::Message)]
struct Key {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
}

#[derive(prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(prost::Message)]
struct KeyValue {
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Clone, prost::Message)]
struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    create: Option<Key>,
}

#[derive(prost::Message)]
struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(prost::Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}
