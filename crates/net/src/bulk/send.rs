use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use quorate_transport::error::Reason;
use quorate_transport::{Status, StatusCode};

use super::{BulkError, BulkOpen};
use crate::link::Link;

/// The sending end of a bulk stream, from [`Endpoint::open_bulk`](crate::Endpoint::open_bulk).
///
/// Dropping it before [`finish`](Self::finish) returns cancels the stream: queued data is discarded and the
/// receiver's handler is dropped.
#[must_use = "dropping the sink cancels the stream"]
pub struct BulkSink {
    link: Arc<Link>,
    id: u32,
    offset: u64,
    idle_max: Duration,
}

impl BulkSink {
    pub(crate) async fn open(link: Arc<Link>, open: BulkOpen, idle_max: Duration) -> Result<Self, BulkError> {
        let len = open.head.len();
        if len > BulkOpen::HEAD_MAX {
            return Err(BulkError::TooLarge { len, max: BulkOpen::HEAD_MAX });
        }
        let id = link.open(open.protocol.get(), open.channel, open.head)?;
        // From here on, the sink's destructor ends the stream, even if this future is dropped.
        let mut sink = Self { link, id, offset: 0, idle_max };
        let accepted = sink.moving(|sink, cx| sink.link.poll_accepted(sink.id, cx)).await;
        sink.offset = match accepted {
            // Cancel first, so that the offer cannot be sent after it was reported as unsent.
            Err(BulkError::Idle) if !sink.link.release(sink.id) => {
                return Err(BulkError::NotSent(Reason::Disconnected));
            }
            accepted => accepted?,
        };
        Ok(sink)
    }

    /// Returns the absolute offset of the next byte to write. Initially this is the offset that the receiver
    /// chose.
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Queues data, waiting for space in [`bulk_buffer`](crate::EndpointConfig::bulk_buffer). A write larger
    /// than the buffer waits until it is empty.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped before it completes, none of `bytes` was queued.
    ///
    /// # Errors
    ///
    /// A [`BulkError`], which ends the stream.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), BulkError> {
        let Some(end) = self.offset.checked_add(bytes.len() as u64) else {
            self.link.release(self.id);
            let text = format!("write at offset {} exceeds the stream limit of 2^64 bytes", self.offset);
            return Err(BulkError::Refused(Status::new(StatusCode::Failed, text)));
        };
        let mut bytes = bytes;
        self.moving(|sink, cx| sink.link.poll_write(sink.id, cx, &mut bytes)).await?;
        self.offset = end;
        Ok(())
    }

    /// Completes the stream and waits for the handler's response.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the stream. The receiver may still have processed it.
    ///
    /// # Errors
    ///
    /// A [`BulkError`]. Check its [`outcome`](BulkError::outcome) before retrying.
    pub async fn finish(self) -> Result<Bytes, BulkError> {
        self.moving(|sink, cx| sink.link.poll_finish(sink.id, cx)).await
    }

    /// Polls until ready, or until the stream stops making progress.
    async fn moving<T>(
        &self,
        mut poll: impl FnMut(&Self, &Context<'_>) -> Poll<Result<T, BulkError>>,
    ) -> Result<T, BulkError> {
        // Fast path: there is usually room, so no timer is needed.
        if let Poll::Ready(ended) = poll_fn(|cx| Poll::Ready(poll(self, cx))).await {
            return ended;
        }
        let mut known = self.link.progress(self.id);
        loop {
            let polled = poll_fn(|cx| poll(self, cx));
            if let Ok(ended) = tokio::time::timeout(self.idle_max, polled).await {
                return ended;
            }
            let progress = self.link.progress(self.id);
            if progress == known {
                return Err(BulkError::Idle);
            }
            known = progress;
        }
    }
}

impl Drop for BulkSink {
    fn drop(&mut self) {
        self.link.release(self.id);
    }
}

impl fmt::Debug for BulkSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BulkSink(at {})", self.offset)
    }
}
