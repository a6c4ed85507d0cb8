//! Infers which operation produced each version of an appended string; see [`Roles`].

use std::collections::VecDeque;

use super::super::linear::intern::FastMap;
use super::super::model::Span;
use super::super::roles::{Role, Roles};
use super::super::value::Value;
use super::Call;
use super::bounds::found;
use super::pieces::LENGTHS_MAX;

/// The roles of operations on a string entry. Returns `None` if it can hold other types or is ever cleared,
/// which makes an empty read ambiguous.
pub(super) fn roles<'a>(initial: &'a Value, operations: &[Span<'a, Call, Value>]) -> Option<Roles> {
    let mut texts = Texts::new(text(initial)?);
    for span in operations {
        match span.call {
            Call::Write(value) | Call::Cas { new: value, .. } => {
                let text = text(value).filter(|text| !text.is_empty())?;
                texts.number(text);
            }
            _ => {}
        }
    }
    let written = texts.ends.len();
    let mut suffixes = Suffixes::default();
    for (op, span) in operations.iter().enumerate() {
        if let Call::Append(suffix) = span.call {
            suffixes.add(text(suffix)?, op as u32)?;
        }
    }
    let mut certain = true;
    // Process shorter strings first. The invocations of a string's reads are a lower bound on the time of the
    // append that extends it.
    let mut seen: Vec<(&[u8], u64)> = Vec::new();
    for span in operations {
        if let Some(value) = found(span) {
            seen.push((text(value)?, span.invoked));
        }
    }
    seen.sort_unstable_by_key(|(text, invoked)| (text.len(), *invoked));
    for (text, invoked) in seen {
        let state = texts.find(text, operations, &mut suffixes, &mut certain)?;
        let from = &mut texts.from[state as usize];
        *from = invoked.max(*from);
    }
    let mut each = vec![Role::Nothing; operations.len()];
    for (op, span) in operations.iter().enumerate() {
        each[op] = match (span.call, span.output) {
            (Call::Read, None) => Role::Nothing,
            (Call::Read, Some(read)) => Role::Sees(texts.known(text(read)?)?),
            (Call::Write(value), _) => Role::Makes { state: texts.known(text(value)?)?, from: None },
            (Call::Cas { expected, .. }, Some(Value::Bool(false))) => {
                Role::Avoids(texts.expected(text(expected)?, &suffixes, &mut certain))
            }
            (Call::Cas { expected, new }, None | Some(Value::Bool(true))) if expected != new => {
                let from = texts.expected(text(expected)?, &suffixes, &mut certain);
                Role::Makes { state: texts.known(text(new)?)?, from: Some(from) }
            }
            (Call::Append(_), _) => continue,
            _ => return None,
        };
    }
    // A written string that ends in an appended suffix may also be the result of an append.
    certain &= !texts.ends[..written].iter().any(|text| suffixes.ending(text).next().is_some());
    for (op, span) in operations.iter().enumerate() {
        if matches!(span.call, Call::Append(_)) {
            each[op] = match suffixes.made.get(&(op as u32)) {
                Some((state, from)) => Role::Makes { state: *state, from: Some(*from) },
                None if span.output.is_none() => Role::Nothing,
                None => Role::Makes { state: texts.fresh(), from: None },
            };
        }
    }
    Some(Roles { each, certain })
}

/// An absent entry reads as empty.
fn text(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Text(text) => Some(text.as_bytes()),
        Value::Nil => Some(&[]),
        _ => None,
    }
}

/// Assigns a version number to each string, keyed by its length and hash.
struct Texts<'a> {
    numbers: FastMap<(usize, u64), u32>,
    ends: Vec<&'a [u8]>,
    /// For each version, a lower bound on the time at which it can be replaced.
    from: Vec<u64>,
    hashes: Vec<u64>,
}

impl<'a> Texts<'a> {
    fn new(initial: &'a [u8]) -> Self {
        let mut this =
            Self { numbers: FastMap::default(), ends: Vec::new(), from: Vec::new(), hashes: Vec::new() };
        this.number(initial);
        this
    }

    fn number(&mut self, text: &'a [u8]) -> u32 {
        self.add(key(text), text)
    }

    fn add(&mut self, key: (usize, u64), text: &'a [u8]) -> u32 {
        let next = self.ends.len() as u32;
        let number = *self.numbers.entry(key).or_insert(next);
        if number == next {
            self.ends.push(text);
            self.from.push(0);
        }
        number
    }

    fn fresh(&mut self) -> u32 {
        self.ends.push(&[]);
        self.from.push(0);
        self.ends.len() as u32 - 1
    }

    /// The version of a string that was written or read.
    fn known(&self, text: &[u8]) -> Option<u32> {
        let number = *self.numbers.get(&key(text))?;
        // On a hash collision, the string counts as unknown.
        (self.ends[number as usize] == text).then_some(number)
    }

