//! Benchmarks of `quorate-messaging`.

fn main() {}
