use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;
use quorate_storage::{Key, KeyspaceId};
use tokio::sync::oneshot;

use super::host::Request;
use super::{Session, Store, StoreError};
use crate::level::{Level, Sloppy};
use crate::operation::{Action, Context, Done, Failure, Operation, Success};

/// The operation settings that all keyspace handles share.
#[derive(Clone, Debug)]
pub(super) struct Handle {
    pub(super) store: Store,
    pub(super) keyspace: KeyspaceId,
    pub(super) read: Level,
    pub(super) write: Level,
    pub(super) within: Duration,
    pub(super) session: Option<Session>,
}

impl Handle {
    pub(super) fn new(store: Store, keyspace: KeyspaceId) -> Self {
        let within = WITHIN.min(store.0.operation_max);
        Self { store, keyspace, read: Level::QUORUM, write: Level::QUORUM, within, session: None }
    }

    /// Runs an operation. Once started, it continues even if the future is dropped.
    pub(super) async fn run(&self, key: impl Into<Bytes>, action: Action) -> Result<Done, StoreError> {
        let given = self.session.as_ref().map(Session::begin).transpose()?;
        let operation = Operation {
            key: Key::new(self.keyspace, key),
            action,
            deadline: Time::MAX,
            session: given.clone(),
        };
        let (reply, answer) = oneshot::channel();
        let request = Request::Operate { operation, within: self.within, reply };
        self.store.0.driver.send(request).map_err(StoreError::unanswered)?;
        let (result, token) = match answer.await.map_err(|_| StoreError::Stopped)? {
            Ok(Success { done, session }) => (Ok(done), session),
            Err(Failure { error, session }) => (Err(error.into()), session),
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

/// The default timeout of an operation.
const WITHIN: Duration = Duration::from_secs(5);
