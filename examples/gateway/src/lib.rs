//! An API gateway on hyper, built from `quorate-balance` and `quorate-resilience`. `README.md` is its manual.
//!
//! A request passes through `server`, `gateway` (rate limit and load shedding), `routes`, `headers` and
//! `upstream` (circuit breaker, load balancer and retries) to `exchange`, which sends it on a connection from
//! `pool`.

mod backends;
mod body;
mod cli;
mod compose;
mod config;
mod demo;
mod discovery;
mod exchange;
mod failures;
mod gateway;
mod headers;
mod metrics;
mod pool;
mod routes;
mod server;
mod services;
mod upstream;
mod uri;
mod wire;

pub use body::{Body, BoxError, full};
pub use cli::main;
pub use config::{Config, ConfigError};
pub use gateway::Gateway;
pub use pool::fetch;
pub use server::{Limits, Server};
pub use services::Service;
