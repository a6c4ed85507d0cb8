use std::collections::BTreeMap;

use super::super::history::{History, Reply};
use super::super::linear::intern::QuickMap;
use super::super::models::Call;
use super::super::value::Value;
use super::CausalError;

pub(super) struct Access {
    pub(super) id: usize,
    pub(super) process: usize,
    /// The place among the operations of its process, from 1.
    pub(super) place: u32,
    pub(super) object: usize,
    pub(super) is_write: bool,
    /// The write that a read saw; `None` for the initial value.
    pub(super) source: Option<usize>,
    pub(super) is_thin_air: bool,
}

pub(super) struct Accesses {
    /// By process, in the order of each.
    pub(super) list: Vec<Access>,
    pub(super) processes: Vec<std::ops::Range<usize>>,
    /// For each object and process the writes, in order.
    pub(super) writes: BTreeMap<(usize, usize), Vec<usize>>,
    /// From what a process did to the unknown writes that it asked for next.
    pub(super) before_unknown: Edges,
}

pub(super) type Edges = Vec<(usize, usize)>;

impl Accesses {
    pub(super) fn gather(history: &History) -> Result<Self, CausalError> {
        let operations = history.operations();
        let mut order: Vec<usize> = (0..operations.len()).collect();
        // An unknown write may come later than what its process did next, so it is a process of its own; but what
        // that did before, it did before the write.
        let is_unknown = |id: usize| matches!(operations[id].reply, Reply::Unknown);
        order.sort_by_key(|id| (is_unknown(*id), operations[*id].process, operations[*id].invoked, *id));
        let mut objects: QuickMap<&Value, usize> = QuickMap::default();
        let mut written: QuickMap<(usize, &Value), usize> = QuickMap::default();
        let mut reads: Vec<(usize, &Value)> = Vec::new();
        let mut this = Self {
            list: Vec::new(),
            processes: Vec::new(),
            writes: BTreeMap::new(),
            before_unknown: Vec::new(),
        };
        let mut own: QuickMap<u64, std::ops::Range<usize>> = QuickMap::default();
        let mut last = None;
        for id in order {
            let operation = &operations[id];
            let is_write = match (&operation.call, &operation.reply) {
                (_, Reply::Failed) | (Call::Read, Reply::Unknown) => continue,
                (Call::Read, _) => false,
                (Call::Write(_), _) => true,
                _ => return Err(CausalError::NotReadOrWrite(id)),
            };
            let at = this.list.len();
            let is_alone = is_unknown(id);
            if is_alone || last != Some(operation.process) {
                this.processes.push(at..at);
            }
            last = Some(operation.process);
            if is_alone {
                let own = own.get(&operation.process).cloned().unwrap_or_default();
                let asked = (operation.invoked, id);
                let earlier = this.list[own.clone()]
                    .partition_point(|access| (operations[access.id].invoked, access.id) < asked);
                this.before_unknown.extend(earlier.checked_sub(1).map(|last| (own.start + last, at)));
            } else {
                own.entry(operation.process).or_insert(at..at).end = at + 1;
            }
            let process = this.processes.len() - 1;
            let next = objects.len();
            let object = *objects.entry(&operation.key).or_insert(next);
            if let Call::Write(value) = &operation.call {
                if *value == Value::Nil {
                    return Err(CausalError::NotDifferentiated(id, id));
                }
                if let Some(other) = written.insert((object, value), at) {
                    return Err(CausalError::NotDifferentiated(this.list[other].id, id));
                }
                this.writes.entry((object, process)).or_default().push(at);
            } else if let Some(value) = operation.output() {
                reads.push((at, value));
            }
            let place = (at - this.processes[process].start) as u32 + 1;
            this.processes[process].end = at + 1;
            this.list.push(Access { id, process, place, object, is_write, source: None, is_thin_air: false });
        }
        for (at, value) in reads {
            if *value != Value::Nil {
                let source = written.get(&(this.list[at].object, value)).copied();
                this.list[at].is_thin_air = source.is_none();
                this.list[at].source = source;
            }
        }
        Ok(this)
    }

    pub(super) fn read_from(&self) -> Edges {
        let reads = self.list.iter().enumerate();
        reads.filter_map(|(at, access)| Some((access.source?, at))).collect()
    }
}
