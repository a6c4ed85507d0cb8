//! Benchmarks of `quorate-partition`.

fn main() {}
