//! An upgrade on PostgreSQL from release 0.1.3.

extern crate postgres_0_1_3 as released;

mod database;
#[path = "../../../crates/postgres/tests/server.rs"]
mod server;
