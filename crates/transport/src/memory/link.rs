//! The queues and the delivery task between two nodes of an in-memory network.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};

use super::network::{Member, MemoryConfig, Shared};
use crate::letter::Letter;
use crate::{Lane, SendError};

/// A one-way link between two incarnations: three bounded queues and a delivery task. Responses bypass it.
pub(super) struct Link {
    queues: Mutex<Queues>,
    filled: Notify,
    config: MemoryConfig,
    pub(super) from: Arc<Member>,
    pub(super) to: Arc<Member>,
}

#[derive(Default)]
struct Queues {
    lanes: [Queue; 3],
    is_cut: bool,
    task: Option<AbortHandle>,
}

#[derive(Default)]
struct Queue {
    letters: VecDeque<Letter>,
    bytes: usize,
}

impl Link {
    /// Makes the link and starts its task.
    pub(super) fn start(from: Arc<Member>, to: Arc<Member>, network: &Arc<Shared>) -> Arc<Self> {
        let link = Arc::new(Self {
            queues: Mutex::default(),
            filled: Notify::new(),
            config: network.config,
            from,
            to,
        });
        let task = network.runtime.spawn(run(link.clone(), Arc::downgrade(network)));
        link.lock().task = Some(task.abort_handle());
        link
    }

    pub(super) fn push(&self, letter: Letter) -> Result<(), SendError> {
        let len = letter.message().body.len();
        let mut queues = self.lock();
        if queues.is_cut {
            return Err(SendError::Disconnected(letter.into_message()));
        }
        let queue = &mut queues.lanes[letter.message().lane.index()];
        let is_over_bytes =
            queue.bytes.saturating_add(len) > self.config.queue_bytes && !queue.letters.is_empty();
        if is_over_bytes || queue.letters.len() >= self.config.queue_messages {
            return Err(SendError::Full(letter.into_message()));
        }
        queue.bytes += len;
        queue.letters.push_back(letter);
        drop(queues);
        self.filled.notify_one();
        Ok(())
    }

    /// Closes the link, which drops queued messages and fails calls.
    pub(super) fn cut(&self) {
        let mut queues = self.lock();
        queues.is_cut = true;
        let lanes = std::mem::take(&mut queues.lanes);
        let task = queues.task.take();
        // Dropping a request wakes its caller, which must not happen under the lock.
        drop(queues);
        if let Some(task) = task {
            task.abort();
        }
        drop(lanes);
    }

    /// Takes the next batch from the most urgent non-empty lane.
    fn take(&self, letters: &mut Vec<Letter>) {
        let mut queues = self.lock();
        let Some(queue) = queues.lanes.iter_mut().find(|queue| !queue.letters.is_empty()) else { return };
        let count = queue.letters.len().min(BATCH_MAX);
        letters.extend(queue.letters.drain(..count));
        queue.bytes -= letters.iter().map(|letter| letter.message().body.len()).sum::<usize>();
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Delivers what is queued, the most urgent lane first, until the link is cut. Calls in progress are dropped
/// with the task.
async fn run(link: Arc<Link>, network: std::sync::Weak<Shared>) {
    let mut calls = JoinSet::new();
    let mut letters = Vec::new();
    loop {
        link.take(&mut letters);
        while !letters.is_empty() {
            for letter in letters.drain(..) {
                deliver(&link, &network, letter, &mut calls);
            }
            // Yield per batch: yielding per message would cost a full scheduler round each.
            yield_to_others().await;
            // Reap finished calls even if the queue never empties.
            while calls.try_join_next().is_some() {}
            link.take(&mut letters);
        }
        tokio::select! {
            biased;
            () = link.filled.notified() => {}
            Some(_) = calls.join_next() => {}
        }
    }
}

/// Only the same worker resumes a task after `yield_now`, and a task that the delivery woke may block that
/// worker. A task that wakes itself can move to another.
async fn yield_to_others() {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return tokio::task::yield_now().await;
    }
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn deliver(link: &Arc<Link>, network: &std::sync::Weak<Shared>, letter: Letter, calls: &mut JoinSet<()>) {
    let Member { registry, identity, .. } = &*link.to;
    let from = link.from.identity;
    let Some(answer) = letter.open(from, registry, link.config.body_max) else { return };
    let network = network.clone();
    let here = identity.node;
    calls.spawn(async move {
        let answered = answer.await;
        // The return path may have been partitioned while the handler ran.
        if network.upgrade().is_some_and(|network| network.is_open(here, from.node)) {
            answered.send();
        }
    });
}

/// The order in which `lanes` are stored is that of [`Lane::ALL`], so the first is the most urgent.
const _: () =
    assert!(Lane::Control.index() < Lane::Normal.index() && Lane::Normal.index() < Lane::Bulk.index());

/// The number of messages to deliver before yielding.
const BATCH_MAX: usize = 64;
