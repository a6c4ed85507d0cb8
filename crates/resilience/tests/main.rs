//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod fixture;

mod adaptive;
mod breaker;
mod breaker_async;
mod breaker_oracle;
mod budget;
mod budgets_in_use;
mod bulkhead;
#[cfg(feature = "tokio")]
mod busy_tasks;
mod causes;
mod check_now;
mod clocks;
mod coalesce;
#[cfg(feature = "serde")]
mod config_files;
#[cfg(feature = "distributed")]
mod distributed;
mod ejection;
#[path = "../src/clock/extremes.rs"]
mod extreme_times;
mod extremes;
mod health;
mod health_driver;
#[cfg(feature = "http")]
mod http_middleware;
mod keeping_deadlines;
mod key_quotas;
mod known_faults;
mod limit;
mod lines;
mod messages;
#[cfg(feature = "metrics")]
mod metrics;
mod nested;
mod overload;
#[cfg(feature = "tokio")]
mod pacing;
mod pipeline;
mod pipeline_time;
mod probing;
mod quantile;
mod racing;
mod readiness;
mod retry;
mod retry_if;
mod retry_limits;
mod serving;
mod shedding;
mod sliding;
mod tokens;
mod tokens_oracle;
#[cfg(feature = "tokio")]
mod tokio;
#[cfg(feature = "tower")]
mod tower;
#[cfg(feature = "tower")]
mod tower_context;
#[cfg(feature = "tower")]
mod tower_peers;
#[cfg(feature = "tower")]
mod tower_readiness;
