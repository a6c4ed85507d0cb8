use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use quorate_core::{Core, Time};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, timeout};

use crate::error::catch_panic;
use crate::host::Input;
use crate::inbox::Batch;
use crate::storage::Worker;
use crate::{Context, Host, Inbox, StopReason, Storage};

/// The state of a driver's task.
pub(crate) struct EventLoop<H: Host, S> {
    core: H::Core,
    host: H,
    worker: Worker<H, S>,
    jobs: Vec<H::Job>,
    /// Those of an inline storage. They are buffered so that a panic of the core is not blamed on the
    /// storage.
    completions: Vec<Input<H>>,
    start: Instant,
    now: Time,
    next_tick: Option<Time>,
    settings: Settings,
    /// Last, so that a dropped task releases the rest before it reports the stop.
    exit: Exit<H>,
}

/// When the next turn is due without input, and the key of the input that may wait for it.
type Next = (Option<Time>, Option<u64>);

pub(crate) struct Settings {
    pub(crate) name: String,
    pub(crate) tick_interval: Option<Duration>,
    pub(crate) stop_timeout: Duration,
}

/// Closes the inbox and publishes a stop reason when dropped, even if the task did not finish.
pub(crate) struct Exit<H: Host> {
    pub(crate) inbox: Inbox<H>,
    pub(crate) stopped: watch::Sender<Option<StopReason<H::Error>>>,
}

impl<H: Host, S: Storage<H>> EventLoop<H, S> {
    pub(crate) fn new(core: H::Core, host: H, storage: S, settings: Settings, exit: Exit<H>) -> Self {
        Self {
            core,
            host,
            worker: Worker::new(storage, &exit.inbox),
            jobs: Vec::new(),
            completions: Vec::new(),
            start: Instant::now(),
            now: Time::ZERO,
            next_tick: settings.tick_interval.map(|_| Time::ZERO),
            settings,
            exit,
        }
    }

    pub(crate) async fn run(mut self: Box<Self>, timer: Sleep) {
        let mut reason = self.turns(pin!(timer)).await;
        self.exit.inbox.close();
        let host_closed = self.host.close(&reason);
        let storage_closed = self.worker.close();
        let closed = async {
            host_closed.await;
            storage_closed.await.ok()
        };
        let Settings { name, stop_timeout, .. } = self.settings;
        match timeout(stop_timeout, closed).await {
            Ok(Some(failure)) if matches!(reason, StopReason::Shutdown) => {
                tracing::error!(
                    node = name,
                    "the storage failed during the shutdown; its last writes may be lost"
                );
                reason = failure;
            }
            Ok(_) => {}
            Err(_) => tracing::error!(
                node = name, waited = ?stop_timeout,
                "the storage or a background task is still busy after the stop; the storage may stay open"
            ),
        }
        self.exit.stopped.send_replace(Some(reason));
    }

    async fn turns(&mut self, mut timer: Pin<&mut Sleep>) -> StopReason<H::Error> {
        let mut batch = Batch::new();
        let mut batching = Batching::default();
        loop {
            let (deadline, deferred) = match catch_panic(|| self.turn(&mut batch)) {
                Ok(Ok(next)) => next,
                Ok(Err(reason)) => return reason,
                Err(message) => return StopReason::Panic(message),
            };
            // `Instant` can overflow, so a distant deadline takes several sleeps.
            let deadline = deadline.map(|at| self.start + at.min(self.now + SLEEP_MAX).since(Time::ZERO));
            let slept = wait(&self.exit.inbox, timer.as_mut(), deadline, deferred).await;
            batching.take(&self.exit.inbox, &mut batch, slept).await;
        }
    }

