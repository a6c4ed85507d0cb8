use super::BadPatternKind;
use super::accesses::{Accesses, Edges};

/// A vector clock for each operation: how many operations of each process are in its causal past, itself
/// included.
pub(super) struct VectorClocks {
    width: usize,
    counts: Vec<u32>,
}

impl Accesses {
    pub(super) fn next(&self, at: usize) -> Option<usize> {
        (at + 1 < self.processes[self.list[at].process].end).then_some(at + 1)
    }

    pub(super) fn outgoing(&self, edges: &Edges) -> Vec<Vec<usize>> {
        let mut outgoing = vec![Vec::new(); self.list.len()];
        for (from, to) in edges.iter().chain(&self.before_unknown) {
            outgoing[*from].push(*to);
        }
        for (at, targets) in outgoing.iter_mut().enumerate() {
            targets.extend(self.next(at));
        }
        outgoing
    }

    /// Computes the vector clocks of program order plus `edges`. Returns `None` if these form a cycle.
    pub(super) fn clocks(&self, edges: &Edges) -> Option<VectorClocks> {
        let outgoing = self.outgoing(edges);
        let mut incoming = vec![0u32; self.list.len()];
        for target in outgoing.iter().flatten() {
            incoming[*target] += 1;
        }
        let width = self.processes.len();
        let mut clocks = VectorClocks { width, counts: vec![0; self.list.len() * width] };
        let mut ready: Vec<usize> = (0..self.list.len()).filter(|at| incoming[*at] == 0).collect();
        let mut visited = 0;
        while let Some(at) = ready.pop() {
            visited += 1;
            let access = &self.list[at];
            let own = &mut clocks.counts[at * width + access.process];
            *own = (*own).max(access.place);
            for target in &outgoing[at] {
                clocks.merge(at, *target);
                incoming[*target] -= 1;
                if incoming[*target] == 0 {
                    ready.push(*target);
                }
            }
        }
        (visited == self.list.len()).then_some(clocks)
    }

    /// Returns two operations on a cycle of program order plus `edges`.
    pub(super) fn cycle(&self, edges: &Edges) -> Vec<usize> {
        let outgoing = self.outgoing(edges);
        let mut incoming = vec![0u32; self.list.len()];
        for target in outgoing.iter().flatten() {
            incoming[*target] += 1;
        }
        let mut ready: Vec<usize> = (0..self.list.len()).filter(|at| incoming[*at] == 0).collect();
        while let Some(at) = ready.pop() {
            for target in &outgoing[at] {
                incoming[*target] -= 1;
                if incoming[*target] == 0 {
                    ready.push(*target);
                }
            }
        }
        // Each operation that the topological sort left has a predecessor that is also left, so walking
        // backwards ends in a cycle.
        let mut before = vec![None; self.list.len()];
        for (at, targets) in outgoing.iter().enumerate().filter(|(at, _)| incoming[*at] > 0) {
            for target in targets {
                before[*target] = Some(at);
            }
        }
        let mut at = incoming.iter().position(|count| *count > 0).unwrap_or(0);
        for _ in 0..self.list.len() {
            at = before[at].unwrap_or(at);
        }
        vec![at, before[at].unwrap_or(at)]
    }

    /// Each process's latest write to the object of `at` in the causal past of `at`, excluding `at` itself.
    pub(super) fn latest_writes<'a>(
        &'a self,
        clocks: &'a VectorClocks,
        at: usize,
    ) -> impl Iterator<Item = usize> + 'a {
        let object = self.list[at].object;
        self.writes.range((object, 0)..=(object, usize::MAX)).filter_map(move |((_, process), writes)| {
            let seen = clocks.counts[at * clocks.width + process];
            let count = writes.partition_point(|write| self.list[*write].place <= seen);
            writes[..count].last().copied().filter(|write| *write != at)
        })
    }

    /// Finds a read of a value that was overwritten in the read's causal past. `process` limits this to one
    /// process's reads.
    pub(super) fn stale_read(
        &self,
        clocks: &VectorClocks,
        process: Option<usize>,
    ) -> Option<(BadPatternKind, Vec<usize>)> {
        let reads = match process {
            Some(process) => self.processes[process].clone(),
            None => 0..self.list.len(),
        };
        for at in reads.filter(|at| !self.list[*at].is_write) {
            for write in self.latest_writes(clocks, at) {
                match self.list[at].source {
                    None => return Some((BadPatternKind::WriteCOInitRead, vec![write, at])),
                    Some(source) if source != write && self.is_before(clocks, source, write) => {
                        return Some((BadPatternKind::WriteCORead, vec![source, write, at]));
                    }
                    Some(_) => {}
                }
            }
        }
        None
    }

    pub(super) fn is_before(&self, clocks: &VectorClocks, before: usize, after: usize) -> bool {
        let access = &self.list[before];
        clocks.counts[after * clocks.width + access.process] >= access.place
    }

    /// Conflict edges: from each other latest write in the reader's causal past to the write that it read.
    pub(super) fn overwritten(&self, clocks: &VectorClocks, reader: usize) -> Edges {
        match self.list[reader].source {
            Some(source) => self
                .latest_writes(clocks, reader)
                .filter(|write| *write != source)
                .map(|write| (write, source))
                .collect(),
            None => Vec::new(),
        }
    }

    /// Computes each process's happened-before order by adding the edges that its reads imply, up to a fixed
    /// point.
    pub(super) fn memory(&self, causal_order: &VectorClocks) -> Option<(BadPatternKind, Vec<usize>)> {
        for (process, own) in self.processes.iter().enumerate() {
            let Some(last) = own.clone().last() else { continue };
            // Only reads in the causal past of the process's last operation count.
            let mut edges: Edges = self
                .reads_from()
                .into_iter()
                .filter(|(_, reader)| self.is_before(causal_order, *reader, last))
                .collect();
            loop {
                let Some(clocks) = self.clocks(&edges) else {
                    return Some((BadPatternKind::CyclicHB, self.cycle(&edges)));
                };
                if let Some((kind, operations)) = self.stale_read(&clocks, Some(process)) {
                    return Some(match kind {
                        BadPatternKind::WriteCOInitRead => (BadPatternKind::WriteHBInitRead, operations),
                        _ => (BadPatternKind::CyclicHB, operations),
                    });
                }
                let before = edges.len();
                let implied: Edges =
                    own.clone().flat_map(|reader| self.overwritten(&clocks, reader)).collect();
                edges.extend(implied.into_iter().filter(|(from, to)| !self.is_before(&clocks, *from, *to)));
                edges.sort_unstable();
                edges.dedup();
                if edges.len() == before {
                    break;
                }
            }
        }
        None
    }
}

impl VectorClocks {
    fn merge(&mut self, from: usize, into: usize) {
        for index in 0..self.width {
            let count = self.counts[from * self.width + index];
            let own = &mut self.counts[into * self.width + index];
            *own = (*own).max(count);
        }
    }
}
