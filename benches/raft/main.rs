//! Raft on disk. The comparisons with openraft and raft-rs are in `raft-peers`.
//!
//! | Filter | Measures | Needs |
//! |---|---|---|
//! | `raft/groups` | 1 to 1,000 busy groups on three shared logs | |
//! | `raft/durable` | the example cluster as three processes, beside etcd | etcd 3.5 |
//! | `raft/overwrite` | stalls and memory of the example cluster with 400 MB of state | Linux |
//! | `raft/join` | memory of a follower that receives 4 GB; runs only if the filter names it | Linux, 20 GB of disk |
//!
//! The binary runs itself for each child process.

mod cluster;
mod durable;
mod etcd;
mod groups;
mod join;
mod overwrite;
mod plot;

use std::process::ExitCode;

fn main() -> ExitCode {
    match quorate_benches::role().as_deref() {
        Some(cluster::ROLE) => return quorate_examples::main(),
        Some(join::ROLE) => join::child(),
        Some(role) => panic!("unknown role {role:?}"),
        None => {
            groups::run();
            durable::compare();
            overwrite::run();
            join::run();
        }
    }
    ExitCode::SUCCESS
}
