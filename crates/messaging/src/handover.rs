//! Cancel-safe transfer of leases from a broker's task to a fetch.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::oneshot;

use crate::broker::Lease;
use crate::error::{Error, Result};

/// Answers a fetch. Returns the leases if it was cancelled.
pub(crate) fn send(
    responder: oneshot::Sender<Result<Vec<Lease>>>,
    mut answer: Result<Vec<Lease>>,
) -> Vec<Lease> {
    let now = tokio::time::Instant::now();
    answer.iter_mut().flatten().for_each(|lease| lease.sent = Some(now));
    responder.send(answer).err().and_then(Result::ok).unwrap_or_default()
}

/// Waits for the answer to a fetch. If it is cancelled after the answer was sent, the leases go to
/// `give_back`.
pub(crate) async fn receive(
    response: oneshot::Receiver<Result<Vec<Lease>>>,
    give_back: impl Fn(Vec<Lease>),
) -> Result<Vec<Lease>> {
    let mut guard = Guard { response, give_back };
    (&mut guard.response).await.map_err(|_| Error::Closed)?
}

/// Gives messages back from a destructor. The request starts at once, so that it comes before a `close` that
/// follows. Without a runtime, the leases time out instead.
pub(crate) fn detach(limit: Duration, request: impl Future<Output = Result<()>> + Send + 'static) {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
    let mut request = Box::pin(request);
    if tokio::task::unconstrained(&mut request).now_or_never().is_none() {
        runtime.spawn(async move { tokio::time::timeout(limit, request).await });
    }
}

struct Guard<F: Fn(Vec<Lease>)> {
    response: oneshot::Receiver<Result<Vec<Lease>>>,
    give_back: F,
}

impl<F: Fn(Vec<Lease>)> Drop for Guard<F> {
    fn drop(&mut self) {
        self.response.close();
        if let Ok(Ok(leases)) = self.response.try_recv() {
            (self.give_back)(leases);
        }
    }
}
