use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_raft::config::Draws;
use quorate_raft::engine::{
    AdminRequest, BootId, Core, Engine, Envelope, Input, Output, ReadId, ReadLevel, Snapshots, Time,
};
use quorate_raft::members::Change;
use quorate_raft::simulation::snapshot_taken;
use quorate_raft::state_machine::Bytes;
use quorate_raft::status::Status;
use quorate_raft::storage::{Memory, Storage};
use quorate_raft::{Config, NodeId};

/// Engines with instant disks, stepped one message at a time.
pub(super) struct Net {
    engines: BTreeMap<u64, Engine>,
    snapshots: BTreeMap<u64, Snapshots>,
    disks: BTreeMap<u64, Memory>,
    queue: VecDeque<(u64, u64, Envelope)>,
    now: Time,
    boots: u64,
    tune: fn(&mut Config),
    /// Only these nodes can talk.
    pub(super) connected: Vec<u64>,
    pub(super) drops: fn(&Envelope) -> bool,
    pub(super) reads_ready: usize,
    pub(super) delivered: Vec<Envelope>,
    pub(super) dropped: Vec<Envelope>,
}

impl Net {
    /// Voters 1 to 3, led by node 1, and learners 4 and 5.
    pub(super) fn new(tune: fn(&mut Config)) -> Self {
        let (engines, disks, queue, delivered) = Default::default();
        let connected = (1..=5).collect();
        let mut net = Self {
            engines,
            snapshots: BTreeMap::new(),
            disks,
            queue,
            now: Time::ZERO,
            boots: 0,
            tune,
            connected,
            drops: |_| false,
            reads_ready: 0,
            delivered,
            dropped: Vec::new(),
        };
        (1..=5).for_each(|id| net.restart(id));
        net.change(2, Change::new().add_learner(4, "d:1").add_learner(5, "e:1"));
        for target in [2, 1] {
            net.admin(3, AdminRequest::TransferLeadership(target.into()));
            net.pass();
        }
        assert_eq!(net.leaders(), [1]);
        net
    }

    pub(super) fn restart(&mut self, id: u64) {
        self.boots += 1;
        let mut config = Config::new(id).members([(1, "a:1"), (2, "b:1"), (3, "c:1")]);
        (self.tune)(&mut config);
        let recovered = self.disks.entry(id).or_insert(Memory::new(0)).recover().expect("it recovers");
        let draws = Draws { boot: BootId::new(self.boots), seed: self.boots };
        let (engine, snapshots) = crate::engines::start_with(config, recovered, draws, self.now);
        self.engines.insert(id, engine);
        self.snapshots.insert(id, snapshots);
        self.input(id, Input::Deadline);
    }

    pub(super) fn status(&self, id: u64) -> Status {
        self.engines[&id].status()
    }

    pub(super) fn holds_lease(&self, id: u64) -> bool {
        self.engines[&id].lease_expiry().is_some_and(|expiry| self.now < expiry)
    }

    pub(super) fn last(&self, id: u64) -> u64 {
        self.status(id).last.index
    }

    pub(super) fn voters(&self, id: u64) -> Vec<u64> {
        self.engines[&id].members().voters().map(NodeId::get).collect()
    }

    pub(super) fn leaders(&self) -> Vec<u64> {
        self.connected.iter().copied().filter(|id| self.status(*id).leader == Some((*id).into())).collect()
    }

    pub(super) fn admin(&mut self, id: u64, request: AdminRequest) {
        self.input(id, Input::Admin { id: 0, request });
    }

    pub(super) fn change(&mut self, id: u64, change: Change) {
        self.admin(id, AdminRequest::Change(change));
    }

    /// Runs a change until node 1 has appended the joint configuration, and returns its index.
    pub(super) fn enter_joint(&mut self, change: Change) -> u64 {
        let joint = self.last(1) + 2;
        self.change(1, change);
        assert!(self.run_until(|net| net.last(1) == joint));
        joint
    }

    pub(super) fn read(&mut self, id: u64) {
        self.input(id, Input::Read { id: ReadId(0), level: ReadLevel::Linearizable });
    }

    pub(super) fn pass(&mut self) {
        self.run_until(|_| false);
    }

    /// Runs for at most four simulated seconds.
    pub(super) fn run_until(&mut self, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + Duration::from_secs(4);
        while !done(self) && self.now < end {
            let Some((from, to, envelope)) = self.queue.pop_front() else {
                self.now += Duration::from_millis(5);
                (1..=5).for_each(|id| self.input(id, Input::Deadline));
                continue;
            };
            if (self.drops)(&envelope) {
                self.dropped.push(envelope);
            } else if self.connected.contains(&from) && self.connected.contains(&to) {
                self.delivered.push(envelope.clone());
                self.input(to, Input::Received { from: from.into(), envelope });
            }
        }
        done(self)
    }

    pub(super) fn input(&mut self, id: u64, input: Input) {
        let (engine, disk) = self.engines.get_mut(&id).zip(self.disks.get_mut(&id)).expect("it was started");
        engine.handle(self.now, input);
        while let Some(output) = engine.poll() {
            match output {
                Output::Send { to, envelope } => self.queue.push_back((id, to.get(), envelope)),
                Output::ReadReady { .. } => self.reads_ready += 1,
                output => {
                    if let Some(completion) = carry_out(disk, &self.snapshots[&id], output) {
                        engine.handle(self.now, completion);
                    }
                }
            }
        }
    }
}

fn carry_out(disk: &mut Memory, snapshots: &Snapshots, output: Output) -> Option<Input> {
    Some(match output {
        Output::Persist(write) => {
            disk.write(&write).expect("the write is valid");
            Input::Persisted(write.id)
        }
        Output::Load(request) => Input::Loaded {
            request,
            entries: disk.entries(request.from, request.to, request.max_bytes).ok()?,
        },
        Output::Snapshot(task) => snapshots.run(task, disk).ok()??,
        Output::Apply(batch) => Input::Applied(batch.last()?.id.index),
        Output::Restore(meta) => Input::Applied(meta.last.index),
        Output::TakeSnapshot { last } => snapshot_taken(last, Bytes::new()),
        _ => return None,
    })
}
