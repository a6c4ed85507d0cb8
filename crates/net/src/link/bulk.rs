use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_transport::Body;
use quorate_transport::error::Reason;

use super::{Left, Link, Phase};
use crate::error::BulkError;
use crate::frame::{Header, Violation};

/// A link's bulk streams, as used by their sinks and by the connection.
impl Link {
    /// Begins a stream.
    pub(crate) fn open(&self, protocol: u16, channel: u64, mut head: Bytes) -> Result<u32, BulkError> {
        let mut state = self.lock();
        let why = match state.phase {
            Phase::Open if state.leaving => Reason::Disconnected,
            Phase::Open => match state.streams.begin(protocol, channel, &mut head) {
                Some(id) => {
                    state.wake();
                    return Ok(id);
                }
                None => Reason::Full,
            },
            Phase::Waiting => Reason::Disconnected,
            Phase::Closing | Phase::Closed => Reason::Closed,
        };
        Err(BulkError::NotSent(why))
    }

    pub(crate) fn poll_accepted(&self, id: u32, cx: &Context<'_>) -> Poll<Result<u64, BulkError>> {
        self.lock().streams.poll_accepted(id, cx)
    }

    pub(crate) fn poll_write(
        &self,
        id: u32,
        cx: &Context<'_>,
        bytes: &mut Bytes,
    ) -> Poll<Result<(), BulkError>> {
        let mut state = self.lock();
        let polled = state.streams.poll_write(id, cx, bytes);
        if polled.is_ready() {
            state.wake();
        }
        polled
    }

    pub(crate) fn poll_finish(&self, id: u32, cx: &Context<'_>) -> Poll<Result<Bytes, BulkError>> {
        let mut state = self.lock();
        let polled = state.streams.poll_finish(id, cx);
        state.wake();
        polled
    }

    pub(crate) fn progress(&self, id: u32) -> (u64, u64) {
        self.lock().streams.progress(id)
    }

    /// Releases a stream for its sink. Returns whether it had been announced to the peer.
    pub(crate) fn release(&self, id: u32) -> bool {
        let mut left = Left::default();
        let mut state = self.lock();
        let was_told = state.streams.release(id, &mut left);
        state.wake();
        was_told
    }

    /// Whether streams have anything to send.
    pub(crate) fn has_pieces(&self) -> bool {
        self.lock().streams.has_work()
    }

    /// Dequeues about `budget` bytes of stream data. They are written outside the lock, because a short chunk
    /// is copied and then dropped.
    pub(crate) fn take_pieces(&self, budget: usize, pieces: &mut Vec<(Header, Body)>) {
        let mut left = Left::default();
        self.lock().streams.take(budget, pieces, &mut left);
    }

    /// Handles a frame about a stream.
    pub(crate) fn on_stream_frame(&self, header: Header, body: &Bytes) -> Result<(), Violation> {
        let mut left = Left::default();
        let mut state = self.lock();
        // A credit may allow more data to be sent.
        state.wake();
        state.streams.hear(header, body, &mut left)
    }
}
