//! Pairs the events of single operations.

use super::super::history::{History, Operation, Reply};
use super::super::linear::intern::QuickMap;
use super::super::models::Call;
use super::super::value::Value;
use super::calls;
use super::error::{ReadError, ReadErrorKind};
use super::event::{Event, EventKind, FailedCas, NilRead};
use super::name::ModelName;
use super::recording::Recording;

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

impl Recording<'_> {
    /// Pairs invocations with completions to build a history for `model`.
    ///
    /// # Errors
    ///
    /// Fails on an operation or value that the model does not support, a missing value, an unmatched completion, a
    /// `drain` with an unknown outcome, or timestamps that give no order.
    pub fn history(&self, model: ModelName) -> Result<Recorded, ReadError> {
        let shape = self.shape(model);
        let is_drain = |event: &Event<'_>| calls::is_drain(model, &event.function);
        let scale = if model == ModelName::Queue && self.events.iter().any(is_drain) { MOMENTS } else { 1 };
        let has_values = self.events.iter().any(|event| event.value != Value::Nil);
        let mut processes = Processes::default();
        let pairs = self.pairs(&mut processes)?;
        let mut operations: Vec<Operation> = Vec::with_capacity(pairs.len());
        let mut offsets = Vec::with_capacity(pairs.len());
        // What each addition to a counter was asked for.
        let mut sums: Vec<(usize, Value)> = Vec::new();
        for Pair { process, begin, invoked, end } in pairs {
            let (key, function, mut value) = self.asked(model, shape, begin)?;
            let told = match end {
                Some((end, _)) if end.kind == EventKind::Ok => {
                    Some(self.told(model, shape, (begin, end), &key)?)
                }
                _ => None,
            };
            let ended = end.map(|(end, _)| end);
            let late = ended
                .filter(|end| end.kind == EventKind::Info && shape == Shape::Plain)
                .map(|end| &end.value);
            if let Some(told) = told.as_ref().or(late.filter(|_| value == Value::Nil)) {
                if calls::replaces(model, function, &value, told) {
                    value = told.clone();
                }
            }
            if let Some(event) = calls::lacks_value(model, (function, &value), (begin, ended), has_values) {
                return Err(self.error(event, ReadErrorKind::Missing("value")));
            }
            let call = calls::call(model, function, &value).map_err(|kind| self.error(begin, kind))?;
            if matches!(call, Call::Increment(_)) {
                sums.push((operations.len(), value));
            }
            let mut operation =
                Operation { process, key, call, invoked: invoked * scale, reply: Reply::Unknown };
            if let Some((end, at)) = end {
                operation.reply =
                    self.reply(model, (begin, end), told.as_ref(), &operation.call, at * scale)?;
            }
            if scale == MOMENTS && is_drain(begin) {
                operations.extend(self.drained(ended.unwrap_or(begin), operation)?);
            } else {
                operations.push(operation);
            }
            offsets.resize(operations.len(), begin.offset);
        }
        calls::settle_sums(&mut operations, &sums);
        let history = operations.into_iter().collect();
        Ok(Recorded { history, lines: self.lines(&offsets), names: processes.names })
    }

    fn pairs(&self, processes: &mut Processes) -> Result<Vec<Pair<'_>>, ReadError> {
        let mut pairs: Vec<Pair<'_>> = Vec::with_capacity(self.events.len() / 2 + 1);
        for (moment, event) in (1..).zip(self.ordered()?) {
            let process = processes.number(&event.process);
            if event.kind == EventKind::Invoke {
                processes.begin(process, pairs.len());
                pairs.push(Pair { process, begin: event, invoked: moment, end: None });
                continue;
            }
            match processes.end(process).map(|id| &mut pairs[id]) {
                Some(pair) if event.function.is_empty() || event.function == pair.begin.function => {
                    pair.end = Some((event, moment));
                }
                // What is unknown already stays so.
                None if event.kind == EventKind::Info => {}
                _ => return Err(self.error(event, ReadErrorKind::Orphan)),
            }
        }
        Ok(pairs)
    }

    /// Expands a drain into dequeues: sequential if it ran alone, otherwise mutually concurrent.
    fn drained(&self, event: &Event<'_>, asked: Operation) -> Result<Vec<Operation>, ReadError> {
        let (at, told) = match &asked.reply {
            Reply::Returned { at, output } => (*at, output),
            Reply::Failed => return Ok(vec![asked]),
            Reply::Unknown => {
                let value = Value::Word("unknown".into());
                return Err(self.bad(event, &value, "a list, because it may have taken any number of items"));
            }
        };
        let items = match told {
            Value::Nil => &[][..],
            told => told.items().unwrap_or(std::slice::from_ref(told)),
        };
        let alone = at == asked.invoked + MOMENTS && (items.len() as u64) < MOMENTS / 2;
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
        if items.is_empty() {
            return Ok(vec![Operation { reply: Reply::Failed, ..asked }]);
        }
        Ok((0..).zip(items).map(dequeue).collect())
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

    /// The value of a successful completion, without its key.
    fn told(
        &self,
        model: ModelName,
        shape: Shape,
        (asked, event): (&Event<'_>, &Event<'_>),
        own: &Value,
    ) -> Result<Value, ReadError> {
        let (key, told) = match (&event.key, shape, event.value.pair()) {
            (Some(key), _, _) => (key.clone(), event.value.clone()),
            (None, Shape::Single, _) => self.asked(model, shape, event).map(|(key, _, told)| (key, told))?,
            (None, Shape::Pairs, Some((key, told))) if key == own || asked.value.pair().is_some() => {
                (key.clone(), told.clone())
            }
            // What was answered may stand without its key.
            _ => return Ok(event.value.clone()),
        };
        if key == *own { Ok(told) } else { Err(self.error(event, ReadErrorKind::Orphan)) }
    }

    /// The outcome of `call`. `told` is the value of a successful completion.
    fn reply(
        &self,
        model: ModelName,
        (asked, event): (&Event<'_>, &Event<'_>),
        told: Option<&Value>,
        call: &Call,
        at: u64,
    ) -> Result<Reply, ReadError> {
        match told {
            Some(told) => {
                if self.nil_read == NilRead::Nothing && *told == Value::Nil && calls::is_value(model, call) {
                    return Ok(Reply::Unknown);
                }
                match calls::output(model, call, told) {
                    Ok(output) => Ok(Reply::Returned { at, output }),
                    Err(expected) => Err(self.bad(event, told, expected)),
                }
            }
            None if event.kind == EventKind::Info || calls::is_timeout(asked, event) => Ok(Reply::Unknown),
            None => {
                // A failure with another cause says nothing about the value.
                let is_plain = event.error == Value::Nil && event.value == asked.value;
                Ok(
                    if is_plain
                        && calls::is_cas(model, &asked.function)
                        && self.failed_cas == FailedCas::Mismatch
                    {
                        Reply::Returned { at, output: Value::Bool(false) }
                    } else {
                        Reply::Failed
                    },
                )
            }
        }
    }
}

/// An invocation and its completion, with their positions in real-time order.
struct Pair<'e> {
    process: u64,
    begin: &'e Event<'e>,
    invoked: u64,
    end: Option<(&'e Event<'e>, u64)>,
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
pub(super) struct Processes {
    open: QuickMap<u64, usize>,
    numbers: QuickMap<Value, u64>,
    names: Vec<(u64, String)>,
}

impl Processes {
    pub(super) fn number(&mut self, process: &Value) -> u64 {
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

    pub(super) fn begin(&mut self, process: u64, id: usize) {
        self.open.insert(process, id);
    }

    pub(super) fn end(&mut self, process: u64) -> Option<usize> {
        self.open.remove(&process)
    }
}

/// Above every number that a process can have of its own.
const NAMED_FIRST: u64 = 1 << 63;
/// Moments for each event, where one may stand for several operations.
const MOMENTS: u64 = 1 << 31;
