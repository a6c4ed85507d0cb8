//! The transport over a real NATS server: `cargo test -p quorate-example-nats -- --ignored servers::`

mod servers;
