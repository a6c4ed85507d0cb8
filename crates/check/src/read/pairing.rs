use super::super::history::{History, Operation, Reply};
use super::super::linear::intern::QuickMap;
use super::super::models::Call;
use super::super::txn::{Access, Status, Transaction, Workload};
use super::super::value::Value;
use super::calls;
use super::cursor::locate;
use super::error::{ReadError, ReadErrorKind};
use super::event::{Event, EventKind, FailedCas, NilRead};
use super::name::{Format, ModelName};

/// A parsed history file, returned by [`parse`](super::parse).
#[derive(Clone, PartialEq, Debug)]
pub struct Recording<'a> {
    pub(super) text: &'a str,
    pub(super) format: Format,
    pub(super) events: Vec<Event<'a>>,
    pub(super) failed_cas: FailedCas,
    pub(super) nil_read: NilRead,
}

/// A history with its source line numbers.
#[derive(Clone, PartialEq, Debug)]
pub struct Recorded {
    /// The history.
    pub history: History,
    /// The line of each operation's invocation.
    pub lines: Vec<u32>,
    /// The ID assigned to each named process, with its name.
    pub names: Vec<(u64, String)>,
}

/// Transactions with their source line numbers.
#[derive(Clone, PartialEq, Debug)]
pub struct Transactions {
    /// The transactions.
    pub transactions: Vec<Transaction>,
    /// The line of each transaction's invocation.
    pub lines: Vec<u32>,
}

impl<'a> Recording<'a> {
    /// Returns the file's format.
    pub const fn format(&self) -> Format {
        self.format
    }

    /// Returns the events in file order.
    pub fn events(&self) -> &[Event<'a>] {
        &self.events
    }

    /// Sets how failed compare-and-set operations are interpreted.
    #[must_use]
    pub fn failed_cas(mut self, tells: FailedCas) -> Self {
        self.failed_cas = tells;
        self
    }

    /// Sets how reads of nil are interpreted.
    #[must_use]
    pub const fn nil_read(mut self, tells: NilRead) -> Self {
        self.nil_read = tells;
        self
    }

