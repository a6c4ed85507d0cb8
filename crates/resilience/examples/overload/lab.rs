//! Simulates a service with ten workers and a bounded queue, and its clients, in 1 ms steps.
//!
//! A call takes 10 ms, so capacity is 1,000 calls per second. Clients time out after 500 ms and retry
//! timeouts and rejections up to three times with backoff. The service keeps working on abandoned requests.
//! That is enough for a metastable failure, which persists after its trigger ends.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Backoff, Jitter, Rng, Time};
use quorate_resilience::Priority;
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, AdaptivePermit, Vegas, VegasConfig};
use quorate_resilience::load_shed::{CodelConfig, Popped, ShedQueue, ShedQueueConfig};
use quorate_resilience::retry::{BudgetConfig, RetryBudget};

use super::chart::Chart;

const WORKERS: usize = 10;
const SERVICE_MILLIS: u64 = 10;
/// Calls a second.
const CAPACITY: u64 = WORKERS as u64 * 1_000 / SERVICE_MILLIS;
const QUEUE: usize = 1_000;
const TIMEOUT_MILLIS: u64 = 500;
const RETRIES: u32 = 3;
const SECONDS: usize = 60;
const OVERLOAD: Range<usize> = 10..40;
const OUTAGE: Range<usize> = 20..30;
const SEED: u64 = 8;

/// The protections enabled in a run.
#[derive(Clone, Copy)]
pub(crate) struct Policies {
    budget: bool,
    /// A load-shedding queue.
    shedding: bool,
    /// An adaptive concurrency limit.
    limit: bool,
}

const NOTHING: Policies = Policies { budget: false, shedding: false, limit: false };
const BUDGET: Policies = Policies { budget: true, ..NOTHING };
const SHEDDING: Policies = Policies { shedding: true, ..NOTHING };
const LIMIT: Policies = Policies { limit: true, ..NOTHING };
const BOTH: Policies = Policies { budget: true, ..SHEDDING };

/// The injected fault.
#[derive(Clone, Copy)]
enum Trouble {
    /// Load is 50 % of capacity, and 200 % during [`OVERLOAD`].
    Overload,
    /// Load is 70 % of capacity, and the service stops during [`OUTAGE`].
    Outage,
}

/// The results of all scenarios.
pub(crate) struct Report {
    lines: Vec<String>,
    drawings: Vec<(&'static str, String)>,
    /// Goodput during overload, in percent of capacity: unprotected, shedding, adaptive limit, shedding with
    /// budget.
    pub(crate) overloaded: [u64; 4],
    /// Seconds to recover after the outage, if at all: unprotected, budget, shedding with budget.
    pub(crate) back_after: [Option<usize>; 3],
}

impl Report {
    /// The human-readable summary.
    pub(crate) fn lines(&self) -> &[String] {
        &self.lines
    }

