//! Which of a request's concurrent attempts gives the request its result.

use std::fmt;

use http::{Method, Response};
use quorate_resilience::http_middleware::internal;
use quorate_resilience::route::{self, Standing};

use super::Retries;

/// Chooses the result among an attempt and its [hedges](Retries::next_hedge), by the client's
/// [rules](crate::manual::client#hedges).
///
/// A hedge's error, such as 409 for a duplicate, must not end a request whose earlier attempt may still
/// succeed. So a race holds such a response, and returns it only if no earlier attempt gets one.
///
/// ```
/// use http::{Method, Response};
/// use quorate_balance::retry::{BudgetConfig, Race, Retrier};
/// use quorate_balance::{Balancer, Policy, Tried};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let balancer = Balancer::<&str>::new(Policy::RoundRobin)?;
/// let retrier = Retrier::new(balancer, 3, BudgetConfig::default())?;
/// let mut retries = retrier.begin(Tried::new());
/// let answer = |status| Response::builder().status(status).body(());
///
/// let mut race = Race::new(&Method::PUT);
/// let first = race.begin_attempt();
/// let hedge = race.begin_attempt();
/// assert!(race.end_attempt(&mut retries, hedge, answer(409)).is_none());
/// let result = race.end_attempt(&mut retries, first, answer(200));
/// assert_eq!(result.expect("no attempt is open")?.status(), 200);
/// # Ok(()) }
/// ```
pub struct Race<B, E> {
    attempts: route::Race<Result<Response<B>, E>>,
    is_read: bool,
}

/// An open attempt of a [`Race`].
#[derive(Debug)]
pub struct AttemptId(usize);

impl<B, E> Race<B, E> {
    /// Begins the race of a request with this method. GET and HEAD are reads.
    pub fn new(method: &Method) -> Self {
        Self { attempts: route::Race::default(), is_read: matches!(*method, Method::GET | Method::HEAD) }
    }

    /// Records that the first attempt or a hedge starts.
    pub fn begin_attempt(&mut self) -> AttemptId {
        AttemptId(self.attempts.begin())
    }

    /// Records an attempt's response or error. Returns the result of the race, once there is one.
    ///
    /// Then cancel the open attempts. A retry needs a new race.
    pub fn end_attempt<T>(
        &mut self,
        retries: &mut Retries<'_, T>,
        attempt: AttemptId,
        result: Result<Response<B>, E>,
    ) -> Option<Result<Response<B>, E>> {
        let standing = result.as_ref().ok().map(|response| {
            let verdict = (retries.retrier.classify)(response.status(), response.headers());
            internal::weigh(verdict, response.status(), response.headers(), self.is_read).standing
        });
        retries.end_attempt(&mut self.attempts, attempt.0, standing, result)
    }
}

impl<T> Retries<'_, T> {
    /// Ends an attempt of `race`, and returns the tokens of a request that a hedge has rescued.
    pub(crate) fn end_attempt<R>(
        &mut self,
        race: &mut route::Race<R>,
        attempt: usize,
        standing: Option<Standing>,
        result: R,
    ) -> Option<R> {
        if let Some(hedging) = &mut self.hedging {
            match standing {
                Some(Standing::Decisive) if race.has_earlier(attempt) => hedging.account.refund_all(),
                // The request has its answer, and waits only for the hedges that may have caused it.
                Some(Standing::Conflict) if !race.has_earlier(attempt) => hedging.stop(),
                _ => {}
            }
        }
        race.end(attempt, standing, result)
    }
}

impl<B, E> fmt::Debug for Race<B, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Race").field("is_read", &self.is_read).finish_non_exhaustive()
    }
}
