//! Raft beside openraft, raft-rs and etcd.
//!
//! | Filter | Measures | Needs |
//! |---|---|---|
//! | `raft/memory` | three nodes in one process, beside openraft | Linux, for peak memory |
//! | `raft/engine` | the sans-IO engine, beside raft-rs | |
//! | `raft/groups` | 1 to 1,000 busy groups on three shared logs | |
//! | `raft/durable` | the example cluster as three processes, beside etcd | `etcd` |
//! | `raft/overwrite` | stalls and memory of the example cluster with 400 MB of state | Linux |
//! | `raft/join` | memory of a follower that receives 4 GB; runs only if the filter names it | Linux, 20 GB of disk |
//!
//! The binary runs itself for each child process.

mod cluster;
mod durable;
mod engine;
mod etcd;
mod groups;
mod join;
mod memory;
mod openraft_peer;
mod overwrite;
mod plot;
mod process;
mod raft_rs_peer;

use std::process::ExitCode;

fn main() -> ExitCode {
    match process::role().as_deref() {
        Some(cluster::ROLE) => return quorate_examples::main(),
        Some(memory::ROLE) => memory::child(),
        Some(join::ROLE) => join::child(),
        Some(role) => panic!("unknown role {role:?}"),
        None => {
            memory::compare();
            engine::compare();
            groups::run();
            durable::compare();
            overwrite::run();
            join::run();
        }
    }
    ExitCode::SUCCESS
}
