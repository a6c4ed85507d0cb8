//! The causes of an operation's error stay visible when a `CallError` is passed on with `?`.

use std::error::Error;
use std::future::pending;
use std::io;
use std::sync::Arc;

use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::clock::Clock;
use quorate_resilience::error::{Rejected, RejectedBy};
use quorate_resilience::middleware::PipelineLayer;
use quorate_resilience::pipeline::{BoxCallError, CallError, TimeoutElapsed};
use quorate_resilience::{Breaker, Stages};
use tower::{BoxError, ServiceBuilder, ServiceExt};

use crate::fixture::{SECOND, budget, clock, pipeline, retries, run};

fn failed<E>(error: E) -> CallError<E> {
    let mut error = Some(error);
    let result =
        pipeline(&clock(), Stages::new()).call_blocking(|_| error.take().map_or(Ok(()), Err), |_| {});
    result.expect_err("the operation fails")
}

/// The messages of the cause chain, after the conversion that `?` makes.
fn chain(error: impl Error + Send + Sync + 'static) -> Vec<String> {
    anyhow::Error::from(error).chain().map(ToString::to_string).collect()
}

#[derive(Debug, thiserror::Error)]
enum Query {
    #[error("query failed")]
    Io(#[source] io::Error),
    #[error("no such row")]
    NoRow,
}

fn disk_full() -> io::Error {
    io::Error::other("disk full")
}

#[test]
fn an_anyhow_error_shows_its_causes() {
    let error = || anyhow::Error::from(disk_full()).context("writing").context("saving");
    assert_eq!(chain(failed(error())), ["saving", "writing: disk full"]);
    assert_eq!(chain(failed(failed(error()))), ["saving", "writing: disk full"]);
}

#[test]
fn a_custom_error_shows_its_causes() {
    let chain = chain(failed(Query::Io(disk_full())));
    assert!(chain[0] == "query failed" && chain[1].contains("disk full"), "{chain:?}");
}

#[tokio::test]
async fn a_hyper_error_shows_its_causes() {
    use hyper_util::{client::legacy::Client, rt::TokioExecutor};

    // Bound but not listening, so the connection is refused.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let uri = format!("http://{}/", socket.local_addr().unwrap()).parse().unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http::<String>();
    let chain = chain(failed(client.get(uri).await.unwrap_err()));
    assert!(chain[1..].concat().contains("refused"), "{chain:?}");
}

#[test]
fn an_error_without_causes_gains_none() {
    assert_eq!(chain(failed("down")), ["down"]);
    assert_eq!(chain(failed(String::from("down (again)"))), ["down (again)"]);
    assert_eq!(chain(failed(404)), ["404"]);
    assert_eq!(chain(failed(Query::NoRow)), ["no such row"]);
    assert_eq!(chain(failed(anyhow::anyhow!("down (again)"))), ["down (again)"]);
    assert_eq!(chain(failed(disk_full())), ["disk full"]);
}

#[test]
fn an_error_that_owns_nothing_is_still_reported_after_a_timed_out_retry() {
    let clock = clock();
    let policy =
        pipeline(&clock, Stages::new().idempotent().retry(retries(2, budget(100, 100))).timeout(SECOND));
    let call = policy.call(|context| async move {
        if context.attempt == 1 { Err::<(), _>(503) } else { pending().await }
    });
    let error = run(&clock, call).unwrap_err();
    assert_eq!((error.is_timeout(), error.inner()), (true, Some(&503)));
}

fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| error.downcast_ref())
}

#[test]
fn the_root_cause_of_a_boxed_error_can_be_downcast() {
    assert!(find::<Query>(&failed(BoxError::from(Query::NoRow))).is_some());
    assert!(find::<Query>(&failed(Box::<dyn Error>::from(Query::NoRow))).is_some());
    assert!(find::<io::Error>(&failed(BoxError::from(Query::Io(disk_full())))).is_some());
    assert!(find::<Query>(&failed(failed(Query::NoRow).boxed()).boxed()).is_some());
}

#[test]
fn a_timeout_can_be_downcast() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().timeout(SECOND));
    let error = run(&clock, policy.call(|_| pending::<io::Result<()>>())).unwrap_err();
    let outcome = find::<TimeoutElapsed>(&error).map(quorate_core::HasOutcome::outcome);
    assert_eq!(outcome, Some(quorate_core::Outcome::Unknown));
    assert!(find::<TimeoutElapsed>(&BoxCallError::from(error)).is_some());
}

#[test]
fn a_box_call_error_keeps_each_cause_of_a_layer() {
    let (clock, breaker) = (clock(), Arc::new(Breaker::new(BreakerConfig::default()).unwrap()));
    let layer = PipelineLayer::new(Arc::new(pipeline(&clock, Stages::new().breaker(breaker.clone()))));
    let service = ServiceBuilder::new()
        .map_err(BoxCallError::from)
        .layer(layer)
        .service_fn(|()| async { Err::<(), _>(Query::Io(disk_full())) });
    let call = || BoxError::from(run(&clock, service.clone().oneshot(())).unwrap_err());

    let error = call();
    assert!(find::<Query>(&*error).is_some() && find::<io::Error>(&*error).is_some());
    assert_eq!(find::<BoxCallError>(&*error).unwrap().attempts(), 1);
    breaker.force_open(clock.now());
    assert_eq!(find::<Rejected>(&*call()).unwrap().reason, RejectedBy::BreakerForced);
}

#[test]
fn anyhow_prints_a_rejection_and_a_boxed_cause_once() {
    let (clock, breaker) = (clock(), Arc::new(Breaker::new(BreakerConfig::default()).unwrap()));
    breaker.force_open(clock.now());
    let policy = pipeline(&clock, Stages::new().breaker(breaker));
    let rejected = || policy.call_blocking(|_| Ok::<_, io::Error>(()), |_| {}).unwrap_err();
    let expected = ["call rejected by breaker".to_owned(), rejected().rejected().unwrap().to_string()];
    assert_eq!(chain(rejected()), expected);
    assert_eq!(chain(BoxCallError::from(rejected())), expected);
    assert_eq!(chain(failed(rejected())), expected);
    assert_eq!(format!("{:#}", rejected()), expected.join(": "));

    let boxed = || BoxCallError::from(failed(Query::Io(disk_full())));
    assert_eq!(chain(boxed()), ["the call failed", "query failed", "disk full"]);
    assert_eq!(format!("{:#}", boxed()), "the call failed: query failed");

    let root = || failed(BoxError::from(Query::NoRow));
    assert_eq!(chain(root()), ["the call failed", "no such row"]);
    assert_eq!(chain(failed(root())), ["the call failed", "no such row"]);
    assert_eq!(format!("{:#}", root()), "the call failed: no such row");
    assert_eq!(chain(failed(BoxError::from(Query::Io(disk_full())))), ["query failed", "disk full"]);
}
