//! The membership benchmark.

fn main() {}
