//! The balancer.

use quorate_balance::{Balancer, Config, Policy};
use serde_json::json;

use super::configs;
use super::contract::{check, check_lag};
use super::recorder::with_metrics;

#[tokio::test(start_paused = true)]
async fn balancer() {
    with_metrics("balance", async {
        let balancer = Balancer::<&str>::new(Policy::RoundRobin).unwrap();
        balancer.update(["a"]).unwrap();
        let toggle_a_backend = async || {
            balancer.update(["a", "b"].into_iter().take(3 - balancer.status().len())).unwrap();
        };
        check_lag(&balancer, toggle_a_backend).await;
        check(&balancer, toggle_a_backend).await;
    })
    .await;
}

#[test]
fn config() {
    configs::check_loading::<Config>(json!({ "name": "orders" }), "ewma_decay", json!("7200s"));
}
