//! The distributed rate limiters.

use std::sync::Arc;

use quorate_resilience::distributed::{Config, Limiters};
use quorate_resilience::rate_limit::Quota;
use quorate_transport::{ClusterId, MemoryNetwork};
use serde_json::json;

use super::configs::check_loading;
use super::contract::{check, check_closed_transport};

#[tokio::test(start_paused = true)]
async fn limiters() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let limiters = Limiters::start(Arc::new(network.join(1.into())), [1, 2]).unwrap();
    let limiter = limiters.limiter("api", Quota::per_second(1, 2).unwrap()).unwrap();
    let key = (0_u64..).find(|key| limiter.owner(key) == 2.into()).unwrap();
    let ask_an_absent_owner = async || limiter.check(&key).await.unwrap();
    check(&limiters, ask_an_absent_owner).await;
}

#[tokio::test(start_paused = true)]
async fn limiters_stop_with_their_transport() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let limiters = Limiters::start(Arc::new(network.join(1.into())), [1]).unwrap();
    check_closed_transport(&limiters, async || network.crash(1.into())).await;
}

#[test]
fn config() {
    let required = json!({ "quota": { "permits": 1, "per": "1s", "burst": 10 } });
    check_loading::<Config>(required, "keys", json!(0));
}
