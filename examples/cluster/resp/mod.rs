//! The server side of the Redis protocol (RESP2 and RESP3).

mod admin;
mod backend;
mod command;
mod connection;
mod expiry;
mod group;
mod info;
mod parser;
mod reply;
mod server;
mod table;
mod transaction;

pub use backend::{Backend, Report};
pub(crate) use command::FULL;
pub use parser::{ARGS_MAX, BULK_BYTES_MAX, LINE_BYTES_MAX, Parser, ProtocolError, REQUEST_BYTES_MAX};
pub use reply::{Protocol, Token};
pub use server::{CLIENTS_MAX, Server};

#[cfg(test)]
mod tests;
