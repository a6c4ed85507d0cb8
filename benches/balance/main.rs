//! The balance benchmark.

fn main() {}
