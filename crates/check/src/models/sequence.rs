use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::super::linear::intern::FastHasher;
use super::super::value::Value;

/// A persistent list: an append shares the existing prefix, so each item is stored once however many states
/// hold it. Indexing takes O(log n) (Myers, "An Applicative Random-Access Stack", Inf. Process. Lett. 1983).
#[derive(Clone, Default)]
pub struct Sequence {
    last: Option<Arc<Link>>,
}

struct Link {
    before: Option<Arc<Link>>,
    /// A skip pointer to an earlier link.
    jump: Option<Arc<Link>>,
    item: Value,
    length: usize,
    hash: u64,
}

impl Sequence {
    pub(super) fn len(&self) -> usize {
        length(self.last.as_ref())
    }

    /// A polynomial hash in which the last item has the lowest power. [`super::queue`] relies on this to
    /// subtract a prefix.
    pub(super) fn hash(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.hash)
    }

    /// Returns the list with `item` appended.
    pub(super) fn with(&self, item: Value) -> Self {
        let before = self.last.clone();
        let jump = before.as_ref().and_then(|last| {
            let near = &last.jump;
            let far = last.jump.as_ref().and_then(|jump| jump.jump.as_ref());
            let is_even = last.length - length(near.as_ref()) == length(near.as_ref()) - length(far);
            if is_even { far.cloned() } else { Some(last.clone()) }
        });
        let hash = extended(self.hash(), &item);
        Self { last: Some(Arc::new(Link { before, jump, item, length: self.len() + 1, hash })) }
    }

    /// The item at a zero-based index.
    pub(super) fn item(&self, place: usize) -> Option<&Value> {
        let mut link = self.last.as_ref().filter(|last| place < last.length)?;
        while link.length > place + 1 {
            let jump = link.jump.as_ref().filter(|jump| jump.length > place);
            link = jump.or(link.before.as_ref())?;
        }
        Some(&link.item)
    }

    /// Whether this list is a prefix of `items`.
    pub(super) fn begins(&self, items: &[Value]) -> bool {
        self.len() <= items.len()
            && self.backwards().zip(items[..self.len()].iter().rev()).all(|(a, b)| a == b)
    }

    /// Whether the last `count` items of both lists are equal. Shared links are not compared.
    pub(super) fn ends_like(&self, other: &Self, count: usize) -> bool {
        let mut own = self.last.as_ref();
        let mut others = other.last.as_ref();
        for _ in 0..count {
            match (own, others) {
                (Some(a), Some(b)) if Arc::ptr_eq(a, b) => return true,
                (Some(a), Some(b)) if a.item == b.item => {
                    own = a.before.as_ref();
                    others = b.before.as_ref();
                }
                _ => return false,
            }
        }
        true
    }

    fn backwards(&self) -> impl Iterator<Item = &Value> {
        let mut next = self.last.as_ref();
        std::iter::from_fn(move || {
            let link = next?;
            next = link.before.as_ref();
            Some(&link.item)
        })
    }

    /// The items from index `place` on.
    pub(super) fn items_from(&self, place: usize) -> Vec<&Value> {
        let mut items: Vec<&Value> = self.backwards().take(self.len().saturating_sub(place)).collect();
        items.reverse();
        items
    }
}

fn length(link: Option<&Arc<Link>>) -> usize {
    link.map_or(0, |link| link.length)
}

/// The hash of a list with one more item.
pub(super) fn extended(hash: u64, item: &Value) -> u64 {
    let mut hasher = FastHasher::default();
    item.hash(&mut hasher);
    hash.wrapping_mul(BASE).wrapping_add(hasher.finish())
}

impl Drop for Link {
    // Drops iteratively, because a long list would overflow the stack. Intermediate links keep jump targets
    // alive.
    fn drop(&mut self) {
        self.jump = None;
        let mut next = self.before.take();
        while let Some(mut link) = next.and_then(Arc::into_inner) {
            link.jump = None;
            next = link.before.take();
        }
    }
}

impl PartialEq for Sequence {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.hash() == other.hash() && self.ends_like(other, self.len())
    }
}

impl Eq for Sequence {}

impl Hash for Sequence {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(Self::hash(self));
    }
}

impl fmt::Debug for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.items_from(0)).finish()
    }
}

/// The memory of one more item.
pub(super) const LINK_BYTES: usize = size_of::<Link>() + 2 * size_of::<usize>();
/// The base is odd, so that no power of it wraps to zero.
pub(super) const BASE: u64 = 0x9e37_79b9_7f4a_7c15;
