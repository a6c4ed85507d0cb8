//! A node with its disk and hint queue, each with delays during which it can crash.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, Rng, Time};
use quorate_quorum::View;
use quorate_quorum::error::Error;
use quorate_quorum::hints::{Due, HintQueue};
use quorate_quorum::procedure::{Procedure, ProcedureId};
use quorate_quorum::protocol::{Input, Message, Node as Replica, Operation, OperationId, Output, Success};
use quorate_sim::faults::DiskPromise;
use quorate_sim::node::{Start, WallClock};
use quorate_sim::{Action, Event, Node, Violation};
use quorate_storage::io::WriteId;
use quorate_storage::{Key, KeyspaceId, Storage};

use super::disk::Disk;
use super::journal::JournaledFile;
use super::operator::{Board, Mounted};
use super::options::{CLOCK_OFFSETS, Options};

/// The result of an operation.
pub(crate) type Outcome = Result<Success, Error>;

#[derive(Debug)]
pub(crate) struct Host {
    node: NodeId,
    core: Replica,
    disk: Disk,
    /// It has the same contents as `disk`.
    file: Option<JournaledFile>,
    hint_queue: HintQueue,
    wall: WallClock,
    rng: Rng,
    board: Board,
    options: Rc<Options>,
    now: Time,
    /// When to check the wall clock and the hint queue next.
    look: Time,
    /// Whether a turn to execute the core's outputs is scheduled.
    turning: bool,
    /// Whether it runs on another cluster's volume.
    is_stranger: bool,
    is_foreign_backup: bool,
    /// Until when the link to each peer is busy.
    busy: BTreeMap<NodeId, Time>,
    procedures: BTreeMap<ProcedureId, Procedure>,
    actions: VecDeque<Action<Self>>,
}

#[derive(Debug)]
pub(crate) enum Task {
    Operate {
        id: OperationId,
        operation: Operation,
        within: Duration,
    },
    View(View),
    Procedure(Procedure),
    Forsake(NodeId),
    /// Writes up to this one are durable.
    Synced(WriteId),
    /// The disk has read something.
    Read(Input),
    /// Handles the core's outputs for the inputs since the last turn.
    Turn,
    /// A message has left through a slow link.
    Sent(NodeId, Message),
    /// The operator stops the node to correct a mistake.
    Stop,
}

impl Host {
    pub(crate) fn start(start: Start<Self>, board: &Board, options: &Rc<Options>) -> Result<Self, Violation> {
        let Start { node, life, now, previous, mut rng, wall, .. } = start;
        let mut file = None;
        let mut disk = match previous {
            Some(previous) => {
                file = previous.file;
                previous.disk
            }
            None => Disk::new(&mut rng),
        };
        if let Some(open) = file.take() {
            // redb keeps no batch that was not synced.
            disk.writes.clear();
            file = Some(open.crash(&disk.durable, options.keyspace)?);
        }
        disk.crash(&mut rng);
        let own = disk.durable.clone();
        let mut notes = board.notes();
        let mounted = if life > 0 { notes.mount(node, &mut disk, options, &mut rng)? } else { Mounted::Own };
        if options.journal && (file.is_none() || disk.durable != own) {
            file = Some(JournaledFile::with(&disk.durable));
        }
        let is_founder = life == 0 && options.first.is_member(node);
        let is_stranger = mounted == Mounted::Foreign;
        // With procedures, no one edits a configuration. New storage gets the view from a seed.
        let keeps_config = options.procedures && !disk.durable.states.is_empty();
        let view = if is_founder || is_stranger || keeps_config {
            options.first.clone()
        } else {
            notes.view.clone()
        };
        let mut config = options.config(node, view);
        let is_foreign_backup = is_stranger && disk.is_restored();
        config.start = if is_founder || disk.is_restored() {
            quorate_quorum::config::Start::Found
        } else {
            quorate_quorum::config::Start::Join
        };
        drop(notes);
        let recovered = disk.recovered();
        let broken = |error: String| Violation::new("a node starts", error);
        let limits = config.hints;
        let mut core = Replica::new(config, recovered, BootId::new(rng.next_u64()), rng.next_u64(), now)
            .map_err(|error| broken(error.to_string()))?;
        core.lower_caps(options.cap_max);
        let hint_queue = HintQueue::open(&mut disk.hints, KeyspaceId::new(0), limits)
            .map_err(|error| broken(error.to_string()))?;
        let mut actions = VecDeque::new();
        if mounted != Mounted::Own {
            actions.push_back(Action::After { delay: Duration::from_millis(700), task: Task::Stop });
        }
        let (board, options, busy) = (board.clone(), Rc::clone(options), BTreeMap::new());
        let mut host = Self {
            node,
            core,
            disk,
            file,
            hint_queue,
            wall,
            rng,
            board,
            options,
            now,
            look: now,
            turning: false,
            is_stranger,
            is_foreign_backup,
            busy,
            procedures: BTreeMap::new(),
            actions,
        };
        host.look_around();
        host.drain();
        Ok(host)
    }

