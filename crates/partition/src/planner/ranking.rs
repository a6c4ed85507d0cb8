use std::collections::BTreeSet;

/// Nodes in ascending order of a key, grouped by failure domain so that a search can skip a whole domain.
pub(super) struct Ranking<K> {
    domains: Vec<BTreeSet<(K, usize)>>,
    /// The first entry of each domain, with the domain.
    heads: BTreeSet<((K, usize), usize)>,
    keys: Vec<Option<K>>,
}

impl<K: Ord + Copy> Ranking<K> {
    pub(super) fn new(nodes: usize, domains: usize) -> Self {
        Self { domains: vec![BTreeSet::new(); domains], heads: BTreeSet::new(), keys: vec![None; nodes] }
    }

    /// Gives the node a new key, or takes it out.
    pub(super) fn set(&mut self, node: usize, domain: usize, key: Option<K>) {
        let nodes = &mut self.domains[domain];
        let before = nodes.first().copied();
        if let Some(old) = std::mem::replace(&mut self.keys[node], key) {
            nodes.remove(&(old, node));
        }
        nodes.extend(key.map(|key| (key, node)));
        let after = nodes.first().copied();
        if before != after {
            if let Some(head) = before {
                self.heads.remove(&(head, domain));
            }
            self.heads.extend(after.map(|head| (head, domain)));
        }
    }

    pub(super) fn first(&self) -> Option<(K, usize)> {
        self.heads.first().map(|(head, _)| *head)
    }

    /// The first node with a key below `bound` that is in an `open` domain and is `accepted`.
    pub(super) fn find(
        &self,
        mut bound: K,
        open: impl Fn(usize) -> bool,
        accepted: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let mut best = None;
        for ((head, _), domain) in &self.heads {
            if *head >= bound {
                break;
            }
            if open(*domain) {
                let mut nodes = self.domains[*domain].iter().take_while(|(key, _)| *key < bound);
                if let Some(&(key, node)) = nodes.find(|(_, node)| accepted(*node)) {
                    bound = key;
                    best = Some(node);
                }
            }
        }
        best
    }
}
