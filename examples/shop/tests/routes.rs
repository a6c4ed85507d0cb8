//! The routes and the job, on a cluster in this process. They open no socket, and run on Tokio's paused
//! clock.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use quorate::cluster::TestCluster;
use shop::Shop;
use tokio::time::sleep;
use tower_service::Service;

/// Returns the status and the body, as in `"200 open"`.
async fn send(shop: &Shop, method: &str, path: &str, body: &str) -> String {
    let request = Request::builder().method(method).uri(path).body(Body::from(body.to_owned())).unwrap();
    let response = shop.router().call(request).await.unwrap();
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    format!("{status} {}", String::from_utf8_lossy(&body)).trim().to_owned()
}

async fn shop_with_tea(nodes: usize) -> TestCluster<Shop> {
    let cluster = TestCluster::start(nodes, Shop::start).await.unwrap();
    assert_eq!(send(cluster.app(0), "PUT", "/products/tea", "green").await, "200");
    cluster
}

#[tokio::test(start_paused = true)]
async fn an_order_needs_a_product_and_survives_a_restart() {
    let mut cluster = shop_with_tea(1).await;
    assert_eq!(send(cluster.app(0), "PUT", "/orders/1", "coffee").await, "404 no such product");
    assert_eq!(send(cluster.app(0), "PUT", "/orders/2", "tea").await, "200");
    cluster.restart(0).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(send(cluster.app(0), "GET", "/orders/1", "").await, "404 no such order");
    assert_eq!(send(cluster.app(0), "GET", "/orders/2", "").await, "200 shipped");
}

#[tokio::test(start_paused = true)]
async fn orders_are_shipped_whichever_node_has_stopped() {
    let mut cluster = shop_with_tea(3).await;
    for stopped in 0..3 {
        cluster.stop(stopped).await;
        let (shop, order) = (cluster.app((stopped + 1) % 3), format!("/orders/{stopped}"));
        assert_eq!(send(shop, "PUT", &order, "tea").await, "200");
        sleep(Duration::from_millis(300)).await;
        assert_eq!(send(shop, "GET", &order, "").await, "200 shipped");
        cluster.restart(stopped).await.unwrap();
        cluster.ready().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_isolated_node_is_not_ready_and_the_others_take_orders() {
    let cluster = shop_with_tea(3).await;
    cluster.isolate(0);
    sleep(Duration::from_secs(2)).await;
    assert!(send(cluster.app(0), "GET", "/ready", "").await.starts_with("503"));
    assert_eq!(send(cluster.app(1), "PUT", "/orders/1", "tea").await, "200");
    cluster.heal();
    cluster.ready().await.unwrap();
    assert!(send(cluster.app(0), "GET", "/orders/1", "").await.starts_with("200"));
}
