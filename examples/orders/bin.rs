//! The orders example.

fn main() {}
