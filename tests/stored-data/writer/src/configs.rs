//! Each config that can be loaded, with all its fields.
//!
//! A config that can be saved is in `NAME.json`, mostly with its defaults, and in `NAME.changed.json` with
//! other numbers and durations. The files of the other configs are written by hand, and `generate` copies them
//! from `configs/`. `NAME.loaded` shows what the release has loaded from such a file.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use quorate_core::Checkable;
use quorate_replication::{multi_leader, quorum, single_leader};
use quorate_resilience::{
    Priority, adaptive_concurrency, bulkhead, circuit_breaker, client_throttle, distributed, health, hedge,
    load_shed, rate_limit, retry, timeout,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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

/// Changing these would select an older format, or another node.
const FIXED_FIELDS: [&str; 7] =
    ["bootstrap", "format_revision", "format_version", "leader", "members", "node", "placement"];

pub(crate) fn write(data: &Path) -> Result {
    let folder = &data.join("configs");
    write_raft(folder)?;
    write_replication(folder)?;
    write_others(folder)?;
    load::<Resilience>(folder, "resilience")?;
    load::<quorate_balance::Config>(folder, "balance")?;
    load::<quorate_cqrs::store::JetStreamConfig>(folder, "event-store")?;
    let cluster = quorate::cluster::Config::from_file(folder.join("cluster.toml"))?;
    Ok(fs::write(folder.join("cluster.loaded"), format!("{cluster:#?}"))?)
}

fn write_raft(folder: &Path) -> Result {
    use quorate_raft::Config;
    use quorate_raft::client::{ClientConfig, ServerConfig};

    let members =
        json!([{ "node": 1, "address": "db1.invalid:7000" }, { "node": 2, "address": "db2.invalid:7000" }]);
    let seed = json!({
        "addresses": ["db.invalid:7000"], "size": 3, "may_bootstrap": false, "zone": "eu-1a",
        "autopilot": { "voters": 3, "remove_after": "10m" },
    });
    save::<Config>(folder, "raft-joining", json!({ "node": 1 }))?;
    save::<Config>(folder, "raft-members", json!({ "node": 1, "members": members }))?;
    save::<Config>(folder, "raft-bootstrap", json!({ "node": 1, "bootstrap": [1, 2, 3] }))?;
    save::<Config>(folder, "raft-seed", json!({ "node": 1, "seed": seed }))?;
    let options = json!({
        "node": 1, "members": members, "promote_replaced_disks": false, "manual_version_commit": true,
        "piggyback_commits": true, "lease_drift_ppm": 500, "snapshot_after_entries": 5000,
        "snapshot_keep_bytes": 1_000_000, "apply_on_thread": true, "snapshot_on_thread": true,
        "start_time": { "secs_since_epoch": 1_750_000_000, "nanos_since_epoch": 0 },
        "divergence_check_interval": "7m", "quarantine": true, "scrub_interval": "2h", "sleep_after": "1m",
    });
    save::<Config>(folder, "raft-options", options)?;
    save::<ClientConfig>(folder, "raft-client", json!({}))?;
    save::<ServerConfig>(folder, "raft-server", json!({ "admin": true }))?;
    let sharded = json!({
        "raft": { "node": 1, "seed": seed }, "remote_admin": true, "await_restore": true,
        "hot_spots": { "merge_after": "1h" },
    });
    save::<quorate_sharded::Config>(folder, "sharded", sharded)?;
    save::<quorate_sharded::ClientConfig>(folder, "sharded-client", json!({}))?;
    let limits = quorate_kv::Limits::default().with_bytes_max(1_000_000).with_history_bytes_max(2000);
    write_json(folder, "kv-limits", &limits)
}

fn write_replication(folder: &Path) -> Result {
    let view = quorum::View::new(3, [1, 2, 3].map(quorum::view::Member::from));
    let keyspaces = json!({
        "1": "causal", "2": "last_writer", "3": "register", "4": "consensus",
        "carts": "set", "profiles": "map", "views": "counter",
    });
    save::<quorum::Config>(folder, "quorum", json!({ "node": 1, "view": view, "keyspaces": keyspaces }))?;
    let mut options = quorum::Config::new(1.into(), view);
    options.start = quorum::config::Start::Found;
    options.repair = quorum::config::Repair::Blocking;
    options.anti_entropy = None;
    let hedge = quorum::config::Hedge::After(std::time::Duration::from_secs(2));
    options.ask = quorum::config::AskFirst::Enough { hedge };
    save::<quorum::Config>(folder, "quorum-options", serde_json::to_value(options)?)?;
    let seed = json!({ "addresses": ["db.invalid:7000"], "size": 3, "may_bootstrap": false });
    save::<quorum::Seed>(folder, "quorum-seed", seed)?;
    let replica = json!({
        "node": 1, "members": [1, 2, 3], "start": { "found": { "leader": 1 } },
        "acknowledge": { "semi_synchronous": 1 },
    });
    save::<single_leader::Config>(folder, "single-leader", replica)?;
    let site = json!({ "node": 1, "conflicts": "keep", "links": { "2": [""], "3": ["eu/", "shared/"] } });
    save::<multi_leader::Config>(folder, "multi-leader", site)
}

fn write_others(folder: &Path) -> Result {
    use quorate_failure_detector::algorithm::PhiConfig;

    save::<quorate_clocks::bounded::BoundedConfig>(folder, "bounded-clock", json!({}))?;
    save::<quorate_clocks::delivery::CausalConfig>(folder, "causal-buffer", json!({}))?;
    let mut hybrid = quorate_clocks::HybridConfig::default();
    hybrid.drift_max *= 2;
    hybrid.leap_max *= 2;
    write_json(folder, "hybrid-clock", &hybrid)?;
    save::<quorate_failure_detector::Config>(folder, "failure-detector", json!({}))?;
    let phi = serde_json::to_value(PhiConfig::akka())?;
    save::<quorate_failure_detector::Config>(
        folder,
        "failure-detector-phi",
        json!({ "aim": { "phi": [phi, 8.0] } }),
    )?;
    let membership = json!({ "seeds": ["db.invalid:7000"], "metadata": "role=db" });
    save::<quorate_membership::Config>(folder, "membership", membership)?;
    let queue = json!({ "topic": { "age_max": "2h" }, "group": { "order": "PerKey" } });
    save::<quorate_messaging::settings::QueueConfig>(folder, "queue", queue)?;
    let broker = json!({ "namespace": "shop", "replicas": 3 });
    save::<quorate_messaging::settings::JetStreamConfig>(folder, "jetstream", broker)?;
    save::<quorate_net::EndpointConfig>(
        folder,
        "endpoint",
        json!({ "calls_in_of": { "256": 10 }, "seed": 7 }),
    )?;
    save::<quorate_net::connection::UnixConfig>(folder, "unix", json!({}))?;
    write_json(folder, "tls", &quorate_net::tls::TlsConfig::default())?;
    save::<quorate_partition::executor::Config>(
        folder,
        "executor",
        json!({ "bytes_per_second": 1000, "set_aside": true }),
    )?;
    save::<quorate_partition::hot_spots::Config>(folder, "hot-spots", json!({ "merge_after": "1h" }))?;
    save::<quorate_partition::router::Config>(folder, "router", json!({}))?;
    save::<quorate_ring::RingConfig>(folder, "ring", json!({}))?;
    let channel = quorate_transport::channel::Config::new(7.into(), 1.into());
    let mut channel = serde_json::to_value(channel)?;
    channel["peers"] = json!([2, 3]);
    save::<quorate_transport::channel::Config>(folder, "channel", channel)?;
    save::<quorate_wal::Config>(folder, "wal", json!({}))
}

fn write_json(folder: &Path, name: &str, config: &impl Serialize) -> Result {
    Ok(fs::write(folder.join(format!("{name}.json")), serde_json::to_string_pretty(config)?)?)
}

/// Saves the config that has the fields in `settings`. Then makes each change that leaves it valid, and saves
/// it again.
fn save<T: Serialize + DeserializeOwned + Checkable>(folder: &Path, name: &str, settings: Value) -> Result {
    let mut config: T = serde_json::from_value(settings).map_err(|error| format!("{name}: {error}"))?;
    config.check().map_err(|error| format!("{name}: {error}"))?;
    write_json(folder, name, &config)?;
    let mut changes = Vec::new();
    list_changes(&serde_json::to_value(&config)?, "", &mut changes);
    for (pointer, values) in changes {
        let saved = serde_json::to_value(&config)?;
        let with = |value| {
            let mut changed = saved.clone();
            *changed.pointer_mut(&pointer)? = value;
            serde_json::from_value::<T>(changed).ok().filter(|changed| changed.check().is_ok())
        };
        config = values.into_iter().find_map(with).unwrap_or(config);
    }
    write_json(folder, &format!("{name}.changed"), &config)
}

/// Lists the JSON pointer of each number and duration, with other values for it.
fn list_changes(value: &Value, pointer: &str, changes: &mut Vec<(String, Vec<Value>)>) {
    let values = match value {
        Value::Object(fields) => {
            for (name, field) in fields.iter().filter(|(name, _)| !FIXED_FIELDS.contains(&name.as_str())) {
                list_changes(field, &format!("{pointer}/{name}"), changes);
            }
            return;
        }
        Value::Number(number) => match number.as_u64() {
            Some(number) => {
                [number.saturating_add(1), number.saturating_sub(1), number / 2].map(Value::from).into()
            }
            None => Vec::from_iter(number.as_f64().map(|number| json!(number * 2.0))),
        },
        Value::String(text) if text.starts_with(|first: char| first.is_ascii_digit()) => {
            vec![json!(format!("{text} 1ms"))]
        }
        _ => return,
    };
    changes.push((pointer.to_owned(), values));
}

fn load<T: DeserializeOwned + Debug>(folder: &Path, name: &str) -> Result {
    let file = folder.join(format!("{name}.toml"));
    let config: T = toml::from_str(&fs::read_to_string(&file)?)?;
    Ok(fs::write(file.with_extension("loaded"), format!("{config:#?}"))?)
}
