//! PostgreSQL servers on loopback, and an address that fails over between them.

mod address;
mod server;

pub use self::address::Address;
pub use self::server::{Server, program, url};
