//! Latencies at a quorum of three when one answer in a hundred stalls for 50 ms, in virtual time: beside the
//! second-fastest of three answers drawn from the same distribution, which no quorum of three can beat.

#[path = "../../crates/quorum/tests/tail/world.rs"]
mod world;

use quorate_benches::{measure, versus};
use quorate_quorum::config::{AskFirst, Hedge};
use world::{latencies, p99, second_fastest};

const OPERATIONS: usize = 50_000;

pub(crate) fn rows() {
    let limit = p99(second_fastest(10 * OPERATIONS));
    let ours = |ask, writes| p99(latencies(ask, writes, OPERATIONS));
    // Writes go to all replicas, whichever ones reads ask.
    for (name, writes) in [("reads-ask=all", false), ("writes", true)] {
        let name = format!("replication/tail/{name}/p99");
        versus(&name, ours(AskFirst::Everyone, writes), limit, "second-fastest-of-three", "ms");
    }
    measure("replication/tail/reads-ask=two/p99", ours(AskFirst::Enough { hedge: Hedge::LIVE }, false), "ms");
}
