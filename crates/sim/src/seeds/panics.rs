//! Sees the panics of this thread: their source location, which a payload lacks, and those that other code
//! catches.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic;
use std::sync::{Arc, Mutex, Once, PoisonError};

thread_local! {
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
    static FIRST: RefCell<Arc<Mutex<Option<String>>>> = RefCell::default();
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Starts recording the locations of panics on this thread. The process's panic hook still runs, and other
/// threads are not affected.
pub(super) fn watch() {
    install_hook();
    IS_WATCHED.set(true);
    PLACE.set(None);
}

fn install_hook() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if IS_WATCHED.get() {
                PLACE.set(panic.location().map(ToString::to_string));
            }
            let place = panic.location().map(|place| format!(", at {place}")).unwrap_or_default();
            // The thread may be ending.
            let _ = FIRST.try_with(|first| {
                first
                    .borrow()
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .get_or_insert_with(|| text(panic.payload()) + &place);
            });
            if !IS_QUIET.get() {
                before(panic);
            }
        }));
    });
}

/// Describes this thread's first panic since the last call, even if it was caught.
pub(crate) fn take_first() -> Option<String> {
    install_hook();
    FIRST.with_borrow(|first| first.lock().unwrap_or_else(PoisonError::into_inner).take())
}

/// Forgets this thread's panics. Those of a thread that calls the result count as this one's.
#[cfg(feature = "tokio")]
pub(crate) fn adopt() -> impl Fn() + Send + Sync + 'static {
    install_hook();
    let first = Arc::default();
    let is_quiet = IS_QUIET.get();
    FIRST.set(Arc::clone(&first));
    move || {
        FIRST.set(Arc::clone(&first));
        IS_QUIET.set(is_quiet);
    }
}

pub(crate) fn text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").into()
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
        install_hook();
        Self(IS_QUIET.replace(true))
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        IS_QUIET.set(self.0);
    }
}
