//! `init`, which creates the services of a `Cluster`, or of other processes with a seed.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_driver::init::init_with_progress;
use serde_json::json;

use crate::Failure;
use crate::arguments::Arguments;
use crate::connect::Connection;
use crate::output::{Report, printable};
use crate::progress::with_progress;

pub(crate) async fn run(arguments: &Arguments) -> Result<Report, Failure> {
    if arguments.service().is_some() || arguments.has_group() {
        return Err(NAMES_ONE.into());
    }
    let connection = Connection::open(arguments)?;
    let limit = arguments.timeout.unwrap_or(DEFAULT_LIMIT);
    let obstacle = Mutex::new("asking the nodes".to_owned());
    let lock = || obstacle.lock().unwrap_or_else(PoisonError::into_inner);
    let note = |reason: &str| reason.clone_into(&mut lock());
    let work = init_with_progress(connection.transport.clone(), &connection.seed, limit, &note);
    let initialized = with_progress(work, async || lock().clone()).await?;

    let mut text =
        String::from_iter(initialized.created.iter().map(|it| format!("created `{}`\n", printable(it))));
    if text.is_empty() {
        text += "nothing was changed, because all services exist\n";
    }
    Ok(Report {
        text,
        json: json!({ "created": initialized.created, "existing": initialized.existing }),
        status: 0,
    })
}

const NAMES_ONE: &str = "nothing was created: `init` creates each service that awaits it, and cannot be limited to one; \
                         leave out --service, QUORATE_SERVICE and --group";
/// The nodes may have been started just before.
const DEFAULT_LIMIT: Duration = Duration::from_secs(60);
