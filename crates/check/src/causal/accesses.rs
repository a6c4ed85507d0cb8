use std::collections::BTreeMap;

use super::super::history::{History, Reply};
use super::super::linear::intern::FastMap;
use super::super::models::Call;
use super::super::value::Value;
use super::CausalError;

pub(super) struct Access {
    pub(super) id: usize,
    pub(super) process: usize,
    /// The position in its process's program order, from 1.
    pub(super) place: u32,
    pub(super) object: usize,
    pub(super) is_write: bool,
    /// The write that a read saw; `None` for the initial value.
    pub(super) source: Option<usize>,
    pub(super) is_thin_air: bool,
}

pub(super) struct Accesses {
    /// All accesses, grouped by process and in program order.
    pub(super) list: Vec<Access>,
    pub(super) processes: Vec<std::ops::Range<usize>>,
    /// The writes of each (object, process) pair, in program order.
    pub(super) writes: BTreeMap<(usize, usize), Vec<usize>>,
    /// Edges to each unknown write from the preceding operation of its process.
    pub(super) before_unknown: Edges,
}

pub(super) type Edges = Vec<(usize, usize)>;

impl Accesses {
    pub(super) fn gather(history: &History) -> Result<Self, CausalError> {
        let operations = history.operations();
        let mut order: Vec<usize> = (0..operations.len()).collect();
        // An unknown write may take effect after its process's later operations, so it forms a process of its
        // own. It still follows that process's earlier operations.
        let is_unknown = |id: usize| matches!(operations[id].reply, Reply::Unknown);
        order.sort_by_key(|id| (is_unknown(*id), operations[*id].process, operations[*id].invoked, *id));
        let mut objects: FastMap<&Value, usize> = FastMap::default();
        let mut written: FastMap<(usize, &Value), usize> = FastMap::default();
        let mut reads: Vec<(usize, &Value)> = Vec::new();
        let mut this = Self {
            list: Vec::new(),
            processes: Vec::new(),
            writes: BTreeMap::new(),
            before_unknown: Vec::new(),
        };
        let mut own: FastMap<u64, std::ops::Range<usize>> = FastMap::default();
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
            let is_own_process = is_unknown(id);
            if is_own_process || last != Some(operation.process) {
                this.processes.push(at..at);
            }
            last = Some(operation.process);
            if is_own_process {
                let own = own.get(&operation.process).cloned().unwrap_or_default();
                let invocation = (operation.invoked, id);
                let earlier = this.list[own.clone()]
                    .partition_point(|access| (operations[access.id].invoked, access.id) < invocation);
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

    pub(super) fn reads_from(&self) -> Edges {
        let reads = self.list.iter().enumerate();
        reads.filter_map(|(at, access)| Some((access.source?, at))).collect()
    }
}
