//! Steps shared by the cases.
//!
//! Setup steps retry and use timeouts, so a transport that loses messages or hangs fails only the clause that
//! forbids it.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, timeout};

use super::bandwidth::allowance;
use super::case::Stop;
use super::cluster::{Cluster, HANG};
use super::handlers::{Ask, Recording};
use crate::{CallError, Incoming, Message, NodeIdentity, SendError, Transport};

/// Two nodes of a cluster and the second one's name.
pub(super) fn pair(cluster: &dyn Cluster) -> (Arc<dyn Transport>, Arc<dyn Transport>, NodeId) {
    let one = cluster.node(0);
    let two = cluster.node(1);
    let to = two.local().node;
    (one, two, to)
}

/// The number of calls a case may have in flight: `most`, capped by the cluster's limit.
pub(super) fn load(cluster: &dyn Cluster, most: usize) -> u64 {
    cluster.calls_max().map_or(most, |max| most.min(max)) as u64
}

/// Makes a call. Returns `None` if it has not ended after [`HANG`].
pub(super) async fn call_once(
    node: &dyn Transport,
    to: NodeId,
    message: Message,
) -> Option<Result<Bytes, CallError>> {
    timeout(HANG, node.call(to, message)).await.ok()
}

/// Like [`call_once`], but retries a call that hangs. For cases that do not test lost calls.
pub(super) async fn call(
    node: &dyn Transport,
    to: NodeId,
    message: Message,
) -> Option<Result<Bytes, CallError>> {
    for _ in 0..HANG_TRIES {
        if let Some(ended) = call_once(node, to, message.clone()).await {
            return Some(ended);
        }
    }
    None
}

/// Retries a call until it returns a response or a status.
pub(super) async fn answer(
    node: &dyn Transport,
    to: NodeId,
    message: Message,
) -> Result<Result<Bytes, CallError>, String> {
    let transfer = allowance(message.body.len() + Ask::response_len(&message));
    let mut last = None;
    for attempt in 0..TRIES {
        match timeout(patience(attempt) + transfer, node.call(to, message.clone())).await {
            Ok(ended @ (Ok(_) | Err(CallError::Remote(_) | CallError::TooLarge { .. }))) => return Ok(ended),
            Ok(Err(error)) => {
                last = Some(error);
                tokio::time::sleep(PAUSE).await;
            }
            Err(_) => {}
        }
    }
    let unanswered = format!("no answer came to {TRIES} calls of {} bytes", message.body.len());
    Err(match last {
        Some(error) => format!("{unanswered}; the last error was: {error}"),
        None => unanswered,
    })
}

/// Retries a call until it returns a successful response.
pub(super) async fn answered(node: &dyn Transport, to: NodeId, message: Message) -> Result<Bytes, String> {
    answer(node, to, message).await?.map_err(|error| format!("a call was answered with {error}"))
}

/// Sends a one-way message until it arrives.
pub(super) async fn arrive(
    node: &dyn Transport,
    to: NodeId,
    message: Message,
    recording: &mut Recording,
    is_it: impl Fn(&Incoming) -> bool,
) -> Result<(NodeIdentity, Incoming), String> {
    let mut last = None;
    for attempt in 0..TRIES {
        last = node.try_send(to, message.clone()).err();
        let found = async {
            loop {
                match recording.messages.recv().await {
                    Some((from, incoming)) if is_it(&incoming) => return Ok((from, incoming)),
                    Some(_) => {}
                    None => return Err("the handler was dropped".to_owned()),
                }
            }
        };
        let wait = if last.is_some() { PAUSE } else { patience(attempt) + allowance(message.body.len()) };
        if let Ok(found) = timeout(wait, found).await {
            return found;
        }
    }
    let lost = format!("a message of {} bytes did not arrive in {TRIES} attempts", message.body.len());
    Err(match last {
        Some(error) => format!("{lost}; the last error was: {error}"),
        None => lost,
    })
}

/// Calls until the peer returns any response. Gives up sooner on hanging calls than on connection errors.
pub(super) async fn reach(node: &dyn Transport, to: NodeId) -> bool {
    let mut hung = 0;
    for _ in 0..REACH_TRIES {
        let message = Message::new(super::handlers::PROTOCOL, "are you there?");
        match timeout(PATIENCE, node.call(to, message)).await {
            Ok(Ok(_) | Err(CallError::Remote(_))) => return true,
            Ok(Err(_)) => tokio::time::sleep(PAUSE).await,
            Err(_) if hung == TRIES => break,
            Err(_) => hung += 1,
        }
    }
    false
}

/// As [`reach`], for a peer that has returned. The node may have to detect its loss first.
pub(super) async fn reach_again(cluster: &dyn Cluster, node: &dyn Transport, to: NodeId) -> bool {
    let began = Instant::now();
    loop {
        let is_last = began.elapsed() >= cluster.loss_detection().saturating_sub(HANG).saturating_mul(2);
        if reach(node, to).await {
            return true;
        }
        if is_last {
            return false;
        }
    }
}

/// How long to wait for something that follows from a loss, in a case that does not test the detection time.
pub(super) fn after_loss(cluster: &dyn Cluster) -> Duration {
    cluster.loss_detection().max(HANG)
}

