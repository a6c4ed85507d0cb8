//! Calls each workload through all nodes and clients, and records the answers that break a property.

mod restored;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::core::{Outcome, Rng};
use tokio::sync::{Notify, OwnedRwLockReadGuard, RwLock};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::model::Model;
use crate::workload::{Access, Answer, Failure, Workload};

/// The calls of the whole application. Clones share them.
#[derive(Clone)]
pub struct Load(Arc<Mutex<State>>);

/// A node or a client through which the load calls the services.
pub struct Entrance {
    name: String,
    accesses: Vec<Access>,
    /// A load balancer sends requests only to a node that is ready.
    is_ready: Box<dyn Fn() -> bool + Send + Sync>,
    /// Each call in flight holds it for reading.
    calls: Arc<RwLock<()>>,
}

/// What each key must have reached at one moment.
#[derive(Clone, Default)]
pub struct Floors(BTreeMap<Key, u64>);

/// What must hold for each service in each event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Property {
    /// No acknowledged write is lost, and no read breaks the service's consistency.
    Consistent,
    /// A node that reports ready has loaded its data.
    LoadedWhenReady,
    /// During a planned step, no call fails or ends as unknown, except for a documented refusal.
    Undisturbed,
    /// When a fault has ended, the cluster returns to full health by itself.
    Recovers,
    /// The reason of an unhealthy node names the true cause.
    TrueReason,
}

/// One breach of a property.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The name of a service, or of one of its workloads such as `kv/update`.
    pub subject: String,
    /// What should have held.
    pub property: Property,
    /// The time since the load began.
    pub at: Duration,
    /// What was seen.
    pub detail: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    workload: &'static str,
    name: &'static str,
}

struct State {
    rng: Rng,
    began: Instant,
    /// The mean pause after each call of a key.
    pause: Duration,
    /// Until then, no call pauses.
    surge_end: Instant,
    surge_begun: Arc<Notify>,
    entrances: Vec<Arc<Entrance>>,
    models: BTreeMap<Key, Model>,
    writers: JoinSet<()>,
    excuse: Excuse,
    /// How many faults have begun, so that a call notices one that has also ended during the call.
    faults: u64,
    acknowledged: BTreeMap<&'static str, u64>,
    violations: Vec<Violation>,
}

/// Which calls may fail now.
#[derive(Clone, Copy, Default)]
struct Excuse {
    is_faulty: bool,
    /// The text of a documented refusal.
    refusal: Option<&'static str>,
}

/// A call in flight.
struct Call {
    entrance: Arc<Entrance>,
    access: Access,
    excuse: Excuse,
    faults: u64,
    _open: OwnedRwLockReadGuard<()>,
}

