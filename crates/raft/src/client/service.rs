//! The traits of a state machine that clients can call.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::types::state_machine::{DiskStateMachine, OnDisk, QueryContext, StateMachine};

/// The queries that a state machine answers for clients. If it has none, use `()` for both types.
///
/// Queries and answers are sent with the names of their fields and variants, so the types may gain fields
/// later.
pub trait Queryable {
    /// The query type.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a query.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Answers a query. It runs between applies, so keep it short. A panic fails only this query.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Answers a query that can depend on the [time](QueryContext::time), such as a check for expiry. A
    /// server calls this method, whose default calls [`query`](Self::query).
    fn query_with_context(&self, query: Self::Query, context: &QueryContext) -> Self::Answer {
        let _ = context;
        self.query(query)
    }
}

impl<T: DiskStateMachine + Queryable> Queryable for OnDisk<T> {
    type Query = T::Query;
    type Answer = T::Answer;

    fn query(&self, query: T::Query) -> T::Answer {
        T::query(self, query)
    }

    fn query_with_context(&self, query: T::Query, context: &QueryContext) -> T::Answer {
        T::query_with_context(self, query, context)
    }
}

/// A state machine that clients can call. It is implemented for each [`Queryable`] one whose responses derive
/// serde.
pub trait Service: StateMachine<Response: Serialize + DeserializeOwned> + Queryable {}

impl<S: StateMachine<Response: Serialize + DeserializeOwned> + Queryable> Service for S {}
