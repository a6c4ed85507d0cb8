//! Doubly linked lists in a shared slab.

/// Storage for the lists. An item keeps its index until removed. Memory is reused.
pub(crate) struct Lists<T> {
    nodes: Vec<Node<T>>,
    free: u32,
}

struct Node<T> {
    /// `None` in a free node, where `after` links the free list.
    item: Option<T>,
    before: u32,
    after: u32,
}

/// A list in insertion order.
#[derive(Debug)]
pub(crate) struct List {
    head: u32,
    tail: u32,
    len: usize,
}

const NONE: u32 = u32::MAX;

impl List {
    pub(crate) const EMPTY: Self = Self { head: NONE, tail: NONE, len: 0 };

    pub(crate) fn first(&self) -> Option<u32> {
        (self.head != NONE).then_some(self.head)
    }

    pub(crate) fn last(&self) -> Option<u32> {
        (self.tail != NONE).then_some(self.tail)
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl<T> Lists<T> {
    pub(crate) const fn new() -> Self {
        Self { nodes: Vec::new(), free: NONE }
    }

    pub(crate) fn get(&self, name: u32) -> Option<&T> {
        self.nodes.get(name as usize)?.item.as_ref()
    }

    pub(crate) fn get_mut(&mut self, name: u32) -> Option<&mut T> {
        self.nodes.get_mut(name as usize)?.item.as_mut()
    }

    /// The next item in the same list.
    pub(crate) fn after(&self, name: u32) -> Option<u32> {
        Some(self.nodes[name as usize].after).filter(|after| *after != NONE)
    }

    /// Puts an item at the end of a list, and returns its name.
    pub(crate) fn push(&mut self, list: &mut List, item: T) -> u32 {
        let before = std::mem::replace(&mut list.tail, NONE);
        let node = Node { item: Some(item), before, after: NONE };
        let name = match self.free {
            NONE => {
                self.nodes.push(node);
                (self.nodes.len() - 1) as u32
            }
            free => {
                self.free = std::mem::replace(&mut self.nodes[free as usize], node).after;
                free
            }
        };
        match before {
            NONE => list.head = name,
            before => self.nodes[before as usize].after = name,
        }
        list.tail = name;
        list.len += 1;
        name
    }

    /// Takes an item out of the list that it is in.
    pub(crate) fn remove(&mut self, list: &mut List, name: u32) -> Option<T> {
        let node = self.nodes.get_mut(name as usize)?;
        let item = node.item.take()?;
        let before = node.before;
        let after = std::mem::replace(&mut node.after, self.free);
        self.free = name;
        match before {
            NONE => list.head = after,
            before => self.nodes[before as usize].after = after,
        }
        match after {
            NONE => list.tail = before,
            after => self.nodes[after as usize].before = before,
        }
        list.len -= 1;
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn lists_are_what_vectors_are(steps in prop::collection::vec((0_usize..3, 0_usize..4, any::<u8>()), 1..200)) {
            let mut lists = Lists::new();
            let mut all = [List::EMPTY, List::EMPTY, List::EMPTY];
            let mut vectors: [Vec<(u32, u8)>; 3] = Default::default();
            for (at, what, value) in steps {
                let list = &mut all[at];
                let vector = &mut vectors[at];
                match what {
                    0 | 1 => vector.push((lists.push(list, value), value)),
                    _ if vector.is_empty() => prop_assert!(list.is_empty()),
                    _ => {
                        let (name, value) = vector.remove(usize::from(value) % vector.len());
                        prop_assert_eq!(lists.remove(list, name), Some(value));
                    }
                }
                let names = std::iter::successors(list.first(), |name| lists.after(*name));
                let seen: Vec<_> = names.map(|name| (name, *lists.get(name).expect("it is in"))).collect();
                prop_assert_eq!((&seen, list.len()), (&*vector, vector.len()));
                prop_assert_eq!(list.last(), vector.last().map(|(name, _)| *name));
            }
        }
    }
}
