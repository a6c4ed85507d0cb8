use std::fmt;

use quorate_core::{Core, Time};

use crate::StopReason;

/// Connects a sans-IO [`Core`] to the outside: it turns requests into inputs, and executes outputs.
///
/// A host owns what the core must not, such as sockets and reply channels. Its methods run on the driver's
/// task and must not block. The [crate page](crate) has an example.
///
/// The driver works in turns. A turn reads the clock once, takes all queued input and then runs, in order:
///
/// 1. [`tick`](Self::tick), if it is due.
/// 2. [`Core::handle`] for the completions, then for the peers' messages.
/// 3. [`request`](Self::request) for the priority requests, then for the others.
/// 4. [`Core::handle`] for the [`timer`](Self::timer), if the core's deadline has passed. A heartbeat that
///    was queued while the process stalled is thus seen before its timeout.
/// 5. [`shutdown`](Self::shutdown), if it was requested.
/// 6. [`output`](Self::output) for the core's outputs. The jobs submitted so far go to the storage as one
///    batch.
/// 7. [`end_turn`](Self::end_turn).
pub trait Host: Send + Sized + 'static {
    /// The state machine.
    type Core: Core<Input: Send> + Send;
    /// A caller's request, usually with a reply channel.
    type Request: Send;
    /// A unit of work for the [`Storage`](crate::Storage). Use `Infallible` if there is no storage.
    type Job: Send;
    /// A failure that stops the driver. Use `Infallible` if there is none.
    type Error: Clone + Send + Sync;

    /// Returns the input that tells the core that its [deadline](Core::deadline) has passed.
    ///
    /// The core must then move or clear its deadline, or the driver busy-loops, which also stops Tokio's
    /// paused clock.
    fn timer() -> <Self::Core as Core>::Input;

    /// Starts a request, usually by keeping its reply channel and calling [`Context::handle`].
    fn request(&mut self, request: Self::Request, cx: &mut Context<'_, Self>);

    /// Executes one output of the core.
    fn output(&mut self, output: <Self::Core as Core>::Output, cx: &mut Context<'_, Self>);

    /// Whether a request uses the priority queue, which holds 256 requests. The default is `false`.
    ///
    /// Use it for an operator's requests, which must get through while clients overload the node.
    fn is_priority(_request: &Self::Request) -> bool {
        false
    }

    /// Whether a message or completion may wait for the next turn, given the key from [`Context::defer`]. It
    /// runs under the inbox's lock, so it must be quick. The default is `false`.
    fn is_deferred(_input: &<Self::Core as Core>::Input, _key: u64) -> bool {
        false
    }

    /// Does periodic work, such as reading the wall clock. It needs a
    /// [`tick_interval`](crate::Builder::tick_interval).
    fn tick(&mut self, _cx: &mut Context<'_, Self>) {}

    /// Runs after a turn's outputs, for example to publish the core's status.
    ///
    /// Outputs and jobs that it causes are executed before the driver sleeps.
    fn end_turn(&mut self, _cx: &mut Context<'_, Self>) {}

    /// Starts a graceful shutdown. It is called at most once, and no request follows it.
    ///
    /// The default stops at the end of this turn. An override must call [`Context::stop`], now or within a
    /// bounded time, for example after a leadership transfer. Messages, completions and timers continue until
    /// then.
    fn shutdown(&mut self, cx: &mut Context<'_, Self>) {
        cx.stop(StopReason::Shutdown);
    }

    /// Disposes of a request that was still queued when the driver stopped, and so had no effect. The default
    /// drops it.
    fn reject(_request: Self::Request) {}

    /// Releases the host's resources after the last turn. It is not called if the runtime shuts down.
    ///
    /// The driver waits for the future while the storage closes, up to
    /// [`stop_timeout`](crate::Builder::stop_timeout).
    fn close(self, _reason: &StopReason<Self::Error>) -> impl Future<Output = ()> + Send {
        async {}
    }
}

pub(crate) type Input<H> = <<H as Host>::Core as Core>::Input;

/// A [`Host`]'s access to the core, the clock and the storage during a turn.
pub struct Context<'a, H: Host> {
    pub(crate) core: &'a mut H::Core,
    pub(crate) now: Time,
    pub(crate) jobs: &'a mut Vec<H::Job>,
    pub(crate) stop: Option<StopReason<H::Error>>,
    /// Whether outputs or jobs may be waiting.
    pub(crate) dirty: bool,
    pub(crate) deferred: Option<u64>,
    pub(crate) frees_buffers: bool,
}

impl<H: Host> Context<'_, H> {
    /// The time of this turn: Tokio's clock, counted from the driver's start. It does not decrease.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Gives the core an input. Its outputs are executed later in this turn.
    pub fn handle(&mut self, input: <H::Core as Core>::Input) {
        self.dirty = true;
        self.core.handle(self.now, input);
    }

    /// The core.
    pub fn core(&self) -> &H::Core {
        self.core
    }

    /// The core, for calls that are not inputs.
    pub fn core_mut(&mut self) -> &mut H::Core {
        self.dirty = true;
        self.core
    }

    /// Queues a job for the storage. Jobs run in order.
    ///
    /// The driver cannot drop a job, so the core must limit how many are outstanding.
    pub fn submit(&mut self, job: H::Job) {
        self.dirty = true;
        self.jobs.push(job);
    }

    /// Lets the input that [`Host::is_deferred`] selects with `key` wait for the next turn instead of causing
    /// one.
    ///
    /// Call it last in [`Host::end_turn`]. It is ignored if the core gets input there, or has no deadline.
    pub fn defer(&mut self, key: u64) {
        self.deferred = Some(key);
    }

    /// Frees the driver's queues after this turn. Call it when the core expects no input for a long time.
    pub fn free_buffers(&mut self) {
        self.frees_buffers = true;
    }

    /// Stops the driver at the end of this turn. The first reason is kept.
    pub fn stop(&mut self, reason: StopReason<H::Error>) {
        self.stop.get_or_insert(reason);
    }
}

impl<H: Host> fmt::Debug for Context<'_, H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("now", &self.now).finish_non_exhaustive()
    }
}
