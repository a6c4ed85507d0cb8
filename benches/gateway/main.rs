//! The gateway benchmark.

fn main() {}