    pub(crate) fn core(&self) -> &Replica {
        &self.core
    }

    pub(crate) fn has_hints(&self) -> bool {
        !self.hint_queue.is_empty()
    }

    pub(crate) fn records(&self) -> &BTreeMap<Key, Bytes> {
        &self.disk.seen.records
    }

    pub(crate) fn is_synced(&self) -> bool {
        !self.turning && self.disk.writes.is_empty()
    }

    pub(crate) fn has_unsynced_writes(&self) -> bool {
        !self.disk.writes.is_empty()
    }

    pub(crate) fn copy_disk(&self) -> Disk {
        self.disk.copy()
    }

    fn wall(&self) -> Time {
        self.wall.now() + *self.board.notes().clock_offsets.get(&self.node).unwrap_or(&CLOCK_OFFSETS[1])
    }

    fn look_around(&mut self) {
        if self.now < self.look {
            return;
        }
        self.look = self.now + Duration::from_millis(100);
        let wall = self.wall();
        self.input(Input::Wall(wall));
        if self.options.losses > 0 && !self.is_stranger && self.rng.chance(30_000) {
            self.board.notes().back_up(self.core.status().node, &self.disk);
        }
        for Due { id, owner, key, record } in
            self.hint_queue.due(&mut self.disk.hints, self.now, wall).unwrap_or_default()
        {
            self.input(Input::Replay { id, owner, key, record });
        }
        self.core.report_hints(self.hint_queue.len());
        if let Some(file) = &self.file {
            // A health check moves records out of the journal. It also syncs, which the model would miss.
            if self.disk.writes.is_empty() && self.rng.chance(50_000) {
                file.storage.check_health().expect("the file is intact");
            }
        }
    }

    fn input(&mut self, input: Input) {
        let epoch = self.core.view().epoch;
        self.core.handle(self.now, input);
        if self.core.view().epoch != epoch && !self.is_stranger {
            self.board.notes().adopted(self.core.view(), self.options.procedures);
        }
    }

    fn drain(&mut self) {
        while let Some(output) = self.core.poll() {
            self.output(output);
        }
        for (id, result) in self.core.finished_procedures() {
            let procedure = self.procedures.remove(&id).expect("a procedure ends once");
            self.board.notes().finished.push((procedure, result));
        }
        let status = self.core.status();
        assert!(!(self.is_foreign_backup && status.is_full), "a backup of another cluster was admitted");
        self.board.notes().observe(status.node, status.is_full && !self.is_stranger);
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Send { to, message, .. } => self.send(to, message),
            Output::Persist { id, batch } => {
                self.disk.seen.apply(&batch);
                if let Some(file) = &mut self.file {
                    file.storage.write(&batch).expect("the file is writable");
                }
                self.disk.writes.push_back((id, batch));
                let delay = self.rng.duration(Duration::from_micros(50)..self.options.sync_max);
                self.actions.push_back(Action::After { delay, task: Task::Synced(id) });
            }
            Output::Load { key } => {
                let record = match &self.file {
                    Some(file) => file.storage.get(&key).expect("the file is readable"),
                    None => self.disk.seen.records.get(&key).cloned(),
                };
                self.read(Input::Loaded { key, record });
            }
            Output::Scan { id, keyspace, from, bytes_max } => {
                let scanned = match &self.file {
                    Some(file) => {
                        file.storage.scan(keyspace, &from, bytes_max).expect("the file is readable")
                    }
                    None => self.disk.seen.scan(keyspace, &from, bytes_max),
                };
                self.read(Input::Scanned { id, scanned });
            }
            Output::KeepHint { id, owner, key, record } => {
                let wall = self.wall();
                let kept =
                    self.hint_queue.keep(&mut self.disk.hints, wall, owner, &key, &record).unwrap_or(false);
                self.hint_queue.sync(&mut self.disk.hints).expect("it is in memory");
                self.input(Input::HintKept { id, kept });
            }
            Output::Replayed { id, delivered } => self.hint_queue.replayed(self.now, id, delivered),
            Output::Reply { .. } if self.is_stranger => {}
            Output::Reply { id, result } => {
                self.board.notes().answers.push((id, result.map_err(|failure| failure.error)));
            }
            Output::Event(quorate_quorum::status::Event::Lost { .. }) => {
                self.board.notes().has_named_loss = true
            }
            Output::Event(_) => {}
        }
    }

    /// Queues a message behind the earlier ones on its link, or drops it if the queue is full.
    fn send(&mut self, to: NodeId, message: Message) {
        if self.options.bytes_per_second == 0 {
            return self.actions.push_back(Action::Send { to, message });
        }
        let busy = self.busy.entry(to).or_insert(self.now);
        if busy.since(self.now) < Duration::from_millis(200) {
            let bytes = message.encode().len() as u64;
            *busy = self.now.max(*busy) + Duration::from_secs(bytes) / self.options.bytes_per_second;
            self.actions
                .push_back(Action::After { delay: busy.since(self.now), task: Task::Sent(to, message) });
        }
    }

    /// Delivers the result of a read immediately or after a delay.
    fn read(&mut self, input: Input) {
        if self.is_stalled() {
            return self.actions.push_back(Action::After { delay: STALL_POLL, task: Task::Read(input) });
        }
        if self.options.read_max.is_zero() {
            return self.input(input);
        }
        let delay = self.rng.duration(Duration::ZERO..self.options.read_max);
        self.actions.push_back(Action::After { delay, task: Task::Read(input) });
    }

    fn is_stalled(&self) -> bool {
        self.board.notes().stalled == Some(self.node)
    }

    /// Makes the writes up to `id` durable.
    fn sync(&mut self, id: WriteId) {
        let mut count = self.disk.writes.partition_point(|(write, _)| *write <= id);
        if let (Some(file), 1..) = (&mut self.file, count) {
            // The sync of a file also covers the later writes.
            file.storage.sync().expect("the file is writable");
            count = self.disk.writes.len();
        }
        for (_, batch) in self.disk.writes.drain(..count) {
            self.disk.durable.apply(&batch);
        }
    }
}