    /// Returns whether any transaction has zero or several operations. Such a file needs
    /// [`transactions`](Self::transactions) instead of [`history`](Self::history).
    pub fn has_wide_transactions(&self) -> bool {
        let is_wide = |event: &Event<'_>| {
            event.function == "txn" && event.value.items().is_some_and(|items| items.len() != 1)
        };
        self.events.iter().any(is_wide)
    }

    /// Pairs invocations with completions to build a history for `model`.
    ///
    /// # Errors
    ///
    /// Fails on an operation or value that the model does not support, an unmatched completion, or a `drain` with an
    /// unknown outcome.
    pub fn history(&self, model: ModelName) -> Result<Recorded, ReadError> {
        let shape = self.shape(model);
        let drains = model == ModelName::Queue
            && self.events.iter().any(|event| calls::is_drain(model, &event.function));
        let scale = if drains { MOMENTS } else { 1 };
        let mut processes = Processes::default();
        let mut operations: Vec<Operation> = Vec::with_capacity(self.events.len() / 2 + 1);
        let mut offsets = Vec::with_capacity(self.events.len() / 2 + 1);
        let mut begun = Vec::with_capacity(self.events.len() / 2 + 1);
        // What each addition to a counter was asked for and answered.
        let mut sums: Vec<(usize, Value)> = Vec::new();
        for (index, event) in self.events.iter().enumerate() {
            let moment = (index as u64 + 1) * scale;
            let process = processes.number(&event.process);
            if event.kind == EventKind::Invoke {
                begun.push(index);
                let (key, function, value) = self.asked(model, shape, event)?;
                let call = calls::call(model, function, &value).map_err(|kind| self.error(event, kind))?;
                if matches!(call, Call::Increment(_)) {
                    sums.push((operations.len(), value));
                }
                processes.begin(process, operations.len());
                offsets.push(event.offset);
                operations.push(Operation { process, key, call, invoked: moment, reply: Reply::Unknown });
                continue;
            }
            let Some(id) = processes.end(process) else {
                match event.kind {
                    // What is unknown already stays so.
                    EventKind::Info => continue,
                    _ => return Err(self.error(event, ReadErrorKind::Orphan)),
                }
            };
            let begin = &self.events[begun[id]];
            let asked = &begin.function;
            if *asked != event.function {
                return Err(self.error(event, ReadErrorKind::Orphan));
            }
            if drains && event.kind == EventKind::Ok && calls::is_drain(model, asked) {
                let parts =
                    self.drained(shape, event, &operations[id], (id + 1 == operations.len(), moment))?;
                begun.resize(begun.len() + parts.len().saturating_sub(1), begun[id]);
                offsets.resize(offsets.len() + parts.len().saturating_sub(1), offsets[id]);
                operations[id].reply = Reply::Failed;
                let mut parts = parts.into_iter();
                if let Some(first) = parts.next() {
                    operations[id] = first;
                }
                operations.extend(parts);
                continue;
            }
            let operation = &mut operations[id];
            operation.reply = self.reply(model, shape, (begin, event), operation, moment)?;
        }
        let is_open = |(operation, begun): &(&Operation, &usize)| {
            drains
                && operation.reply == Reply::Unknown
                && calls::is_drain(model, &self.events[**begun].function)
        };
        if let Some((_, begun)) = operations.iter().zip(&begun).find(is_open) {
            let event = &self.events[*begun];
            let value = Value::Word("unknown".into());
            return Err(self.bad(event, &value, "a list, because it may have taken any number of items"));
        }
        calls::settle_sums(&mut operations, &sums);
        let history = operations.into_iter().collect();
        Ok(Recorded { history, lines: self.lines(&offsets), names: processes.names })
    }

    /// Expands a drain into dequeues: sequential if it ran `alone`, otherwise mutually concurrent.
    fn drained(
        &self,
        shape: Shape,
        event: &Event<'_>,
        asked: &Operation,
        (alone, at): (bool, u64),
    ) -> Result<Vec<Operation>, ReadError> {
        let told = match (shape, event.value.pair()) {
            (Shape::Pairs, Some((_, told))) => told,
            _ => &event.value,
        };
        let items = match told {
            Value::Nil => &[][..],
            told => told.items().unwrap_or(std::slice::from_ref(told)),
        };
        let alone = alone && at == asked.invoked + MOMENTS && (items.len() as u64) < MOMENTS / 2;
        let dequeue = |(place, item): (u64, &Value)| {
            let (invoked, at) = if alone {
                (asked.invoked + 2 * place, asked.invoked + 2 * place + 1)
            } else {
                (asked.invoked, at)
            };
            Operation { invoked, reply: Reply::Returned { at, output: item.clone() }, ..asked.clone() }
        };
        if items.contains(&Value::Nil) {
            return Err(self.bad(event, told, "a list of items"));
        }
        Ok((0..).zip(items).map(dequeue).collect())
    }

    /// Builds transactions from `txn` events, whose values are lists of `[:append key value]`, `[:w key value]` and
    /// `[:r key value-or-nil]`.
    ///
    /// # Errors
    ///
    /// Fails on an operation outside `workload`, a list-append read that is not a list or nil, or an unmatched
    /// completion.
    pub fn transactions(&self, workload: Workload) -> Result<Transactions, ReadError> {
        let mut processes = Processes::default();
        let mut transactions: Vec<Transaction> = Vec::new();
        let mut offsets = Vec::new();
        let mut begun: Vec<&Event<'_>> = Vec::new();
        for (moment, event) in self.events.iter().enumerate() {
            let moment = moment as u64 + 1;
            let process = processes.number(&event.process);
            if event.kind == EventKind::Invoke {
                let accesses = self.accesses(event)?;
                if !accesses.iter().all(|access| workload.asks(access)) {
                    return Err(self.bad(event, &event.value, workload.accesses()));
                }
                processes.begin(process, transactions.len());
                offsets.push(event.offset);
                begun.push(event);
                transactions.push(Transaction {
                    process,
                    accesses,
                    invoked: moment,
                    status: Status::Unknown,
                });
                continue;
            }
            let Some(id) = processes.end(process) else {
                match event.kind {
                    EventKind::Info => continue,
                    _ => return Err(self.error(event, ReadErrorKind::Orphan)),
                }
            };
            let transaction = &mut transactions[id];
            match event.kind {
                EventKind::Ok => {
                    let accesses = self.accesses(event)?;
                    let alike = accesses.len() == transaction.accesses.len()
                        && accesses
                            .iter()
                            .zip(&transaction.accesses)
                            .all(|(done, asked)| done.answers(asked));
                    if !alike {
                        return Err(self.error(event, ReadErrorKind::Orphan));
                    }
                    if !accesses.iter().all(|access| workload.answers(access)) {
                        return Err(self.bad(event, &event.value, "a list wherever it was read"));
                    }
                    transaction.accesses = accesses;
                    if self.nil_read == NilRead::Nothing && workload == Workload::RwRegister {
                        transaction
                            .accesses
                            .retain(|access| !matches!(access, Access::Read { value: Value::Nil, .. }));
                    }
                    transaction.status = Status::Committed { at: moment };
                }
                EventKind::Fail if calls::is_timeout(begun[id], event) => {}
                EventKind::Fail => transaction.status = Status::Aborted,
                EventKind::Info | EventKind::Invoke => {}
            }
        }
        Ok(Transactions { transactions, lines: self.lines(&offsets) })
    }

    fn lines(&self, offsets: &[u32]) -> Vec<u32> {
        let (mut line, mut from) = (1, 0);
        let mut lines: Vec<u32> = Vec::with_capacity(offsets.len());
        let mut ends: Vec<u32> = Vec::new();
        for offset in offsets {
            let at = *offset as usize;
            if at >= from {
                // Sums that fit a byte are made many at a time.
                let passed = self.text.as_bytes()[from..at].chunks(255);
                let ends = |bytes: &[u8]| bytes.iter().map(|byte| u8::from(*byte == b'\n')).sum::<u8>();
                line += passed.map(|bytes| u32::from(ends(bytes))).sum::<u32>();
                from = at;
                lines.push(line);
                continue;
            }
            // One of the parts of a drain, which stand on its line.
            if ends.is_empty() {
                ends.extend(self.text.match_indices('\n').map(|(end, _)| end as u32));
            }
            lines.push(ends.partition_point(|end| end < offset) as u32 + 1);
        }
        lines
    }

    fn error(&self, event: &Event<'_>, kind: ReadErrorKind) -> ReadError {
        let (line, column) = locate(self.text, event.offset as usize);
        ReadError { line, column, kind }
    }

    fn bad(&self, event: &Event<'_>, value: &Value, expected: &'static str) -> ReadError {
        let (function, value) = (event.function.to_string(), calls::shortened(value));
        self.error(event, ReadErrorKind::BadValue { function, value, expected })
    }

    /// Where the events name their objects.
    fn shape(&self, model: ModelName) -> Shape {
        let mut invocations = self.events.iter().filter(|event| event.kind == EventKind::Invoke).peekable();
        if invocations.peek().is_some_and(|event| event.function == "txn") {
            return Shape::Single;
        }
        // A map has no operation without a key.
        if model == ModelName::Kv {
            return Shape::Pairs;
        }
        let in_pairs = invocations.all(|event| match (event.key.is_none(), event.value.pair()) {
            (true, Some((_, inner))) => !calls::is_cas(model, &event.function) || inner.pair().is_some(),
            _ => false,
        });
        if in_pairs { Shape::Pairs } else { Shape::Plain }
    }

    /// The object, the function and the argument of an invocation.
    fn asked<'e>(
        &self,
        model: ModelName,
        shape: Shape,
        event: &'e Event<'_>,
    ) -> Result<(Value, &'e str, Value), ReadError> {
        match (shape, &event.key) {
            (_, Some(key)) => Ok((key.clone(), &event.function, event.value.clone())),
            (Shape::Pairs, None) => match event.value.pair() {
                Some((key, value)) => Ok((key.clone(), &event.function, value.clone())),
                None if calls::needs_key_alone(model, &event.function) && event.value != Value::Nil => {
                    Ok((event.value.clone(), &event.function, Value::Nil))
                }
                None => Err(self.bad(event, &event.value, "a pair of key and value, or have a key")),
            },
            (Shape::Single, None) => {
                let mut accesses = self.accesses(event)?;
                match (accesses.pop(), accesses.is_empty()) {
                    (Some(access), true) => {
                        let (function, key, value) = access.parts();
                        Ok((key, function, value))
                    }
                    _ => Err(self.bad(event, &event.value, "one operation")),
                }
            }
            (Shape::Plain, None) => Ok((Value::Nil, &event.function, event.value.clone())),
        }
    }

    fn reply(
        &self,
        model: ModelName,
        shape: Shape,
        (asked, event): (&Event<'_>, &Event<'_>),
        operation: &Operation,
        at: u64,
    ) -> Result<Reply, ReadError> {
        match event.kind {
            EventKind::Ok => {
                let orphan = || self.error(event, ReadErrorKind::Orphan);
                let single;
                let told = match (&event.key, shape, event.value.pair()) {
                    (Some(key), _, _) if *key != operation.key => return Err(orphan()),
                    (None, Shape::Single, _) => {
                        let (key, _, value) = self.asked(model, shape, event)?;
                        single = value;
                        if key != operation.key {
                            return Err(orphan());
                        }
                        &single
                    }
                    (None, Shape::Pairs, Some((key, told))) if *key == operation.key => told,
                    (None, Shape::Pairs, Some(_)) if asked.value.pair().is_some() => return Err(orphan()),
                    // What was answered may stand without its key.
                    _ => &event.value,
                };
                if self.nil_read == NilRead::Nothing
                    && *told == Value::Nil
                    && calls::is_value(model, &operation.call)
                {
                    return Ok(Reply::Unknown);
                }
                match calls::output(model, &operation.call, told) {
                    Ok(output) => Ok(Reply::Returned { at, output }),
                    Err(expected) => Err(self.bad(event, told, expected)),
                }
            }
            EventKind::Fail if calls::is_timeout(asked, event) => Ok(Reply::Unknown),
            EventKind::Fail => {
                // A failure with another cause says nothing about the value.
                let is_plain = event.error == Value::Nil && event.value == asked.value;
                Ok(
                    if is_plain
                        && calls::is_cas(model, &event.function)
                        && self.failed_cas == FailedCas::Mismatch
                    {
                        Reply::Returned { at, output: Value::Bool(false) }
                    } else {
                        Reply::Failed
                    },
                )
            }
            EventKind::Info | EventKind::Invoke => Ok(Reply::Unknown),
        }
    }

    fn accesses(&self, event: &Event<'_>) -> Result<Vec<Access>, ReadError> {
        let bad = |value: &Value| {
            self.bad(event, value, "a list of [:append key value], [:w key value] and [:r key value]")
        };
        // A single operation may stand without the list around it.
        if event.function != "txn" {
            let (key, value) = match (&event.key, event.value.pair()) {
                (Some(key), _) => (key, &event.value),
                (None, Some((key, value))) => (key, value),
                (None, None) => return Err(bad(&event.value)),
            };
            let access = Access::new(&event.function, key.clone(), value.clone());
            return Ok(vec![access.ok_or_else(|| bad(&event.value))?]);
        }
        let Value::List(items) = &event.value else { return Err(bad(&event.value)) };
        items
            .iter()
            .map(|item| {
                let Value::List(parts) = item else { return Err(bad(item)) };
                match &**parts {
                    [Value::Word(name) | Value::Text(name), key, value] => {
                        let access = Access::new(name.trim_start_matches(':'), key.clone(), value.clone());
                        access.ok_or_else(|| bad(item))
                    }
                    _ => Err(bad(item)),
                }
            })
            .collect()
    }
}

/// Where the events name their objects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// In a field of its own, or there is but one object.
    Plain,
    /// As the first of a pair.
    Pairs,
    /// Inside a transaction of one operation.
    Single,
}

/// Each process's operation in flight.
#[derive(Default)]
struct Processes {
    open: QuickMap<u64, usize>,
    numbers: QuickMap<Value, u64>,
    names: Vec<(u64, String)>,
}

impl Processes {
    fn number(&mut self, process: &Value) -> u64 {
        if let Value::Int(number @ 0..) = process {
            return *number as u64;
        }
        if let Some(number) = self.numbers.get(process) {
            return *number;
        }
        let number = NAMED_FIRST + self.names.len() as u64;
        self.numbers.insert(process.clone(), number);
        self.names.push((number, process.to_string()));
        number
    }

    fn begin(&mut self, process: u64, id: usize) {
        self.open.insert(process, id);
    }

    fn end(&mut self, process: u64) -> Option<usize> {
        self.open.remove(&process)
    }
}

/// Above every number that a process can have of its own.
const NAMED_FIRST: u64 = 1 << 63;
/// Moments for each event, where one may stand for several operations.
const MOMENTS: u64 = 1 << 31;
