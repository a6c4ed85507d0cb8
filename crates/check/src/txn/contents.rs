use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::super::linear::intern::FastHasher;
use super::super::model::Model;
use super::super::models::{AppendList, Call};
use super::super::value::Value;
use super::{Access, Workload};

/// The state of a group of objects. It is copy-on-write by page, and its hash is updated incrementally.
#[derive(Clone, Debug)]
pub(super) struct Contents {
    pages: Vec<Arc<Vec<ObjectState>>>,
    hash: u64,
    /// The bytes that this state does not share with its predecessor.
    weight: usize,
}

/// The state of one object.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum ObjectState {
    Value(Value),
    List(<AppendList as Model>::State),
}

impl Contents {
    /// Creates `width` objects in their initial state.
    pub(super) fn new(workload: Workload, width: usize) -> Self {
        let state = match workload {
            Workload::ListAppend => ObjectState::List(AppendList.initial()),
            Workload::RwRegister => ObjectState::Value(Value::Nil),
        };
        let page = Arc::new(vec![state; width.min(PAGE)]);
        Self { pages: vec![page; width.div_ceil(PAGE)], hash: 0, weight: 0 }
    }

    pub(super) fn of(&self, object: usize) -> &ObjectState {
        &self.pages[object / PAGE][object % PAGE]
    }

    pub(super) fn set(&mut self, object: usize, state: ObjectState) {
        let before = hash_of(object, self.of(object));
        self.hash = self.hash.wrapping_sub(before).wrapping_add(hash_of(object, &state));
        let page = &mut self.pages[object / PAGE];
        if Arc::strong_count(page) > 1 {
            self.weight += size_of_val(&page[..]) + ACCESS_BYTES;
        }
        Arc::make_mut(page)[object % PAGE] = state;
    }

    /// Returns a copy for a transaction with this many accesses to modify.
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

fn hash_of(object: usize, state: &ObjectState) -> u64 {
    let mut hasher = FastHasher::default();
    (object, state).hash(&mut hasher);
    hasher.finish()
}

impl ObjectState {
    /// The contents after an access, or `None` if its result is illegal. An unknown result is always legal.
    pub(super) fn after(&self, access: &Access, is_known: bool) -> Option<Self> {
        Some(match (self, access) {
            (_, Access::Read { .. }) if !is_known => self.clone(),
            (Self::Value(state), Access::Read { value, .. }) => {
                return (state == value).then(|| self.clone());
            }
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

impl fmt::Display for ObjectState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => value.fmt(f),
            Self::List(list) => f.write_str(&AppendList.spell(list)),
        }
    }
}

/// The number of objects in a copy-on-write page.
const PAGE: usize = 32;
/// A small allocation, such as the link of an appended item.
const ACCESS_BYTES: usize = 80;
