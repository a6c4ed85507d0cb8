//! Checks a register for linearizability. It is stored in a write-ahead log on a simulated disk that fails,
//! fills up and loses unsynced writes in a crash.
//!
//! Print one run with `QUORATE_SEED=3 cargo run -p quorate-sim --example hello_disk`. To see a failure
//! report, acknowledge writes in `Task::Ask` instead of `Task::Sync`.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::clients::{Answers, Asked, Clients, RequestId};
use quorate_sim::faults::{DiskPromise, Disks};
use quorate_sim::node::Start;
use quorate_sim::world::Allowance;
use quorate_sim::{Action, Event, Faults, Node, Promise, Rng, Seeds, Time, Violation, World};
use quorate_wal::simulated::{Chances, CrashFates};
use quorate_wal::{Config, Error, Log, SimulatedDisk, StreamId};

struct Server {
    disk: SimulatedDisk,
    log: Log<SimulatedDisk>,
    value: Value,
    waiting: Vec<RequestId>,
    answers: Answers,
    faults: Disks,
    allowance: Allowance,
    rng: Rng,
    actions: VecDeque<Action<Self>>,
}

#[derive(Debug)]
enum Task {
    Ask(RequestId, Call),
    /// Syncs the pending writes, then acknowledges them.
    Sync,
}

impl Server {
    /// Recovers from what the crash left of the disk.
    fn start(start: Start<Self>, faults: Disks, answers: Answers) -> Result<Self, Violation> {
        let Start { previous, mut rng, allowance, .. } = start;
        let disk = previous.map_or_else(|| SimulatedDisk::new(rng.next_u64()), |previous| previous.disk);
        disk.set_chances(Chances::none());
        disk.crash(CrashFates::Random);
        let broken = |error: Error| Violation::new("the log opens", error.to_string());
        let log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096)).map_err(broken)?;
        let range = log.range(STREAM);
        let last = log.read(STREAM, range.start, range.end, usize::MAX).map_err(broken)?.pop();
        let value = last.and_then(|(_, bytes)| bytes.first_chunk().map(|chunk| i64::from_be_bytes(*chunk)));
        let value = value.map_or(Value::Nil, Value::from);
        let (waiting, actions) = (Vec::new(), VecDeque::new());
        Ok(Self { disk, log, value, waiting, answers, faults, allowance, rng, actions })
    }

    fn work(&mut self, task: Task) -> Result<(), Error> {
        // Every operation on the disk may fail, unless too many nodes are down already.
        let Disks { failures, full, .. } = self.faults;
        let fails = self.allowance.one_more();
        self.disk.set_chances(if fails {
            Chances { failures, full, ..Chances::none() }
        } else {
            Chances::none()
        });
        match task {
            Task::Ask(request, Call::Write(Value::Int(number))) => {
                let index = self.log.range(STREAM).end;
                self.log.append(STREAM, index, &number.to_be_bytes())?;
                self.log.write()?;
                self.value = number.into();
                self.waiting.push(request);
                let most = Duration::from_millis(5) + self.faults.completion_delay_max;
                let delay = self.rng.duration(Duration::ZERO..most);
                self.actions.push_back(Action::After { delay, task: Task::Sync });
            }
            // Reads must not return a value that is not yet durable.
            Task::Ask(request, Call::Read) if self.waiting.is_empty() => {
                self.answers.done(request, self.value.clone());
            }
            Task::Ask(request, _) => self.answers.failed(request),
            Task::Sync => {
                self.log.sync()?;
                self.waiting.drain(..).for_each(|request| self.answers.done(request, Value::Nil));
            }
        }
        Ok(())
    }
}

impl Node for Server {
    type Message = ();
    type Task = Task;

    fn handle(&mut self, _: Time, event: Event<Self>) {
        let Event::Task(task) = event else { return };
        if self.work(task).is_err() {
            // A failed log is unusable, so crash and recover on restart.
            self.actions.push_back(Action::Crash { lasting: Duration::from_millis(20) });
        }
    }

    fn poll(&mut self) -> Option<Action<Self>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn is_disk_task(task: &Task) -> bool {
        matches!(task, Task::Sync)
    }

    fn disk_faults() -> DiskPromise {
        DiskPromise {
            stalls: true,
            late_completions: true,
            full: true,
            failures: true,
            ..DiskPromise::default()
        }
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let promise = Promise { disks: Server::disk_faults(), ..Promise::default() };
    Seeds::from_env(0..200, "cargo run -p quorate-sim --example hello_disk")?.check(|run| {
        let faults = Faults::draw_within(&mut run.swarm, &promise);
        let mut clients = Clients::new(&mut run.swarm, 3);
        let (answers, disks) = (clients.answers(), faults.disks.clone());
        let mut world = World::new(&mut run.swarm, &run.trace, move |start| {
            Server::start(start, disks.clone(), answers.clone())
        });
        world.add(1)?;
        let ask = |rng: &mut Rng, request: RequestId| {
            let call = if rng.chance(400_000) { Call::Read } else { Call::Write((request.0 as i64).into()) };
            Asked { key: Value::Nil, call: call.clone(), task: Task::Ask(request, call) }
        };
        world.unleash(faults);
        clients.run(&mut world, Time::from_millis(8_000), ask)?;
        world.heal()?;
        clients.finish(&mut world)?;
        world.demand("it is up", Duration::from_secs(1), |world| world.alive().count() == 1)?;
        clients.run(&mut world, Time::from_millis(12_000), ask)?;
        clients.recorder().demand_linearizable(&Register::default(), &Budget::default(), &run.trace)
    });
    Ok(())
}

const STREAM: StreamId = StreamId::new(1);
