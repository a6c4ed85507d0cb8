//! The interface between the Redis server and the store.

use std::future::Future;

use bytes::Bytes;

use super::Token;
use crate::store::{Answer, Batch, Found, Op, Query, Refused};

/// Where writes and reads go: the replicated store in a node, a plain one in tests.
pub trait Backend: Send + Sync + 'static {
    /// Why the store refuses all transactions, if it does.
    const NO_TRANSACTIONS: Option<&str> = None;

    /// Carries the operations out, those on one key in order, and gives an answer for each.
    fn write(&self, batch: Batch) -> impl Future<Output = Vec<Result<Answer, Refused>>> + Send;

    /// Answers the queries.
    fn read(&self, queries: Vec<Query>) -> impl Future<Output = Vec<Result<Found, Refused>>> + Send;

    /// Executes the operations atomically and gives an answer for each, or executes none of them.
    fn transact(&self, ops: Vec<Op>) -> impl Future<Output = Result<Vec<Answer>, Refused>> + Send;

    /// The node's local view for INFO, which may be stale.
    fn report(&self) -> impl Future<Output = Report> + Send;

    /// Answers the `RAFT` administration command.
    fn raft(&self, _words: &[Bytes]) -> impl Future<Output = Token> + Send {
        async { Token::Error("ERR this store does not use Raft".into()) }
    }

    /// Answers the `QUORUM` administration command.
    fn quorum(&self, _words: &[Bytes]) -> impl Future<Output = Token> + Send {
        async { Token::Error("ERR QUORUM requires --store quorum".into()) }
    }
}

/// Node status for INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// How many keys there are here, as far as it is known.
    pub keys: u64,
    /// How many of them have an expiry.
    pub expiring: u64,
    /// What the store holds here, in bytes, as far as it is known.
    pub bytes: u64,
    /// The name of the store-specific section.
    pub section: &'static str,
    /// The fields of that section.
    pub fields: Vec<(&'static str, String)>,
}