impl Node for Host {
    type Message = Message;
    type Task = Task;

    fn handle(&mut self, now: Time, event: Event<Self>) {
        self.now = now;
        self.look_around();
        let is_turn = matches!(event, Event::Task(Task::Turn));
        match event {
            Event::Message { from, message } => self.input(Input::Message { from, message }),
            Event::Deadline => self.input(Input::Deadline),
            Event::Task(Task::Operate { id, mut operation, within }) => {
                operation.deadline = now + within;
                self.input(Input::Operate { id, operation });
            }
            Event::Task(Task::Sent(to, message)) => self.actions.push_back(Action::Send { to, message }),
            Event::Task(Task::Stop) if self.board.notes().is_finished() => {}
            Event::Task(Task::Stop) => {
                self.actions.push_back(Action::Crash { lasting: Duration::from_millis(10) })
            }
            Event::Task(Task::View(view)) => self.input(Input::View(view)),
            Event::Task(Task::Procedure(procedure)) => {
                self.procedures.insert(self.core.start_procedure(now, procedure.clone()), procedure);
            }
            Event::Task(Task::Forsake(node)) => self.input(Input::Forsake(node)),
            Event::Task(task @ (Task::Read(_) | Task::Synced(_))) if self.is_stalled() => {
                self.actions.push_back(Action::After { delay: STALL_POLL, task });
            }
            Event::Task(Task::Read(input)) => self.input(input),
            Event::Task(Task::Synced(id)) => {
                self.sync(id);
                if self.options.losses > 0 && !self.is_stranger {
                    self.board.notes().metadata.insert(self.core.status().node, self.disk.recovered());
                }
                self.input(Input::Persisted(id));
            }
            Event::Task(Task::Turn) => self.turning = false,
        }
        if self.options.turn_max.is_zero() || is_turn {
            self.drain();
        } else if !self.turning {
            self.turning = true;
            let delay = self.rng.duration(Duration::ZERO..self.options.turn_max);
            self.actions.push_back(Action::After { delay, task: Task::Turn });
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        Some(self.core.deadline().map_or(self.look, |deadline| deadline.min(self.look)))
    }

    fn fingerprint(&self) -> u64 {
        self.core.fingerprint()
    }

    fn digest(message: &Message) -> Option<u64> {
        Some(xxhash_rust::xxh3::xxh3_64(&message.encode()))
    }

    fn is_disk_task(task: &Task) -> bool {
        matches!(task, Task::Synced(_) | Task::Read(_))
    }

    fn disk_faults() -> DiskPromise {
        DiskPromise { stalls: true, ..DiskPromise::default() }
    }
}

/// How often a stalled disk checks whether it may go on.
const STALL_POLL: Duration = Duration::from_millis(200);
