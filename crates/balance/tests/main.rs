//! Integration tests.

mod affinity;
mod config;
mod health;
mod policies;
mod service;
mod support;
mod updates;
mod zones;
