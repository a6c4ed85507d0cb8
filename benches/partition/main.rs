//! Benchmarks of `quorate-partition`: lookups beside a `BTreeMap`, and the time to plan a rebalance.

mod lookup;
mod plan;

fn main() {
    lookup::run();
    plan::run();
}
