//! The sharded example.

fn main() {}
