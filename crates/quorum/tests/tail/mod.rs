//! Read and write latency when 1% of replies stall, compared with the lower bound for a quorum.

mod contention;
mod world;

use quorate_quorum::config::{AskFirst, Hedge};
use world::{latencies, p99, second_fastest};

const COUNT: usize = 10_000;

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_stalled_answer_does_not_stall_a_quorum_that_asks_all() {
    let limit = p99(second_fastest(100_000));
    for writes in [false, true] {
        let took = p99(latencies(AskFirst::Everyone, writes, COUNT));
        println!("p99 {took:.2} ms, writes: {writes}; the second-fastest of three: {limit:.2} ms");
        assert!(took <= 1.3 * limit);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_hedged_read_replaces_a_stalled_replica() {
    let took = p99(latencies(AskFirst::Enough { hedge: Hedge::LIVE }, false, COUNT));
    println!("p99 {took:.2} ms");
    assert!(took < 3.0);
}
