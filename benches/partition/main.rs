//! Benchmarks of `quorate-partition`: lookups beside a `BTreeMap`, the time to plan a rebalance, and idle
//! Raft groups.

mod groups;
mod lookup;
mod plan;

fn main() {
    // First, so that it cannot reuse memory that the others have freed.
    groups::run();
    lookup::run();
    plan::run();
}
