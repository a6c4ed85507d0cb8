//! The commands for the services of `quorate::Cluster`.

use quorate_raft::recovery::Founding;
use quorate_raft::{Log, NodeId};

use super::*;

impl Data {
    /// Writes `NAME.backup`, as a node of `quorate::Cluster` does.
    async fn back_up_service(&self, name: &str) {
        let kv = self.start_kv(&format!("source-{name}")).await;
        kv.node().name_service(name);
        kv.put("key", VALUE).await.unwrap();
        kv.node().backup_to(self.path(&format!("{name}.backup"))).await.unwrap();
        kv.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_into_the_directory_of_another_node_names_its_remedy() {
    let data = Data::empty();
    data.back_up_service("orders").await;
    data.back_up_service("users").await;
    let remedy = |arguments: &str| data.expect(arguments, REFUSED)["problems"][0]["remedy"].to_string();

    // It records the ID, as a node does that waits for a cluster.
    Founding::reserve(Log::open(data.path("waiting/log")).unwrap(), 3.into(), 1).unwrap();
    assert!(remedy("restore orders.backup waiting/log --node 7 --yes").contains("whole directory away"));

    data.expect("restore orders.backup node/log --node 7 --yes", DONE);
    assert!(remedy("restore users.backup node/log --node 8 --yes").contains("one --node"));
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_restored_under_its_own_name() {
    let data = Data::empty();
    data.back_up_service("orders").await;
    assert_eq!(data.expect("inspect orders.backup", OK)["backup"]["service"], "orders");
    let refusal = data.expect("restore orders.backup node/log --node 7 --yes --service users", REFUSED);
    assert!(refusal["error"].as_str().unwrap().contains("`orders`"), "{refusal}");

    data.expect("restore orders.backup node/log --node 7 --yes", DONE);
    let group = &data.expect("inspect node", INSPECTED)["groups"][0];
    assert_eq!(group["service"], "orders");
    assert_eq!(group["group"], NodeId::from_name("orders").get());
    let refusal = data.expect("recover node --yes", REFUSED);
    assert!(refusal["error"].as_str().unwrap().contains("its services are `orders`"), "{refusal}");

    data.expect("restore orders.backup plain --node 7 --yes --group 0", DONE);
    assert_eq!(data.expect("inspect plain", INSPECTED)["groups"][0]["group"], 0);
}

#[tokio::test(start_paused = true)]
async fn a_folder_is_staged_whole_or_not_at_all() {
    let data = Data::empty();
    fs::create_dir(data.path("monday")).unwrap();
    data.expect("restore monday node --yes", WRONG_PATH);
    for name in ["orders", "users"] {
        data.back_up_service(name).await;
        fs::copy(data.path("orders.backup"), data.path(&format!("monday/{name}.backup"))).unwrap();
    }
    data.expect("verify monday", WRONG_PATH);
    fs::copy(data.path("users.backup"), data.path("monday/users.backup")).unwrap();
    fs::rename(data.path("monday"), data.path("monday.partial")).unwrap();
    data.expect("restore monday.partial node --yes", DAMAGED);
    fs::rename(data.path("monday.partial"), data.path("monday")).unwrap();
    data.expect("restore monday node", REFUSED);
    assert_eq!(data.run("restore orders.backup node --yes").0, 2);
    assert!(!data.path("node").exists());

    // An interrupted command has left this.
    fs::create_dir_all(data.path("node/restore.partial/other.backup")).unwrap();
    data.expect("restore monday node --yes", DONE);
    assert_eq!(data.expect("verify node/restore", OK)["services"][1]["name"], "users");
    assert_eq!(contents(&data.path("node")).len(), 4);
    data.unchanged("node", || drop(data.expect("restore monday node --yes", REFUSED)));
}

#[tokio::test(start_paused = true)]
async fn the_only_copy_of_a_service_is_deleted_only_by_force() {
    let data = Data::empty();
    for name in ["orders", "orders-2"] {
        data.back_up_service(name).await;
        data.expect(&format!("restore {name}.backup node/log --node 7 --yes"), DONE);
    }
    fs::write(data.path("node/orders.redb"), "").unwrap();
    data.unchanged("node", || {
        for (arguments, cause) in [
            ("--yes", "its services are `orders`, `orders-2`"),
            ("--yes --service order", "no data of `order`"),
            ("--yes --service orders", "the only copy"),
            ("--force --service orders", "not confirmed"),
        ] {
            let refusal = data.expect(&format!("delete-service node {arguments}"), REFUSED);
            assert!(refusal["error"].as_str().unwrap().contains(cause), "{refusal}");
        }
    });
    data.expect("delete-service node --service orders --force --yes", DONE);
    assert!(!data.path("node/orders.redb").exists());
    let groups = data.expect("inspect node", INSPECTED)["groups"].clone();
    assert_eq!(groups.as_array().unwrap().len(), 1);
    assert_eq!(groups[0]["service"], "orders-2");
}

#[tokio::test(start_paused = true)]
async fn a_leaderless_store_is_deleted_only_by_force() {
    let data = Data::empty();
    data.back_up_service("orders").await;
    data.expect("restore orders.backup node/log --node 7 --yes", DONE);
    fs::write(data.path("node/users.quorum.redb"), "").unwrap();
    data.unchanged("node", || {
        let refusal = data.expect("delete-service node --yes --service users", REFUSED);
        assert!(refusal["error"].as_str().unwrap().contains("leaderless"), "{refusal}");
    });
    data.expect("delete-service node --service users --force --yes", DONE);
    assert!(!data.path("node/users.quorum.redb").exists());
}

#[tokio::test(start_paused = true)]
async fn a_copy_beside_other_voters_needs_no_force() {
    let data = Data::empty();
    let (network, group) = (MemoryNetwork::new(1.into()), NodeId::from_name("orders").get());
    let mut nodes = Vec::new();
    for id in 1..=2 {
        let log = Log::open_healing(data.path(&format!("node-{id}/log"))).unwrap().group(group);
        let config = Config::new(id).group(group).members([(1, ""), (2, "")]);
        let transport = Arc::new(network.join(NodeId::new(id)));
        nodes.push(quorate_raft::Node::start(config, log, crate::Opaque, transport).await.unwrap());
    }
    for node in &nodes {
        node.wait(|status| status.voter && status.durable > 0).await.unwrap();
    }
    for node in nodes {
        node.shutdown().await;
    }
    data.expect("recover node-1 --service orders --yes", DONE);
    data.expect("delete-service node-1 --service orders --yes", REFUSED);
    data.expect("delete-service node-2 --service orders --yes", DONE);
    assert!(Log::open_healing(data.path("node-2/log")).unwrap().groups().is_empty());
}

#[cfg(feature = "tls")]
#[test]
fn the_secret_is_read_from_the_file_that_a_nodes_environment_names() {
    let (data, server) = (Data::empty(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    fs::write(data.path("secret"), "too-short").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-admin"));
    command.env_clear().env("QUORATE_SECRET_FILE", data.path("secret"));
    let output = command.args(["members", "--seed", &server.local_addr().unwrap().to_string()]).output();
    let errors = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(errors.contains("at least 32 characters"), "{errors}");

    let misplaced = "0f".repeat(32);
    let output = command.env("QUORATE_SECRET_FILE", &misplaced).output();
    let errors = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(errors.contains("QUORATE_SECRET_FILE") && !errors.contains(&misplaced), "{errors}");
}
