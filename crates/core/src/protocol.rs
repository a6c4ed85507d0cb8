use crate::Time;

/// A sans-IO state machine: a protocol that takes timestamped inputs and queues outputs for a driver.
///
/// A core uses no clock, socket, file, environment variable or global RNG, and does not spawn or await. The
/// same code can therefore run on an async runtime and in a deterministic simulation.
///
/// The driver must:
///
/// 1. Call [`handle`](Self::handle) for each message, command and completion, with a non-decreasing time.
/// 2. After one or more inputs, call [`poll`](Self::poll) until it returns `None` and execute the outputs in
///    order.
/// 3. Deliver the core's timer input by [`deadline`](Self::deadline). An early or late timer input does not
///    affect safety.
///
/// ```
/// use core::time::Duration;
/// use quorate_core::{Core, Time};
///
/// /// Emits a ping once per second. Its only input is the timer.
/// struct Pinger {
///     next: Time,
///     output: Option<&'static str>,
/// }
///
/// impl Core for Pinger {
///     type Input = ();
///     type Output = &'static str;
///
///     fn handle(&mut self, now: Time, _timer: ()) {
///         if now >= self.next {
///             self.next = now + Duration::from_secs(1);
///             self.output = Some("ping");
///         }
///     }
///     fn poll(&mut self) -> Option<Self::Output> {
///         self.output.take()
///     }
///     fn deadline(&self) -> Option<Time> {
///         Some(self.next)
///     }
///     fn fingerprint(&self) -> u64 {
///         1 + u64::from(self.output.is_some())
///     }
/// }
///
/// let mut pinger = Pinger { next: Time::ZERO, output: None };
/// pinger.handle(Time::ZERO, ());
/// assert_eq!(pinger.poll(), Some("ping"));
/// assert_eq!(pinger.poll(), None);
/// assert_eq!(pinger.deadline(), Some(Time::from_millis(1_000)));
/// ```
#[doc(alias("sans-IO", "sans_io", "sansio"))]
pub trait Core {
    /// An event: a message, timer expiry, command or I/O completion.
    type Input;
    /// An action for the driver: send, persist, load, apply or notify.
    type Output;

    /// Processes one input.
    fn handle(&mut self, now: Time, input: Self::Input);

    /// Returns the next pending output, if any.
    fn poll(&mut self) -> Option<Self::Output>;

    /// Returns when the next timer input is due, or `None` if no timer is needed.
    fn deadline(&self) -> Option<Time>;

    /// Hashes the state, excluding times and the RNG. The model checker uses this to recognize visited
    /// states.
    fn fingerprint(&self) -> u64;
}
