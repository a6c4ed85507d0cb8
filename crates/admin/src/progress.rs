//! Progress on standard error: a bar on a terminal, and otherwise a line each second.

use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::{Instant, sleep};

use crate::output::printable;

/// What a command is doing.
#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) text: String,
    position: Option<Position>,
}

#[derive(Clone, Copy)]
struct Position {
    done: u64,
    total: u64,
}

/// The work of several services can overlap, and a terminal has one last line.
static BAR: Mutex<Option<ProgressBar>> = Mutex::new(None);

impl Step {
    pub(crate) fn at(self, done: u64, total: u64) -> Self {
        Self { position: Some(Position { done, total }), ..self }
    }
}

impl From<String> for Step {
    fn from(text: String) -> Self {
        Self { text, position: None }
    }
}

/// Runs `work`, and describes it each second.
pub(crate) async fn with_progress<T, S: Into<Step>>(
    work: impl Future<Output = T>,
    describe: impl AsyncFn() -> S,
) -> T {
    let start = Instant::now();
    // The work may be dropped, after a signal.
    let _clear = ClearOnDrop;
    let report = async {
        loop {
            sleep(Duration::from_secs(1)).await;
            show(&describe().await.into(), start);
        }
    };
    tokio::select! {
        result = work => result,
        never = report => never,
    }
}

pub(crate) fn show(step: &Step, start: Instant) {
    let text = printable(&step.text);
    let seconds = start.elapsed().as_secs();
    if !io::stderr().is_terminal() {
        let _ = writeln!(io::stderr(), "{text} ({seconds} s)");
        return;
    }
    let mut bar = lock();
    let bar = bar.get_or_insert_with(|| {
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(TICK_INTERVAL);
        bar
    });
    let template = if step.position.is_some() { WITH_TOTAL } else { WITHOUT_TOTAL };
    bar.set_style(
        ProgressStyle::with_template(template).expect("the template is valid").progress_chars("=> "),
    );
    if let Some(Position { done, total }) = step.position {
        bar.set_length(total);
        bar.set_position(done);
    }
    bar.set_prefix(format!("{seconds} s"));
    bar.set_message(text);
}

/// Takes the bar off the terminal.
pub(crate) struct ClearOnDrop;

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        if let Some(bar) = lock().take() {
            bar.finish_and_clear();
        }
    }
}

fn lock() -> MutexGuard<'static, Option<ProgressBar>> {
    BAR.lock().unwrap_or_else(PoisonError::into_inner)
}

const WITH_TOTAL: &str = "{spinner} {prefix} [{bar:24}] {percent}% {wide_msg}";
const WITHOUT_TOTAL: &str = "{spinner} {prefix} {wide_msg}";
const TICK_INTERVAL: Duration = Duration::from_millis(120);
