use super::ReconcileError;
use super::cells::Cell;
use super::item::RANGES;
use super::summary::Range;
use super::{ReconcileError::Malformed, Symbol};

/// A message of a session. The first byte is its kind, and integers are little-endian.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Message {
    /// Opens a session with a summary of the initiator's set.
    Hello { secret: u64, symbols: u32, fingerprint: u128 },
    /// The sets are equal.
    Same,
    /// The responder has another secret.
    OtherSecret,
    /// The sets differ. Carries the responder's item count, and marks of some of its first `symbols` coded
    /// symbols.
    Probe { symbols: u32, count: u64, marks: Vec<u8> },
    /// Asks for the coded symbols `from..to`.
    Want { from: u32, to: u32 },
    /// Some of the requested symbols.
    Cells { from: u32, cells: Vec<Cell> },
    /// Asks for the fingerprints of all ranges.
    WantRanges,
    /// The requested fingerprints.
    Ranges(Box<[Range; RANGES]>),
    /// Asks for all items of the ranges whose bits are set.
    WantLists { ranges: u64 },
    /// Items in increasing order, and whether they are the last.
    List { last: bool, symbols: Vec<Symbol> },
    /// Requests the items with these prefixes.
    Fetch { prefixes: Vec<u32> },
    /// A keep-alive while a reply is computed.
    Working,
}

/// The maximum coded symbols or items per message.
pub(super) const CHUNK: usize = 5_000;
/// The maximum items requested per message. Each needs a lookup.
pub(super) const FETCHED: usize = 1_000;

impl Message {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut to = Vec::new();
        match self {
            Self::Hello { secret, symbols, fingerprint } => {
                to.push(0);
                to.extend(secret.to_le_bytes());
                to.extend(symbols.to_le_bytes());
                to.extend(fingerprint.to_le_bytes());
            }
            Self::Same => to.push(1),
            Self::OtherSecret => to.push(2),
            Self::Probe { symbols, count, marks } => {
                to.push(3);
                to.extend(symbols.to_le_bytes());
                to.extend(count.to_le_bytes());
                to.extend(marks);
            }
            Self::Want { from, to: end } => {
                to.push(4);
                to.extend(from.to_le_bytes());
                to.extend(end.to_le_bytes());
            }
            Self::Cells { from, cells } => {
                to.reserve(5 + CELL * cells.len());
                to.push(5);
                to.extend(from.to_le_bytes());
                for cell in cells {
                    to.extend(cell.sum.to_le_bytes());
                    to.extend(cell.check.to_le_bytes());
                }
            }
            Self::WantRanges => to.push(6),
            Self::Ranges(ranges) => {
                to.push(7);
                for range in ranges.iter() {
                    to.extend(range.fingerprint.to_le_bytes());
                    to.extend(range.count.to_le_bytes());
                }
            }
            Self::WantLists { ranges } => {
                to.push(8);
                to.extend(ranges.to_le_bytes());
            }
            Self::List { last, symbols } => {
                to.reserve(2 + 8 * symbols.len());
                to.push(9);
                to.push(u8::from(*last));
                symbols.iter().for_each(|symbol| to.extend(symbol.0.to_le_bytes()));
            }
            Self::Fetch { prefixes } => {
                to.reserve(1 + 4 * prefixes.len());
                to.push(10);
                prefixes.iter().for_each(|prefix| to.extend(prefix.to_le_bytes()));
            }
            Self::Working => to.push(11),
        }
        to
    }

    /// Rejects trailing bytes and non-canonical encodings.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, ReconcileError> {
        let (kind, mut rest) = bytes.split_first().ok_or(Malformed("empty message"))?;
        let message = match kind {
            0 => Self::Hello {
                secret: u64::from_le_bytes(take(&mut rest)?),
                symbols: u32::from_le_bytes(take(&mut rest)?),
                fingerprint: u128::from_le_bytes(take(&mut rest)?),
            },
            1 => Self::Same,
            2 => Self::OtherSecret,
            3 => Self::Probe {
                symbols: u32::from_le_bytes(take(&mut rest)?),
                count: u64::from_le_bytes(take(&mut rest)?),
                marks: std::mem::take(&mut rest).to_vec(),
            },
            4 => {
                let from = u32::from_le_bytes(take(&mut rest)?);
                let to = u32::from_le_bytes(take(&mut rest)?);
                if from >= to {
                    return Err(Malformed("an empty range of symbols"));
                }
                Self::Want { from, to }
            }
            5 => Self::Cells {
                from: u32::from_le_bytes(take(&mut rest)?),
                cells: each(&mut rest, |bytes: [u8; CELL]| {
                    let (sum, check) = bytes.split_at(8);
                    Cell { sum: u64_of(sum), check: u64_of(check) as u32 }
                })?,
            },
            6 => Self::WantRanges,
            7 => {
                let ranges = each(&mut rest, |bytes: [u8; 24]| Range {
                    fingerprint: u128::from(u64_of(&bytes[..8])) | (u128::from(u64_of(&bytes[8..16])) << 64),
                    count: u64_of(&bytes[16..]),
                })?;
                let ranges = ranges.try_into().map_err(|_| Malformed("wrong number of ranges"))?;
                Self::Ranges(Box::new(ranges))
            }
            8 => Self::WantLists { ranges: u64::from_le_bytes(take(&mut rest)?) },
            9 => {
                let [last] = take(&mut rest)?;
                if last > 1 {
                    return Err(Malformed("flag is not 0 or 1"));
                }
                Self::List {
                    last: last == 1,
                    symbols: each(&mut rest, |bytes| Symbol(u64::from_le_bytes(bytes)))?,
                }
            }
            10 => Self::Fetch { prefixes: each(&mut rest, u32::from_le_bytes)? },
            11 => Self::Working,
            _ => return Err(Malformed("unknown message kind")),
        };
        if rest.is_empty() { Ok(message) } else { Err(Malformed("trailing bytes")) }
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], ReconcileError> {
    let (taken, left) = rest.split_first_chunk().ok_or(Malformed("truncated message"))?;
    *rest = left;
    Ok(*taken)
}

/// Splits the remaining input into elements of equal size.
fn each<const N: usize, T>(rest: &mut &[u8], piece: impl Fn([u8; N]) -> T) -> Result<Vec<T>, ReconcileError> {
    let pieces = std::mem::take(rest).chunks_exact(N);
    if !pieces.remainder().is_empty() {
        return Err(Malformed("truncated message"));
    }
    Ok(pieces.filter_map(|bytes| bytes.try_into().ok()).map(piece).collect())
}

fn u64_of(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

const CELL: usize = 12;