impl Load {
    /// A load without entrances. Each key gets one write and one read in about twice `pause`.
    pub fn new(seed: u64, pause: Duration) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: Rng::from_seed(seed),
            began: Instant::now(),
            pause,
            surge_end: Instant::now(),
            surge_begun: Arc::default(),
            entrances: Vec::new(),
            models: BTreeMap::new(),
            writers: JoinSet::new(),
            excuse: Excuse::default(),
            faults: 0,
            acknowledged: BTreeMap::new(),
            violations: Vec::new(),
        })))
    }

    /// Sends calls through a node or client while `is_ready` holds, and starts the workloads that are new.
    pub fn open(
        &self,
        name: String,
        accesses: Vec<Access>,
        is_ready: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Arc<Entrance> {
        let entrance =
            Arc::new(Entrance { name, accesses, is_ready: Box::new(is_ready), calls: Arc::default() });
        let mut state = self.lock();
        state.entrances.push(Arc::clone(&entrance));
        for access in &entrance.accesses {
            for key in keys(access.workload) {
                if let Entry::Vacant(vacant) = state.models.entry(key) {
                    vacant.insert(Model::new(access.workload));
                    state.writers.spawn(self.clone().use_key(key));
                }
            }
        }
        entrance
    }

    /// Sends no further call through an entrance.
    pub fn close(&self, entrance: &Arc<Entrance>) {
        self.lock().entrances.retain(|other| !Arc::ptr_eq(other, entrance));
    }

    /// Closes an entrance, and waits for its calls, as an application does before its node stops.
    pub async fn drain(&self, entrance: &Arc<Entrance>) {
        self.close(entrance);
        drop(entrance.calls.write().await);
    }

    /// Has each key make one call after another for this long, so that calls are in flight when something
    /// happens.
    pub fn surge(&self, time: Duration) {
        let mut state = self.lock();
        state.surge_end = Instant::now() + time;
        state.surge_begun.notify_waiters();
    }

    /// From now on, any call may fail.
    pub fn begin_fault(&self) {
        let mut state = self.lock();
        state.excuse.is_faulty = true;
        state.faults += 1;
    }

    /// From now on, each new call must succeed.
    pub fn end_fault(&self) {
        self.lock().excuse.is_faulty = false;
    }

    /// Whether calls may fail now.
    pub fn is_faulty(&self) -> bool {
        self.lock().excuse.is_faulty
    }

    /// While `text` is set, a call may be refused as not done, with an error that contains that text.
    pub fn allow_refusal(&self, text: Option<&'static str>) {
        self.lock().excuse.refusal = text;
    }

    /// What has been acknowledged so far.
    pub fn floors(&self) -> Floors {
        Floors(self.lock().models.iter().map(|(key, model)| (*key, model.floor())).collect())
    }

    /// Records that the cluster is restored from a backup that began after `floors` was taken.
    pub fn restore(&self, floors: &Floors) {
        for (key, model) in &mut self.lock().models {
            model.restore(floors.of(*key));
        }
    }

    /// Checks that a node's own copy of a service has reached `floors`.
    pub async fn check_loaded(&self, entrance: &Entrance, service: &str, floors: &Floors) {
        for access in entrance.accesses.iter().filter(|access| access.workload.service() == service) {
            for key in keys(access.workload) {
                let found = match timeout(LOCAL_READ_MAX, access.target.read_locally(key.name)).await {
                    Ok(None) => continue,
                    Ok(Some(Ok(number))) if number >= floors.of(key) => continue,
                    Ok(Some(Ok(number))) if self.with_model(key, |model| model.may_be_late(number)) => {
                        continue;
                    }
                    Ok(Some(Ok(number))) => format!("has {number} instead of {}", floors.of(key)),
                    Ok(Some(Err(failure))) => format!("cannot read its copy: {failure}"),
                    Err(_) => "cannot read its copy yet".to_owned(),
                };
                let detail = format!("{} is ready, but {found}", entrance.name);
                self.report(key.workload, Property::LoadedWhenReady, detail);
            }
        }
    }

    /// Checks that a canary's changed calls have the old release's results, or are refused.
    pub async fn check_canary(&self, canary: &Entrance) {
        for access in &canary.accesses {
            if let Err(failure) = access.target.try_changed_calls().await {
                let has_failed = matches!(failure, Failure::Call { .. });
                let property = if has_failed { Property::Undisturbed } else { Property::Consistent };
                self.report(access.workload.name, property, format!("{}: {failure}", canary.name));
            }
        }
    }

    /// Waits until each workload has had further writes acknowledged, and then reads each key through each
    /// entrance.
    pub async fn check_all(&self) {
        let before = self.lock().acknowledged.clone();
        let idle = || {
            let state = self.lock();
            let mut workloads = state.entrances.iter().flat_map(|it| &it.accesses).map(|it| it.workload.name);
            workloads.find(|name| state.acknowledged.get(name) == before.get(name))
        };
        let start = Instant::now();
        while let Some(workload) = idle() {
            if start.elapsed() >= CALL_MAX {
                self.report(workload, Property::Recovers, format!("no write has succeeded in {CALL_MAX:?}"));
                break;
            }
            sleep(Duration::from_millis(100)).await;
        }
        let entrances = self.lock().entrances.clone();
        for entrance in &entrances {
            for access in &entrance.accesses {
                for key in keys(access.workload) {
                    let call = self.lock().begin_call(entrance, access);
                    self.read(key, call).await;
                }
            }
        }
    }

    /// Records a violation.
    pub fn report(&self, subject: &str, property: Property, detail: String) {
        let mut state = self.lock();
        let at = state.began.elapsed();
        state.violations.push(Violation { subject: subject.to_owned(), property, at, detail });
    }

    /// The violations since the last call.
    pub fn take_violations(&self) -> Vec<Violation> {
        std::mem::take(&mut self.lock().violations)
    }

    /// How many writes of each workload have been acknowledged.
    pub fn acknowledged(&self) -> BTreeMap<&'static str, u64> {
        self.lock().acknowledged.clone()
    }

    /// Ends all calls, and releases the entrances.
    pub async fn stop(&self) {
        let mut writers = std::mem::take(&mut self.lock().writers);
        writers.shutdown().await;
        self.lock().entrances.clear();
    }

    /// The write and the read each choose an entrance, so most reads go through another node than the write
    /// before them.
    async fn use_key(self, key: Key) {
        loop {
            if let Some(call) = self.next_call(key).await {
                self.write(key, call).await;
            }
            if let Some(call) = self.next_call(key).await {
                self.read(key, call).await;
            }
        }
    }

    async fn next_call(&self, key: Key) -> Option<Call> {
        let pause = self.lock().random_pause();
        let surge_begun = Arc::clone(&self.lock().surge_begun);
        let _ = timeout(pause, surge_begun.notified()).await;
        let mut state = self.lock();
        let mut ready = state.entrances.clone();
        ready.retain(|entrance| entrance.access(key).is_some() && (entrance.is_ready)());
        if ready.is_empty() {
            return None;
        }
        let entrance = &ready[state.rng.index(ready.len())];
        Some(state.begin_call(entrance, entrance.access(key)?))
    }

    async fn write(&self, key: Key, call: Call) {
        let write = self.with_model(key, Model::begin_write);
        let answer = bounded(call.access.target.write(key.name, write.sequence)).await;
        let outcome = match &answer {
            Ok(()) => Outcome::Done,
            Err(Failure::Call { outcome, .. }) => *outcome,
            Err(Failure::WrongAnswer(_) | Failure::Forgotten(_)) => Outcome::Unknown,
        };
        self.with_model(key, |model| model.end_write(write, outcome));
        let faults = self.lock().faults;
        let is_faulty = call.excuse.is_faulty || self.is_faulty();
        self.with_model(key, |model| model.note_faults(faults, is_faulty));
        match answer {
            Err(Failure::Forgotten(earlier)) if self.with_model(key, |model| model.may_forget(earlier)) => {}
            Ok(()) => *self.lock().acknowledged.entry(key.workload).or_default() += 1,
            Err(failure) => self.judge(&call, "write", &failure),
        }
    }

    async fn read(&self, key: Key, call: Call) {
        let read = self.with_model(key, |model| model.begin_read());
        let answer = bounded(call.access.target.read(key.name)).await;
        let check = |number| self.with_model(key, |model| model.end_read(read, number));
        if let Err(failure) = answer.and_then(|number| check(number).map_err(Failure::WrongAnswer)) {
            self.judge(&call, "read", &failure);
        }
    }

    /// Reports a failure, unless it has an excuse.
    fn judge(&self, call: &Call, action: &str, failure: &Failure) {
        let property = match failure {
            Failure::WrongAnswer(_) | Failure::Forgotten(_) => Property::Consistent,
            Failure::Call { outcome, text } => {
                let state = self.lock();
                let covers = |excuse: Excuse| excuse.covers(*outcome, text);
                if covers(call.excuse) || covers(state.excuse) || call.faults != state.faults {
                    return;
                }
                Property::Undisturbed
            }
        };
        let detail = format!("a {action} through {}: {failure}", call.entrance.name);
        self.report(call.access.workload.name, property, detail);
    }

    fn with_model<R>(&self, key: Key, work: impl FnOnce(&mut Model) -> R) -> R {
        work(self.lock().models.get_mut(&key).expect("each key of an entrance has a model"))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no holder panics")
    }
}

