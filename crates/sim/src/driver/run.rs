use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::task::LocalSet;
use tokio::time::timeout;

use super::cluster::Cluster;
use super::nemesis;
use super::program::{Plan, Program};
use crate::seeds::{Run, panics};
use crate::violation::Violation;

/// Starts a cluster on a new runtime, runs `scenario`, and shuts the cluster down.
///
/// The scenario is dropped at the first violation. If it succeeds, the invariants are checked once more. See
/// the [module example](super).
///
/// # Errors
///
/// Returns the first violation: an error from the scenario or an invariant, a failed node start, an exceeded
/// [`Plan::limit`], or a panic on the simulation's thread or its blocking pool, even one that was caught.
///
/// # Panics
///
/// If `plan.nodes` is 0, or if called inside another runtime.
pub fn simulate<P: Program>(
    run: &mut Run,
    plan: &Plan,
    program: P,
    scenario: impl AsyncFnOnce(Cluster<P>) -> Result<(), Violation>,
) -> Result<(), Violation> {
    simulate_erased(run, plan, program, Box::new(|cluster| Box::pin(async move { scenario(cluster).await })))
}

/// A scenario with its type erased, so that the runtime's code is compiled once for each program and not for
/// each test.
type Scenario<'a, P> = Box<dyn FnOnce(Cluster<P>) -> Course<'a> + 'a>;
type Course<'a> = Pin<Box<dyn Future<Output = Result<(), Violation>> + 'a>>;

fn simulate_erased<P: Program>(
    run: &mut Run,
    plan: &Plan,
    program: P,
    scenario: Scenario<'_, P>,
) -> Result<(), Violation> {
    assert!(plan.nodes > 0, "Plan::nodes must be at least 1");
    let mut builder = Builder::new_current_thread();
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&run.seed.to_le_bytes()));
    builder.on_thread_start(panics::adopt());
    let runtime = builder.enable_time().start_paused(true).build().map_err(|error| {
        Violation::new("a runtime starts", format!("cannot create a Tokio runtime: {error}"))
    })?;
    let local = LocalSet::new();
    let result = local.block_on(&runtime, async {
        let cluster = Cluster::new(run, plan, program);
        let _seeded = quorate_driver::simulation::enter(!cluster.0.seed);
        let nemesis = tokio::task::spawn_local(nemesis::watch(cluster.clone()));
        let mut course = Box::pin(async {
            cluster.start_all().await?;
            scenario(cluster.clone()).await
        });
        let result = tokio::select! {
            biased;
            violation = cluster.violated() => Err(violation),
            ended = timeout(plan.limit, &mut course) => ended.unwrap_or_else(|_| {
                let detail = format!("still running after {:?}; look for a hang or raise Plan::limit", plan.limit);
                Err(Violation::new("the scenario ends", detail))
            }),
        };
        let result = result.and_then(|()| cluster.check());
        if let Err(violation) = &result {
            cluster.tell(violation);
        }
        // Only now, or its pending calls would appear as lost before the violation.
        drop(course);
        nemesis.abort();
        cluster.stop_all();
        result
    });
    drop(local);
    // A blocking call that never returns is left behind rather than waited for.
    runtime.shutdown_timeout(SHUTDOWN_MAX);
    result
}

const SHUTDOWN_MAX: Duration = Duration::from_secs(1);