    /// File names and SVG contents.
    pub(crate) fn drawings(&self) -> &[(&'static str, String)] {
        &self.drawings
    }
}

/// Runs all scenarios.
pub(crate) fn report() -> Report {
    let overload = [NOTHING, SHEDDING, LIMIT, BOTH].map(|policies| run(Trouble::Overload, policies));
    let outage = [NOTHING, BUDGET, BOTH].map(|policies| run(Trouble::Outage, policies));
    // Averaged over the whole overload period.
    let share =
        |goodput: &Vec<u64>| goodput[OVERLOAD].iter().sum::<u64>() * 100 / (CAPACITY * OVERLOAD.len() as u64);
    let overloaded = overload.each_ref().map(share);
    let back_after = outage.each_ref().map(|goodput| back_after(goodput));
    let said = |seconds: Option<usize>| match seconds {
        Some(seconds) => format!("within {seconds} s"),
        None => "never".to_owned(),
    };
    let lines = vec![
        format!("at twice capacity, goodput with retries alone:         {} % of capacity", overloaded[0]),
        format!("at twice capacity, goodput with shedding:              {} % of capacity", overloaded[1]),
        format!("at twice capacity, goodput with an adaptive limit:     {} % of capacity", overloaded[2]),
        format!("at twice capacity, goodput with shedding and budget:   {} % of capacity", overloaded[3]),
        format!("after a 10 s outage, back with retries alone:          {}", said(back_after[0])),
        format!("after a 10 s outage, back with a retry budget:         {}", said(back_after[1])),
        format!("after a 10 s outage, back with shedding and budget:    {}", said(back_after[2])),
    ];
    let drawings = vec![
        (
            "overload.svg",
            Chart {
                title: "Goodput (calls per second) at twice capacity",
                trouble: (OVERLOAD, "2,000 calls a second"),
                capacity: CAPACITY,
                lines: &[
                    ("retries alone", &overload[0]),
                    ("shedding", &overload[1]),
                    ("adaptive limit", &overload[2]),
                    ("shedding and retry budget", &overload[3]),
                ],
            }
            .draw(),
        ),
        (
            "outage.svg",
            Chart {
                title: "Goodput (calls per second) around a 10 s outage",
                trouble: (OUTAGE, "outage"),
                capacity: CAPACITY,
                lines: &[
                    ("retries alone", &outage[0]),
                    ("retry budget", &outage[1]),
                    ("shedding and retry budget", &outage[2]),
                ],
            }
            .draw(),
        ),
    ];
    Report { lines, drawings, overloaded, back_after }
}

/// Seconds after the outage until goodput stays at or above 90 % of its earlier level.
fn back_after(goodput: &[u64]) -> Option<usize> {
    let before = goodput[OUTAGE.start - 10..OUTAGE.start].iter().sum::<u64>() / 10;
    let bad = goodput[OUTAGE.end..].iter().rposition(|done| done * 10 < before * 9);
    match bad {
        None => Some(0),
        Some(last) if OUTAGE.end + last + 1 == goodput.len() => None,
        Some(last) => Some(last + 1),
    }
}

/// One call of a caller, with all its attempts.
struct Call {
    attempt: u32,
    /// The last attempt that has failed.
    failed: u32,
    backoff: Backoff,
    done: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Attempt {
    call: usize,
    number: u32,
    /// When its caller gives up.
    until: u64,
}

enum Queue {
    Plain(VecDeque<Attempt>),
    Shedding(Box<ShedQueue<Attempt>>),
}

struct Lab {
    now: u64,
    policies: Policies,
    rng: Rng,
    calls: Vec<Call>,
    queue: Queue,
    /// Completion time and attempt of each busy worker.
    working: Vec<(u64, Attempt)>,
    /// Scheduled retries and client timeouts, by time.
    planned: BTreeMap<(u64, u64), Planned>,
    plans: u64,
    budget: RetryBudget,
    limiter: Arc<AdaptiveLimiter<Vegas>>,
    /// Concurrency permits of queued and running attempts.
    permits: BTreeMap<Attempt, AdaptivePermit<Vegas, Arc<AdaptiveLimiter<Vegas>>>>,
    goodput: Vec<u64>,
}

#[derive(Clone, Copy)]
enum Planned {
    Begin(usize),
    GiveUp(Attempt),
}

/// Calls answered in time, in each second.
fn run(trouble: Trouble, policies: Policies) -> Vec<u64> {
    let mut lab = Lab::new(policies);
    for millis in 0..SECONDS as u64 * 1_000 {
        let second = (millis / 1_000) as usize;
        let (load, serves) = match trouble {
            Trouble::Overload if OVERLOAD.contains(&second) => (2 * CAPACITY, true),
            Trouble::Overload => (CAPACITY / 2, true),
            Trouble::Outage => (CAPACITY * 7 / 10, !OUTAGE.contains(&second)),
        };
        lab.tick(millis, load, serves);
    }
    lab.goodput
}

impl Lab {
    fn new(policies: Policies) -> Self {
        let codel = CodelConfig { target: Duration::from_millis(20), interval: Duration::from_millis(100) };
        let shedding = ShedQueueConfig { capacity: QUEUE, codel, ..ShedQueueConfig::default() };
        let budget = BudgetConfig { percent: 10, reserve_per_second: 1, ..BudgetConfig::default() };
        let mut queue = ShedQueue::new(shedding).expect("the configuration is in range");
        queue.set_service_time(Duration::from_millis(SERVICE_MILLIS));
        Self {
            now: 0,
            policies,
            rng: Rng::from_seed(SEED),
            calls: Vec::new(),
            queue: if policies.shedding {
                Queue::Shedding(Box::new(queue))
            } else {
                Queue::Plain(VecDeque::new())
            },
            working: Vec::new(),
            planned: BTreeMap::new(),
            plans: 0,
            budget: RetryBudget::new(budget).expect("the configuration is in range"),
            limiter: Arc::new(AdaptiveLimiter::new(
                Vegas::new(VegasConfig { seed: Some(0), ..VegasConfig::default() }).expect("it is in range"),
            )),
            permits: BTreeMap::new(),
            goodput: vec![0; SECONDS],
        }
    }