    /// The version that a compare-and-set expected. A string that was never read can only have existed if its
    /// suffix was appended.
    fn expected(&mut self, text: &[u8], suffixes: &Suffixes<'a>, certain: &mut bool) -> u32 {
        self.known(text).unwrap_or_else(|| {
            *certain &= suffixes.ending(text).next().is_none();
            self.fresh()
        })
    }

    /// Returns the version of a string. Also numbers the prefixes that it was built from, and records the
    /// append that produced each.
    fn find(
        &mut self,
        text: &'a [u8],
        operations: &[Span<'_, Call, Value>],
        suffixes: &mut Suffixes<'a>,
        certain: &mut bool,
    ) -> Option<u32> {
        self.hashes.clear();
        self.hashes.push(0);
        for byte in text {
            self.hashes.push(extended(self.hashes[self.hashes.len() - 1], *byte));
        }
        let mut end = text.len();
        let mut steps: Vec<(usize, &'a [u8])> = Vec::new();
        let mut state = loop {
            if let Some(number) = self.numbers.get(&(end, self.hashes[end])) {
                break (self.ends[*number as usize] == &text[..end]).then_some(*number)?;
            }
            let mut candidates = suffixes.ending(&text[..end]);
            let (length, count) = candidates.next()?;
            *certain &= candidates.next().is_none() && count == 1;
            steps.push((end, &text[end - length..end]));
            end -= length;
        };
        // Choosing the earliest possible append leaves the most time for the later ones.
        let mut from = self.from[state as usize];
        while let Some((end, suffix)) = steps.pop() {
            let op = suffixes.take(suffix, from, operations)?;
            let made = self.add((end, self.hashes[end]), &text[..end]);
            suffixes.made.insert(op, (made, state));
            from = operations[op as usize].invoked.max(from);
            self.from[made as usize] = from;
            state = made;
        }
        Some(state)
    }
}

/// The appends of each suffix of one length, in invocation order.
type Appends<'a> = FastMap<&'a [u8], VecDeque<u32>>;

/// The appended suffixes.
#[derive(Default)]
struct Suffixes<'a> {
    by_length: Vec<(usize, Appends<'a>)>,
    /// For each observed append, the version that it produced and the version before it.
    made: FastMap<u32, (u32, u32)>,
}

impl<'a> Suffixes<'a> {
    /// Records an append. Returns `None` if the suffix is empty, or if there are too many distinct lengths.
    fn add(&mut self, suffix: &'a [u8], op: u32) -> Option<()> {
        if suffix.is_empty() {
            return None;
        }
        let place = self.by_length.iter().position(|(length, _)| *length == suffix.len());
        let place = place.unwrap_or_else(|| {
            self.by_length.push((suffix.len(), FastMap::default()));
            self.by_length.len() - 1
        });
        self.by_length[place].1.entry(suffix).or_default().push_back(op);
        (self.by_length.len() <= LENGTHS_MAX).then_some(())
    }

    /// Takes the append of `suffix` that can be linearized earliest at or after `from`. A tie goes to the
    /// first to return, because the others can still be used later.
    fn take(&mut self, suffix: &[u8], from: u64, operations: &[Span<'_, Call, Value>]) -> Option<u32> {
        let (_, appends) = self.by_length.iter_mut().find(|(length, _)| *length == suffix.len())?;
        let ops = appends.get_mut(suffix)?;
        let span = |op: &u32| &operations[*op as usize];
        let begun = ops.partition_point(|op| span(op).invoked <= from);
        let open = (0..begun).rev().take(OPEN_MAX).filter(|place| span(&ops[*place]).returned >= from);
        let place = open.min_by_key(|place| span(&ops[*place]).returned);
        let last = ops.len().checked_sub(1)?;
        ops.remove(place.unwrap_or(begun).min(last))
    }

    /// The appended suffixes that `text` ends in, as (length, number of unused appends).
    fn ending(&self, text: &[u8]) -> impl Iterator<Item = (usize, usize)> {
        self.by_length.iter().filter_map(move |(length, ops)| {
            let start = text.len().checked_sub(*length)?;
            Some((*length, ops.get(&text[start..])?.len()))
        })
    }
}

fn key(text: &[u8]) -> (usize, u64) {
    (text.len(), text.iter().fold(0, |hash, byte| extended(hash, *byte)))
}

fn extended(hash: u64, byte: u8) -> u64 {
    hash.wrapping_mul(BASE).wrapping_add(u64::from(byte) + 1)
}

const BASE: u64 = 0x9e37_79b9_7f4a_7c15;
/// The maximum number of appends to compare for one choice.
const OPEN_MAX: usize = 256;
