//! An order service with two read models and a payment worker, built from `quorate-cqrs` and
//! `quorate-messaging`. `README.md` is its manual.
//!
//! The application is `order`, `service`, `views` and `payments`. It is the same on embedded `storage`, on
//! `nats` and on `postgres`. `roles` runs its parts in a process, `tour` kills those processes under load,
//! and `audit` checks the result.

mod audit;
mod cli;
mod nats;
mod order;
mod payments;
mod postgres;
mod process;
mod roles;
mod service;
mod storage;
mod tour;
mod views;

pub use cli::main;

type Result<T = ()> = std::result::Result<T, quorate_cqrs::BoxError>;

/// An error and its causes, in one line.
fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| (*error).source());
    Vec::from_iter(chain.map(ToString::to_string)).join(": ")
}

/// The limit on each wait. It is long enough for a JetStream leader election on a busy machine.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(90);
