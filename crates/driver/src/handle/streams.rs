use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::{FutureExt, maybe_done};
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};

use super::EVENTS_MAX;
use crate::simulation::in_order;

/// A [`Stream`] of a handle's status: the current one, then each change. A slow reader skips to the latest.
///
/// It does not keep the work running, and ends when the work stops.
#[must_use = "streams do nothing unless polled"]
pub struct Watch<S>(BoxStream<'static, S>);

impl<S> Watch<S> {
    /// Wraps a stream that behaves as described above.
    pub fn new(statuses: impl Stream<Item = S> + Send + 'static) -> Self {
        Self(statuses.fuse().boxed())
    }

    /// Waits for the next status, or returns `None` after the stop. It is cancel safe.
    pub async fn next(&mut self) -> Option<S> {
        self.0.next().await
    }
}

impl<S: 'static> Watch<S> {
    /// Ends the stream once `stop` completes, after the latest status.
    pub fn until(self, stop: impl Future<Output = ()> + Send + 'static) -> Self {
        Self::new(until(self.0, stop, 1))
    }
}

impl<S: Clone + Send + Sync + 'static> From<watch::Receiver<S>> for Watch<S> {
    fn from(mut receiver: watch::Receiver<S>) -> Self {
        receiver.mark_changed();
        Self::new(stream::unfold(receiver, |mut receiver| async {
            in_order(receiver.changed()).await.ok()?;
            let status = receiver.borrow_and_update().clone();
            Some((status, receiver))
        }))
    }
}

impl<S> Stream for Watch<S> {
    type Item = S;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<S> fmt::Debug for Watch<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

/// A bounded [`Stream`] of a handle's events. A slow reader gets [`Lagged`] in place of the oldest ones.
///
/// It neither slows the work nor keeps it running, and ends when the work stops.
#[must_use = "streams do nothing unless polled"]
pub struct Events<E>(BoxStream<'static, Result<E, Lagged>>);

impl<E> Events<E> {
    /// Wraps a stream that behaves as described above.
    pub fn new(events: impl Stream<Item = Result<E, Lagged>> + Send + 'static) -> Self {
        Self(events.fuse().boxed())
    }

    /// Waits for the next event, or returns `None` after the stop. It is cancel safe.
    pub async fn next(&mut self) -> Option<Result<E, Lagged>> {
        self.0.next().await
    }
}

impl<E: 'static> Events<E> {
    /// Ends the stream once `stop` completes, after the buffered events.
    pub fn until(self, stop: impl Future<Output = ()> + Send + 'static) -> Self {
        Self::new(until(self.0, stop, EVENTS_MAX + 1))
    }
}

impl<E: Clone + Send + 'static> From<broadcast::Receiver<E>> for Events<E> {
    fn from(receiver: broadcast::Receiver<E>) -> Self {
        Self::new(stream::unfold(receiver, |mut receiver| async {
            match receiver.recv().await {
                Ok(event) => Some((Ok(event), receiver)),
                Err(RecvError::Lagged(missed)) => Some((Err(Lagged::new(missed)), receiver)),
                Err(RecvError::Closed) => None,
            }
        }))
    }
}

impl<E> Stream for Events<E> {
    type Item = Result<E, Lagged>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<E> fmt::Debug for Events<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}

/// A reader of [`Events`] fell behind. The stream continues with the oldest event that is still buffered.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the reader fell behind and missed {missed} events; read the status to catch up")]
#[non_exhaustive]
pub struct Lagged {
    /// The number of events that were dropped.
    pub missed: u64,
}

impl Lagged {
    /// Reports that `missed` events were dropped.
    pub const fn new(missed: u64) -> Self {
        Self { missed }
    }
}

/// After `stop`, yields up to `left` items that are ready. The limit ends the stream even if its source stays
/// busy.
fn until<T>(mut items: BoxStream<'static, T>, stop: impl Future, mut left: usize) -> impl Stream<Item = T> {
    let mut stop = Box::pin(maybe_done(stop));
    stream::poll_fn(move |cx| {
        if stop.as_mut().poll(cx).is_pending() {
            return items.poll_next_unpin(cx);
        }
        let Some(fewer) = left.checked_sub(1) else { return Poll::Ready(None) };
        left = fewer;
        // An exhausted task budget must not look like an empty buffer.
        Poll::Ready(tokio::task::unconstrained(items.next()).now_or_never().flatten())
    })
}
