//! A client of the leaderless store, over TLS.

use quorate::cluster::{Client, Cluster, Handle};
use quorate::replication::quorum::Keyspace;

use crate::fixture::{CLIENT_SECRET, alone, soon};

#[tokio::test]
async fn a_client_uses_the_leaderless_store_with_its_own_secret() {
    let directory = tempfile::tempdir().unwrap();
    let config = alone(directory.path());
    let cluster = Cluster::start(config.clone()).await.unwrap();
    let store = cluster.quorum("shop", [("carts".into(), Keyspace::SET)]).await.unwrap();
    soon(cluster.ready()).await.unwrap();
    let connect = |secret| Client::new("test", &config.seed, secret).unwrap().quorum().unwrap().set("carts");

    let carts = connect(CLIENT_SECRET);
    tokio::spawn(async move { carts.add("ada", "book").await }).await.unwrap().unwrap();
    let error = connect("202122232425262728292a2b2c2d2e2f").add("ada", "pen").await.unwrap_err();
    assert!(error.to_string().contains("secret"), "{error}");
    assert_eq!(store.set("carts").unwrap().get("ada").await.unwrap().to_vec(), ["book"]);
    cluster.shutdown().await;
}
