use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::super::linear::intern::Quick;
use super::super::model::Model;
use super::super::models::{AppendList, Call};
use super::super::value::Value;
use super::{Access, Workload};

/// What the objects of a group hold. It shares with the contents that it was made from all but the pages that changed, and
/// knows its hash.
#[derive(Clone, Debug)]
pub(super) struct Contents {
    pages: Vec<Arc<Vec<Held>>>,
    hash: u64,
    /// The bytes that it does not share with the contents that it was made from.
    weight: usize,
}

/// What one object holds.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Held {
    Value(Value),
    List(<AppendList as Model>::State),
}

impl Contents {
    /// So many objects before anything was written.
    pub(super) fn new(workload: Workload, width: usize) -> Self {
        let held = match workload {
            Workload::ListAppend => Held::List(AppendList.initial()),
            Workload::RwRegister => Held::Value(Value::Nil),
        };
        let page = Arc::new(vec![held; width.min(PAGE)]);
        Self { pages: vec![page; width.div_ceil(PAGE)], hash: 0, weight: 0 }
    }

    pub(super) fn of(&self, object: usize) -> &Held {
        &self.pages[object / PAGE][object % PAGE]
    }

    pub(super) fn set(&mut self, object: usize, held: Held) {
        let before = hash_of(object, self.of(object));
        self.hash = self.hash.wrapping_sub(before).wrapping_add(hash_of(object, &held));
        let page = &mut self.pages[object / PAGE];
        if Arc::strong_count(page) > 1 {
            self.weight += size_of_val(&page[..]) + ACCESS_BYTES;
        }
        Arc::make_mut(page)[object % PAGE] = held;
    }

    /// A copy for a transaction of so many accesses to change.
    pub(super) fn successor(&self, accesses: usize) -> Self {
        Self { weight: size_of_val(&self.pages[..]) + accesses * ACCESS_BYTES, ..self.clone() }
    }

    pub(super) const fn weight(&self) -> usize {
        self.weight
    }
}

impl PartialEq for Contents {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash && self.pages == other.pages
    }
}

impl Eq for Contents {}

impl Hash for Contents {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

fn hash_of(object: usize, held: &Held) -> u64 {
    let mut hasher = Quick::default();
    (object, held).hash(&mut hasher);
    hasher.finish()
}

impl Held {
    /// The contents after an access, or `None` if its result is illegal. An unknown result is always legal.
    pub(super) fn after(&self, access: &Access, is_told: bool) -> Option<Self> {
        Some(match (self, access) {
            (_, Access::Read { .. }) if !is_told => self.clone(),
            (Self::Value(held), Access::Read { value, .. }) => return (held == value).then(|| self.clone()),
            (Self::Value(_), Access::Write { value, .. } | Access::Append { value, .. }) => {
                Self::Value(value.clone())
            }
            (Self::List(list), Access::Read { value, .. }) => {
                Self::List(AppendList.step(list, &Call::Read, Some(value))?)
            }
            (Self::List(list), Access::Write { value, .. } | Access::Append { value, .. }) => {
                Self::List(AppendList.step(list, &Call::Append(value.clone()), None)?)
            }
        })
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => value.fmt(f),
            Self::List(list) => f.write_str(&AppendList.spell(list)),
        }
    }
}

/// Objects that are copied together when one of them changes.
const PAGE: usize = 32;
/// A small allocation, such as the link of an appended item.
const ACCESS_BYTES: usize = 80;
