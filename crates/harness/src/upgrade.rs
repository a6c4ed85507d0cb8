//! Checks that an upgrade could be rolled back or committed after an entry of the old version, even if the
//! run does neither there.

use quorate_core::schema::Dropped;
use quorate_sim::Violation;

use crate::journal::Entry;
use crate::machine::State;
use crate::release::{Release, Releases};
use crate::replay::{UPGRADE, same_state};
use crate::report::text::contrast;

/// Converts a state of the old version as a node would: through a snapshot.
pub(crate) fn as_newest(
    releases: &Releases,
    state: &dyn State,
) -> Result<(Box<dyn State>, Dropped), Violation> {
    let (newest, dropped) =
        convert(releases.newest(), state).map_err(|error| Violation::new(UPGRADE, error))?;
    dropped.check().map_err(|error| Violation::new(UPGRADE, error))?;
    Ok((newest, dropped))
}

/// `state` is the one that the new version has `when`.
pub(crate) fn check_rollback(releases: &Releases, state: &dyn State, when: &str) -> Result<(), Violation> {
    let what = format!("a snapshot of the new version {when}");
    let failed = |error: String| Violation::new(ROLLBACK, format!("{what}: {error}"));
    let (old, dropped) = convert(&*releases.0[0], state).map_err(failed)?;
    let is_versioned = old.version() < state.version();
    if let Err(error) = dropped.check() {
        let advice = if is_versioned { "" } else { "\nif the field is new, raise APPLICATION_VERSION" };
        return Err(failed(format!("{error}{advice}")));
    }
    let (again, _) = convert(releases.newest(), &*old).map_err(failed)?;
    let cause = if dropped.is_empty() { String::new() } else { format!(": {dropped}") };
    let states = [("before the rollback", state), ("afterwards", &*again)];
    same_state(ROLLBACK, &format!("the old version loses data from {what}{cause}"), states)
}

pub(crate) fn check_migration(releases: &Releases, entry: &Entry) -> Result<(), Violation> {
    let from = entry.context.application_version();
    let to = entry.state.version();
    let mut state = entry.state.copy();
    if from >= to {
        return Ok(());
    }
    state.run_migration(from + 1..=to, entry.context.with_application_version(to));
    releases.newest().violated_invariant(&*state).map_or(Ok(()), |name| {
        let states = contrast([("before", &format!("{:?}", entry.state)), ("after", &format!("{state:?}"))]);
        Err(Violation::new(
            name,
            format!("it is false if the migration follows {}\n{states}", entry.describe()),
        ))
    })
}

fn convert(release: &dyn Release, state: &dyn State) -> Result<(Box<dyn State>, Dropped), String> {
    let mut converted = release.initial();
    converted.restore_snapshot_of(state).map(|dropped| (converted, dropped))
}

const ROLLBACK: &str = "an upgrade can be rolled back";
