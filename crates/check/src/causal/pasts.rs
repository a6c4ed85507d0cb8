use super::BadPatternKind;
use super::accesses::{Accesses, Edges};

/// For each operation how many of each process come before it or are it.
pub(super) struct Pasts {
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

    /// What comes before each operation, by the order of processes and `edges`; `None` if these have a cycle.
    pub(super) fn pasts(&self, edges: &Edges) -> Option<Pasts> {
        let outgoing = self.outgoing(edges);
        let mut incoming = vec![0u32; self.list.len()];
        for target in outgoing.iter().flatten() {
            incoming[*target] += 1;
        }
        let width = self.processes.len();
        let mut pasts = Pasts { width, counts: vec![0; self.list.len() * width] };
        let mut ready: Vec<usize> = (0..self.list.len()).filter(|at| incoming[*at] == 0).collect();
        let mut visited = 0;
        while let Some(at) = ready.pop() {
            visited += 1;
            let access = &self.list[at];
            let own = &mut pasts.counts[at * width + access.process];
            *own = (*own).max(access.place);
            for target in &outgoing[at] {
                pasts.merge(at, *target);
                incoming[*target] -= 1;
                if incoming[*target] == 0 {
                    ready.push(*target);
                }
            }
        }
        (visited == self.list.len()).then_some(pasts)
    }

    /// Two operations of a cycle.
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
        // Whatever is left leads, backwards, into a cycle.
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

    /// The latest write of an object by each process among what came before `at`, itself excepted.
    pub(super) fn latest_writes<'a>(
        &'a self,
        pasts: &'a Pasts,
        at: usize,
    ) -> impl Iterator<Item = usize> + 'a {
        let object = self.list[at].object;
        self.writes.range((object, 0)..=(object, usize::MAX)).filter_map(move |((_, process), writes)| {
            let seen = pasts.counts[at * pasts.width + process];
            let count = writes.partition_point(|write| self.list[*write].place <= seen);
            writes[..count].last().copied().filter(|write| *write != at)
        })
    }

    /// A read of what had been overwritten by its causes. With a process only its reads are looked at.
    pub(super) fn stale_read(
        &self,
        pasts: &Pasts,
        process: Option<usize>,
    ) -> Option<(BadPatternKind, Vec<usize>)> {
        let reads = match process {
            Some(process) => self.processes[process].clone(),
            None => 0..self.list.len(),
        };
        for at in reads.filter(|at| !self.list[*at].is_write) {
            for write in self.latest_writes(pasts, at) {
                match self.list[at].source {
                    None => return Some((BadPatternKind::WriteCOInitRead, vec![write, at])),
                    Some(source) if source != write && self.is_before(pasts, source, write) => {
                        return Some((BadPatternKind::WriteCORead, vec![source, write, at]));
                    }
                    Some(_) => {}
                }
            }
        }
        None
    }

    pub(super) fn is_before(&self, pasts: &Pasts, before: usize, after: usize) -> bool {
        let access = &self.list[before];
        pasts.counts[after * pasts.width + access.process] >= access.place
    }

    /// From each write that a reader knew to the one that it read all the same.
    pub(super) fn overwritten(&self, pasts: &Pasts, reader: usize) -> Edges {
        match self.list[reader].source {
            Some(source) => self
                .latest_writes(pasts, reader)
                .filter(|write| *write != source)
                .map(|write| (write, source))
                .collect(),
            None => Vec::new(),
        }
    }

    /// Computes each process's happened-before order by adding the edges that its reads imply, up to a fixed point.
    pub(super) fn memory(&self, causes: &Pasts) -> Option<(BadPatternKind, Vec<usize>)> {
        for (process, own) in self.processes.iter().enumerate() {
            let Some(last) = own.clone().last() else { continue };
            // Only what the process knows of in the end takes part.
            let mut edges: Edges = self
                .read_from()
                .into_iter()
                .filter(|(_, reader)| self.is_before(causes, *reader, last))
                .collect();
            loop {
                let Some(pasts) = self.pasts(&edges) else {
                    return Some((BadPatternKind::CyclicHB, self.cycle(&edges)));
                };
                if let Some((kind, operations)) = self.stale_read(&pasts, Some(process)) {
                    return Some(match kind {
                        BadPatternKind::WriteCOInitRead => (BadPatternKind::WriteHBInitRead, operations),
                        _ => (BadPatternKind::CyclicHB, operations),
                    });
                }
                let before = edges.len();
                let news: Edges = own.clone().flat_map(|reader| self.overwritten(&pasts, reader)).collect();
                edges.extend(news.into_iter().filter(|(from, to)| !self.is_before(&pasts, *from, *to)));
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

impl Pasts {
    fn merge(&mut self, from: usize, into: usize) {
        for index in 0..self.width {
            let count = self.counts[from * self.width + index];
            let own = &mut self.counts[into * self.width + index];
            *own = (*own).max(count);
        }
    }
}
