use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::Outcome;
use quorate_quorum::Level;
use quorate_quorum::client::ClientError;
use quorate_quorum::error::StoreError;
use quorate_quorum::keyspace::{Context, KeyRange};
use quorate_quorum::session::Session;
use quorate_transport::error::RegisterError;
use quorate_transport::memory::MemoryTransport;
use quorate_transport::{
    Access, Body, CallError, Handler, Incoming, Message, NodeIdentity, ProtocolId, Registration, SendError,
    Status,
};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_client_has_the_handles_of_a_node() {
    let cluster = Cluster::new(3).await;
    let client = cluster.client("memory:1");
    let session = Session::default();
    let sessions = client.last_writer("sessions").at(Level::ONE).in_session(&session);
    sessions.put("a/1", "ada").await.unwrap();
    assert_eq!(sessions.get("a/1").await, Ok(Some("ada".into())));
    assert_ne!(session.token(), Default::default());
    sessions.put_with_ttl("a/2", "bob", SECOND).await.unwrap();
    sessions.put("a/3", "eve").await.unwrap();
    sessions.delete("a/3").await.unwrap();
    sleep(2 * SECOND).await;
    let page = sessions.scan_range(KeyRange::prefix("a/"), 10).await.unwrap();
    assert_eq!(page.entries, [("a/1".into(), "ada".into())]);

    let notes = client.causal("notes");
    let context = notes.put("ada", "first", &Context::default()).await.unwrap();
    notes.put("ada", "second", &context).await.unwrap();
    assert_eq!(notes.get("ada").await.unwrap().values, ["second"]);
    client.register("flags").write("checkout", "on").await.unwrap();
    assert_eq!(client.register("flags").read("checkout").await, Ok(Some("on".into())));
    assert!(
        client.consensus("locks").compare_and_set("job", None, Some("ada".into())).await.unwrap().applied
    );
    client.set("carts").add("ada", "book").await.unwrap();
    assert!(client.set("carts").get("ada").await.unwrap().contains("book"));
    client.map("orders").insert("ada", "book", "1").await.unwrap();
    assert_eq!(client.map("orders").get("ada").await.unwrap().get_all("book"), ["1"]);
    client.counter("views").increment("home", 3).await.unwrap();
    assert_eq!(client.counter("views").get("home").await, Ok(3));
    #[cfg(feature = "typed")]
    {
        let typed = client.last_writer("sessions").typed::<u32>().schema(quorate_quorum::Schema::exact());
        typed.put("number", &7).await.unwrap();
        assert_eq!(cluster.sessions(2).typed::<u32>().get("number").await, Ok(Some(7)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_outlives_its_seed_and_follows_restarts() {
    let mut cluster = Cluster::new(3).await;
    let views = cluster.client("memory:1").counter(VIEWS);
    views.increment("home", 1).await.unwrap();
    sleep(SECOND / 10).await;
    for node in 1..=3 {
        cluster.stop(node).await;
        for _ in 0..4 {
            views.increment("home", 1).await.unwrap();
        }
        cluster.start(node, Start::Join).await;
        cluster.ready().await;
    }
    assert_eq!(views.get("home").await, Ok(13));
}

#[tokio::test(start_paused = true)]
async fn a_client_avoids_a_silent_node() {
    let cluster = Cluster::new(3).await;
    let sessions = cluster.client("memory:1, memory:2, memory:3").last_writer(SESSIONS);
    sessions.put("ada", "value").await.unwrap();
    sleep(SECOND / 10).await;
    cluster.network.isolate(NodeId::new(1));
    for _ in 0..3 {
        assert_eq!(sessions.get("ada").await, Ok(Some("value".into())));
    }
    sleep(3 * SECOND).await;
    let started = Instant::now();
    for _ in 0..6 {
        sessions.put("ada", "value").await.unwrap();
    }
    assert!(started.elapsed() < SECOND / 10);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_keyspace_or_seed_is_a_clear_error() {
    let cluster = Cluster::new(3).await;
    let client = cluster.client("memory:1");
    let started = Instant::now();
    let error = client.set("cart").add("ada", "book").await.unwrap_err();
    assert!(error.to_string().contains(r#"keyspace "cart" is not configured"#), "{error}");
    assert_eq!(error.outcome(), Outcome::NotDone);
    let error = client.counter("carts").get("ada").await.unwrap_err();
    assert!(error.to_string().contains("another data type"), "{error}");
    assert!(started.elapsed() < SECOND / 10, "a final error is not retried");

    let transport = Arc::new(cluster.network.join(NodeId::new(101)));
    assert!(Client::connect(transport.clone(), " , ").is_err());
    let _without_store = cluster.network.join(NodeId::new(9));
    let error =
        Client::connect(transport, "memory:9").unwrap().set(CARTS).add("ada", "book").await.unwrap_err();
    assert!(matches!(error, StoreError::Client(ClientError::Unreachable { .. })));
    assert!(error.to_string().contains("serves no clients"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_credential_for_reading_changes_nothing() {
    let mut cluster = Cluster::stopped(1);
    let transport = Arc::new(ReadOnly(cluster.network.join(NodeId::new(1))));
    cluster.start_on(transport, cluster.config(1, Start::Found)).await;
    cluster.ready().await;
    cluster.sessions(1).put("ada", "value").await.unwrap();

    let client = cluster.client("memory:1");
    let sessions = client.last_writer(SESSIONS);
    for result in [
        sessions.put("ada", "other").await,
        sessions.delete("ada").await,
        client.counter(VIEWS).increment("home", 1).await,
        client.register("flags").write("checkout", "on").await,
        client.consensus("locks").set("job", "ada").await,
    ] {
        assert!(matches!(result, Err(StoreError::Client(ClientError::Denied { needed: Access::Write, .. }))));
    }
    assert_eq!(sessions.scan("", 10).await.unwrap().entries, [("ada".into(), "value".into())]);
    assert_eq!(client.consensus("locks").get("job").await, Ok(None));
}

/// Gives all callers of a node read access.
struct ReadOnly<T>(T);

#[async_trait]
impl Transport for ReadOnly<MemoryTransport> {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&self.0)
    }

    fn local(&self) -> &NodeIdentity {
        self.0.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.0.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        self.0.call(to, message).await
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.0.register(protocol, Arc::new(ReadOnly(handler)))
    }
}

#[async_trait]
impl Handler for ReadOnly<Arc<dyn Handler>> {
    async fn on_call(&self, from: NodeIdentity, mut call: Incoming) -> Result<Body, Status> {
        assert!(self.0.accepts_clients());
        call.access = Access::Read;
        self.0.on_call(from, call).await
    }
}
