//! The requests that wait for a turn. Each runs in a task, so that a caller that is not polled keeps no turn.

use std::sync::Arc;

use quorate_core::Outcome;
use quorate_messaging::nats::api::{Api, Cause, Failure, Retry, Select, Stored, StreamInfo};
use quorate_messaging::nats::async_nats::HeaderMap;
use quorate_messaging::nats::async_nats::header::{
    NATS_EXPECTED_LAST_SEQUENCE, NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_MESSAGE_ID,
};
use tokio::sync::{Mutex, Semaphore};

use super::{JetStreamConfig, READS_MAX, decode, read_error, write_error};
use crate::{Commit, Error};

#[derive(Debug)]
pub(super) struct Limiter {
    api: Arc<Api>,
    config: JetStreamConfig,
    /// Limits the reads in flight, so that their answers fit the server's buffer for this client.
    reads: Semaphore,
    /// Held by an append that must know the stream's exact size.
    sized_append: Mutex<()>,
}

impl Limiter {
    pub(super) fn new(api: Arc<Api>, config: JetStreamConfig) -> Self {
        Self { api, config, reads: Semaphore::new(READS_MAX), sized_append: Mutex::new(()) }
    }

    /// Reads a commit that is known to exist. A new leader may need a moment until it has it.
    pub(super) async fn read(
        self: Arc<Self>,
        subject: Option<String>,
        position: u64,
    ) -> Result<Commit, Error> {
        let select =
            subject.as_deref().map_or(Select::Sequence(position), |subject| Select::Next(subject, position));
        let turn = tokio::time::timeout(self.config.timeout, self.reads.acquire()).await;
        let _turn = turn.map_err(|elapsed| Error::storage(Outcome::NotDone, elapsed))?;
        let missing =
            || Failure::transient(Outcome::NotDone, format!("the commit at position {position} is missing"));
        let get = || async { self.api.try_get(&self.config.name, select).await?.ok_or_else(missing) };
        let subject = self.api.subject("STREAM.MSG.GET", &self.config.name);
        decode(&self.api.retry(&subject, Retry::Always, get).await.map_err(read_error)?)
    }

    /// Repeats an [`offer`](Self::offer) of a commit of this many bytes until there is a winner.
    pub(super) async fn append(
        self: Arc<Self>,
        subject: String,
        last: u64,
        commit: Commit,
        bytes: usize,
        is_sized: bool,
    ) -> Result<Commit, Error> {
        // The lock only spares this process's appends their conflicts.
        let _turn = match is_sized {
            true => tokio::time::timeout(self.config.timeout, self.sized_append.lock()).await.ok(),
            false => None,
        };
        let _upload = self.api.upload_turn(bytes).await.map_err(read_error)?;
        let offer = || self.offer(&subject, last, &commit, is_sized);
        self.api.retry(&subject, Retry::Always, offer).await.map_err(write_error)
    }

    /// Offers a commit as the successor of the one at position `last`, and returns the commit that became
    /// that.
    async fn offer(
        &self,
        subject: &str,
        last: u64,
        commit: &Commit,
        is_sized: bool,
    ) -> Result<Commit, Failure> {
        let body = commit.to_bytes();
        let mut headers = HeaderMap::new();
        headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, last.to_string());
        // Clustered servers up to 2.9.20 check the expected sequence only before they replicate a message, so
        // two concurrent appends can both pass. Equal message IDs make the server drop the second of them.
        // They also find headers by substring search, so an ID must not be able to spell a header's name.
        let id = format!("{subject}.{last}").replace('-', "%2D");
        let mut is_full = false;
        if is_sized {
            let StreamInfo { config, state } = self.api.info(&self.config.name).await?;
            let bytes = state.bytes + (body.len() + subject.len() + id.len() + OVERHEAD_BYTES) as u64;
            is_full = config.max_bytes > 0 && bytes > config.max_bytes.unsigned_abs();
            headers.insert(NATS_EXPECTED_LAST_SEQUENCE, state.last_seq.to_string());
        }
        if !is_full {
            let mut with_id = headers.clone();
            with_id.insert(NATS_MESSAGE_ID, id);
            let mut stored = self.api.try_publish(subject, &with_id, body.clone().into()).await?;
            // A refused append can leave its ID reserved. The servers that reserve IDs check sequences
            // correctly.
            if matches!(stored, Stored::Reserved) {
                stored = self.api.try_publish(subject, &headers, body.into()).await?;
            }
            if let Stored::New(position) = stored {
                return Ok(commit.clone().at(position));
            }
        }
        // The winner may be an earlier attempt of this call.
        match self.api.try_get(&self.config.name, Select::Next(subject, last + 1)).await? {
            Some(winner) => decode(&winner)
                .map_err(|error| Failure { outcome: Outcome::Unknown, ..Failure::fatal(error) }),
            None if is_full => Err(Failure { outcome: Outcome::NotDone, cause: Cause::Full }),
            None => Err(Failure::transient(Outcome::NotDone, "a concurrent append is still in flight")),
        }
    }
}

/// Covers the names and numbers in an append's headers, and the server's record.
const OVERHEAD_BYTES: usize = 256;
