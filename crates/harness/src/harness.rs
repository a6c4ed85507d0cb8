use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use quorate_core::{Checkable, InvalidConfig, NodeId, Rng};
use quorate_raft::{Config, Node};
use quorate_sim::driver::Boot;
use quorate_sim::seeds::{Seeds, Summary};

use crate::error::Error;
use crate::machine::Machine;
use crate::plan::Size;
use crate::release::{Application, Release, Releases, Tolerance};
use crate::run::node_config;
use crate::search::Search;
use crate::service::{Frontend, Service};

/// A test of a Raft state machine and its service under simulated faults. The [crate's page](crate) has an
/// example.
///
/// The variables `QUORATE_SEED`, `QUORATE_SEEDS`, `QUORATE_THREADS`, `QUORATE_SHRINK` and `QUORATE_OUT` act
/// as for [`Seeds`].
#[doc(alias("deterministic simulation", "fault injection", "Jepsen"))]
#[must_use = "call `check` to run it"]
pub struct Harness<S: Machine> {
    pub(crate) application: Application<S>,
    upgrade: Option<Arc<dyn Release>>,
    seeds: Range<u64>,
    size: Size,
    requires_replay: bool,
    /// Why the state machine or the upgrade cannot be tested.
    unsupported: Result<(), InvalidConfig>,
}

impl<S: Machine> Harness<S> {
    /// Creates a test. `initial` makes a node's state at each start. `commands` makes a client's next
    /// command, and must take its randomness from the [`Rng`]. Draw from a few keys, so that commands
    /// conflict.
    pub fn new<C: Into<S::Command>>(
        initial: impl Fn() -> S + Send + Sync + 'static,
        commands: impl Fn(&mut Rng) -> C + Send + Sync + 'static,
    ) -> Self {
        let application = Application {
            initial: Box::new(initial),
            commands: Box::new(move |rng| commands(rng).into()),
            queries: None,
            invariants: Vec::new(),
            service: None,
            configure: Box::new(|_| {}),
            same_command: Box::new(PartialEq::eq),
            tolerance: Tolerance::default(),
        };
        let size = Size { nodes: 3, calls: 30 };
        Self { application, upgrade: None, seeds: 0..200, size, requires_replay: false, unsupported: Ok(()) }
    }

    /// Makes two in five calls a linearizable query from this generator.
    pub fn queries(mut self, queries: impl Fn(&mut Rng) -> S::Query + Send + Sync + 'static) -> Self {
        self.application.queries = Some(Box::new(queries));
        self
    }

    /// Adds a condition that must hold after each command and migration. A failure is reported under `name`.
    pub fn invariant(
        mut self,
        name: impl Into<String>,
        holds: impl Fn(&S) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.application.invariants.push((name.into(), Box::new(holds)));
        self
    }

    /// Sends the calls through your [`Service`] instead of Raft's own client.
    ///
    /// `start` runs whenever a node starts. Give background tasks to [`Boot::spawn`], so that a crash ends
    /// them.
    pub fn service<V: Service<S>>(
        mut self,
        start: impl Fn(&Node<S>, &Boot) -> V + Send + Sync + 'static,
    ) -> Self {
        self.application.service =
            Some(Box::new(move |node, boot, handlers| Frontend::start(node, start(node, boot), handlers)));
        self
    }

    /// For a [`Service`] that changes a command before it proposes it, for example to add a request ID: says
    /// whether the command in the log is the one that a client has sent. The default compares them with `==`.
    ///
    /// A serde command is inside [`Typed`](quorate_raft::state_machine::Typed):
    /// `.same_command(|sent, logged| sent.0.action == logged.0.action)`.
    pub fn same_command(
        mut self,
        is_same: impl Fn(&S::Command, &S::Command) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.application.same_command = Box::new(is_same);
        self
    }

    /// Ignores the order of the lists, and of the words of strings, in responses and answers, for example of
    /// keys from a `HashMap`.
    pub fn ignore_order(mut self) -> Self {
        self.application.tolerance.order = true;
        self
    }

    /// Lets a repeated command, or one that has failed as not done, change the state in ways that no client
    /// sees, for example by being counted. Otherwise the replicas must end as if it had not been applied.
    pub fn allow_repeats(mut self) -> Self {
        self.application.tolerance.repeats = true;
        self
    }

    /// Lets the handlers of a [`Service`] wait without a limit, for example for a lock. Otherwise each must
    /// return, and each member must give definite answers, soon after the faults have ended.
    pub fn allow_waiting(mut self) -> Self {
        self.application.tolerance.waiting = true;
        self
    }

    /// Changes each node's settings, for example to turn on lease reads. The node ID, group and members must
    /// stay.
    pub fn configure(mut self, change: impl Fn(&mut Config) + Send + Sync + 'static) -> Self {
        self.application.configure = Box::new(change);
        self
    }

