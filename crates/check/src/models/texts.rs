//! Infers which operation produced each version of an appended string; see [`Roles`].

use std::collections::VecDeque;

use super::super::linear::intern::QuickMap;
use super::super::model::Span;
use super::super::roles::{Role, Roles};
use super::super::value::Value;
use super::Call;
use super::bounds::found;
use super::pieces::LENGTHS_MAX;

/// The roles of operations on a string entry. Returns `None` if it can hold other types or is ever cleared, which makes
/// an empty read ambiguous.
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
    // Shorter texts first: who appended to one can't have done so before all who saw it had begun to look.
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
    // A text that was written may be one that was appended to as well.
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

/// Numbers for texts, by their lengths and hashes.
struct Texts<'a> {
    numbers: QuickMap<(usize, u64), u32>,
    ends: Vec<&'a [u8]>,
    /// When each was there at the earliest, as far as that is known.
    from: Vec<u64>,
    hashes: Vec<u64>,
}

impl<'a> Texts<'a> {
    fn new(initial: &'a [u8]) -> Self {
        let mut this =
            Self { numbers: QuickMap::default(), ends: Vec::new(), from: Vec::new(), hashes: Vec::new() };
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

    /// The number of a text that was written or seen.
    fn known(&self, text: &[u8]) -> Option<u32> {
        let number = *self.numbers.get(&key(text))?;
        // Two texts with one hash are none of ours.
        (self.ends[number as usize] == text).then_some(number)
    }

    /// The version that a compare-and-set expected. A string that was never read can only have existed if its suffix
    /// was appended.
    fn expected(&mut self, text: &[u8], suffixes: &Suffixes<'a>, certain: &mut bool) -> u32 {
        self.known(text).unwrap_or_else(|| {
            *certain &= suffixes.ending(text).next().is_none();
            self.fresh()
        })
    }

    /// The number of a text, and of all that it was made of, whose makers are noted.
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
            let mut makers = suffixes.ending(&text[..end]);
            let (length, count) = makers.next()?;
            *certain &= makers.next().is_none() && count == 1;
            steps.push((end, &text[end - length..end]));
            end -= length;
        };
        // Who appends as soon as anybody could leaves the most time to those after it.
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

/// Which operations appended each text of one length, in the order of their invocation.
type Appends<'a> = QuickMap<&'a [u8], VecDeque<u32>>;

/// What was appended.
#[derive(Default)]
struct Suffixes<'a> {
    by_length: Vec<(usize, Appends<'a>)>,
    /// For each append whose doing was seen, the state that it left and the one before.
    made: QuickMap<u32, (u32, u32)>,
}

impl<'a> Suffixes<'a> {
    /// `None` if nothing is appended, or texts of too many lengths.
    fn add(&mut self, suffix: &'a [u8], op: u32) -> Option<()> {
        if suffix.is_empty() {
            return None;
        }
        let place = self.by_length.iter().position(|(length, _)| *length == suffix.len());
        let place = place.unwrap_or_else(|| {
            self.by_length.push((suffix.len(), QuickMap::default()));
            self.by_length.len() - 1
        });
        self.by_length[place].1.entry(suffix).or_default().push_back(op);
        (self.by_length.len() <= LENGTHS_MAX).then_some(())
    }

    /// An operation that can have appended the text as early as any at `from` or after it. Of several the first to
    /// return, because the others can still do it later.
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

    /// The lengths of what may have been appended last to a text, and how many operations did so that are left.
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
/// Operations that are weighed against one another.
const OPEN_MAX: usize = 256;