    /// Simulates one millisecond at `load` calls per second.
    fn tick(&mut self, now: u64, load: u64, serves: bool) {
        self.now = now;
        let (done, working) = self.working.drain(..).partition(|(at, _)| *at <= now);
        self.working = working;
        for (_, attempt) in done {
            self.answered(attempt);
        }
        while let Some(first) = self.planned.first_entry().filter(|first| first.key().0 <= now) {
            match first.remove() {
                Planned::Begin(call) => self.begin(call),
                Planned::GiveUp(attempt) => self.failed(attempt),
            }
        }
        let certain = load / 1_000;
        let arrivals = certain + u64::from(self.rng.range(0..1_000) < load % 1_000);
        for _ in 0..arrivals {
            self.arrive();
        }
        while serves && self.working.len() < WORKERS {
            let Some(attempt) = self.next() else { break };
            self.working.push((now + SERVICE_MILLIS, attempt));
        }
    }

    fn time(&self) -> Time {
        Time::from_millis(self.now)
    }

    fn plan(&mut self, at: u64, what: Planned) {
        self.plans += 1;
        self.planned.insert((at, self.plans), what);
    }

    /// A new call.
    fn arrive(&mut self) {
        let (first, longest) = (Duration::from_millis(50), Duration::from_secs(1));
        let backoff = Backoff::new(first, longest, Jitter::Equal, self.rng.fork());
        self.calls.push(Call { attempt: 0, failed: 0, backoff, done: false });
        self.budget.deposit(self.time());
        self.begin(self.calls.len() - 1);
    }

    /// An attempt of a call reaches the service.
    fn begin(&mut self, call: usize) {
        self.calls[call].attempt += 1;
        let until = self.now + TIMEOUT_MILLIS;
        let attempt = Attempt { call, number: self.calls[call].attempt, until };
        let (now, deadline) = (self.time(), Time::from_millis(until));
        let let_in = !self.policies.limit || self.let_in(attempt);
        let accepted = match &mut self.queue {
            _ if !let_in => false,
            Queue::Plain(queue) if queue.len() < QUEUE => {
                queue.push_back(attempt);
                true
            }
            Queue::Plain(_) => false,
            // All calls have the same priority, so none is evicted.
            Queue::Shedding(queue) => queue.push(now, attempt, Priority::Critical, deadline).is_ok(),
        };
        if accepted {
            self.plan(until, Planned::GiveUp(attempt));
        } else {
            self.failed(attempt);
        }
    }

    /// Tries to acquire a concurrency permit.
    fn let_in(&mut self, attempt: Attempt) -> bool {
        let permit = self.limiter.acquire_owned(self.time(), Priority::Critical);
        permit.is_ok_and(|permit| self.permits.insert(attempt, permit).is_none())
    }

    /// Dequeues the next attempt to run.
    fn next(&mut self) -> Option<Attempt> {
        loop {
            let now = self.time();
            match &mut self.queue {
                Queue::Plain(queue) => return queue.pop_front(),
                Queue::Shedding(queue) => match queue.pop(now)? {
                    Popped::Run(attempt) => return Some(attempt),
                    Popped::Shed(attempt, _) => self.failed(attempt),
                },
            }
        }
    }

    fn answered(&mut self, attempt: Attempt) {
        if let Some(permit) = self.permits.remove(&attempt) {
            permit.success(self.time());
        }
        let call = &mut self.calls[attempt.call];
        if !call.done && call.failed < attempt.number && self.now <= attempt.until {
            call.done = true;
            self.goodput[(self.now / 1_000) as usize] += 1;
        }
    }

    /// Handles a rejection or timeout, unless the attempt has already ended.
    fn failed(&mut self, attempt: Attempt) {
        let now = self.time();
        let call = &mut self.calls[attempt.call];
        if call.done || call.failed >= attempt.number {
            return;
        }
        call.failed = attempt.number;
        if attempt.number > RETRIES || self.policies.budget && !self.budget.withdraw(now) {
            call.done = true;
            return;
        }
        let pause = u64::try_from(call.backoff.next_pause().as_millis()).unwrap_or(u64::MAX);
        let call = attempt.call;
        self.plan(self.now.saturating_add(pause.max(1)), Planned::Begin(call));
    }
}
