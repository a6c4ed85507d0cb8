//! Counts the fields at each place in an encoded value, whatever the order of its maps and sets.
//!
//! The codec uses it to notice that a type no longer fits its stored data. It decodes a value, encodes the
//! result again, and compares the counts of the two encodings. [`losses`](super::losses) looks for fields
//! that have become rarer, and [`absences`](super::absences) for fields that have become more frequent. The
//! bytes themselves cannot be compared, because a hash map's order changes.
//!
//! Take `Team { users: [User { name: "Ada", age: 0 }, User { name: "Bo", age: 7 }] }`:
//!
//! | Term | Meaning | Example |
//! |---|---|---|
//! | path | a hash of the field names that lead to a struct or map, without positions and map keys | both users have that of `users` |
//! | site | a path and a field's name | (`users`, `age`) occurs twice |
//! | shape | a hash of the set of a struct's field names | that of {`name`, `age`} |
//! | tag | a hash of a struct's first value, if that is a string, as the variant of a `#[serde(tag)]` enum is | that of `"Ada"` |
//! | data | a value that is not zero, `false`, `None` or empty; under [`Schema::exact`], any value | `age` has data once |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_core::Schema;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::error::Result;
use super::token::{END, NEWTYPE, PREFIX, Reader, Token};

/// A path, which is a hash of the names that lead to a struct or map, and the name of one of its fields.
pub(super) type Site<'a> = (u64, &'a str);

/// The counts for one encoded value.
#[derive(Default)]
pub(super) struct FieldCounts<'a> {
    pub(super) sites: BTreeMap<Site<'a>, Tally>,
    /// How often each name has data, wherever it is.
    pub(super) names: BTreeMap<&'a str, u64>,
    /// How many structs of each path have each shape. The variants of a tagged enum share a path.
    shapes: BTreeMap<(u64, u64), u64>,
    /// The same by path, shape and tag, for an exact schema.
    tagged_shapes: BTreeMap<(u64, u64, u64), u64>,
    /// For an exact schema: a hash of the shapes of each path, in their order.
    pub(super) orders: BTreeMap<u64, u64>,
}

/// The occurrences of one site.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) count: u64,
    pub(super) with_data: u64,
    /// How many fields, map entries and variants enclose the first occurrence.
    pub(super) depth: usize,
    /// One for each shape and tag, if possible with data.
    pub(super) samples: Vec<Sample>,
    /// Whether there were too many tags, so that the samples differ only in shape.
    is_overfull: bool,
}

/// One occurrence of a field. It has the positions that are needed to edit the field in a copy of the
/// encoding.
#[derive(Clone, Default)]
pub(super) struct Sample {
    /// The sum of the [hashes](shape_of) of all names in its struct.
    pub(super) shape: u64,
    /// A hash of its struct's first value, if that is a string. A tagged enum has its variant there.
    pub(super) tag: u64,
    /// False for a key of a map, and in a struct with `flatten`.
    pub(super) is_field: bool,
    /// The offset of the name in the encoding.
    pub(super) name_at: usize,
    /// The offsets of the value in the encoding.
    pub(super) value: Range<usize>,
    pub(super) has_data: bool,
    pub(super) is_unit_variant: bool,
}

/// Whether zero, `false`, `None` and empty values count as data. `IsData` also turns on the counts that only
/// an exact schema needs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Emptiness {
    IsData,
    IsNoData,
}

impl Emptiness {
    pub(super) fn under(schema: Schema) -> Self {
        if schema.is_exact() { Self::IsData } else { Self::IsNoData }
    }
}

