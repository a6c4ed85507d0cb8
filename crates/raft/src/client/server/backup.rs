//! Streams a backup to a client, one chunk for each call, without a file on the server.

use std::io::{self, BufWriter, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::client::protocol::{Code, Failure};
use crate::engine::History;
use crate::node::AnyNode;
use crate::node::recovery::{Backup, BackupError};
use crate::node::stop::guarded;
use crate::types::entry::EntryId;

/// A server has at most one download at a time, because each holds a view of the state and a thread.
#[derive(Default)]
pub(super) struct Downloads(Mutex<(u64, Weak<SyncSender<Wanted>>)>);

/// A call that waits for the next chunk.
type Wanted = oneshot::Sender<Result<Bytes, String>>;

impl Downloads {
    pub(super) async fn start(&self, node: &AnyNode, history: History) -> Result<(u64, EntryId), Failure> {
        let (sender, calls) = sync_channel(1);
        let running = Arc::new(sender);
        let download = match &mut *self.lock() {
            (_, other) if other.strong_count() > 0 => {
                return Err(Code::Busy.because("another backup is in progress"));
            }
            (download, other) => {
                (*download, *other) = (*download + 1, Arc::downgrade(&running));
                *download
            }
        };
        let taken = node.with_view(history, |lineage, view, _| Ok((lineage, view))).await;
        let (lineage, view) = taken.map_err(|error| match error {
            BackupError::Read(error) => error.into(),
            error => Code::Refused.because(error),
        })?;
        let last = view.last;
        let status = node.watch();
        let service = node.service();
        tokio::task::spawn_blocking(move || {
            let chunks =
                Chunks { calls, checksum: 0, is_running: &|| status.has_changed().is_ok(), is_lost: false };
            let mut out = BufWriter::with_capacity(CHUNK_BYTES, chunks);
            let write = || {
                out.write_all(&Backup::header(last, &lineage, service.as_deref()))?;
                view.writer.write_to(&mut out)?;
                out.flush()?;
                let checksum = out.get_ref().checksum;
                out.get_mut().write_all(&checksum.to_le_bytes())
            };
            let written = guarded(|| Ok(write())).map_err(|reason| reason.to_string());
            let written = written.and_then(|written| written.map_err(|error| error.to_string()));
            let end = out.into_parts().0.wanted();
            // Before the answer, so that the client can start another backup at once.
            drop(running);
            let _ = end.map(|call| call.send(written.map(|()| Bytes::new())));
        });
        Ok((download, last))
    }

    pub(super) async fn next(&self, download: u64) -> Result<Bytes, Failure> {
        let (call, chunk) = oneshot::channel();
        let sender =
            Some(self.lock()).filter(|current| current.0 == download).and_then(|current| current.1.upgrade());
        let _ = sender.map(move |sender| sender.try_send(call));
        let chunk = chunk.await.map_err(|_| Code::Elsewhere.because("the server has ended the backup"))?;
        chunk.map_err(|cause| Code::Refused.because(BackupError::Unencodable(cause)))
    }

    fn lock(&self) -> MutexGuard<'_, (u64, Weak<SyncSender<Wanted>>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Chunks<'a> {
    calls: Receiver<Wanted>,
    checksum: u32,
    is_running: &'a dyn Fn() -> bool,
    is_lost: bool,
}

impl Chunks<'_> {
    /// Waits for the client's next call, unless the client is gone or the node has stopped.
    fn wanted(&mut self) -> io::Result<Wanted> {
        for _ in (0..IDLE_CHECKS_MAX).take_while(|_| !self.is_lost && (self.is_running)()) {
            match self.calls.recv_timeout(CHECK_INTERVAL) {
                Ok(call) => return Ok(call),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        self.is_lost = true;
        Err(io::Error::other("the backup was abandoned"))
    }
}

impl Write for Chunks<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(CHUNK_BYTES)];
        if !bytes.is_empty() {
            self.is_lost = self.wanted()?.send(Ok(Bytes::copy_from_slice(bytes))).is_err();
            self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

const CHUNK_BYTES: usize = 512 << 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A client that asks for nothing for 10 s loses its download.
const IDLE_CHECKS_MAX: u32 = 100;
