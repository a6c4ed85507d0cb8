//! Integration tests.

mod affinity;
mod config;
mod handle;
mod health;
mod outages;
mod policies;
mod retries;
mod service;
mod silence;
mod streaming;
mod support;
mod updates;
mod zones;
