use std::collections::BTreeSet;

use super::ReconcileError::Malformed;
use super::item::RANGES;
use super::lists::Lists;
use super::peel::Peel;
use super::probe::Probe;
use super::series::Series;
use super::wire::{CHUNK, FETCHED, Message};
use super::{ReconcileError, Steps, Summary, Symbol, coded_most, most_symbols};

/// The differences that a session found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Found {
    /// Items that only this side has, in ascending order.
    pub ours: Vec<Symbol>,
    /// Items that only the peer has, in ascending order.
    pub theirs: Vec<Symbol>,
}

impl Found {
    /// Removes up to 1,000 items from `theirs` and encodes a request for them. Returns `None` when none
    /// remain.
    ///
    /// The peer decodes it with [`Responder::requested`](super::Responder::requested). Items are sent as
    /// 4-byte prefixes, so a few extra ones may match.
    pub fn next_request(&mut self) -> Option<Vec<u8>> {
        if self.theirs.is_empty() {
            return None;
        }
        let asked = self.theirs.split_off(self.theirs.len().saturating_sub(FETCHED));
        Some(Message::Fetch { prefixes: asked.iter().map(|symbol| symbol.prefix()).collect() }.encode())
    }
}

/// The initiator's next action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Nothing to send: more replies are due, or the work budget ran out (see [`Initiator::is_busy`]).
    Wait,
    /// Send this to the responder.
    Send(Vec<u8>),
    /// The session is over.
    Found(Found),
}

/// The requesting side of a session. It has no timeout: drop it if the peer stops answering.
#[derive(Clone, Debug)]
pub struct Initiator {
    series: Series,
    rounds: u32,
    state: State,
}

#[derive(Clone, Debug)]
enum State {
    Greeted,
    Peeling {
        peel: Peel,
        plan: Plan,
        to: u32,
    },
    /// All differences are decoded, and are being assigned to their sides.
    Sorting {
        symbols: BTreeSet<Symbol>,
        found: Found,
    },
    /// Waits for the fingerprints of the ranges.
    Comparing,
    /// Waits for the lists of the differing ranges.
    Listing(Lists),
    Over,
}

/// The budget for coded symbols.
#[derive(Clone, Copy, Debug)]
struct Plan {
    /// Beyond this many coded symbols, listing is cheaper.
    symbols_max: u64,
    /// Whether the number of differences was estimated, so that few further symbols can be needed.
    estimated: bool,
}

impl Initiator {
    /// Starts a session and returns the first message to send.
    pub fn start<K>(ours: &Summary<K>) -> (Self, Vec<u8>) {
        let hello = Message::Hello {
            secret: ours.secret.id(),
            symbols: ours.cells.len() as u32,
            fingerprint: ours.fingerprint(),
        };
        let series = Series::kept(ours, ours.cells.len());
        (Self { series, rounds: 1, state: State::Greeted }, hello.encode())
    }

    /// Processes a reply. An error ends the session.
    pub fn handle<K>(
        &mut self,
        ours: &Summary<K>,
        reply: &[u8],
        steps: &mut Steps,
    ) -> Result<Step, ReconcileError> {
        let state = std::mem::replace(&mut self.state, State::Over);
        self.state = match (state, Message::decode(reply)?) {
            (State::Greeted, Message::Same) => return Ok(Step::Found(Found::default())),
            (State::Greeted, Message::OtherSecret) => return Err(ReconcileError::OtherSecret),
            (State::Greeted, Message::Probe { symbols, count, marks }) => {
                return self.probed(ours, symbols, count, &marks);
            }
            (State::Peeling { mut peel, plan, to }, Message::Cells { from, cells }) => {
                if from as usize != peel.len() || cells.is_empty() || peel.len() + cells.len() > to as usize {
                    return Err(Malformed("symbols do not match the request"));
                }
                peel.extend(&cells);
                State::Peeling { peel, plan, to }
            }
            (State::Comparing, Message::Ranges(ranges)) => return self.compared(ours, &ranges),
            (State::Listing(mut lists), Message::List { last, symbols }) => {
                if !lists.extend(symbols, last) {
                    return Err(ReconcileError::Inconsistent);
                }
                State::Listing(lists)
            }
            (state @ (State::Peeling { .. } | State::Listing(_)), Message::Working) => state,
            _ => return Err(Malformed("unexpected message kind")),
        };
        self.go_on(ours, steps)
    }

    /// Whether [`go_on`](Self::go_on) has work to do before the next reply.
    pub fn is_busy(&self) -> bool {
        match &self.state {
            State::Peeling { peel, to, .. } => self.series.is_growing() || peel.len() == *to as usize,
            State::Sorting { .. } => true,
            State::Listing(lists) => !lists.waits(),
            State::Greeted | State::Comparing | State::Over => false,
        }
    }

