//! Applies log entries again outside the nodes, and compares two applications of an entry.

use quorate_sim::Violation;

use crate::journal::{Action, Entry, Journal};
use crate::machine::{CallKind, State};
use crate::release::Releases;
use crate::report::text::{contrast, order_hint};

/// Applies the whole log again, as a replica that starts now would. The run's replicas may have agreed by
/// chance.
pub(crate) fn check_late_replay(journal: &Journal, releases: &Releases) -> Result<(), Violation> {
    let mut state = releases.newest().initial();
    for entry in journal.log.values() {
        let replayed = replay(releases, state, entry)?;
        compare(
            releases,
            [(&format!("node {}", entry.node), entry), ("a later replay", &replayed)],
            &entry.describe(),
        )?;
        state = replayed.state;
    }
    Ok(())
}

/// Applies the log in pairs, and in batches that are as long as possible. The nodes of a run apply one
/// command at a time.
pub(crate) fn check_batches(journal: &Journal, releases: &Releases) -> Result<(), Violation> {
    let log = Vec::from_iter(journal.log.values());
    for size in [2, usize::MAX] {
        let mut state = releases.newest().initial();
        let runs = log.chunk_by(|one, next| one.command().and(next.command()).is_some());
        for batch in runs.flat_map(|run| run.chunks(size)) {
            state = match batch {
                [entry] => replay(releases, state, entry)?.state,
                _ => check_batch(releases, state, batch)?,
            };
        }
    }
    Ok(())
}

fn check_batch(
    releases: &Releases,
    mut state: Box<dyn State>,
    batch: &[&Entry],
) -> Result<Box<dyn State>, Violation> {
    let commands = Vec::from_iter(batch.iter().filter_map(|entry| Some((entry.command()?, entry.context))));
    let responses = state.run_batch(&commands).map_err(|error| Violation::new(BATCHES, error))?;
    let what = format!("a batch of {} commands from {}", batch.len(), batch[0].describe());
    for (entry, response) in batch.iter().zip(&responses) {
        let is_mixed = entry.release + 1 < releases.0.len();
        if let Some(alone) = entry
            .response()
            .filter(|alone| !releases.same_output(CallKind::Command, alone, response, is_mixed))
        {
            let command = entry.describe();
            let responses = contrast([("alone", &alone.text), ("in the batch", &response.text)]);
            return Err(Violation::new(
                BATCHES,
                format!("{what} gives {command} another response\n{responses}"),
            ));
        }
    }
    let states = [("one at a time", &*batch[batch.len() - 1].state), ("in the batch", &*state)];
    same_state(BATCHES, &format!("{what} leads to another state"), states).map(|()| state)
}

/// Applies an entry to a state of the newest version.
pub(crate) fn replay(
    releases: &Releases,
    mut state: Box<dyn State>,
    entry: &Entry,
) -> Result<Entry, Violation> {
    let action = match &entry.action {
        Action::Command { command, .. } => {
            let response =
                state.run_command(command, entry.context).map_err(|error| Violation::new(UPGRADE, error))?;
            Action::Command { command: command.clone(), response }
        }
        Action::Migration(versions) => {
            state.run_migration(versions.clone(), entry.context);
            Action::Migration(versions.clone())
        }
    };
    Ok(Entry { release: releases.0.len() - 1, action, state, ..*entry })
}

/// Compares two applications of one entry.
pub(crate) fn compare(
    releases: &Releases,
    [(one, first), (other, second)]: [(&str, &Entry); 2],
    what: &str,
) -> Result<(), Violation> {
    let is_mixed = first.release != second.release;
    let advice = if is_mixed {
        "both versions must apply it alike until the application version rises"
    } else {
        match first.action {
            Action::Command { .. } => "apply may depend on hash order, a clock or randomness",
            Action::Migration(_) => "migrate may depend on hash order, a clock or randomness",
        }
    };
    if let (Some(theirs), Some(ours)) = (first.response(), second.response()) {
        if !releases.same_output(CallKind::Command, theirs, ours, is_mixed) {
            let hint = order_hint(theirs, ours);
            let responses = contrast([(one, &theirs.text), (other, &ours.text)]);
            return Err(Violation::new(
                AGREEMENT,
                format!("the responses to {what} differ; {advice}{hint}\n{responses}"),
            ));
        }
    }
    let what = format!("the states after {what} differ; {advice}");
    same_state(AGREEMENT, &what, [(one, &*first.state), (other, &*second.state)])
}

pub(crate) fn same_state(
    property: &str,
    what: &str,
    states: [(&str, &dyn State); 2],
) -> Result<(), Violation> {
    if states[0].1.equals(states[1].1) {
        return Ok(());
    }
    let [one, other] = states.map(|(_, state)| format!("{state:?}"));
    let is_reflexive = states[0].1.equals(states[0].1);
    let hint = if is_reflexive {
        ""
    } else {
        "\nthe state does not equal itself, as with NaN; write a `PartialEq` that compares bits"
    };
    let states = contrast([(states[0].0, &one), (states[1].0, &other)]);
    Err(Violation::new(property, format!("{what}{hint}\n{states}")))
}

pub(crate) const UPGRADE: &str = "the new version reads the old version's data";
const AGREEMENT: &str = "replicas agree";
const BATCHES: &str = "a batch equals its commands";
