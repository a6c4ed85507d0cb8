//! Parsing of the `Retry-After` header.

use std::time::{Duration, UNIX_EPOCH};

use super::Hint;

impl Hint {
    /// Parses a `Retry-After` value (RFC 9110, section 10.2.3). Returns `None` if it is malformed.
    ///
    /// It accepts seconds and the three date formats of section 5.6.7. `wall_clock` is the time since the
    /// Unix epoch. A past date gives a zero delay.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_resilience::retry::Hint;
    ///
    /// let wall_clock = Duration::from_secs(784_111_777 - 30);
    /// let after = |secs| Some(Hint::After(Duration::from_secs(secs)));
    /// assert_eq!(Hint::from_retry_after("120", wall_clock), after(120));
    /// assert_eq!(
    ///     Hint::from_retry_after("Sun, 06 Nov 1994 08:49:37 GMT", wall_clock),
    ///     after(30)
    /// );
    /// ```
    pub fn from_retry_after(value: &str, wall_clock: Duration) -> Option<Self> {
        let value = value.trim_matches([' ', '\t']);
        if !value.is_empty() && value.bytes().all(|digit| digit.is_ascii_digit()) {
            // Saturate on overflow.
            return Some(Self::After(Duration::from_secs(value.parse().unwrap_or(u64::MAX))));
        }
        let date = parse_date(value, wall_clock)?;
        Some(Self::After(date.saturating_sub(wall_clock)))
    }
}

/// The time from the Unix epoch to an HTTP date, or zero for an earlier date.
///
/// httpdate rejects leap seconds, years before 1970 and mismatched weekdays, and reads two-digit years as
/// 1970 to 2069. RFC 9110 asks recipients to be more lenient, so the date is first rewritten into the form
/// that httpdate accepts.
fn parse_date(date: &str, now: Duration) -> Option<Duration> {
    let is_weekday =
        |word: &str, suffix| WEEKDAYS.iter().any(|day| word.strip_suffix(suffix) == Some(&day[..3]));
    let (day, month, year, time) = match Vec::from_iter(date.split_ascii_whitespace().take(7))[..] {
        // Sun, 06 Nov 1994 08:49:37 GMT
        [weekday, day, month, year, time, "GMT"] if is_weekday(weekday, ",") && day.len() == 2 => {
            (day, month, number(year, 4)?, time)
        }
        // Sunday, 06-Nov-94 08:49:37 GMT
        [weekday, date, time, "GMT"] if WEEKDAYS.contains(&weekday.strip_suffix(',')?) => {
            let (day, rest) = date.split_once('-').filter(|(day, _)| day.len() == 2)?;
            let (month, year) = rest.split_once('-')?;
            (day, month, full_year(number(year, 2)?, now), time)
        }
        // Sun Nov  6 08:49:37 1994
        [weekday, month, day, time, year] if is_weekday(weekday, "") => (day, month, number(year, 4)?, time),
        _ => return None,
    };
    let (time, leap) = match time.strip_suffix(":60") {
        Some(minute) => (format!("{minute}:59"), 1),
        None => (time.to_owned(), 0),
    };
    // The calendar repeats every 400 years, so an early date is valid if it is valid 2,000 years later.
    let checked_year = if year < 1970 { year + 2000 } else { year };
    let parse = |weekday: &&str| {
        httpdate::parse_http_date(&format!("{weekday:.3}, {day:0>2} {month} {checked_year} {time} GMT")).ok()
    };
    let since_epoch = WEEKDAYS.iter().find_map(parse)?.duration_since(UNIX_EPOCH).ok()?;
    Some(if year < 1970 { Duration::ZERO } else { since_epoch + Duration::from_secs(leap) })
}

fn number(digits: &str, len: usize) -> Option<u64> {
    if digits.len() != len || digits.starts_with('+') {
        return None;
    }
    digits.parse().ok()
}

/// A two-digit year that seems more than 50 years ahead is in the past (RFC 9110, section 5.6.7).
fn full_year(digits: u64, now: Duration) -> u64 {
    let this_year = 1970 + now.as_secs() / 31_556_952;
    let year = this_year - this_year % 100 + digits;
    if year > this_year + 50 { year - 100 } else { year }
}

const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
