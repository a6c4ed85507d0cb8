//! The requests of one attempt: the original and its hedges.

use std::future::Future;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::{Call, Operation, Phase};
use crate::clock::Timer;
use crate::pipeline::flow::Next;
use crate::pipeline::sleeping::wakes_at;
use crate::pipeline::{Judge, Pipeline, Verdict};
use crate::route::{Answer, HedgeAccount, Race, Standing};

/// How one of the concurrent attempts of `ClientLayer` has ended.
pub(super) enum Finish<T, E> {
    Result { result: Result<T, E>, verdict: Verdict, answer: Option<Answer> },
    TimedOut,
}

impl<P, C, Op, J> Call<P, C, Op, J>
where
    P: Deref<Target = Pipeline<C>>,
    C: Timer,
    Op: Operation,
    J: Judge<Op::Output, Op::Error>,
{
    /// Starts the attempt once the operation has capacity. Returns the next step if it did not start.
    #[inline]
    pub(super) fn start(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Next<Op::Output, Op::Error>>> {
        let mut this = self.project();
        let Poll::Ready(capacity) = this.op.poll_capacity(cx) else {
            let end = this.flow.wait_for_capacity();
            let is_late = wakes_at(&mut this.sleep, this.sleep_until, this.flow, end, cx);
            return if is_late { Poll::Ready(Some(this.flow.no_capacity())) } else { Poll::Pending };
        };
        Poll::Ready(match (this.flow.start(), capacity) {
            (Ok(context), Ok(())) => {
                this.request.set(Some(this.op.start(context)));
                *this.phase = Phase::Racing;
                None
            }
            (Ok(_), Err(error)) => {
                let result = Err(error);
                let verdict = match this.judge.judge(&result) {
                    Verdict::Failure(failure) => Verdict::Failure(failure.not_sent()),
                    other => other,
                };
                Some(this.flow.on_result(None, result, verdict, false))
            }
            (Err(next), _) => Some(next),
        })
    }

    /// Polls the request and its hedges until one finishes or all are pending.
    pub(super) fn race(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next<Op::Output, Op::Error>> {
        loop {
            let mut this = self.as_mut().project();
            let request = this.request.as_mut().as_pin_mut().map(|future| future.poll(cx));
            if let Some(Poll::Ready(result)) = request {
                this.request.set(None);
                return Poll::Ready(self.on_result(None, result));
            }
            let mut ready = None;
            for (index, future) in this.hedges.iter_mut().enumerate() {
                if let Poll::Ready(result) = future.as_mut().poll(cx) {
                    ready = Some((index, result));
                    break;
                }
            }
            if let Some((index, result)) = ready {
                drop(this.hedges.remove(index));
                return Poll::Ready(self.on_result(Some(index), result));
            }
            // All requests are pending, so the cached time becomes stale.
            this.flow.invalidate_time();
            if this.flow.is_hedge_due {
                if let Poll::Ready(capacity) = this.op.poll_capacity(cx) {
                    match this.flow.hedge(capacity.is_ok() && this.judge.allows_hedge()) {
                        Some(context) => {
                            if this.flow.hedged_route().is_some() {
                                this.race.get_or_insert_with(race_of_first_attempt).begin();
                            }
                            this.hedges.push(Box::pin(this.op.start(context)));
                        }
                        None => this.op.stand_back(),
                    }
                    continue;
                }
            } else if this.flow.poll_token(cx) {
                continue;
            } else {
                // A hedge may have been called off while it waited for capacity.
                this.op.stand_back();
            }
            let wake_at = this.flow.wake_at(this.request.is_some());
            if !wakes_at(&mut this.sleep, this.sleep_until, this.flow, wake_at, cx) {
                return Poll::Pending;
            }
            if let Some(next) = self.as_mut().on_timeout() {
                return Poll::Ready(next);
            }
            self.as_mut().project().flow.check_hedge();
        }
    }

    fn on_result(
        mut self: Pin<&mut Self>,
        hedge: Option<usize>,
        result: Result<Op::Output, Op::Error>,
    ) -> Next<Op::Output, Op::Error> {
        let mut this = self.as_mut().project();
        let verdict = this.judge.judge(&result);
        if this.race.is_some() {
            let answer = this.flow.route.as_ref().filter(|_| result.is_ok()).and_then(|route| route.latest());
            return self.finish_in_race(hedge, Finish::Result { result, verdict, answer });
        }
        let is_final = !matches!(verdict, Verdict::Failure(_));
        let has_other_requests = !is_final && (this.request.is_some() || !this.hedges.is_empty());
        if is_final {
            // Cancel the losing requests before releasing their gates.
            this.request.set(None);
            this.hedges.clear();
        }
        this.flow.on_result(hedge, result, verdict, has_other_requests)
    }

    /// Cancels one timed-out request, if any.
    fn on_timeout(mut self: Pin<&mut Self>) -> Option<Next<Op::Output, Op::Error>> {
        let mut this = self.as_mut().project();
        let hedge = if this.request.is_some() && this.flow.is_due(None) {
            this.request.set(None);
            None
        } else {
            let index = (0..this.hedges.len()).find(|index| this.flow.is_due(Some(*index)))?;
            drop(this.hedges.remove(index));
            Some(index)
        };
        if this.race.is_some() {
            return Some(self.finish_in_race(hedge, Finish::TimedOut));
        }
        let has_other_requests = this.request.is_some() || !this.hedges.is_empty();
        Some(this.flow.on_timeout(hedge, has_other_requests))
    }

    /// Ends an attempt of a call that `ClientLayer` has hedged. Its response may be held, or yield to one
    /// that was.
    #[cold]
    fn finish_in_race(
        self: Pin<&mut Self>,
        hedge: Option<usize>,
        finish: Finish<Op::Output, Op::Error>,
    ) -> Next<Op::Output, Op::Error> {
        let mut this = self.project();
        let route = this.flow.route.clone().expect("only a call with a route has a race");
        let race = this.race.as_mut().expect("the caller has checked it");
        let attempt = race.attempt_at(hedge.map_or(0, |index| index + usize::from(this.request.is_some())));
        let (verdict, standing) = match &finish {
            Finish::Result { verdict, answer: Some(answer), .. } => (Some(*verdict), Some(answer.standing)),
            Finish::Result { verdict: verdict @ Verdict::Failure(_), .. } => (Some(*verdict), None),
            // The caller's own body has failed, so no attempt can succeed.
            Finish::Result { verdict, .. } => (Some(*verdict), Some(Standing::Final)),
            Finish::TimedOut => (None, None),
        };
        this.flow.note_outcome(verdict);
        if standing == Some(Standing::Decisive) && race.has_earlier(attempt) {
            route.with_account(HedgeAccount::refund_all);
        }
        if standing == Some(Standing::Conflict) && !race.has_earlier(attempt) {
            // The call has its answer, and waits only for the hedges that may have caused it.
            this.flow.stop_hedging();
        }
        let Some(finish) = race.end(attempt, standing, finish) else {
            this.flow.leave_race(hedge, verdict);
            return Next::Wait(None);
        };
        *this.race = None;
        this.request.set(None);
        this.hedges.clear();
        match finish {
            Finish::Result { result, verdict, answer } => {
                route.set_latest(answer);
                this.flow.on_result(hedge, result, verdict, false)
            }
            Finish::TimedOut => this.flow.on_timeout(hedge, false),
        }
    }
}

fn race_of_first_attempt<R>() -> Box<Race<R>> {
    let mut race = Box::<Race<R>>::default();
    race.begin();
    race
}
