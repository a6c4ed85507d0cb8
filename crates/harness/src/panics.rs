//! Says what the user's code was doing when it panicked. A run stays on one thread.

use std::cell::RefCell;

use quorate_sim::Violation;

thread_local! {
    static ACTIVITY: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Describes the work in its scope, if a panic ends that. The innermost description counts.
pub(crate) struct While<F: Fn() -> String>(pub(crate) F);

impl<F: Fn() -> String> Drop for While<F> {
    fn drop(&mut self) {
        note_if_panicking(&self.0);
    }
}

fn note_if_panicking(describe: &dyn Fn() -> String) {
    if std::thread::panicking() {
        ACTIVITY.with_borrow_mut(|activity| {
            activity.get_or_insert_with(|| format!("while {}", describe()));
        });
    }
}

/// Runs `work` without printing its panics. `fallback` describes one that no [`While`] has seen.
pub(crate) fn quietly<T>(
    work: impl FnOnce() -> Result<T, Violation>,
    fallback: impl FnOnce() -> Option<String>,
) -> Result<T, Violation> {
    ACTIVITY.set(None);
    quorate_sim::seeds::quietly(work).map_err(|mut violation| {
        if violation.invariant == "nothing panics" {
            // A long message must not push its source line and the activity out of the report.
            let (message, place) =
                violation.detail.rsplit_once(", at ").unwrap_or((&violation.detail, "an unknown line"));
            let panic = format!("{}, at {place}", crate::report::text::line(message, MESSAGE_CHARS_MAX));
            violation.detail =
                Vec::from_iter([panic].into_iter().chain(ACTIVITY.take().or_else(fallback))).join("\n");
        }
        violation
    })
}

const MESSAGE_CHARS_MAX: usize = 200;