/// Sends a message, retrying while its queue is full.
pub(super) async fn push(node: &dyn Transport, to: NodeId, message: Message) -> Result<(), String> {
    for _ in 0..PUSH_TRIES {
        match node.try_send(to, message.clone()) {
            Ok(()) => return Ok(()),
            Err(SendError::Full(_)) => tokio::time::sleep(Duration::from_millis(1)).await,
            Err(error) => return Err(format!("sending: {error}")),
        }
    }
    Err("the queue stayed full".to_owned())
}

/// Collects up to `count` handler events, until none arrives for [`SILENCE`] and the time that the longest
/// may take.
pub(super) async fn collect<T>(receiver: &mut UnboundedReceiver<T>, count: usize) -> Vec<T> {
    let mut all = Vec::new();
    while all.len() < count {
        match timeout(SILENCE + allowance(COLLECTED_BYTES_MAX), receiver.recv()).await {
            Ok(Some(item)) => all.push(item),
            Ok(None) | Err(_) => break,
        }
    }
    all
}

/// Collects handler events until none arrives for [`QUIET`].
pub(super) async fn rest<T>(receiver: &mut UnboundedReceiver<T>) -> Vec<T> {
    let mut all = Vec::new();
    while let Ok(Some(item)) = timeout(QUIET, receiver.recv()).await {
        all.push(item);
    }
    all
}

/// An in-flight call.
pub(super) type Calling<'a> = Pin<Box<dyn Future<Output = Result<Bytes, CallError>> + Send + 'a>>;

/// Starts a call and waits until its handler has started. Retries a lost call.
pub(super) async fn begin<'a>(
    node: &'a dyn Transport,
    to: NodeId,
    message: Message,
    begun: &mut UnboundedReceiver<(NodeIdentity, Incoming)>,
) -> Result<Calling<'a>, Stop> {
    let mut last = None;
    for attempt in 0..TRIES {
        let mut call = node.call(to, message.clone());
        let has_begun = async {
            while let Some((_, incoming)) = begun.recv().await {
                if incoming.channel & 0xffff_ffff == message.channel & 0xffff_ffff {
                    return;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            ended = &mut call => last = Some(ended),
            () = has_begun => return Ok(call),
            () = tokio::time::sleep(patience(attempt)) => {}
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(format!("the handler did not start; the last call ended with {last:?}").into())
}

/// Polls a future once, which queues a call unless it is refused.
pub(super) async fn poll_once<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    poll_fn(|cx| match std::pin::Pin::new(&mut *future).poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

/// The first send that a queue has refused.
pub(super) struct Refused {
    /// How many messages the queue had accepted before.
    pub(super) accepted: usize,
    pub(super) message: Message,
    pub(super) error: SendError,
}

/// Sends until a message is rejected, without yielding to the runtime. Uses a separate thread so that a
/// blocking `try_send` cannot hang the kit.
pub(super) fn fill(
    node: &Arc<dyn Transport>,
    to: NodeId,
    make: impl Fn(usize) -> Message + Send + 'static,
    most: usize,
) -> Result<Refused, Stop> {
    let (sender, receiver) = sync_channel::<Option<Refused>>(1);
    let node = node.clone();
    let runtime = tokio::runtime::Handle::current();
    let sending = move || {
        // Transports may spawn tasks in `try_send`.
        let _inside = runtime.enter();
        for accepted in 0..most {
            // Signal progress after each accepted message. The signal may be dropped.
            let _ = sender.try_send(None);
            let message = make(accepted);
            if let Err(error) = node.try_send(to, message.clone()) {
                let _ = sender.send(Some(Refused { accepted, message, error }));
                return;
            }
        }
    };
    std::thread::Builder::new()
        .name("conformance".to_owned())
        .spawn(sending)
        .map_err(|error| format!("starting a thread: {error}"))?;
    loop {
        match receiver.recv_timeout(WAIT_MAX) {
            Ok(None) => {}
            Ok(Some(refused)) => return Ok(refused),
            Err(RecvTimeoutError::Timeout) => return Err(format!("try_send blocked for {WAIT_MAX:?}").into()),
            Err(RecvTimeoutError::Disconnected) => {
                return Err(format!("a queue accepted {most} messages without becoming full").into());
            }
        }
    }
}

/// The timeout of an attempt. It backs off because retries slow a busy machine further. Two such steps fit
/// into a case's time limit.
fn patience(attempt: u32) -> Duration {
    PATIENCE * 2u32.pow(attempt.min(3))
}

/// The initial timeout of a step.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);
/// After this much silence, missing messages count as lost.
const SILENCE: Duration = Duration::from_secs(4);
/// The longest message that a case collects.
const COLLECTED_BYTES_MAX: usize = 512 << 10;
const HANG_TRIES: usize = 3;
/// The pause between attempts to reach a restarted peer.
pub(super) const PAUSE: Duration = Duration::from_millis(5);
/// After this much silence, no more messages are expected.
pub(super) const QUIET: Duration = Duration::from_millis(30);
const TRIES: u32 = 5;
const PUSH_TRIES: usize = 4000;
const REACH_TRIES: usize = 600;
/// In real time. A send that takes longer than this is blocking.
const WAIT_MAX: Duration = Duration::from_secs(2);