impl State {
    fn random_pause(&mut self) -> Duration {
        let mean = if Instant::now() < self.surge_end { SURGE_PAUSE } else { self.pause };
        self.rng.duration(Duration::from_millis(1)..2 * mean)
    }

    fn begin_call(&self, entrance: &Arc<Entrance>, access: &Access) -> Call {
        let open = Arc::clone(&entrance.calls).try_read_owned().expect("only a closed entrance is drained");
        let entrance = Arc::clone(entrance);
        Call { entrance, access: access.clone(), excuse: self.excuse, faults: self.faults, _open: open }
    }
}

impl Entrance {
    fn access(&self, key: Key) -> Option<&Access> {
        self.accesses.iter().find(|access| access.workload.name == key.workload)
    }
}

impl Floors {
    /// Whether a write to the service had been acknowledged.
    pub fn has_writes(&self, service: &str) -> bool {
        self.0.iter().any(|(key, floor)| key.workload.split('/').next() == Some(service) && *floor > 0)
    }

    fn of(&self, key: Key) -> u64 {
        self.0.get(&key).copied().unwrap_or(0)
    }
}

impl Excuse {
    fn covers(self, outcome: Outcome, text: &str) -> bool {
        let is_allowed = self.refusal.is_some_and(|allowed| text.contains(allowed));
        self.is_faulty || (outcome == Outcome::NotDone && is_allowed)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} at {:.1?}: {}", self.property, self.subject, self.at, self.detail)
    }
}

fn keys(workload: Workload) -> [Key; 2] {
    ["first", "second"].map(|name| Key { workload: workload.name, name })
}

/// Each call must end by itself, even during a fault.
async fn bounded<T>(call: impl Future<Output = Answer<T>>) -> Answer<T> {
    let never_ended = || Err(Failure::WrongAnswer(format!("the call has not ended in {CALL_MAX:?}")));
    timeout(CALL_MAX, call).await.unwrap_or_else(|_| never_ended())
}

const SURGE_PAUSE: Duration = Duration::from_millis(10);
const CALL_MAX: Duration = Duration::from_secs(60);
const LOCAL_READ_MAX: Duration = Duration::from_millis(100);
