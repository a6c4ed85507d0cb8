use std::future::{Ready, ready};
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_util::FutureExt;
use quorate_balance::{BackendState, Balance, Balancer, KeyHash, NoBackend, Policy, Tried};
use tower::limit::ConcurrencyLimit;
use tower::retry::Retry;
use tower::{Service, ServiceExt, service_fn};

use crate::support::*;

#[derive(Clone, Copy)]
enum Mode {
    Up,
    Failing,
    NeverReady,
    Broken,
}

/// Answers with its number. It panics if called without `poll_ready`.
#[derive(Clone)]
struct Mock {
    number: usize,
    mode: Mode,
    is_ready: bool,
}

impl<R> Service<R> for Mock {
    type Response = usize;
    type Error = io::Error;
    type Future = Ready<io::Result<usize>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.mode {
            Mode::NeverReady => return Poll::Pending,
            Mode::Broken => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            Mode::Up | Mode::Failing => self.is_ready = true,
        }
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: R) -> Self::Future {
        assert!(std::mem::take(&mut self.is_ready));
        ready(if let Mode::Up = self.mode {
            Ok(self.number)
        } else {
            Err(io::ErrorKind::ConnectionReset.into())
        })
    }
}

fn set(balancer: &Balancer<Mock>, numbers: impl IntoIterator<Item = usize>, modes: &[Mode]) {
    let connect = |number: usize| Mock { number, mode: modes[number], is_ready: false };
    balancer.update_with(numbers, connect).expect("short list");
}

fn service<R>(policy: Policy, modes: &[Mode]) -> Balance<Mock, R> {
    let mut config = config(policy);
    config.outliers.consecutive = 20;
    let balancer = Balancer::new(config).expect("valid config");
    set(&balancer, 0..modes.len(), modes);
    Balance::new(balancer)
}

#[tokio::test(start_paused = true)]
async fn errors_keep_their_type() {
    let error = service(Policy::RoundRobin, &[]).oneshot(()).await.unwrap_err();
    assert_eq!(error.downcast_ref(), Some(&NoBackend::Empty));
    assert!(error.source().unwrap().is::<quorate_resilience::error::NotSent>());
    for (mode, kind) in
        [(Mode::Failing, io::ErrorKind::ConnectionReset), (Mode::Broken, io::ErrorKind::BrokenPipe)]
    {
        let error = service(Policy::RoundRobin, &[mode; 3]).oneshot(()).await.unwrap_err();
        assert_eq!(error.downcast_ref::<io::Error>().unwrap().kind(), kind);
    }
}

