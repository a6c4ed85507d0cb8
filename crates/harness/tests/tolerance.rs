//! Correct programs that use time, request IDs or hash order pass, or are told which setting they need.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_harness::raft::client::Queryable;
use quorate_harness::raft::state_machine::Typed;
use quorate_harness::raft::{ApplyContext, Node, SerdeStateMachine};
use quorate_harness::{Harness, Service, ServiceError};
use serde::{Deserialize, Serialize};

use crate::assert_found;
use crate::correct::assert_passes;

const LINEARIZABLE: &str = "the history is linearizable";
const SEEDS: std::ops::Range<u64> = 0..if cfg!(debug_assertions) { 4 } else { 100 };

/// A token bucket that forgets its limit after `FORGETS_AFTER` idle seconds.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Bucket<const FORGETS_AFTER: u64> {
    tokens: u128,
    last: Duration,
}

impl<const FORGETS_AFTER: u64> SerdeStateMachine for Bucket<FORGETS_AFTER> {
    type Command = u128;
    type Response = bool;

    fn apply(&mut self, wanted: u128, context: &ApplyContext) -> bool {
        let idle = context.lease_clock() - std::mem::replace(&mut self.last, context.lease_clock());
        let limit = if idle.as_secs() < FORGETS_AFTER { 1000 } else { u128::MAX };
        self.tokens = limit.min(self.tokens + idle.as_millis());
        self.tokens.checked_sub(wanted).map(|rest| self.tokens = rest).is_some()
    }
}

impl<const FORGETS_AFTER: u64> Queryable for Bucket<FORGETS_AFTER> {
    type Query = ();
    type Answer = u128;

    fn query(&self, (): ()) -> u128 {
        self.tokens
    }
}

fn bucket<const FORGETS_AFTER: u64>() -> Harness<Bucket<FORGETS_AFTER>> {
    Harness::new(Bucket::default, |rng| u128::from(rng.range(1..300)))
        .queries(|_| ())
        .invariant("the limit holds", |bucket| bucket.tokens <= 1000)
}

#[test]
fn a_machine_may_rely_on_its_clock_going_forward() {
    assert_passes(bucket::<{ u64::MAX }>().seeds(SEEDS));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn bugs_that_need_an_idle_minute_or_month_are_found() {
    assert_found(bucket::<60>(), "the limit holds", &["pass without a call"]);
    assert_found(bucket::<{ 30 * 86_400 }>(), "the limit holds", &["days pass without a call"]);
}

/// Toggles members of a set, once for each request.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
struct Toggles<const COUNTS_REPEATS: bool> {
    members: HashSet<usize>,
    answered: BTreeMap<u64, bool>,
    repeats: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Toggle {
    request: u64,
    member: usize,
}

impl<const COUNTS_REPEATS: bool> SerdeStateMachine for Toggles<COUNTS_REPEATS> {
    type Command = Toggle;
    type Response = bool;

    fn apply(&mut self, Toggle { request, member }: Toggle, _: &ApplyContext) -> bool {
        self.repeats += u64::from(COUNTS_REPEATS && self.answered.contains_key(&request));
        *self
            .answered
            .entry(request)
            .or_insert_with(|| !self.members.remove(&member) && self.members.insert(member))
    }
}

impl<const COUNTS_REPEATS: bool> Queryable for Toggles<COUNTS_REPEATS> {
    type Query = ();
    type Answer = Vec<usize>;

    fn query(&self, (): ()) -> Vec<usize> {
        self.members.iter().copied().collect()
    }
}

/// Stamps a command with a request ID, and proposes it twice.
struct Stamper {
    next: AtomicU64,
    stamps_each_attempt: bool,
}

impl<const COUNTS_REPEATS: bool> Service<Toggles<COUNTS_REPEATS>> for Stamper {
    async fn command(
        &self,
        node: &Node<Toggles<COUNTS_REPEATS>>,
        Typed(toggle): Typed<Toggle>,
    ) -> Result<bool, ServiceError> {
        let request = self.next.fetch_add(2, Ordering::Relaxed);
        let _ = node.propose(Toggle { request, ..toggle }).await;
        let request = request + u64::from(self.stamps_each_attempt);
        node.propose(Toggle { request, ..toggle }).await.map_err(ServiceError::unknown)
    }
}

fn toggles<const COUNTS_REPEATS: bool>(stamps_each_attempt: bool) -> Harness<Toggles<COUNTS_REPEATS>> {
    Harness::new(Toggles::default, |rng| Toggle { request: 0, member: rng.index(6) })
        .service(move |_, boot| Stamper { next: (boot.seed >> 1).into(), stamps_each_attempt })
}

fn matched<const COUNTS_REPEATS: bool>(
    harness: Harness<Toggles<COUNTS_REPEATS>>,
) -> Harness<Toggles<COUNTS_REPEATS>> {
    harness.same_command(|sent, logged| sent.0.member == logged.0.member)
}

#[test]
fn a_handler_that_stamps_request_ids_is_told_its_setting() {
    assert_found(
        toggles::<false>(false).calls(3),
        LINEARIZABLE,
        &["the log has Toggle", "add `.same_command("],
    );
    assert_passes(matched(toggles::<false>(false)).seeds(SEEDS));
    assert_found(matched(toggles::<false>(true)).calls(3), LINEARIZABLE, &["was applied twice"]);
}

#[test]
fn a_machine_that_counts_repeats_is_told_its_setting() {
    assert_found(matched(toggles::<true>(false)).calls(3), LINEARIZABLE, &["add `.allow_repeats()`"]);
    assert_passes(matched(toggles::<true>(false)).allow_repeats().seeds(SEEDS));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_listing_in_hash_order_is_told_its_setting() {
    let harness = || matched(toggles::<false>(false)).queries(|_| ());
    assert_found(harness(), LINEARIZABLE, &["add `.ignore_order()`"]);
    assert_passes(harness().ignore_order().seeds(SEEDS));
}
