//! Sans-IO nodes on a small network: each consistency mode, membership changes and failures.

mod caps;
mod clocks;
mod hints;
mod members;
mod registers;
mod sessions;
mod values;

use bytes::Bytes;
use quorate_quorum::Level;
use quorate_quorum::error::Error;
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Done, Success};

use crate::cluster::{bytes, owners_of};

fn put(value: &str, level: Level) -> Action {
    Action::Put { level, value: Some(bytes(value)), context: Context::default() }
}

fn read(level: Level) -> Action {
    Action::Read { level }
}

fn values(outcome: Result<Success, Error>) -> (Vec<Bytes>, Context) {
    match outcome.expect("the read succeeds").done {
        Done::Read { values, context } => (values, context),
        other => panic!("not a read: {other:?}"),
    }
}

fn put_after(value: &str, context: Context) -> Action {
    Action::Put { level: Level::QUORUM, value: Some(bytes(value)), context }
}
