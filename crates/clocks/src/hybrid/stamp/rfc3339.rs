//! Hybrid timestamps as RFC 3339 text. The date libraries need `std`, or would outweigh this crate.

use alloc::format;
use alloc::string::String;
use core::fmt;
use core::ops::RangeInclusive;

use quorate_core::text::pad;

use super::{HybridStamp, NANOS_PER_MILLI};
use crate::Error;

impl HybridStamp {
    /// Formats the timestamp as RFC 3339 in UTC, with nine decimals. `{:#}` does the same without allocating.
    ///
    /// The counter becomes a fraction of the millisecond, so no information is lost and the text sorts like
    /// the timestamps. RFC 3339 ends with the year 9999; later years get ISO 8601's `+` and five digits, and
    /// do not sort.
    ///
    /// ```
    /// use quorate_clocks::hybrid::HybridStamp;
    /// let stamp = HybridStamp::new(1_700_000_000_123, 7).expect("fits in 48 bits");
    /// assert_eq!(stamp.to_rfc3339(), "2023-11-14T22:13:20.123000107Z");
    /// assert_eq!(HybridStamp::parse_rfc3339(&stamp.to_rfc3339()), Ok(stamp));
    /// ```
    pub fn to_rfc3339(self) -> String {
        format!("{self:#}")
    }

    /// Parses an RFC 3339 date and time with any offset. The fraction of a millisecond becomes the counter,
    /// rounded down. A leap second becomes the last timestamp of the second before it.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] for invalid text, or a time before 1970 or after [`MAX`](Self::MAX).
    pub fn parse_rfc3339(text: &str) -> Result<Self, Error> {
        let mut input = Input { text: text.as_bytes(), offset: 0 };
        let days = input.date()?;
        input.expect(b"Tt ", "expected `T`")?;
        let minutes = input.hours_and_minutes()?;
        input.expect(b":", "expected `:`")?;
        let mut second = input.number(2, 0..=60, "expected a second from 00 to 60")?;
        let mut nanos = input.fraction()?;
        if second == 60 {
            second = 59;
            nanos = 999_999_999;
        }
        let seconds = (days * 1_440 + minutes - input.utc_offset()?) * 60 + second;
        if input.offset < text.len() {
            return Err(input.malformed("trailing text"));
        }
        let counter = ((nanos % NANOS_PER_MILLI) << 16) / NANOS_PER_MILLI;
        let seconds = u64::try_from(seconds).map_err(|_| input.malformed("a time before 1970"))?;
        Self::new(seconds * 1_000 + nanos / NANOS_PER_MILLI, counter as u16)
            .ok_or(input.malformed("milliseconds above 48 bits"))
    }

    pub(super) fn fmt_rfc3339(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = (self.millis() / 1_000) as i64;
        let (year, month, day) = date(seconds / 86_400);
        let hour = seconds / 3_600 % 24;
        let minute = seconds / 60 % 60;
        let second = seconds % 60;
        // Rounded up, so that parsing, which rounds down, returns the same counter.
        let counter = (u64::from(self.counter()) * NANOS_PER_MILLI).div_ceil(1 << 16);
        let nanos = self.millis() % 1_000 * NANOS_PER_MILLI + counter;
        let sign = if year > 9_999 { "+" } else { "" };
        pad(f, format_args!("{sign}{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{nanos:09}Z"))
    }
}

struct Input<'a> {
    text: &'a [u8],
    offset: usize,
}

impl Input<'_> {
    /// Days since 1970.
    fn date(&mut self) -> Result<i64, Error> {
        let digits = if self.take(b"+").is_some() { 5 } else { 4 };
        let year = self.number(digits, 1_969..=99_999, "expected a year from 1970")?;
        self.expect(b"-", "expected `-`")?;
        let month = self.number(2, 1..=12, "expected a month from 01 to 12")?;
        self.expect(b"-", "expected `-`")?;
        let day = self.number(2, 1..=days_in(year, month), "expected a day of that month")?;
        Ok(days_before_year(year) + (1..month).map(|month| days_in(year, month)).sum::<i64>() + day - 1)
    }

    /// In minutes.
    fn hours_and_minutes(&mut self) -> Result<i64, Error> {
        let hours = self.number(2, 0..=23, "expected an hour from 00 to 23")?;
        self.expect(b":", "expected `:`")?;
        Ok(hours * 60 + self.number(2, 0..=59, "expected a minute from 00 to 59")?)
    }

    /// In nanoseconds. Digits after the ninth are ignored.
    fn fraction(&mut self) -> Result<u64, Error> {
        if self.take(b".").is_none() {
            return Ok(0);
        }
        let mut unit = 100_000_000;
        let mut nanos = u64::from(self.expect(DIGITS, "expected a digit")? - b'0') * unit;
        while let Some(digit) = self.take(DIGITS) {
            unit /= 10;
            nanos += u64::from(digit - b'0') * unit;
        }
        Ok(nanos)
    }

    /// In minutes east of UTC.
    fn utc_offset(&mut self) -> Result<i64, Error> {
        match self.expect(b"Zz+-", "expected `Z` or an offset such as `+02:00`")? {
            b'+' => self.hours_and_minutes(),
            b'-' => Ok(-self.hours_and_minutes()?),
            _ => Ok(0),
        }
    }

    fn number(
        &mut self,
        digits: usize,
        range: RangeInclusive<i64>,
        reason: &'static str,
    ) -> Result<i64, Error> {
        let error = self.malformed(reason);
        let number =
            (0..digits).try_fold(0, |number, _| Some(number * 10 + i64::from(self.take(DIGITS)? - b'0')));
        number.filter(|number| range.contains(number)).ok_or(error)
    }

    fn expect(&mut self, allowed: &[u8], reason: &'static str) -> Result<u8, Error> {
        self.take(allowed).ok_or(self.malformed(reason))
    }

    fn take(&mut self, allowed: &[u8]) -> Option<u8> {
        let byte = *self.text.get(self.offset).filter(|byte| allowed.contains(byte))?;
        self.offset += 1;
        Some(byte)
    }

    fn malformed(&self, reason: &'static str) -> Error {
        Error::Malformed { what: "an RFC 3339 timestamp", offset: self.offset, reason }
    }
}

/// The year, month and day that is `days` after 1 January 1970.
fn date(days: i64) -> (i64, i64, i64) {
    let mut year = 1_970 + days / 366;
    while days_before_year(year + 1) <= days {
        year += 1;
    }
    let mut month = 1;
    let mut day = days - days_before_year(year);
    while day >= days_in(year, month) {
        day -= days_in(year, month);
        month += 1;
    }
    (year, month, day + 1)
}

/// Days from 1 January 1970 to 1 January of `year`.
fn days_before_year(year: i64) -> i64 {
    let leap_years_through = |year: i64| year / 4 - year / 100 + year / 400;
    (year - 1_970) * 365 + leap_years_through(year - 1) - leap_years_through(1_969)
}

fn days_in(year: i64, month: i64) -> i64 {
    match month {
        2 => days_before_year(year + 1) - days_before_year(year) - (365 - 28),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

const DIGITS: &[u8] = b"0123456789";
