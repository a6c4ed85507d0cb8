//! What the keyspace handles have in common.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::{Key, KeyspaceId};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::host::Request;
use super::remote::{Connection, protocol};
use super::{Session, Store, StoreError};
use crate::replication::scan::agreed::Agreed;
use crate::types::keyspace::Kind;
use crate::types::level::{Level, Sloppy};
use crate::types::operation::{Action, Context, Done, Failure, Operation, Success};
use crate::types::session::Token;

/// The operation settings that all keyspace handles share.
#[derive(Clone, Debug)]
pub(crate) struct Handle {
    pub(super) backend: Backend,
    pub(super) keyspace: KeyspaceId,
    pub(super) kind: Kind,
    pub(super) read: Level,
    pub(super) write: Level,
    pub(super) within: Duration,
    pub(super) session: Option<Session>,
}

/// Where a handle's operations are coordinated.
#[derive(Clone, Debug)]
pub(crate) enum Backend {
    Local(Store),
    Remote(Connection),
}

// A connection's state is behind locks and stays valid after a panic. The public handles promise these traits.
impl std::panic::UnwindSafe for Backend {}
impl std::panic::RefUnwindSafe for Backend {}

impl Handle {
    pub(crate) fn new(backend: Backend, keyspace: KeyspaceId, kind: Kind) -> Self {
        Self {
            backend,
            keyspace,
            kind,
            read: Level::QUORUM,
            write: Level::QUORUM,
            within: WITHIN,
            session: None,
        }
    }

    /// This handle, with the part of its timeout that remains.
    pub(super) fn remaining(&self, started: Instant) -> Self {
        let within = match &self.backend {
            Backend::Local(store) => self.within.min(store.0.operation_max),
            Backend::Remote(_) => self.within,
        };
        Self { within: within.saturating_sub(started.elapsed()), ..self.clone() }
    }

    /// Runs an operation. Once started, it continues even if the future is dropped.
    pub(super) async fn run(&self, key: impl Into<Bytes>, action: Action) -> Result<Done, StoreError> {
        self.run_with(key.into(), action, None).await
    }

    /// Runs an operation. A read takes `agreed` for the replicas' answers.
    pub(super) async fn run_with(
        &self,
        key: Bytes,
        action: Action,
        agreed: Option<Box<Agreed>>,
    ) -> Result<Done, StoreError> {
        let given = self.session.as_ref().map(Session::begin).transpose()?;
        let key = Key::new(self.keyspace, key);
        let (result, token) = match &self.backend {
            Backend::Local(store) => {
                match store.operate(key, action, given.clone(), self.within, agreed).await? {
                    Ok(Success { done, session }) => (Ok(done), session),
                    Err(Failure { error, session }) => (Err(error.into()), session),
                }
            }
            Backend::Remote(client) => {
                let request =
                    protocol::Request::Operate { kind: self.kind, key, action, session: given.clone() };
                let extract = |response| match response {
                    protocol::Response::Done(success) => Some(success),
                    _ => None,
                };
                // The box keeps the future of a local operation small.
                match Box::pin(client.call(&request, self.within, extract)).await {
                    Ok(Success { done, session }) => (Ok(done), session),
                    Err(failed) => (Err(failed.error), failed.session),
                }
            }
        };
        if let (Some(session), Some(given), Some(now)) = (&self.session, &given, token) {
            session.advance(given, now);
        }
        result
    }

    pub(super) async fn put_sloppy(
        &self,
        key: impl Into<Bytes>,
        value: Option<Bytes>,
        context: Context,
        sloppy: Sloppy,
    ) -> Result<(usize, usize), StoreError> {
        match self.run(key, Action::PutSloppy { sloppy, value, context }).await? {
            Done::WrittenSloppy { owners, hinted, .. } => Ok((owners, hinted)),
            _ => Ok((0, 0)),
        }
    }
}

impl Store {
    /// Has this node coordinate an operation. The outer error is that of a node that does not run it to its
    /// end.
    pub(super) async fn operate(
        &self,
        key: Key,
        action: Action,
        session: Option<Token>,
        within: Duration,
        agreed: Option<Box<Agreed>>,
    ) -> Result<Result<Success, Failure>, StoreError> {
        if self.0.gate.is_closed() {
            return Err(StoreError::NotRunning);
        }
        let (running, within) = self.running_within(within).await?;
        let operation = Operation { key, action, deadline: Time::MAX, session };
        let (reply, answer) = oneshot::channel();
        running
            .driver
            .send(Request::Operate { operation, within, agreed, reply })
            .map_err(StoreError::unanswered)?;
        answer.await.map_err(|_| StoreError::Stopped)
    }
}

/// The default timeout of an operation.
const WITHIN: Duration = Duration::from_secs(5);
