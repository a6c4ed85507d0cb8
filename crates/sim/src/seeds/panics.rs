//! Captures a panic's source location, which its payload lacks.

use std::cell::{Cell, RefCell};
use std::panic;
use std::sync::Once;

thread_local! {
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Starts recording the locations of panics on this thread. The process's panic hook still runs, and other threads are
/// not affected.
pub(super) fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if IS_WATCHED.get() {
                PLACE.set(panic.location().map(ToString::to_string));
            }
            if !(IS_QUIET.get() && IS_WATCHED.get()) {
                before(panic);
            }
        }));
    });
    IS_WATCHED.set(true);
    PLACE.set(None);
}

/// The location of this thread's last panic since `watch`.
pub(super) fn place() -> Option<String> {
    IS_WATCHED.set(false);
    PLACE.take()
}

/// A guard that silences panics on this thread, because shrinking one failure panics hundreds of times.
pub(super) struct Quiet(bool);

impl Quiet {
    pub(super) fn new() -> Self {
        Self(IS_QUIET.replace(true))
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        IS_QUIET.set(self.0);
    }
}
