//! The balancer.

use quorate_balance::{Balancer, Config, Policy};
use quorate_driver::handle::Stop;
use serde_json::json;

use super::configs;
use super::contract::{check, check_lag, check_stop};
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

#[tokio::test(start_paused = true)]
async fn the_end_of_its_runtime_stops_the_balancer() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let entered = runtime.enter();
    let balancer = Balancer::<&str>::new(Policy::RoundRobin).unwrap();
    balancer.update(["a"]).unwrap();
    drop(entered);
    assert!(matches!(check_stop(&balancer, async || runtime.shutdown_background()).await, Stop::Runtime));
}

#[test]
fn config() {
    configs::check_loading::<Config>(json!({ "name": "orders" }), "ewma_decay", json!("7200s"));
}