    /// Resumes work that exceeded an earlier budget. An error ends the session.
    #[doc(alias = "resume")]
    pub fn go_on<K>(&mut self, ours: &Summary<K>, steps: &mut Steps) -> Result<Step, ReconcileError> {
        match std::mem::replace(&mut self.state, State::Over) {
            State::Peeling { mut peel, plan, to } => {
                let is_told = peel.len() == to as usize;
                let is_ready = self.series.go_on(ours, steps);
                if is_ready && is_told && peel.go_on(self.series.cells(), steps)? {
                    return self.peeled(ours, peel, plan, steps);
                }
                self.state = State::Peeling { peel, plan, to };
                Ok(Step::Wait)
            }
            State::Sorting { mut symbols, mut found } => {
                while steps.are_left() {
                    let Some(symbol) = symbols.pop_first() else { return Ok(Step::Found(found)) };
                    let side = if ours.contains(symbol) { &mut found.ours } else { &mut found.theirs };
                    side.push(symbol);
                    steps.take(Steps::ITEM / 2);
                }
                self.state = State::Sorting { symbols, found };
                Ok(Step::Wait)
            }
            State::Listing(mut lists) => {
                if let Some(found) = lists.go_on(ours, steps) {
                    return Ok(Step::Found(found));
                }
                self.state = State::Listing(lists);
                Ok(Step::Wait)
            }
            state => {
                self.state = state;
                Ok(Step::Wait)
            }
        }
    }

    fn probed<K>(
        &mut self,
        ours: &Summary<K>,
        symbols: u32,
        count: u64,
        marks: &[u8],
    ) -> Result<Step, ReconcileError> {
        let symbols = symbols as usize;
        if symbols > self.series.len() || !Probe::fits(symbols, marks.len()) {
            return Err(Malformed("probe does not match the symbol count"));
        }
        let estimate = Probe::estimate(self.series.cells(), marks, symbols);
        self.series = Series::kept(ours, symbols);
        // Without an estimate, coded symbols may cost up to half as much as a list.
        let listed = coded_most(count).min(most_symbols(ours) as u64);
        let plan = Plan {
            symbols_max: if estimate.is_some() { listed } else { listed / 2 },
            estimated: estimate.is_some(),
        };
        self.want(Peel::default(), plan, first_symbols(estimate.unwrap_or(symbols as u64)))
    }

    fn want(&mut self, mut peel: Peel, plan: Plan, wanted: u64) -> Result<Step, ReconcileError> {
        if wanted > plan.symbols_max {
            self.state = State::Comparing;
            return self.ask(&Message::WantRanges);
        }
        if wanted > self.series.len() as u64 {
            // Both sides compute new symbols, so decoding restarts.
            self.series.grow(plan.symbols_max as usize);
            peel = Peel::default();
        }
        let from = peel.len() as u32;
        let to = wanted as u32;
        self.state = State::Peeling { peel, plan, to };
        self.ask(&Message::Want { from, to })
    }

    /// Continues after the received symbols are decoded as far as possible.
    fn peeled<K>(
        &mut self,
        ours: &Summary<K>,
        peel: Peel,
        plan: Plan,
        steps: &mut Steps,
    ) -> Result<Step, ReconcileError> {
        if peel.is_whole() {
            self.state = State::Sorting { symbols: peel.found(), found: Found::default() };
            return self.go_on(ours, steps);
        }
        let end = peel.len();
        let more = if plan.estimated { (end / 5).max(24) } else { end };
        self.want(peel, plan, (end + more) as u64)
    }

    fn compared<K>(
        &mut self,
        ours: &Summary<K>,
        theirs: &[super::summary::Range; RANGES],
    ) -> Result<Step, ReconcileError> {
        let differing = (0..RANGES).filter(|range| theirs[*range] != ours.ranges[*range]);
        let (ranges, count) = differing.fold((0_u64, 0_u64), |(set, count), range| {
            (set | (1 << range), count.saturating_add(theirs[range].count))
        });
        if count > LISTED_MAX {
            return Err(ReconcileError::Inconsistent);
        }
        // Allows for concurrent changes.
        self.state = State::Listing(Lists::new(ranges, 2 * count + CHUNK as u64));
        self.ask(&Message::WantLists { ranges })
    }

    fn ask(&mut self, message: &Message) -> Result<Step, ReconcileError> {
        self.rounds += 1;
        if self.rounds > ROUNDS_MAX {
            self.state = State::Over;
            return Err(ReconcileError::TooManyRounds { rounds: ROUNDS_MAX });
        }
        Ok(Step::Send(message.encode()))
    }
}

/// The size of the first request: slightly more coded symbols than this many differences usually need.
fn first_symbols(differences: u64) -> u64 {
    differences + differences / 2 + 20
}

const ROUNDS_MAX: u32 = 16;
const LISTED_MAX: u64 = 1 << 26;
