//! One-line retries that return the operation's own error.

use std::future::ready;
use std::io::{self, ErrorKind};
use std::rc::Rc;

use quorate_resilience::RetryPolicy;
use quorate_resilience::retry::{RetryConfig, retry_if, retry_if_mut};
use tokio::time::{Instant, sleep};

use crate::fixture::{SECOND, budget};

#[tokio::test(start_paused = true)]
async fn it_returns_the_first_success_or_the_last_error() {
    for (results, expected, unused) in [
        (vec![Err(503), Err(500), Ok(())], Ok(()), 0),
        (vec![Err(503), Err(404), Ok(())], Err(404), 1),
        (vec![Err(500), Err(501), Err(502), Ok(())], Err(502), 1),
    ] {
        let mut results = results.into_iter();
        let result = retry_if(|| ready(results.next().unwrap()), |status| *status >= 500).await;
        assert_eq!((result, results.len()), (expected, unused));
    }
}

async fn lookup(name: &str) -> io::Result<usize> {
    sleep(SECOND).await;
    Err(io::Error::new(ErrorKind::TimedOut, name.to_owned()))
}

#[tokio::test(start_paused = true)]
async fn it_can_be_spawned() {
    let borrowing = tokio::spawn(async {
        let name = String::from("Ada");
        retry_if(|| lookup(&name), |error| error.kind() == ErrorKind::TimedOut).await
    });
    assert_eq!(borrowing.await.unwrap().unwrap_err().kind(), ErrorKind::TimedOut);

    let policy = RetryPolicy::new(RetryConfig::default()).unwrap();
    assert!(tokio::spawn(policy.run_if(|| lookup("Ada"), |_| true)).await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_slow_attempt_finishes_and_is_not_retried_after_the_total() {
    let begun = Instant::now();
    let slow = || async {
        sleep(45 * SECOND).await;
        Err::<(), _>("late")
    };
    assert_eq!((retry_if(slow, |_| true).await, begun.elapsed()), (Err("late"), 45 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn an_error_is_dropped_before_the_retry() {
    let connection = Rc::new(());
    let query = || {
        assert_eq!(Rc::strong_count(&connection), 1);
        ready(Err::<(), _>(connection.clone()))
    };
    assert!(retry_if(query, |_| true).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_policy_keeps_its_attempts_and_budget() {
    let policy = RetryPolicy::new(RetryConfig { attempts: 5, ..RetryConfig::default() }).unwrap();
    for (policy, attempts) in [(policy.clone(), 5), (policy.with_budget(budget(0, 0)), 1)] {
        let mut numbers = 1..;
        assert_eq!(
            policy.run_if(|| ready(Err::<(), _>(numbers.next())), |_| true).await,
            Err(Some(attempts))
        );
    }
}

/// A connection whose first two attempts fail.
struct Session<T> {
    sent: Vec<T>,
    policy: RetryPolicy,
}

impl<T: Clone> Session<T> {
    fn new() -> Self {
        let config = RetryConfig { attempts: 2, ..RetryConfig::default() };
        Self { sent: Vec::new(), policy: RetryPolicy::new(config).expect("the config is valid") }
    }

    async fn send_once(&mut self, message: &T) -> io::Result<usize> {
        sleep(SECOND).await;
        self.sent.push(message.clone());
        if self.sent.len() < 3 { Err(ErrorKind::ConnectionReset.into()) } else { Ok(self.sent.len()) }
    }

    async fn send(&mut self, message: &T) -> io::Result<usize> {
        let is_reset = |error: &io::Error| error.kind() == ErrorKind::ConnectionReset;
        retry_if_mut(self, |mut session| async move { session.send_once(message).await }, is_reset).await
    }
}

#[async_trait::async_trait]
trait Greeter: Send {
    async fn greet(&mut self, name: &str) -> io::Result<usize>;
}

#[async_trait::async_trait]
impl Greeter for Session<String> {
    async fn greet(&mut self, name: &str) -> io::Result<usize> {
        self.policy
            .clone()
            .run_if_mut(
                self,
                |mut session| async move { session.send_once(&name.to_owned()).await },
                |_| true,
            )
            .await
    }
}

#[tokio::test(start_paused = true)]
async fn a_closure_can_borrow_mutably_in_a_spawned_task() {
    let task = tokio::spawn(async {
        let text = "hello".to_owned();
        let mut session = Session::<&str>::new();
        assert_eq!(session.send(&text.as_str()).await.unwrap(), 3);
        session.sent.concat()
    });
    assert_eq!(task.await.unwrap(), "hellohellohello");
}

#[tokio::test(start_paused = true)]
async fn a_borrowing_closure_obeys_its_policy_in_a_trait_object() {
    let mut greeter: Box<dyn Greeter> = Box::new(Session::new());
    let task =
        tokio::spawn(async move { [greeter.greet("Ada").await.ok(), greeter.greet("Ada").await.ok()] });
    assert_eq!(task.await.unwrap(), [None, Some(3)]);
}

#[tokio::test(start_paused = true)]
async fn a_borrowing_closure_stops_at_an_error_that_is_not_accepted() {
    let mut session = Session::new();
    assert!(
        retry_if_mut(&mut session, async |mut session| session.send_once(&7).await, |_| false).await.is_err()
    );
    assert_eq!(session.sent, [7]);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_keeps_its_borrow_is_the_last() {
    let mut attempts = 0;
    let call = retry_if_mut(
        &mut attempts,
        |mut attempts| {
            *attempts += 1;
            ready(Err::<(), _>(attempts))
        },
        |_| true,
    );
    assert_eq!(*call.await.unwrap_err(), 1);
}
