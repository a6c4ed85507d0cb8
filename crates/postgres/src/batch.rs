//! Lets concurrent calls share one transaction, and so one sync.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_core::Outcome;
use quorate_messaging::internal::in_abortable_task;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::Error;
use crate::database::{Database, Options, Retry, lock};

/// A kind of call that can be batched.
pub(crate) trait Batched: Sized + Send + Sync + 'static {
    /// Only calls with equal keys share a batch.
    type Key: Ord + Clone + Send + Sync + 'static;
    type Output: Send + 'static;

    fn bytes(&self) -> usize;

    /// Returns one output for each call.
    fn run(
        database: &Database,
        key: &Self::Key,
        calls: &[Self],
        options: Options,
    ) -> impl Future<Output = Result<Vec<Self::Output>, Error>> + Send;
}

pub(crate) struct Batcher<C: Batched> {
    database: Arc<Database>,
    room: Arc<Semaphore>,
    /// Numbers the calls.
    count: AtomicU64,
    /// A key is present while a task runs its batches.
    queues: Arc<Queues<C>>,
}

type Queues<C> = Mutex<BTreeMap<<C as Batched>::Key, VecDeque<(C, Reply<C>, u64)>>>;
type Reply<C> = (oneshot::Sender<Result<<C as Batched>::Output, Error>>, OwnedSemaphorePermit);

impl<C: Batched> Batcher<C> {
    pub(crate) fn new(database: &Arc<Database>) -> Self {
        Self {
            database: database.clone(),
            room: Arc::new(Semaphore::new(WAITING_MAX)),
            count: 0.into(),
            queues: Arc::default(),
        }
    }

    pub(crate) async fn call(&self, key: C::Key, call: C) -> Result<C::Output, Error> {
        let deadline = Instant::now() + self.database.config.timeout;
        let (reply, mut answer) = oneshot::channel();
        let not_sent = || Error::timed_out(Outcome::NotDone, "behind other calls");
        let number = self.count.fetch_add(1, Ordering::Relaxed);
        let enqueue = {
            let database = self.database.clone();
            let room = self.room.clone();
            let queues = self.queues.clone();
            let key = key.clone();
            async move {
                let permit = timeout_at(deadline, room.acquire_owned()).await.ok()?.ok()?;
                let mut locked = lock(&queues);
                if !locked.contains_key(&key) {
                    tokio::spawn(drain(database, queues.clone(), key.clone()));
                }
                locked.entry(key).or_default().push_back((call, (reply, permit), number));
                Some(())
            }
        };
        in_abortable_task(enqueue).await.ok().flatten().ok_or_else(not_sent)?;
        let stopped = |_| Error::timed_out(Outcome::Unknown, "because the runtime is shutting down");
        if let Ok(answered) = timeout_at(deadline, &mut answer).await {
            return answered.map_err(stopped)?;
        }
        // A call that has been taken ends within the timeout of its transaction, with a more exact result.
        let is_withdrawn = lock(&self.queues).get_mut(&key).is_some_and(|queue| {
            queue
                .iter()
                .position(|(_, _, other)| *other == number)
                .and_then(|index| queue.remove(index))
                .is_some()
        });
        if is_withdrawn { Err(not_sent()) } else { answer.await.map_err(stopped)? }
    }
}

async fn drain<C: Batched>(database: Arc<Database>, queues: Arc<Queues<C>>, key: C::Key) {
    while let Some((calls, replies)) = take(&queues, &key) {
        run(database.clone(), key.clone(), calls, replies, database.options(Retry::UnlessLocked)).await;
        // The callers that were just answered can then join the next batch.
        tokio::task::yield_now().await;
    }
}

/// A batch that meets a lock goes on in halves, beside the next batches, until only the calls that it
/// concerns wait for it.
fn run<C: Batched>(
    database: Arc<Database>,
    key: C::Key,
    mut calls: Vec<C>,
    mut replies: Vec<Reply<C>>,
    options: Options,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        match C::run(&database, &key, &calls, options).await {
            Ok(outputs) => {
                replies.into_iter().zip(outputs).for_each(|((reply, _), output)| drop(reply.send(Ok(output))))
            }
            Err(error)
                if error.is_lock_conflict()
                    && error.outcome() == Outcome::NotDone
                    && options.retry == Retry::UnlessLocked =>
            {
                // The lock is a long one, so the parts need not wait to find out whether it concerns them.
                let options = match calls.len() {
                    1 => Options { deadline: options.deadline, ..database.options(Retry::Politely) },
                    _ => Options { lock_timeout: PROBE_TIMEOUT, ..options },
                };
                let later = (calls.split_off(calls.len() / 2), replies.split_off(replies.len() / 2));
                for (calls, replies) in
                    [(calls, replies), later].into_iter().filter(|(calls, _)| !calls.is_empty())
                {
                    tokio::spawn(run(database.clone(), key.clone(), calls, replies, options));
                }
            }
            Err(error) => replies.into_iter().for_each(|(reply, _)| drop(reply.send(Err(error.clone())))),
        }
    })
}

/// The next batch, without cancelled calls.
fn take<C: Batched>(queues: &Queues<C>, key: &C::Key) -> Option<(Vec<C>, Vec<Reply<C>>)> {
    let mut queues = lock(queues);
    let queue = queues.get_mut(key)?;
    queue.retain(|(_, (reply, _), _)| !reply.is_closed());
    let mut bytes = 0;
    let count = queue
        .iter()
        .take(CALLS_MAX)
        .take_while(|(call, ..)| {
            bytes += call.bytes();
            bytes - call.bytes() < BYTES_MAX
        })
        .count();
    if count == 0 {
        queues.remove(key);
        return None;
    }
    Some(queue.drain(..count).map(|(call, reply, _)| (call, reply)).unzip())
}

const PROBE_TIMEOUT: Duration = Duration::from_millis(2);
const WAITING_MAX: usize = 16_384;
const CALLS_MAX: usize = 512;
const BYTES_MAX: usize = 4 << 20;
