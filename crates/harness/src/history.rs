//! Checks that the clients' history is linearizable, in the order of the log.
//!
//! The model never tries another order, because `apply` may rely on the times and indexes of its commands
//! going up.

mod pairing;

use quorate_raft::ApplyContext;
use quorate_sim::Violation;

use self::pairing::Pairing;
use crate::journal::{Action, Call, Journal, Moment};
use crate::machine::{CallKind, State};
use crate::release::Releases;
use crate::replay::{check_batches, check_late_replay};
use crate::report::text::{contrast, order_hint, short};

/// The model's state from one moment on.
struct Version {
    since: Option<Moment>,
    context: ApplyContext,
    state: Box<dyn State>,
}

/// The call to blame, and the explanation.
type Finding = (Option<usize>, String);

/// Checks a finished run.
pub(crate) fn check(journal: &mut Journal, releases: &Releases) -> Result<(), Violation> {
    if journal.calls.iter().all(|call| call.output().is_none()) {
        let error = journal.calls.iter().find_map(Call::error).map(ToString::to_string);
        journal.inconclusive = Some(format!("no call succeeded: {}", error.unwrap_or_default()));
    }
    let pairing = Pairing::new(journal, releases);
    let (blamed, violation) = match check_calls(journal, releases, &pairing) {
        Ok(()) => match check_batches(journal, releases) {
            Ok(()) => return Ok(()),
            Err(violation) => (None, violation),
        },
        Err((blamed, finding)) => {
            let lines =
                [finding].into_iter().chain(pairing.anomalies.iter().take(2).map(|(_, text)| text.clone()));
            (blamed, Violation::new("the history is linearizable", Vec::from_iter(lines).join("\n")))
        }
    };
    // A model that is not deterministic explains nothing. Hash order can be the same by chance, hence several
    // tries.
    (0..16).try_for_each(|_| check_late_replay(journal, releases))?;
    journal.blamed = blamed;
    Err(violation)
}

fn check_calls(journal: &Journal, releases: &Releases, pairing: &Pairing) -> Result<(), Finding> {
    let versions = replay(journal, releases, pairing)?;
    for (number, call) in journal.calls.iter().enumerate().filter(|(number, _)| !pairing.is_logged(*number)) {
        check_read(&versions, releases, call).map_err(|finding| (Some(number), finding))?;
    }
    let (Some(last), Some(model)) = (journal.log.values().next_back(), versions.last()) else {
        return Ok(());
    };
    if releases.tolerance().repeats || model.state.equals(&*last.state) {
        return Ok(());
    }
    let finding = "no order of the calls leads to the replicas' final state; if the state may record a repeated or failed \
                   command that has no other effect, add `.allow_repeats()`";
    Err((pairing.anomalies.first().map(|(number, _)| *number), finding.to_owned()))
}

/// Applies the entries that the calls account for, and checks the responses that clients have seen.
fn replay(journal: &Journal, releases: &Releases, pairing: &Pairing) -> Result<Vec<Version>, Finding> {
    let mut versions =
        vec![Version { since: None, context: ApplyContext::default(), state: releases.newest().initial() }];
    for &(entry, number) in &pairing.entries {
        let mut state = versions[versions.len() - 1].state.copy();
        match &entry.action {
            Action::Migration(range) => state.run_migration(range.clone(), entry.context),
            Action::Command { command, .. } => {
                let response = state.run_command(command, entry.context).map_err(|error| (number, error))?;
                let call = number.map(|number| &journal.calls[number]);
                if let Some((call, (_, seen))) = call.zip(call.and_then(Call::output)) {
                    if !releases.same_output(call.kind, seen, &response, call.is_mixed) {
                        return Err((number, format!("{}{}", impossible(call), order_hint(seen, &response))));
                    }
                }
            }
        }
        versions.push(Version { since: Some(entry.at), context: entry.context, state });
    }
    Ok(versions)
}

/// A successful call without an entry must fit a state that was current during it, and leave that unchanged.
fn check_read(versions: &[Version], releases: &Releases, call: &Call) -> Result<(), String> {
    let Some((returned, seen)) = call.output() else { return Ok(()) };
    let current_at = |moment| versions.partition_point(|version| version.since < Some(moment)) - 1;
    let outputs = Vec::from_iter(
        versions[current_at(call.invoked)..=current_at(returned)].iter().filter_map(|version| {
            if call.kind == CallKind::Query {
                return version.state.run_query(&call.input).ok();
            }
            let mut state = version.state.copy();
            state.run_command(&call.input, version.context).ok().filter(|_| state.equals(&*version.state))
        }),
    );
    if outputs.iter().any(|output| releases.same_output(call.kind, output, seen, call.is_mixed)) {
        return Ok(());
    }
    let hint = outputs.iter().map(|output| order_hint(output, seen)).max().unwrap_or_default();
    let values = outputs.first().filter(|_| call.kind == CallKind::Query).map(|current| {
        format!("\n{}", contrast([("committed before the call", &current.text), ("returned", &seen.text)]))
    });
    Err(format!("{}{hint}{}", impossible(call), values.unwrap_or_default()))
}

fn impossible(call: &Call) -> String {
    let output = call.output().map(|(_, output)| short(&output.text)).unwrap_or_default();
    format!("no order of the calls lets {} return {output}", short(&call.input.text))
}