    /// Runs the steps that [`Host`] documents.
    fn turn(&mut self, batch: &mut Batch<H>) -> Result<Next, StopReason<H::Error>> {
        self.now = self.now.max(Time::ZERO + self.start.elapsed());
        let Self { core, host, worker, jobs, completions, now, .. } = self;
        let now = *now;
        let stop = batch.stop.take();
        let mut cx = Context { core, now, jobs, stop, dirty: false, deferred: None, frees_buffers: false };
        if self.next_tick.is_some_and(|tick| tick <= cx.now) {
            self.next_tick = self.settings.tick_interval.map(|interval| cx.now + interval);
            host.tick(&mut cx);
        }
        for queue in [&mut batch.completions, &mut batch.messages] {
            queue.drain(..).for_each(|input| cx.handle(input));
        }
        for queue in [&mut batch.priority_requests, &mut batch.requests] {
            queue.drain(..).for_each(|request| host.request(request, &mut cx));
        }
        if cx.core.deadline().is_some_and(|deadline| deadline <= cx.now) {
            cx.handle(H::timer());
        }
        if std::mem::take(&mut batch.shutdown) {
            host.shutdown(&mut cx);
        }
        execute_outputs(host, &mut cx, worker, completions)?;
        host.end_turn(&mut cx);
        if cx.dirty {
            execute_outputs(host, &mut cx, worker, completions)?;
            cx.deferred = None;
        }
        if cx.frees_buffers {
            *batch = Batch::new();
            *cx.jobs = Vec::new();
            *completions = Vec::new();
            worker.free_buffers();
            self.exit.inbox.free_buffers();
        }
        let deadline = cx.core.deadline().into_iter().chain(self.next_tick).min();
        cx.stop.map_or(Ok((deadline, deadline.and(cx.deferred))), Err)
    }
}

impl<H: Host> Drop for Exit<H> {
    fn drop(&mut self) {
        if self.stopped.borrow().is_none() {
            self.inbox.close();
            self.stopped.send_replace(Some(StopReason::Runtime));
        }
    }
}

/// Executes the core's outputs, including those caused by an inline storage's completions.
fn execute_outputs<H: Host>(
    host: &mut H,
    cx: &mut Context<'_, H>,
    worker: &mut Worker<H, impl Storage<H>>,
    completions: &mut Vec<Input<H>>,
) -> Result<(), StopReason<H::Error>> {
    loop {
        while let Some(output) = cx.core.poll() {
            host.output(output, cx);
        }
        worker.submit(cx.jobs, completions)?;
        if completions.is_empty() {
            cx.dirty = false;
            return Ok(());
        }
        completions.drain(..).for_each(|input| cx.handle(input));
    }
}

/// Waits for input or for the deadline, and returns whether the task slept. It may return early.
async fn wait<H: Host>(
    inbox: &Inbox<H>,
    mut timer: Pin<&mut Sleep>,
    deadline: Option<Instant>,
    deferred: Option<u64>,
) -> bool {
    // An early wake-up is cheaper than resetting the timer at each heartbeat.
    if let Some(deadline) = deadline.filter(|deadline| timer.is_elapsed() || *deadline < timer.deadline()) {
        timer.as_mut().reset(deadline);
    }
    let mut polls = 0u64;
    poll_fn(|cx| {
        polls += 1;
        match inbox.poll_ready(cx, deferred) {
            Poll::Pending if deadline.is_some() => timer.as_mut().poll(cx),
            poll => poll,
        }
    })
    .await;
    polls > 1
}

/// Decides whether to yield before a turn.
///
/// A yield lets other tasks add requests to the batch, but costs a poll of the runtime's I/O driver. That is
/// wasted on a single caller, so after a quick yield that found no company the next few are skipped.
#[derive(Default)]
struct Batching {
    skips: u8,
}

impl Batching {
    async fn take<H: Host>(&mut self, inbox: &Inbox<H>, batch: &mut Batch<H>, slept: bool) {
        // A task that has not slept must yield, or it could starve the others.
        if slept && inbox.take_if(batch, |queued| queued.requests.len() <= usize::from(self.skips > 0)) {
            self.skips -= u8::from(!batch.requests.is_empty());
            return;
        }
        let start = Instant::now();
        tokio::task::yield_now().await;
        inbox.take_if(batch, |_| true);
        match batch.requests.len() {
            0 => {}
            1 if start.elapsed() < BUSY_YIELD => self.skips = YIELDS_SKIPPED,
            _ => self.skips = 0,
        }
    }
}

const YIELDS_SKIPPED: u8 = 16;
/// A yield that takes this long has run many tasks, which share its cost.
const BUSY_YIELD: Duration = Duration::from_micros(50);
const SLEEP_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
