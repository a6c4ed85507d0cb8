use std::fmt;
use std::time::Duration;

use tokio::sync::watch;

use crate::event_loop::{EventLoop, Exit, Settings};
use crate::inbox::Limits;
use crate::{Driver, Host, Inbox, Storage};

/// Configures and starts a [`Driver`].
///
/// Its [`inbox`](Self::inbox) exists before the start, so that a host can own a network registration that
/// delivers to it. Dropping the builder closes the inbox. A queue limit of zero is raised to one.
#[must_use]
pub struct Builder<H: Host> {
    settings: Settings,
    exit: Exit<H>,
}

impl<H: Host> Builder<H> {
    /// Returns a builder with the default limits.
    pub fn new() -> Self {
        let inbox = Inbox::new(Limits { requests: 4096, messages: 4096, message_bytes: 64 << 20 });
        Self {
            settings: Settings { name: String::new(), tick_interval: None, stop_timeout: STOP_TIMEOUT },
            exit: Exit { inbox, stopped: watch::Sender::new(None) },
        }
    }

    /// Names the node in the driver's log messages. Default: empty.
    pub fn name(mut self, name: impl fmt::Display) -> Self {
        self.settings.name = name.to_string();
        self
    }

    /// Sets how many requests may wait for the next turn. More fail with [`Error::Full`](crate::Error::Full).
    /// Default: 4,096.
    ///
    /// A higher limit absorbs larger bursts and allows longer turns. Requests that the host has taken do not
    /// count.
    pub fn requests_max(self, requests: usize) -> Self {
        self.inbox().configure(|limits| limits.requests = requests.max(1));
        self
    }

    /// Sets how many peer messages may wait for the next turn. More are dropped. Default: 4,096.
    pub fn messages_max(self, messages: usize) -> Self {
        self.inbox().configure(|limits| limits.messages = messages.max(1));
        self
    }

    /// Sets how many bytes of peer messages may wait before more are dropped. Default: 64 MiB.
    ///
    /// The last message accepted may exceed the limit, so that a large one can be delivered.
    pub fn message_bytes_max(self, bytes: usize) -> Self {
        self.inbox().configure(|limits| limits.message_bytes = bytes.max(1));
        self
    }

    /// Calls [`Host::tick`] in the first turn and then at this interval, which is raised to at least 1 ms.
    /// Missed ticks are skipped. Default: no ticks, so an idle driver does not wake.
    pub fn tick_interval(mut self, interval: Duration) -> Self {
        self.settings.tick_interval = Some(interval.max(Duration::from_millis(1)));
        self
    }

    /// Sets how long a stopped driver waits for its storage and for [`Host::close`]. It then logs an error
    /// and reports the stop, although the storage may still be open. Default: 10 s.
    ///
    /// A storage call that never returns also blocks the drop of the runtime; use
    /// `Runtime::shutdown_timeout`. Tokio's paused clock does not advance by itself during a storage call.
    pub fn stop_timeout(mut self, timeout: Duration) -> Self {
        self.settings.stop_timeout = timeout;
        self
    }

    /// The driver's inbox. Input queued before the start is handled after it.
    pub fn inbox(&self) -> &Inbox<H> {
        &self.exit.inbox
    }

    /// Spawns the driver's task. The core's clock starts now, at [`Time::ZERO`](crate::Time::ZERO).
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime, or if the runtime's timer is not enabled.
    pub fn start(self, core: H::Core, host: H, storage: impl Storage<H>) -> Driver<H> {
        let driver = Driver { inbox: self.inbox().clone(), stopped: self.exit.stopped.subscribe() };
        let timer = tokio::time::sleep(Duration::ZERO);
        // Boxed, because an async function's future holds its arguments twice.
        tokio::spawn(Box::new(EventLoop::new(core, host, storage, self.settings, self.exit)).run(timer));
        driver
    }
}

impl<H: Host> Default for Builder<H> {
    fn default() -> Self {
        Self::new()
    }
}

impl<H: Host> fmt::Debug for Builder<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("name", &self.settings.name).finish_non_exhaustive()
    }
}

const STOP_TIMEOUT: Duration = Duration::from_secs(10);
