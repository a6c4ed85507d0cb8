//! Each config that can be loaded, with all its fields. The configs of QUIC, JetStream, PostgreSQL and the
//! balanced client need large dependencies, so other packages load them.
//!
//! A config that can be saved is in `NAME.json`, mostly with its defaults, and in `NAME.changed.json` with
//! other numbers and durations. The other configs are in `NAME.toml`, and `NAME.loaded` shows what the release
//! has loaded from that file.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use quorate_core::Checkable;
use quorate_multi_leader as multi_leader;
use quorate_quorum as quorum;
use quorate_resilience::{
    Priority, adaptive_concurrency, bulkhead, circuit_breaker, client_throttle, distributed, health, hedge,
    load_shed, rate_limit, retry, timeout,
};
use quorate_single_leader as single_leader;
use quorate_test_support::configs::{check_loaded, reload};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Result;

/// Each config of `quorate-resilience`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "the fields are compared through `Debug`")]
struct Resilience {
    admission: Vec<client_throttle::AdmissionConfig>,
    aimd: adaptive_concurrency::AimdConfig,
    breaker: Vec<circuit_breaker::BreakerConfig>,
    budget: retry::BudgetConfig,
    bulkhead: bulkhead::BulkheadConfig,
    dagor: load_shed::DagorConfig,
    distributed: distributed::Config,
    fair_queue: rate_limit::FairQueueConfig,
    gradient: adaptive_concurrency::GradientConfig,
    health: Vec<health::HealthConfig>,
    hedge: hedge::HedgeConfig,
    keys_full: Vec<rate_limit::KeysFull>,
    min_rtt: adaptive_concurrency::MinRttConfig,
    pauses: Vec<retry::Pauses>,
    priorities: Vec<Priority>,
    retry: retry::RetryConfig,
    shed_queue: load_shed::ShedQueueConfig,
    timeout: timeout::TimeoutConfig,
    tokens: retry::TokenConfig,
    vegas: adaptive_concurrency::VegasConfig,
}

/// Reloads both files of a config, which must be valid.
fn check_saved<T: Serialize + DeserializeOwned + Checkable>(folder: &Path, name: &str) -> Result {
    for name in [name, &format!("{name}.changed")] {
        reload::<T>(folder, name)?.check().map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(())
}

fn check_written<T: DeserializeOwned + Debug>(folder: &Path, name: &str) -> Result {
    let config: T = toml::from_str(&fs::read_to_string(folder.join(format!("{name}.toml")))?)?;
    check_loaded(folder, name, &config)
}

#[tokio::test]
async fn released_configs_of_raft_and_its_services_keep_each_field() -> Result {
    crate::since("f2b00856", async |data| {
        let folder = &data.join("configs");
        for name in ["raft-joining", "raft-members", "raft-bootstrap", "raft-seed", "raft-options"] {
            check_saved::<quorate_raft::Config>(folder, name)?;
        }
        check_saved::<quorate_raft::client::ClientConfig>(folder, "raft-client")?;
        check_saved::<quorate_raft::client::ServerConfig>(folder, "raft-server")?;
        check_saved::<quorate_sharded::Config>(folder, "sharded")?;
        check_saved::<quorate_sharded::ClientConfig>(folder, "sharded-client")?;
        reload::<quorate_kv::Limits>(folder, "kv-limits").map(drop)
    })
    .await
}

#[tokio::test]
async fn released_configs_of_the_other_crates_keep_each_field() -> Result {
    crate::since("f2b00856", async |data| {
        let folder = &data.join("configs");
        check_saved::<quorum::Config>(folder, "quorum")?;
        check_saved::<quorum::Config>(folder, "quorum-options")?;
        check_saved::<quorum::Seed>(folder, "quorum-seed")?;
        check_saved::<single_leader::Config>(folder, "single-leader")?;
        check_saved::<multi_leader::Config>(folder, "multi-leader")?;
        check_saved::<quorate_clocks::bounded::BoundedConfig>(folder, "bounded-clock")?;
        check_saved::<quorate_clocks::delivery::CausalConfig>(folder, "causal-buffer")?;
        reload::<quorate_clocks::HybridConfig>(folder, "hybrid-clock")?;
        check_saved::<quorate_failure_detector::Config>(folder, "failure-detector")?;
        check_saved::<quorate_failure_detector::Config>(folder, "failure-detector-phi")?;
        check_saved::<quorate_membership::Config>(folder, "membership")?;
        check_saved::<quorate_messaging::settings::QueueConfig>(folder, "queue")?;
        check_saved::<quorate_net::EndpointConfig>(folder, "endpoint")?;
        check_saved::<quorate_net::connection::UnixConfig>(folder, "unix")?;
        check_saved::<quorate_partition::executor::Config>(folder, "executor")?;
        check_saved::<quorate_partition::hot_spots::Config>(folder, "hot-spots")?;
        check_saved::<quorate_partition::router::Config>(folder, "router")?;
        check_saved::<quorate_ring::RingConfig>(folder, "ring")?;
        check_saved::<quorate_transport::channel::Config>(folder, "channel")?;
        check_saved::<quorate_wal::Config>(folder, "wal")?;
        reload::<quorate_net::tls::TlsConfig>(folder, "tls")?;
        check_written::<Resilience>(folder, "resilience")?;
        check_written::<quorate_balance::Config>(folder, "balance")
    })
    .await
}

#[tokio::test]
async fn a_released_cluster_config_keeps_each_field_and_its_secrets() -> Result {
    crate::since("f2b00856", async |data| {
        let folder = &data.join("configs");
        let config = quorate::cluster::Config::from_file(folder.join("cluster.toml"))?;
        assert_eq!(config.secret, "example-of-a-node-secret");
        let client_secrets = "example-of-a-new-client-secret,example-of-an-old-client-secret";
        assert_eq!(config.client_secret.as_deref(), Some(client_secrets));
        check_loaded(folder, "cluster", &config)
    })
    .await
}
