//! Puts events into real-time order when their timestamps contradict the order of the file.

use super::super::linear::intern::FastMap;
use super::super::value::Value;
use super::cursor::OffsetError;
use super::error::ReadErrorKind;
use super::event::{Event, EventKind};
use super::name::Format;

/// The events in the order of their timestamps, or in file order if no timestamp contradicts it.
pub(super) fn ordered<'e, 'a>(
    events: &'e [Event<'a>],
    format: Format,
    text: &str,
) -> Result<Vec<&'e Event<'a>>, OffsetError> {
    let is_log = format == Format::JepsenLog;
    let time = |event: &Event<'_>| match &event.time {
        _ if is_log => date(text[event.offset as usize..].trim_start_matches('[')),
        Value::Int(time) => Some(i128::from(*time) * NANOS),
        Value::Number(time) | Value::Text(time) => decimal(time).or_else(|| date(time)),
        _ => None,
    };
    if events.iter().filter_map(time).is_sorted() {
        return Ok(events.iter().collect());
    }
    let timed: Vec<_> = events.iter().map(|event| (time(event), event)).collect();
    if is_log && is_jitter(&timed) { Ok(events.iter().collect()) } else { sorted(timed) }
}

type Timed<'e, 'a> = (Option<i128>, &'e Event<'a>);

/// Whether a log's times step back only because threads stamp a line before they write it. A longer step, or
/// one that no process spans, is the start of another file.
fn is_jitter(timed: &[Timed<'_, '_>]) -> bool {
    let last: FastMap<&Value, usize> = timed.iter().map(|(_, event)| &event.process).zip(0..).collect();
    let mut before = None;
    let mut spanned = 0;
    timed.iter().enumerate().all(|(place, (time, event))| {
        let step = before.zip(*time).map_or(0, |(before, time)| before - time);
        let is_fine = step <= 0 || (step < NANOS && spanned >= place);
        before = time.or(before);
        spanned = spanned.max(last[&event.process]);
        is_fine
    })
}

fn sorted<'e, 'a>(mut timed: Vec<Timed<'e, 'a>>) -> Result<Vec<&'e Event<'a>>, OffsetError> {
    let unordered = |event: &Event<'_>, why| OffsetError {
        at: event.offset as usize,
        kind: ReadErrorKind::Unordered(why),
    };
    let mut latest: FastMap<&Value, Option<i128>> = FastMap::default();
    for (time, event) in &mut timed {
        let latest = latest.entry(&event.process).or_default();
        match (*time, event.kind) {
            (None, EventKind::Info | EventKind::Fail) => *time = *latest,
            (None, _) => return Err(unordered(event, "this event has no time")),
            _ if *time < *latest => {
                return Err(unordered(event, "this event is earlier than its process's last one"));
            }
            _ => *latest = *time,
        }
    }
    timed.sort_by_key(|(time, _)| *time);
    for tie in timed.chunk_by_mut(|a, b| a.0 == b.0).filter(|tie| tie.len() > 1) {
        // Operations that meet at one time overlap, so invocations go first. A process that completes one
        // operation and invokes another must keep its order, and there is room for only one such process in
        // the middle.
        let mut completed = FastMap::default();
        let mut middle = None;
        for (_, event) in &*tie {
            let process = &event.process;
            if event.kind != EventKind::Invoke {
                completed.insert(process, ());
            } else if completed.contains_key(process) && *middle.get_or_insert(process) != process {
                return Err(unordered(event, "the times are too coarse to order this event"));
            }
        }
        tie.sort_by_key(|(_, event)| match event.kind {
            _ if Some(&event.process) == middle => 1,
            EventKind::Invoke => 0,
            _ => 2,
        });
    }
    Ok(timed.into_iter().map(|(_, event)| event).collect())
}

/// A decimal number, in billionths.
fn decimal(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let (billionths, rest) = billionths(fraction);
    let sign = if whole.starts_with('-') { -1 } else { 1 };
    whole.parse::<i128>().ok().filter(|_| rest.is_empty())?.checked_mul(NANOS)?.checked_add(sign * billionths)
}

/// The digits after a decimal point, and the text after them.
fn billionths(text: &str) -> (i128, &str) {
    let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let padded = digits.bytes().chain([b'0'; 9]).take(9);
    (padded.fold(0, |sum, digit| sum * 10 + i128::from(digit - b'0')), rest)
}

/// The nanoseconds of a date such as `2024-05-01T10:00:00.5+02:00` or `2024-05-01 10:00:00,500` at the start
/// of `text`.
fn date(text: &str) -> Option<i128> {
    let number = |text: &str, from: usize, to: usize| text.get(from..to)?.parse::<u32>().ok().map(i128::from);
    let [_, _, _, _, b'-' | b'/', _, _, _, _, _, b'T' | b' ', _, _, b':', ..] = text.as_bytes() else {
        return None;
    };
    let month = number(text, 5, 7)?;
    let day = number(text, 8, 10)?;
    // With years that start in March, the leap day is the last.
    let year = number(text, 0, 4)? - i128::from(month < 3);
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * ((month + 9) % 12) + 2) / 5 + day;
    let minutes = (days * 24 + number(text, 11, 13)?) * 60 + number(text, 14, 16)?;
    let seconds = number(text, 17, 19)?;
    let rest = &text[19..];
    let (fraction, zone) = rest.strip_prefix(['.', ',']).map_or((0, rest), billionths);
    let offset = || {
        let minutes =
            number(zone, 4, 6).filter(|_| zone[3..].starts_with(':')).or_else(|| number(zone, 3, 5));
        Some(number(zone, 1, 3)? * 60 + minutes.unwrap_or(0))
    };
    let east = match zone.as_bytes() {
        [b'+', _, b'0'..=b'9', ..] => offset()?,
        [b'-', _, b'0'..=b'9', ..] => -offset()?,
        _ => 0,
    };
    Some(((minutes - east) * 60 + seconds) * NANOS + fraction)
}

const NANOS: i128 = 1_000_000_000;