/// What one field adds to its struct's shape. A shape is a sum, so subtracting this gives the shape without
/// the field.
pub(super) fn shape_of(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

impl<'a> FieldCounts<'a> {
    /// The value must be well-formed, which also bounds its depth. The sites in `left_out` count only for
    /// shapes.
    pub(super) fn of(bytes: &'a [u8], left_out: &BTreeSet<Site<'a>>, emptiness: Emptiness) -> Result<Self> {
        let reader = Reader::new(&bytes[PREFIX.len()..]);
        let mut counter = Counter {
            reader,
            len: bytes.len(),
            depth: 0,
            left_out,
            emptiness,
            field_counts: Self::default(),
        };
        counter.value(Some(0))?;
        Ok(counter.field_counts)
    }

    /// The sites of one path.
    pub(super) fn at(&self, path: u64) -> impl Iterator<Item = (&Site<'a>, &Tally)> {
        self.sites.range((path, "")..).take_while(move |(site, _)| site.0 == path)
    }

    /// How often a field occurs.
    pub(super) fn count(&self, site: Site<'a>) -> u64 {
        self.sites.get(&site).map_or(0, |tally| tally.count)
    }

    /// How often a field holds data.
    pub(super) fn count_with_data(&self, site: Site<'a>) -> u64 {
        self.sites.get(&site).map_or(0, |tally| tally.with_data)
    }

    /// How many structs at `path` have this shape.
    pub(super) fn structs(&self, path: u64, shape: u64) -> u64 {
        self.shapes.get(&(path, shape)).copied().unwrap_or(0)
    }

    /// How many structs at `path` have this shape and tag.
    pub(super) fn tagged_structs(&self, path: u64, shape: u64, tag: u64) -> u64 {
        self.tagged_shapes.get(&(path, shape, tag)).copied().unwrap_or(0)
    }

    /// Whether both values have as many structs of each shape at each path.
    pub(super) fn has_shapes_of(&self, other: &FieldCounts<'_>) -> bool {
        self.shapes == other.shapes
    }

    /// Like [`has_shapes_of`](Self::has_shapes_of), for each variant of a tagged enum.
    pub(super) fn has_tagged_shapes_of(&self, other: &FieldCounts<'_>) -> bool {
        self.tagged_shapes == other.tagged_shapes
    }

    pub(super) fn shapes_at(&self, path: u64) -> impl Iterator<Item = u64> {
        self.shapes.range((path, 0)..=(path, u64::MAX)).map(|((_, shape), _)| *shape)
    }

    /// How often a name has data, wherever it is.
    pub(super) fn occurrences(&self, name: &str) -> u64 {
        self.names.get(name).copied().unwrap_or(0)
    }

    /// How many structs are at `path`, of any shape.
    pub(super) fn all_structs(&self, path: u64) -> u64 {
        self.shapes.range((path, 0)..=(path, u64::MAX)).map(|(_, count)| count).sum()
    }

    /// How many structs this value has at the paths where `other` has none.
    pub(super) fn structs_missing_from(&self, other: &Self) -> u64 {
        let missing = self.shapes.iter().filter(|((path, _), _)| other.all_structs(*path) == 0);
        missing.map(|(_, count)| count).sum()
    }

    /// Counts one occurrence of a site, and keeps it as a sample unless a like one has data.
    fn add(&mut self, site: Site<'a>, depth: usize, sample: Sample) {
        let tally = self.sites.entry(site).or_insert(Tally { depth, ..Tally::default() });
        tally.count += 1;
        if sample.has_data {
            tally.with_data += 1;
            *self.names.entry(site.1).or_default() += 1;
        }
        // So many tags are probably ordinary strings. From here on, one sample for each shape is kept.
        if tally.samples.len() == SAMPLES_MAX && !tally.is_overfull {
            tally.is_overfull = true;
            tally.samples.sort_by_key(|known| (known.shape, !known.has_data));
            tally.samples.dedup_by_key(|known| known.shape);
        }
        let is_alike =
            |known: &Sample| known.shape == sample.shape && (tally.is_overfull || known.tag == sample.tag);
        match tally.samples.iter().position(is_alike) {
            Some(at) if !tally.samples[at].has_data => tally.samples[at] = sample,
            // Allocates room for one sample, where `push` would allocate for four.
            None if tally.samples.is_empty() => tally.samples = vec![sample],
            None if tally.samples.len() < SAMPLES_MAX => tally.samples.push(sample),
            _ => {}
        }
    }
}

/// Walks through an encoding, and counts its fields.
struct Counter<'a, 'b> {
    reader: Reader<'a>,
    /// The length of the whole encoding.
    len: usize,
    depth: usize,
    left_out: &'b BTreeSet<Site<'a>>,
    emptiness: Emptiness,
    field_counts: FieldCounts<'a>,
}

impl<'a> Counter<'a, '_> {
    fn offset(&self) -> usize {
        self.len - self.reader.remaining()
    }

    /// Counts the fields of the next value, and returns whether it holds data. `path` is `None` inside a site
    /// that is left out, where nothing is counted.
    fn value(&mut self, path: Option<u64>) -> Result<bool> {
        self.reader.token().and_then(|token| self.value_after(token, path))
    }

    /// Like [`value`](Self::value), for a value whose first token has been read.
    fn value_after(&mut self, token: Token<'a>, path: Option<u64>) -> Result<bool> {
        let mut has_data = false;
        match token {
            Token::Some => {
                self.value(path)?;
                has_data = true;
            }
            Token::Variant => {
                self.entry(path)?;
                has_data = true;
            }
            Token::Sequence => {
                while !self.reader.skip(END) {
                    self.value(path)?;
                    has_data = true;
                }
            }
            Token::Map => has_data = self.map(path)?,
            scalar => has_data = !scalar.is_empty(),
        }
        Ok(has_data || self.emptiness == Emptiness::IsData)
    }

    /// Counts a struct or map, and returns whether it holds data. The keys of a map are data, unlike the
    /// names of a struct.
    fn map(&mut self, path: Option<u64>) -> Result<bool> {
        let mut fields = Vec::new();
        let mut has_data = false;
        while !self.reader.skip(END) {
            let (name, sample) = self.entry(path)?;
            has_data |= sample.has_data || !sample.is_field;
            if let Some(name) = name {
                fields.push((name, sample));
            }
        }
        if let Some(path) = path {
            let shape = fields.iter().map(|(name, _)| shape_of(name)).fold(0, u64::wrapping_add);
            let tag = fields.first().map_or(0, |(_, first)| first.tag);
            *self.field_counts.shapes.entry((path, shape)).or_default() += 1;
            if self.emptiness == Emptiness::IsData {
                *self.field_counts.tagged_shapes.entry((path, shape, tag)).or_default() += 1;
                let order = self.field_counts.orders.entry(path).or_default();
                *order = xxh3_64_with_seed(&shape.to_le_bytes(), *order);
            }
            for (name, sample) in
                fields.into_iter().filter(|(name, _)| !self.left_out.contains(&(path, name)))
            {
                self.field_counts.add((path, name), self.depth, Sample { shape, tag, ..sample });
            }
        }
        Ok(has_data)
    }

    /// Reads a key and its value. Returns the key if it is text, and a sample whose `tag` is the hash of this
    /// value. The caller fills in the struct's shape and tag.
    ///
    /// A struct with `flatten` is stored as a map, so any text may be a field's name. A map's key is no part
    /// of a path, though.
    fn entry(&mut self, path: Option<u64>) -> Result<(Option<&'a str>, Sample)> {
        let name_at = self.offset();
        let is_field = self.reader.is_at_name();
        let key = self.reader.token()?;
        let name = if let Token::Text(name) = key {
            Some(name)
        } else {
            self.value_after(key, path)?;
            None
        };
        let path = path.filter(|path| name.is_none_or(|name| !self.left_out.contains(&(*path, name))));
        let step = if is_field { name.unwrap_or_default() } else { "" };
        let start = self.offset();
        let is_unit_variant = self.reader.is_at_name();
        self.depth += 1;
        // A newtype's content keeps its path when the newtype becomes a struct.
        let inner =
            path.map(|path| if step == NEWTYPE { path } else { xxh3_64_with_seed(step.as_bytes(), path) });
        let token = self.reader.token()?;
        let tag = if let Token::Text(text) = token { xxh3_64(text.as_bytes()) } else { 0 };
        let has_data = self.value_after(token, inner)?;
        self.depth -= 1;
        Ok((
            name,
            Sample {
                shape: 0,
                tag,
                is_field,
                name_at,
                value: start..self.offset(),
                has_data,
                is_unit_variant,
            },
        ))
    }
}

/// The most samples of one site.
const SAMPLES_MAX: usize = 24;