    /// Restarts the nodes on a second version during each run, one at a time, while clients of both versions
    /// call them. Some runs first upgrade a part of the nodes and roll them back.
    ///
    /// `new` supplies that version's state, generators, invariants, service and node settings. The seeds and
    /// sizes are those of `self`.
    ///
    /// ```
    /// use quorate_harness::{Harness, Machine, Rng};
    ///
    /// fn check_upgrade<Old: Machine + Default, New: Machine + Default>(
    ///     old_commands: fn(&mut Rng) -> Old::Command,
    ///     new_commands: fn(&mut Rng) -> New::Command,
    /// ) {
    ///     Harness::new(Old::default, old_commands).upgrade_to(Harness::new(New::default, new_commands)).check();
    /// }
    /// ```
    #[doc(alias = "rolling upgrade")]
    pub fn upgrade_to<N: Machine>(mut self, new: Harness<N>) -> Self {
        let is_single = self.upgrade.is_none() && new.upgrade.is_none();
        self.unsupported = self
            .unsupported
            .and(InvalidConfig::require(is_single, "upgrade_to", "a second upgrade", "at most one upgrade"))
            .and_then(|()| check_application(&new.application).map_err(|error| error.within("upgrade_to")));
        self.upgrade = Some(Arc::new(new.application));
        self
    }

    /// Sets the seeds to run, one run each. It must not be empty. Default: `0..200`.
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self { seeds, ..self }
    }

    /// Sets the number of voters, 3 to 9. Default: 3.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.size.nodes = nodes;
        self
    }

    /// Sets the number of calls in a run, 1 to 1,000. The number of faults grows with it. Longer runs reach
    /// deeper states, but take longer to check and to shrink. Default: 30.
    pub fn calls(mut self, calls: usize) -> Self {
        self.size.calls = calls;
        self
    }

    /// Runs each seed twice, and fails with the first difference if the runs are not equal.
    #[doc(alias = "determinism")]
    pub fn require_replay(self) -> Self {
        Self { requires_replay: true, ..self }
    }

    /// Runs the test. Call it from a `#[test]`.
    ///
    /// # Panics
    ///
    /// With the [`Error`] of [`run`](Self::run). For a failed seed, it first saves the timeline.
    #[track_caller]
    pub fn check(self) {
        conclude(self.run());
    }

    /// Runs the seeds on all cores, and shrinks the lowest one that fails. It blocks until then.
    ///
    /// # Errors
    ///
    /// [`Error::Failed`] with the report, or another [`Error`] if the test could not check anything.
    pub fn run(self) -> Result<Summary, Error> {
        let Self { application, upgrade, seeds, size, requires_replay, unsupported } = self;
        InvalidConfig::require(!seeds.is_empty(), "seeds", &seeds, "at least one seed")?;
        InvalidConfig::require((3..=9).contains(&size.nodes), "nodes", size.nodes, "3 to 9")?;
        InvalidConfig::require((1..=1000).contains(&size.calls), "calls", size.calls, "1 to 1000")?;
        unsupported.and_then(|()| check_application(&application))?;
        let releases =
            Releases([Arc::new(application) as Arc<dyn Release>].into_iter().chain(upgrade).collect());
        let search = Search::new(releases, size, requires_replay);
        run_search(&search, seeds)
    }
}

impl<S: Machine> fmt::Debug for Harness<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Harness")
            .field("seeds", &self.seeds)
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

fn run_search(search: &Search, seeds: Range<u64>) -> Result<Summary, Error> {
    let seeds = Seeds::from_env(seeds, "")?;
    let command = replay_command();
    // A thread of its own, because the caller may be inside a Tokio runtime.
    let result = std::thread::scope(|scope| scope.spawn(|| search.run(&seeds, &command)).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Prints the summary of a run, or panics with its error.
#[track_caller]
fn conclude(result: Result<Summary, Error>) {
    match result {
        Ok(Summary { seeds, undecided, .. }) => {
            println!("{seeds} seeds passed, {undecided} of them inconclusive")
        }
        Err(Error::Failed(report)) => match report.save() {
            Ok(path) => panic!("{report}\ntimeline: {}", path.display()),
            Err(error) => {
                panic!("{report}\nthe timeline was not saved: {error}; set QUORATE_OUT to a directory")
            }
        },
        Err(error) => panic!("{error}"),
    }
}

fn check_application<S: Machine>(application: &Application<S>) -> Result<(), InvalidConfig> {
    let mut machine = (application.initial)();
    let node = NodeId::new(1);
    InvalidConfig::require(
        (S::hooks().database)(&mut machine).is_none(),
        "initial",
        "on disk",
        "a state machine in memory",
    )?;
    let has_sessions = application.service.is_some() || machine.response_codec().is_some();
    let allowed = "a codec such as ResponseCodec::serde(), which Raft's client needs for its sessions";
    InvalidConfig::require(has_sessions, "StateMachine::response_codec", None::<()>, allowed)?;
    let config = node_config(node, &[1, 2, 3].map(NodeId::new), 1, application);
    Checkable::check(&config).map_err(|error| error.within("configure"))?;
    InvalidConfig::require(config.group == 0, "configure.group", config.group, "0")?;
    InvalidConfig::require(
        !config.apply_on_thread,
        "configure.apply_on_thread",
        true,
        "false, for a run to replay",
    )
}

/// The command that runs the calling test or program. Rust names each test's thread after the test.
fn replay_command() -> String {
    let package = std::env::var("CARGO_PKG_NAME").map(|name| format!(" -p {name}")).unwrap_or_default();
    match std::thread::current().name().filter(|name| *name != "main") {
        Some(test) => format!("cargo test{package} -- --include-ignored --exact {test}"),
        None => std::env::args_os().next().unwrap_or_default().to_string_lossy().into_owned(),
    }
}
