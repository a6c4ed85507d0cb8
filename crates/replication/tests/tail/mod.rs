//! How long reads and writes take when one answer in a hundred stalls, beside what no quorum can beat.

mod contention;
mod world;

use quorate_replication::{AskFirst, Hedge};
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
fn a_read_that_asks_two_has_a_third_stand_in_for_a_stalled_one() {
    let took = p99(latencies(AskFirst::Enough { hedge: Hedge::LIVE }, false, COUNT));
    println!("p99 {took:.2} ms");
    assert!(took < 3.0);
}
