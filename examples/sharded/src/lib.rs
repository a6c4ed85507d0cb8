//! The sharded example.
