//! Sends a node's backup in parts, as it is being made. The node needs no disk space for it.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::backup::BackupError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::wire::Failure;
use crate::store::Store;

/// The node's download. There is one at a time, because the storage keeps one journal.
pub(super) struct Downloads {
    current: Mutex<Option<Download>>,
    part_bytes_max: usize,
}

/// What a download contains.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Node,
    WholeStore,
}

struct Download {
    id: u64,
    /// Closed once the download has ended.
    requests: mpsc::Sender<PartRequest>,
}

struct PartRequest {
    part: u64,
    reply: oneshot::Sender<Result<Bytes, Failure>>,
}

/// Passes what the backup's thread writes to the download's task. It blocks while the client is behind.
struct PartWriter {
    parts: mpsc::Sender<Bytes>,
    part_bytes_max: usize,
}

impl Downloads {
    pub(super) fn new(body_max: usize) -> Self {
        Self { current: Mutex::new(None), part_bytes_max: PART_BYTES_MAX.min(body_max / 2).max(1) }
    }

    /// Returns a part of the download with this ID, which is empty at the end.
    pub(super) async fn part(
        &self,
        store: &Store,
        scope: Scope,
        id: u64,
        part: u64,
    ) -> Result<Bytes, Failure> {
        let requests = self.find_or_start(store, scope, id, part)?;
        let (reply, answer) = oneshot::channel();
        requests.send(PartRequest { part, reply }).await.map_err(|_| Failure::not_done(ENDED))?;
        answer.await.map_err(|_| Failure::not_done(ENDED))?
    }

    fn find_or_start(
        &self,
        store: &Store,
        scope: Scope,
        id: u64,
        part: u64,
    ) -> Result<mpsc::Sender<PartRequest>, Failure> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        match current.as_ref().filter(|download| !download.requests.is_closed()) {
            Some(download) if download.id == id => return Ok(download.requests.clone()),
            _ if part > 0 => return Err(Failure::not_done(ENDED)),
            Some(_) => {
                let busy = BackupError::Busy;
                return Err(Failure::not_done(format_args!(
                    "{busy}; an interrupted one ends after {IDLE_MAX:?}"
                )));
            }
            None => {}
        }
        let (sender, parts) = mpsc::channel(1);
        let writer = PartWriter { parts: sender, part_bytes_max: self.part_bytes_max };
        let backup = match scope {
            Scope::Node => store.stream_backup(io::BufWriter::with_capacity(self.part_bytes_max, writer)),
            Scope::WholeStore => tokio::spawn(writer.export(store.clone())),
        };
        let (requests, asked) = mpsc::channel(1);
        tokio::spawn(send_parts(backup, parts, asked));
        *current = Some(Download { id, requests: requests.clone() });
        Ok(requests)
    }
}

/// Answers the requests for parts in order. When it returns, the backup's next write fails, which ends its
/// thread.
async fn send_parts(
    backup: JoinHandle<Result<(), BackupError>>,
    mut parts: mpsc::Receiver<Bytes>,
    mut asked: mpsc::Receiver<PartRequest>,
) {
    let mut next = 0;
    while let Ok(Some(PartRequest { part, reply })) = timeout(IDLE_MAX, asked.recv()).await {
        if part != next {
            let _ = reply
                .send(Err(Failure::not_done(format_args!("part {next} of the backup is due, not {part}"))));
            continue;
        }
        let Some(bytes) = parts.recv().await else {
            let result = backup.await.unwrap_or(Err(BackupError::NotRunning));
            // A client that has the last part may start the next backup at once.
            asked.close();
            let _ = reply.send(result.map(|()| Bytes::new()).map_err(Failure::not_done));
            return;
        };
        next += 1;
        let _ = reply.send(Ok(bytes));
    }
}

impl PartWriter {
    /// Passes on a backup of the whole store, which needs no thread.
    async fn export(self, store: Store) -> Result<(), BackupError> {
        let mut export = crate::store::export::Export::start(store).await?;
        while let Some(mut bytes) = export.next_part().await? {
            while !bytes.is_empty() {
                let part = bytes.split_to(bytes.len().min(self.part_bytes_max));
                self.parts.send(part).await.map_err(|_| BackupError::Unavailable(ENDED.to_owned()))?;
            }
        }
        Ok(())
    }
}

impl io::Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(self.part_bytes_max);
        // An empty part would mean the end.
        if length > 0 {
            let part = Bytes::copy_from_slice(&bytes[..length]);
            self.parts.blocking_send(part).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

const ENDED: &str =
    "the download has ended, because the node has restarted or the client has paused; repeat the backup";
const PART_BYTES_MAX: usize = 512 << 10;
/// How long a download waits for the client's next request.
const IDLE_MAX: Duration = Duration::from_secs(15);
