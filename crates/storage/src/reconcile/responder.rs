use super::ReconcileError::Malformed;
use super::item::RANGES;
use super::probe::Probe;
use super::series::Series;
use super::wire::{CHUNK, Message};
use super::{ReconcileError, Steps, Summary, Symbol, coded_most, most_symbols};

/// The answering side of a session. It holds a snapshot of the coded symbols from the session's start.
#[derive(Clone, Debug, Default)]
pub struct Responder {
    series: Option<Series>,
    /// The most coded symbols that can be asked for.
    coded_max: usize,
    /// The number of coded symbols and listed items sent.
    served: usize,
    telling: Telling,
    /// The number of calls since the last one that produced a reply.
    silent: u32,
}

/// The part of a reply that remains to be sent.
#[derive(Clone, Debug, Default)]
enum Telling {
    #[default]
    Nothing,
    Message(Message),
    /// Coded symbols.
    Cells {
        from: usize,
        to: usize,
    },
    /// The items of some ranges, after a given item.
    Lists {
        ranges: u64,
        after: Option<Symbol>,
    },
}

impl Responder {
    /// Creates a responder for one session.
    pub fn new() -> Self {
        Self::default()
    }

    /// Processes a message. Call [`reply`](Self::reply) for the replies.
    ///
    /// # Errors
    ///
    /// Fails if the message is invalid, or if the peer has requested more than four times the symbols and
    /// items that a session can need. Drop the session then.
    pub fn handle<K>(&mut self, ours: &Summary<K>, message: &[u8]) -> Result<(), ReconcileError> {
        self.telling = match Message::decode(message)? {
            Message::Hello { secret, .. } if secret != ours.secret.id() => {
                Telling::Message(Message::OtherSecret)
            }
            Message::Hello { fingerprint, .. } if fingerprint == ours.fingerprint() => {
                Telling::Message(Message::Same)
            }
            Message::Hello { symbols, .. } => {
                let series = Series::kept(ours, symbols as usize);
                let symbols = series.len() as u32;
                let count = ours.len() as u64;
                let marks = Probe::marks(series.cells());
                self.series = Some(series);
                self.coded_max = coded_most(count) as usize;
                Telling::Message(Message::Probe { symbols, count, marks })
            }
            Message::Want { from, to } => {
                let from = from as usize;
                let to = to as usize;
                let series =
                    self.series.as_mut().ok_or(Malformed("symbols requested before the handshake"))?;
                if to > series.len().max(self.coded_max) {
                    return Err(Malformed("too many symbols requested for the set size"));
                }
                if to > series.len() {
                    series.grow(self.coded_max);
                }
                self.serve(ours, to.saturating_sub(from))?;
                Telling::Cells { from, to }
            }
            Message::WantRanges => Telling::Message(Message::Ranges(Box::new(ours.ranges))),
            Message::WantLists { ranges } => {
                let listed = (0..RANGES).filter(|range| ranges >> range & 1 == 1);
                let listed = listed.map(|range| ours.ranges[range].count as usize).sum();
                self.serve(ours, listed)?;
                Telling::Lists { ranges, after: None }
            }
            _ => return Err(Malformed("unexpected message kind")),
        };
        Ok(())
    }

    /// Returns the next reply, or `None` if there is none or the budget ran out (see
    /// [`is_busy`](Self::is_busy)).
    pub fn reply<K>(&mut self, ours: &Summary<K>, steps: &mut Steps) -> Option<Vec<u8>> {
        let reply = self.next(ours, steps);
        self.silent = if reply.is_none() && self.is_busy() { self.silent + 1 } else { 0 };
        if self.silent < SILENT_MAX {
            return reply.map(|reply| reply.encode());
        }
        self.silent = 0;
        Some(Message::Working.encode())
    }

    /// Whether [`reply`](Self::reply) has more work to do.
    pub fn is_busy(&self) -> bool {
        !matches!(self.telling, Telling::Nothing)
    }

    fn next<K>(&mut self, ours: &Summary<K>, steps: &mut Steps) -> Option<Message> {
        if !steps.are_left() {
            return None;
        }
        match std::mem::take(&mut self.telling) {
            Telling::Nothing => None,
            Telling::Message(message) => Some(message),
            Telling::Cells { from, to } => {
                let series = self.series.as_mut()?;
                if !series.go_on(ours, steps) {
                    self.telling = Telling::Cells { from, to };
                    return None;
                }
                let end = to.min(from + CHUNK);
                let cells = series.cells()[from..end].to_vec();
                steps.take(cells.len());
                if end < to {
                    self.telling = Telling::Cells { from: end, to };
                }
                Some(Message::Cells { from: from as u32, cells })
            }
            Telling::Lists { ranges, after } => {
                let mut listed = ours.listed(ranges, after);
                let symbols: Vec<Symbol> = listed.by_ref().take(CHUNK).collect();
                steps.take(symbols.len());
                let last = listed.next().is_none();
                if !last {
                    self.telling = Telling::Lists { ranges, after: symbols.last().copied() };
                }
                Some(Message::List { last, symbols })
            }
        }
    }

    /// Counts the symbols sent, and refuses more than a session can need.
    fn serve<K>(&mut self, ours: &Summary<K>, symbols: usize) -> Result<(), ReconcileError> {
        let served = self.served.saturating_add(symbols);
        if served > most_symbols(ours).saturating_mul(SERVED_MAX) {
            return Err(Malformed("the session's symbol limit is exceeded"));
        }
        self.served = served;
        Ok(())
    }

    /// Returns the items that match a request from [`Found::next_request`](super::Found::next_request).
    ///
    /// # Errors
    ///
    /// Fails if the request is malformed.
    pub fn requested<K>(ours: &Summary<K>, request: &[u8]) -> Result<Vec<Symbol>, ReconcileError> {
        let Message::Fetch { mut prefixes } = Message::decode(request)? else {
            return Err(Malformed("unexpected message kind"));
        };
        prefixes.sort_unstable();
        prefixes.dedup();
        Ok(prefixes.into_iter().flat_map(|prefix| ours.prefixed(prefix)).collect())
    }
}

/// The limit on symbols sent, as a multiple of the most that one comparison can need.
const SERVED_MAX: usize = 4;
/// The number of calls without a reply after which a keep-alive is sent.
const SILENT_MAX: u32 = 16;
