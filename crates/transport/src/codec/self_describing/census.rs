//! Finds dropped fields by comparing a stored value with a new encoding of what was decoded from it.
//!
//! A decoder cannot see the fields that serde ignores inside `flatten`, `tag` and `untagged`. The comparison counts the
//! fields at each place in the type, so the order of maps and sets does not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_core::schema::Dropped;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::PREFIX;
use super::error::Result;
use super::token::{END, MAP, Reader, SEQUENCE, TRUE, Token, UNIT};

/// A hash of the names that lead to a struct or map, and the name of one of its fields.
type Site<'a> = (u64, &'a str);

#[derive(Clone, Default)]
struct Tally {
    count: u64,
    with_data: u64,
    /// The bytes of the first value.
    first: Range<usize>,
}

/// Replaces the decoder's findings in `dropped`. Both values must be well-formed, which also bounds their depth.
#[cold]
pub(super) fn compare(
    stored: &[u8],
    kept: &[u8],
    decodes: impl Fn(&[u8]) -> bool,
    dropped: &mut Dropped,
) -> Result<()> {
    let (mut lost, mut read) = (BTreeSet::new(), BTreeSet::new());
    let (before, after) = (Census::of(stored, &lost)?, Census::of(kept, &lost)?);
    let gains = after.gains(&before);
    let (mut before, ignored) = (before, std::mem::take(&mut dropped.fields));
    for _ in 0..SUSPECTS_MAX {
        // A field precedes those inside it, which need no report of their own.
        let suspects = before.losses(&after, &gains, &ignored).filter(|(site, _)| !read.contains(site));
        let Some((site @ (path, name), Range { start, end })) = suspects
            .map(|(site, tally)| (site, tally.first.clone()))
            .min_by_key(|(site, first)| (after.sites.contains_key(site), first.start))
        else {
            break;
        };
        // A type that accepts a value of no known shape there does not read the field.
        let spoiled = || {
            [&stored[..start], &[MAP, SEQUENCE, TRUE], &stored[start..end], &[END, UNIT, END], &stored[end..]]
                .concat()
        };
        let is_ignored = ignored.contains(name) || after.sites.contains_key(&site) || decodes(&spoiled());
        // An alias moves the data to another name.
        if is_ignored || (dropped.is_upgrade && gains.values().all(|with_data| *with_data == 0)) {
            dropped.may_be_renamed |= dropped.note(name) && gains.contains_key(&path);
            lost.insert(site);
            before = Census::of(stored, &lost)?;
        } else {
            read.insert(site);
        }
    }
    Ok(())
}

#[derive(Default)]
struct Census<'a> {
    sites: BTreeMap<Site<'a>, Tally>,
    /// How often each name has data, wherever it is.
    names: BTreeMap<&'a str, u64>,
}

impl<'a> Census<'a> {
    fn of(bytes: &'a [u8], left_out: &BTreeSet<Site<'a>>) -> Result<Self> {
        let reader = Reader::new(&bytes[PREFIX.len()..]);
        let mut counter = Counter { reader, len: bytes.len(), left_out, census: Self::default() };
        counter.value(Some(0)).map(|_| counter.census)
    }

    fn at(&self, path: u64) -> impl Iterator<Item = (&Site<'a>, &Tally)> {
        self.sites.range((path, "")..).take_while(move |(site, _)| site.0 == path)
    }

    /// The paths that have fields that `before` lacks, with how many of those hold data.
    fn gains(&self, before: &Self) -> BTreeMap<u64, usize> {
        let mut gains = BTreeMap::new();
        for (site, tally) in self.sites.iter().filter(|(site, _)| !before.sites.contains_key(site)) {
            *gains.entry(site.0).or_default() += usize::from(tally.with_data > 0);
        }
        gains
    }

    /// The fields that `after` may have lost.
    fn losses(
        &self,
        after: &Self,
        gains: &BTreeMap<u64, usize>,
        ignored: &BTreeSet<String>,
    ) -> impl Iterator<Item = (Site<'a>, &Tally)> {
        // An empty field matters if it may have become one whose default is not empty.
        let vanished =
            |path| self.at(path).filter(|(site, it)| it.with_data > 0 && !after.sites.contains_key(site));
        let changed = gains.iter().filter(|(path, gained)| **gained > vanished(**path).count());
        let changed = BTreeSet::from_iter(changed.map(|(path, _)| *path));
        let is_lost = move |(site, tally): &(Site<'a>, &Tally)| match after.sites.get(site) {
            Some(kept) => tally.count > kept.count && tally.with_data > kept.with_data,
            // Inside an alias, all paths differ.
            None if after.at(site.0).next().is_none() && !ignored.contains(site.1) => {
                self.names.get(site.1) > after.names.get(site.1)
            }
            None => tally.with_data > 0 || changed.contains(&site.0),
        };
        self.sites.iter().map(|(site, tally)| (*site, tally)).filter(is_lost)
    }
}

struct Counter<'a, 'b> {
    reader: Reader<'a>,
    len: usize,
    left_out: &'b BTreeSet<Site<'a>>,
    census: Census<'a>,
}

impl<'a> Counter<'a, '_> {
    /// Counts the fields of the next value, if it has a path. Returns whether it holds data.
    fn value(&mut self, path: Option<u64>) -> Result<bool> {
        self.reader.token().and_then(|token| self.rest(token, path))
    }

    fn rest(&mut self, token: Token<'a>, path: Option<u64>) -> Result<bool> {
        let mut has_data = false;
        match token {
            Token::Some => has_data = self.value(path)? | true,
            Token::Variant => has_data = self.entry(path)? | true,
            Token::Sequence => {
                while !self.reader.skip(END) {
                    has_data = self.value(path)? | true;
                }
            }
            Token::Map => {
                while !self.reader.skip(END) {
                    has_data |= self.entry(path)?;
                }
            }
            scalar => has_data = !scalar.is_empty(),
        }
        Ok(has_data)
    }

    /// The keys of a map are data, unlike the names of a struct, and are no part of a path.
    fn entry(&mut self, path: Option<u64>) -> Result<bool> {
        let (is_field, key) = (self.reader.is_at_name(), self.reader.token()?);
        let name =
            if let Token::Text(name) = key { Some(name) } else { self.rest(key, path).map(|_| None)? };
        let path = path.filter(|path| name.is_none_or(|name| !self.left_out.contains(&(*path, name))));
        let step = name.filter(|_| is_field).unwrap_or_default();
        let start = self.len - self.reader.remaining();
        let has_data = self.value(path.map(|path| xxh3_64_with_seed(step.as_bytes(), path)))?;
        if let Some(site) = path.zip(name) {
            let first = start..self.len - self.reader.remaining();
            let tally = self.census.sites.entry(site).or_insert(Tally { first, ..Tally::default() });
            tally.count += 1;
            if has_data {
                tally.with_data += 1;
                *self.census.names.entry(site.1).or_default() += 1;
            }
        }
        Ok(has_data || !is_field)
    }
}

/// Each one costs a pass over the value.
const SUSPECTS_MAX: usize = 64;
