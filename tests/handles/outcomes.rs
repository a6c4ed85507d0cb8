//! The outcomes of errors that no handle's method returns directly.

use quorate_core::{HasOutcome, Outcome};
use quorate_membership::SeedError;
use quorate_partition::Redirect;
use quorate_quorum::protocol::Failure;
use quorate_resilience::error::NotSent;
use quorate_storage::reconcile::ReconcileError;
use quorate_transport::CallError;
use quorate_transport::error::Reason;

#[test]
fn only_a_request_without_effect_is_not_done() {
    let unavailable = quorate_quorum::error::Error::Unavailable { alive: 1, needed: 2 };
    let errors: [(&dyn HasOutcome, _); 7] = [
        (&SeedError::NoAnswer, Outcome::Unknown),
        (&SeedError::Call(CallError::Indeterminate(Reason::Closed)), Outcome::Unknown),
        (&SeedError::Call(CallError::NotSent(Reason::Closed)), Outcome::NotDone),
        (&Redirect::Unavailable, Outcome::NotDone),
        (&Failure { error: unavailable, session: None }, Outcome::NotDone),
        (&ReconcileError::OtherSecret, Outcome::NotDone),
        (&NotSent, Outcome::NotDone),
    ];
    errors.into_iter().for_each(|(error, outcome)| assert_eq!(error.outcome(), outcome));
}
