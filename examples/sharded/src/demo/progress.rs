//! Progress bars. They are hidden unless the standard error is a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::Sizes;
use crate::metadata::Metadata;
use crate::range::Entry;
use crate::{BoxError, Client};

/// Writes the entries. Of two with the same key, the later one counts.
pub(crate) async fn load(client: &Client, entries: &[Entry]) -> Result<(), BoxError> {
    let bar = bar(entries.len())?.with_message("keys");
    let writes = entries.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
    Ok(client.put_all(writes.collect(), |written| bar.inc(written as u64)).await?)
}

/// Prints each plan and shows its progress, until `done` holds and no plan is running.
pub(crate) async fn follow(
    client: &Client,
    done: impl Fn(&Metadata, &Sizes) -> bool,
) -> Result<Metadata, BoxError> {
    let (bar, mut printed) = (bar(0)?, None);
    let watch = client.wait(WAIT_MAX, |metadata, sizes| {
        if let Some(catalog) = metadata.catalog() {
            let (plan, progress) = (catalog.plan(), catalog.progress());
            // A plan that had ended before the first poll is not printed.
            let previous = printed.replace(plan.clone());
            if previous.map_or(!catalog.is_idle(), |previous| previous != *plan) {
                let shown = Vec::from_iter(plan.operations().iter().take(2).map(ToString::to_string));
                let rest = match progress.total - shown.len() {
                    0 => String::new(),
                    rest => format!("; and {rest} more"),
                };
                bar.suspend(|| println!("plan: {}{rest}", shown.join("; ")));
            }
            bar.set_length(progress.total as u64);
            bar.set_position(progress.done as u64);
            bar.set_message(catalog.steps().next().map(|(_, step)| step.to_string()).unwrap_or_default());
        }
        done(metadata, sizes)
    });
    watch.await
}

fn bar(length: usize) -> Result<ProgressBar, BoxError> {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {msg}")?;
    Ok(ProgressBar::new(length as u64).with_style(style).with_finish(ProgressFinish::AndClear))
}

const WAIT_MAX: Duration = Duration::from_secs(600);
