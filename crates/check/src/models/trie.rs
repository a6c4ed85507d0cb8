use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::super::linear::intern::FastHasher;
use super::super::value::Value;

/// A persistent set: an update copies only one path. It is a trie over the items' hashes that branches at the
/// first bit in which they differ (Morrison, "PATRICIA", J. ACM 1968), so its shape depends only on its
/// items.
#[derive(Clone, Default)]
pub struct Trie {
    root: Option<Arc<Node>>,
    length: usize,
    hash: u64,
}

enum Node {
    /// All items of one hash, in ascending order.
    Leaf { hash: u64, items: Vec<Value> },
    /// The subtrees whose hashes have `bit` clear and set. They agree in all higher bits.
    Fork { bit: u32, sides: [Arc<Node>; 2] },
}

impl Trie {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn contains(&self, item: &Value) -> bool {
        let hash = hash_of(item);
        let mut next = self.root.as_ref();
        while let Some(node) = next {
            match &**node {
                Node::Leaf { hash: own, items } => return *own == hash && items.contains(item),
                Node::Fork { bit, sides } => next = Some(&sides[side(hash, *bit)]),
            }
        }
        false
    }

    /// Returns the set with `item` added. The item must be absent.
    pub(super) fn with(&self, item: &Value) -> Self {
        let hash = hash_of(item);
        let root = match &self.root {
            Some(root) => with(root, hash, item),
            None => Arc::new(Node::Leaf { hash, items: vec![item.clone()] }),
        };
        Self { root: Some(root), length: self.length + 1, hash: self.hash.wrapping_add(hash) }
    }

    /// Returns the set with `item` removed. The item must be present.
    pub(super) fn without(&self, item: &Value) -> Self {
        let hash = hash_of(item);
        let root = self.root.as_ref().and_then(|root| without(root, hash, item));
        Self { root, length: self.length - 1, hash: self.hash.wrapping_sub(hash) }
    }

    /// The items, in ascending order.
    pub(super) fn items(&self) -> Vec<&Value> {
        let mut found = Vec::with_capacity(self.length);
        let mut stack: Vec<&Node> = self.root.iter().map(|root| &**root).collect();
        while let Some(node) = stack.pop() {
            match node {
                Node::Leaf { items, .. } => found.extend(items),
                Node::Fork { sides, .. } => stack.extend(sides.iter().map(|side| &**side)),
            }
        }
        found.sort();
        found
    }
}

fn with(node: &Arc<Node>, hash: u64, item: &Value) -> Arc<Node> {
    let sample = sample(node);
    let fork = (sample != hash).then(|| 63 - (sample ^ hash).leading_zeros());
    match (&**node, fork) {
        (Node::Fork { bit, sides }, fork) if fork.is_none_or(|fork| fork <= *bit) => {
            let mut sides = sides.clone();
            let own = side(hash, *bit);
            sides[own] = with(&sides[own], hash, item);
            Arc::new(Node::Fork { bit: *bit, sides })
        }
        (Node::Leaf { items, .. }, None) => {
            let mut items = items.clone();
            items.insert(items.partition_point(|other| other < item), item.clone());
            Arc::new(Node::Leaf { hash, items })
        }
        (_, fork) => {
            let bit = fork.unwrap_or(0);
            let leaf = Arc::new(Node::Leaf { hash, items: vec![item.clone()] });
            let sides = if side(hash, bit) == 1 { [node.clone(), leaf] } else { [leaf, node.clone()] };
            Arc::new(Node::Fork { bit, sides })
        }
    }
}

/// Any hash under the node. They all share the bits above the node's own.
fn sample(mut node: &Arc<Node>) -> u64 {
    loop {
        match &**node {
            Node::Leaf { hash, .. } => return *hash,
            Node::Fork { sides, .. } => node = &sides[0],
        }
    }
}

fn without(node: &Arc<Node>, hash: u64, item: &Value) -> Option<Arc<Node>> {
    match &**node {
        Node::Leaf { items, .. } => {
            let items: Vec<Value> = items.iter().filter(|other| *other != item).cloned().collect();
            (!items.is_empty()).then(|| Arc::new(Node::Leaf { hash, items }))
        }
        Node::Fork { bit, sides } => {
            let own = side(hash, *bit);
            Some(match without(&sides[own], hash, item) {
                Some(left) => {
                    let mut sides = sides.clone();
                    sides[own] = left;
                    Arc::new(Node::Fork { bit: *bit, sides })
                }
                None => sides[1 - own].clone(),
            })
        }
    }
}

fn side(hash: u64, bit: u32) -> usize {
    usize::from(hash >> bit & 1 == 1)
}

fn hash_of(item: &Value) -> u64 {
    let mut hasher = FastHasher::default();
    item.hash(&mut hasher);
    hasher.finish()
}

fn same(a: &Arc<Node>, b: &Arc<Node>) -> bool {
    if Arc::ptr_eq(a, b) {
        return true;
    }
    match (&**a, &**b) {
        (Node::Leaf { items, .. }, Node::Leaf { items: others, .. }) => items == others,
        (Node::Fork { bit, sides }, Node::Fork { bit: other, sides: others }) => {
            bit == other && sides.iter().zip(others).all(|(a, b)| same(a, b))
        }
        _ => false,
    }
}

impl PartialEq for Trie {
    fn eq(&self, other: &Self) -> bool {
        let same_root = match (&self.root, &other.root) {
            (Some(a), Some(b)) => self.length == other.length && self.hash == other.hash && same(a, b),
            (a, b) => a.is_none() == b.is_none(),
        };
        same_root && self.length == other.length
    }
}

impl Eq for Trie {}

impl Hash for Trie {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

impl fmt::Debug for Trie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.items()).finish()
    }
}

/// The estimated memory of one more item: its leaf, and the path to it in a set of moderate size.
pub(super) const PATH_BYTES: usize = 16 * (size_of::<Node>() + 2 * size_of::<usize>());
