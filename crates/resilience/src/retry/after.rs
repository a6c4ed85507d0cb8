//! Parsing of the `Retry-After` header.

use std::time::Duration;

use super::Hint;

impl Hint {
    /// Parses a `Retry-After` value (RFC 9110, section 10.2.3). Returns `None` if it is malformed.
    ///
    /// It accepts seconds and the three date formats of section 5.6.7. `wall_clock` is the time since the Unix epoch. A
    /// past date gives a zero delay.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate_resilience::Hint;
    ///
    /// let wall_clock = Duration::from_secs(784_111_777 - 30);
    /// let after = |secs| Some(Hint::After(Duration::from_secs(secs)));
    /// assert_eq!(Hint::from_retry_after("120", wall_clock), after(120));
    /// assert_eq!(Hint::from_retry_after("Sun, 06 Nov 1994 08:49:37 GMT", wall_clock), after(30));
    /// ```
    pub fn from_retry_after(value: &str, wall_clock: Duration) -> Option<Self> {
        let value = value.trim_matches([' ', '\t']);
        if !value.is_empty() && value.bytes().all(|digit| digit.is_ascii_digit()) {
            // Saturate on overflow.
            return Some(Self::After(Duration::from_secs(value.parse().unwrap_or(u64::MAX))));
        }
        let date = Duration::from_secs(unix_seconds(value, wall_clock.as_secs())?);
        Some(Self::After(date.saturating_sub(wall_clock)))
    }
}

/// A date as seconds since the Unix epoch; zero if it is before that.
fn unix_seconds(date: &str, now: u64) -> Option<u64> {
    let mut words = date.split_ascii_whitespace();
    let weekday = words.next()?;
    if let Some(name) = weekday.strip_suffix(',') {
        let parsed = if SHORT_DAYS.contains(&name) {
            // Sun, 06 Nov 1994 08:49:37 GMT
            let (day, month, year) = (words.next()?, words.next()?, words.next()?);
            seconds(number(year, 4)?, month_of(month)?, number(day, 2)?, words.next()?)?
        } else if LONG_DAYS.contains(&name) {
            // Sunday, 06-Nov-94 08:49:37 GMT
            let mut parts = words.next()?.split('-');
            let (day, month, year) = (parts.next()?, parts.next()?, number(parts.next()?, 2)?);
            let year = full_year(year, now);
            seconds(year, month_of(month)?, number(day, 2)?, words.next()?)?
        } else {
            return None;
        };
        return (words.next()? == "GMT" && words.next().is_none()).then_some(parsed);
    }
    // Sun Nov  6 08:49:37 1994
    let (month, day, time, year) = (words.next()?, words.next()?, words.next()?, words.next()?);
    if !SHORT_DAYS.contains(&weekday) || words.next().is_some() {
        return None;
    }
    seconds(number(year, 4)?, month_of(month)?, number(day, day.len().clamp(1, 2))?, time)
}

const SHORT_DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const LONG_DAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

fn number(digits: &str, len: usize) -> Option<u64> {
    let right = digits.len() == len && digits.bytes().all(|digit| digit.is_ascii_digit());
    if right { digits.parse().ok() } else { None }
}

fn month_of(name: &str) -> Option<u64> {
    MONTHS.iter().position(|month| *month == name).map(|index| index as u64 + 1)
}

/// Two digits that seem more than 50 years ahead are in the past (RFC 9110, section 5.6.7).
fn full_year(digits: u64, now: u64) -> u64 {
    let this_year = 1970 + now / 31_556_952;
    let year = this_year - this_year % 100 + digits;
    if year > this_year + 50 { year - 100 } else { year }
}

fn seconds(year: u64, month: u64, day: u64, time: &str) -> Option<u64> {
    let mut parts = time.split(':');
    let (hour, minute) = (number(parts.next()?, 2)?, number(parts.next()?, 2)?);
    // A leap second is 60.
    let second = number(parts.next()?, 2)?;
    if parts.next().is_some() || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    if day == 0 || day > days_in(year, month) {
        return None;
    }
    // Years begin in March, so that the leap day is the last of one.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1;
    const DAYS_TO_1970: u64 = 719_468;
    let Some(days) = days.checked_sub(DAYS_TO_1970) else { return Some(0) };
    Some(days * 86_400 + hour * 3_600 + minute * 60 + second)
}

fn days_in(year: u64, month: u64) -> u64 {
    match month {
        4 | 6 | 9 | 11 => 30,
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        _ => 31,
    }
}
