use quorate_core::{NodeId, Outcome};
use quorate_quorum::config::Start;
use quorate_quorum::crdt::Members;
use quorate_quorum::error::{Error, Refusal, StartError, StoreError};
use quorate_quorum::{Keyspace, KeyspaceId, Level, Store};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_checkout_beside_a_concurrent_addition_brings_no_paid_item_back() {
    let cluster = Cluster::new(3).await;
    let carts = |node| cluster.store(node).set("carts").unwrap();
    carts(1).at(Level::ALL).add("ada", "book").await.unwrap();
    carts(1).at(Level::ALL).add("ada", "tea").await.unwrap();
    let paid = carts(1).get("ada").await.unwrap().to_bytes();

    cluster.network.isolate(NodeId::new(3));
    carts(2).remove_observed("ada", &Members::from_bytes(paid).unwrap()).await.unwrap();
    carts(3).at(Level::ONE).add("ada", "pen").await.unwrap();
    carts(3).at(Level::ONE).add("ada", "tea").await.unwrap();
    cluster.network.heal_all();
    converge().await;
    for node in 1..=3 {
        assert_eq!(carts(node).at(Level::ONE).get("ada").await.unwrap().to_vec(), ["pen", "tea"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_map_keeps_concurrent_values_until_the_next_write() {
    let cluster = Cluster::new(3).await;
    let orders = |node| cluster.store(node).map("orders").unwrap();
    orders(1).at(Level::ALL).insert("ada", "pen", "1").await.unwrap();
    cluster.network.isolate(NodeId::new(3));
    orders(1).insert("ada", "book", "1").await.unwrap();
    orders(1).remove("ada", "pen").await.unwrap();
    orders(3).at(Level::ONE).insert("ada", "book", "2").await.unwrap();
    cluster.network.heal_all();

    let order = orders(2).at(Level::ALL).get("ada").await.unwrap();
    assert_eq!(order.get_all("book").len(), 2);
    assert_eq!(order.get("pen"), None);
    orders(2).insert("ada", "book", "3").await.unwrap();
    assert_eq!(orders(3).get("ada").await.unwrap().get_all("book"), ["3"]);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_set_frees_its_space_and_an_old_snapshot_removes_nothing_new() {
    let cluster = Cluster::new(3).await;
    let carts = cluster.store(1).set(CARTS).unwrap();
    carts.add("ada", "book").await.unwrap();
    let old = carts.get("ada").await.unwrap();
    carts.remove("ada", "book").await.unwrap();
    sleep(2 * GRACE).await;
    assert_eq!(cluster.stored_bytes(CARTS), 0);

    carts.add("ada", "book").await.unwrap();
    carts.remove_observed("ada", &old).await.unwrap();
    assert!(carts.get("ada").await.unwrap().contains("book"));
}

#[tokio::test(start_paused = true)]
async fn a_full_set_refuses_an_addition_and_allows_a_removal() {
    let cluster = Cluster::new(3).await;
    let carts = cluster.store(1).set(CARTS).unwrap();
    carts.add("ada", vec![1; 400 << 10]).await.unwrap();
    let error = carts.add("ada", vec![2; 400 << 10]).await.unwrap_err();
    assert_eq!(error, StoreError::Failed(Error::Refused(Refusal::TooLarge)));
    assert_eq!(error.outcome(), Outcome::NotDone);
    carts.remove("ada", vec![1; 400 << 10]).await.unwrap();
    assert!(carts.get("ada").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_values_applies_to_a_member_and_not_to_a_removal() {
    let mut cluster = Cluster::stopped(1);
    let mut config = cluster.config(1, Start::Found);
    config.value_bytes_max = 8;
    cluster.start_on(Arc::new(cluster.network.join(NodeId::new(1))), config).await;
    cluster.ready().await;
    let carts = cluster.store(1).set(CARTS).unwrap();
    for member in 0..100 {
        carts.add("ada", format!("{member:08}")).await.unwrap();
    }
    let error = carts.add("ada", "123456789").await.unwrap_err();
    assert!(error.to_string().contains("value_bytes_max"), "{error}");

    carts.remove_observed("ada", &carts.get("ada").await.unwrap()).await.unwrap();
    assert!(carts.get("ada").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_keyspace_keeps_its_data_type() {
    let mut cluster = Cluster::new(3).await;
    assert!(cluster.store(1).counter(CARTS).unwrap_err().to_string().contains("another data type"));
    assert!(cluster.store(1).causal(CARTS).is_err());
    let error = cluster.store(1).set("notes").unwrap_err();
    assert!(error.to_string().starts_with(r#"keyspace "notes" has another data type"#), "{error}");

    cluster.store(1).set(CARTS).unwrap().add("ada", "book").await.unwrap();
    cluster.stop(1).await;
    for other in [Keyspace::CAUSAL, Keyspace::MAP] {
        let mut config = cluster.config(1, Start::Join);
        config.keyspaces.insert(CARTS, other);
        let transport = Arc::new(cluster.network.join(NodeId::new(1)));
        let started = Store::start(transport, cluster.disks[&1].clone(), config).await;
        assert!(matches!(started, Err(StartError::Config(error)) if error.field() == "keyspaces"));
    }
}

#[test]
fn the_id_of_a_name_is_frozen() {
    assert_eq!(KeyspaceId::from("carts").get(), 0xe8a5_cc34);
}

#[test]
fn a_config_file_names_keyspaces_and_data_types() {
    let mut file = serde_json::to_value(Config::for_node(1)).unwrap();
    file["keyspaces"] = serde_json::json!({ "carts": "set", "orders": "map", "7": "counter" });
    let config: Config = serde_json::from_str(&file.to_string()).unwrap();
    for (id, name) in [(CARTS, "set"), (ORDERS, "map"), (KeyspaceId::new(7), "counter")] {
        assert_eq!(serde_json::to_value(config.keyspaces[&id]).unwrap(), name);
    }
}