#[tokio::test(start_paused = true)]
async fn errors_and_classified_responses_eject() {
    let by_error = service(Policy::RoundRobin, &[Mode::Up, Mode::Failing]);
    let by_response =
        service(Policy::RoundRobin, &[Mode::Up; 2]).failure_if(|result| !matches!(result, Ok(0)));
    for mut service in [by_error, by_response] {
        for _ in 0..40 {
            let _ = service.call(()).await;
        }
        assert_eq!(state(service.balancer(), 1), BackendState::Ejected);
        assert_eq!(service.call(()).await.unwrap(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn successes_end_a_run_of_failures() {
    let balancer = Balancer::new(config(Policy::RoundRobin)).unwrap();
    balancer.update_with(0..2, |_: usize| service_fn(|result: io::Result<()>| ready(result))).unwrap();
    let mut service = Balance::new(balancer);
    for call in 0..100 {
        let _ = service.call(if call % 4 < 2 { Ok(()) } else { Err(io::ErrorKind::Other.into()) }).await;
    }
    assert_eq!([0, 1].map(|backend| state(service.balancer(), backend)), [BackendState::Healthy; 2]);
}

#[tokio::test(start_paused = true)]
async fn requests_go_round_backends_that_are_not_ready() {
    for policy in POLICIES {
        let mut service = service(policy, &[Mode::NeverReady, Mode::Broken, Mode::Up, Mode::NeverReady]);
        (0..50).for_each(|_| assert_eq!(service.call(()).now_or_never().unwrap().unwrap(), 2));
        assert_eq!(in_flight(service.balancer()), [0; 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_between_poll_ready_and_call_is_honoured() {
    let mut service = service(Policy::PowerOfTwo, &[Mode::Up; 2]);
    for stays in [0, 1, 0, 1] {
        set(service.balancer(), 0..2, &[Mode::Up; 2]);
        service.ready().await.unwrap();
        set(service.balancer(), [stays], &[Mode::Up; 2]);
        assert_eq!(service.call(()).await.unwrap(), stays);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_moves_to_a_new_backend_or_fails_when_none_is_left() {
    for (list, expected) in [(vec![0, 1], Some(1)), (vec![1], Some(1)), (vec![], None)] {
        let mut service = service(Policy::RoundRobin, &[Mode::NeverReady]);
        let response = tokio::spawn(service.call(()));
        pass(10).await;
        assert_eq!(in_flight(service.balancer()), [1]);
        set(service.balancer(), list, &[Mode::NeverReady, Mode::Up]);
        pass(10).await;
        assert_eq!(response.now_or_never().unwrap().unwrap().ok(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_takes_the_first_free_backend() {
    let balancer = Balancer::new(config(Policy::RoundRobin)).unwrap();
    let connect = |millis: u64| {
        ConcurrencyLimit::new(service_fn(move |()| pass(millis).map(move |()| io::Result::Ok(millis))), 1)
    };
    balancer.update_with([10, 1_000], connect).unwrap();
    let mut service = Balance::new(balancer);
    let mut total = 0;
    for response in [(); 10].map(|()| tokio::spawn(service.call(()))) {
        total += response.await.unwrap().unwrap();
    }
    assert_eq!(total, 1_090);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_response_future_ends_its_request() {
    for mode in [Mode::Up, Mode::NeverReady] {
        let mut service = service(Policy::RoundRobin, &[mode]);
        let response = service.call(());
        assert_eq!(in_flight(service.balancer()), [1]);
        drop(response);
        assert_eq!(in_flight(service.balancer()), [0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyed_request_waits_for_its_own_backend() {
    let service = service::<u8>(Policy::Affinity, &[Mode::Up, Mode::Up, Mode::NeverReady]);
    let mut service = service.key_by(|key| Some(KeyHash::of(&[*key])));
    for key in 0..50 {
        let owner = service.balancer().pick_by_key([key]).unwrap().number;
        assert_eq!(service.call(key).now_or_never().map(Result::unwrap), (owner != 2).then_some(owner));
    }
}

type Request = Arc<Mutex<Tried>>;

/// Retries errors this many times.
#[derive(Clone)]
struct Retries(u32);

impl<E> tower::retry::Policy<Request, usize, E> for Retries {
    type Future = Ready<()>;

    fn retry(&mut self, _: &mut Request, result: &mut Result<usize, E>) -> Option<Ready<()>> {
        self.0 = self.0.checked_sub(1)?;
        result.is_err().then(|| ready(()))
    }

    fn clone_request(&mut self, request: &Request) -> Option<Request> {
        Some(request.clone())
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_layer_avoids_tried_backends_and_then_starts_over() {
    let retrying = |modes: &[Mode]| {
        Retry::new(
            Retries(2),
            service::<Request>(Policy::PowerOfTwo, modes).tried_in(|request| Some(&**request)),
        )
    };
    let service = retrying(&[Mode::Failing, Mode::Failing, Mode::Up]);
    for _ in 0..50 {
        assert_eq!(service.clone().oneshot(Request::default()).await.unwrap(), 2);
    }
    assert!(retrying(&[Mode::Failing]).oneshot(Request::default()).await.unwrap_err().is::<io::Error>());
}
