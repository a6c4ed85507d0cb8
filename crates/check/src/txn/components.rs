use std::ops::Range;

/// Which strongly connected component each node belongs to.
pub(super) struct Components {
    pub(super) of: Vec<u32>,
    sizes: Vec<u32>,
}

impl Components {
    /// Finds the strongly connected components (Tarjan, "Depth-First Search and Linear Graph Algorithms",
    /// SIAM J. Comput. 1972). `edges` gives a node's range of edges. `next` gives an edge's target, or `None`
    /// to ignore the edge.
    ///
    /// The stack is explicit, because a history can be one long path.
    pub(super) fn new(
        nodes: usize,
        edges: impl Fn(u32) -> Range<usize>,
        next: impl Fn(u32, usize) -> Option<u32>,
    ) -> Self {
        let mut order = vec![UNSEEN; nodes];
        let mut low = vec![0u32; nodes];
        let mut this = Self { of: vec![UNSEEN; nodes], sizes: Vec::new() };
        let mut stack = Vec::new();
        let mut calls: Vec<(u32, usize)> = Vec::new();
        let mut count = 0;
        for root in 0..nodes as u32 {
            if order[root as usize] != UNSEEN {
                continue;
            }
            calls.push((root, edges(root).start));
            while let Some((node, edge)) = calls.pop() {
                let at = node as usize;
                if order[at] == UNSEEN {
                    order[at] = count;
                    low[at] = count;
                    count += 1;
                    stack.push(node);
                }
                let mut deeper = None;
                for edge in edge..edges(node).end {
                    let Some(target) = next(node, edge) else { continue };
                    let target_at = target as usize;
                    if order[target_at] == UNSEEN {
                        // Resume at this edge afterwards, to pick up the target's low-link.
                        deeper = Some((edge, target));
                        break;
                    }
                    if this.of[target_at] == UNSEEN {
                        low[at] = low[at].min(low[target_at]);
                    }
                }
                if let Some((edge, target)) = deeper {
                    calls.push((node, edge));
                    calls.push((target, edges(target).start));
                } else if low[at] == order[at] {
                    this.close(node, &mut stack);
                }
            }
        }
        this
    }

    fn close(&mut self, first: u32, stack: &mut Vec<u32>) {
        let component = self.sizes.len() as u32;
        let mut size = 0;
        while let Some(member) = stack.pop() {
            self.of[member as usize] = component;
            size += 1;
            if member == first {
                break;
            }
        }
        self.sizes.push(size);
    }

    /// The nodes of each component that has more than one.
    pub(super) fn groups(&self) -> Vec<Vec<u32>> {
        let mut places: Vec<Option<u32>> = vec![None; self.sizes.len()];
        let mut groups: Vec<Vec<u32>> = Vec::new();
        for (node, component) in self.of.iter().enumerate() {
            if self.sizes[*component as usize] > 1 {
                let place = *places[*component as usize].get_or_insert_with(|| {
                    groups.push(Vec::new());
                    groups.len() as u32 - 1
                });
                groups[place as usize].push(node as u32);
            }
        }
        groups
    }
}

const UNSEEN: u32 = u32::MAX;
