//! Raft beside openraft, raft-rs and etcd.
//!
//! | Filter | Compares | Needs |
//! |---|---|---|
//! | `raft/memory` | three nodes in one process, beside openraft | Linux, for peak memory |
//! | `raft/engine` | the sans-IO engine, beside raft-rs | |
//! | `raft/durable` | the example cluster as three processes, beside etcd | `etcd` |
//!
//! The binary runs itself for each child process.

mod cluster;
mod durable;
mod engine;
mod etcd;
mod memory;
mod openraft_peer;
mod plot;
mod process;
mod raft_rs_peer;

use std::process::ExitCode;

fn main() -> ExitCode {
    match process::role().as_deref() {
        Some(cluster::ROLE) => return quorate_examples::main(),
        Some(memory::ROLE) => memory::child(),
        Some(role) => panic!("unknown role {role:?}"),
        None => {
            memory::compare();
            engine::compare();
            durable::compare();
        }
    }
    ExitCode::SUCCESS
}
