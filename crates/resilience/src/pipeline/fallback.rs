//! A pipeline with a fallback for all its calls.

use std::fmt;
use std::future::{Future, Ready, ready};
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use pin_project_lite::pin_project;

use super::flow::Flow;
use super::{ByResult, Call, CallContext, CallError, CallErrorKind, Judge, Operation, Pipeline, Verdict};
use crate::caller::Caller;
use crate::clock::{Clock, Timer};
use crate::timeout::Deadline;

impl<C> Pipeline<C> {
    /// Wraps the pipeline with a fallback for all its calls.
    ///
    /// The fallback runs once, after retries, for any error, including rejections and
    /// [`CallErrorKind::BadAnswer`]. Circuit breakers and budgets still see the failures. It returns a
    /// substitute, for example from [`LastGood`](crate::fallback::LastGood), or declines by returning the error. The
    /// error carries the caller and the deadline.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::time::Duration;
    /// use quorate_resilience::clock::{Clock, ManualClock};
    /// use quorate_resilience::fallback::LastGood;
    /// use quorate_resilience::{Pipeline, Stages};
    ///
    /// let clock = ManualClock::new();
    /// let good = LastGood::new(Duration::from_secs(60));
    /// good.store(clock.now(), Arc::new(1.07));
    /// let rates =
    ///     Arc::new(Pipeline::new("rates", clock.clone(), Stages::new()).expect("valid stages"));
    /// let rates = rates.with_fallback(|error| good.get(clock.now()).ok_or(error));
    /// let answer = rates.call_blocking(|_| Err::<Arc<f64>, _>("no answer"), |_| {});
    /// assert_eq!(answer.as_deref(), Ok(&1.07));
    /// ```
    pub fn with_fallback<F>(self: Arc<Self>, fallback: F) -> WithFallback<C, F> {
        WithFallback { pipeline: self, fallback }
    }
}

/// A [`Pipeline`] with a fallback, created by [`Pipeline::with_fallback`].
pub struct WithFallback<C, F> {
    pipeline: Arc<Pipeline<C>>,
    fallback: F,
}

impl<C: Clock, F> WithFallback<C, F> {
    /// Returns the wrapped pipeline.
    pub fn pipeline(&self) -> &Arc<Pipeline<C>> {
        &self.pipeline
    }

    /// Runs [`Pipeline::call_blocking`], then the fallback on failure.
    ///
    /// # Errors
    ///
    /// The error returned by the fallback.
    pub fn call_blocking<T, E>(
        &self,
        op: impl FnMut(CallContext) -> Result<T, E>,
        wait: impl FnMut(Duration),
    ) -> Result<T, CallError<E>>
    where
        F: Fn(CallError<E>) -> Result<T, CallError<E>>,
    {
        self.call_blocking_with((Caller::default(), Deadline::NEVER), op, ByResult, wait)
    }

    /// Runs [`Pipeline::call_blocking_with`], then the fallback on failure.
    ///
    /// # Errors
    ///
    /// The error returned by the fallback.
    pub fn call_blocking_with<T, E>(
        &self,
        terms: (Caller, Deadline),
        op: impl FnMut(CallContext) -> Result<T, E>,
        judge: impl Judge<T, E>,
        wait: impl FnMut(Duration),
    ) -> Result<T, CallError<E>>
    where
        F: Fn(CallError<E>) -> Result<T, CallError<E>>,
    {
        let mut flow = Flow::new(&*self.pipeline);
        let (error, answer) = match flow.block_on(terms, op, judge, wait) {
            Ok(answer) => match flow.bad_answer() {
                Some(error) => (error, Some(answer)),
                None => return Ok(answer),
            },
            Err(error) => (error, None),
        };
        let other = (self.fallback)(error);
        if other.is_ok() {
            flow.fell_back();
        }
        or_answer(other, answer)
    }
}

impl<C: Timer, F> WithFallback<C, F> {
    /// Runs [`Pipeline::call`], then a synchronous fallback on failure. For an async fallback use
    /// [`call_async`](Self::call_async).
    ///
    /// The returned [`FallbackCall`] accepts a deadline, a caller and a classifier.
    ///
    /// # Cancel safety
    ///
    /// See [`Pipeline::call`]. The fallback runs only after the call has finished.
    ///
    /// # Errors
    ///
    /// The error returned by the fallback.
    pub fn call<Op, Fut, T, E>(&self, op: Op) -> CallOrAnswer<'_, C, Op, F, T, E>
    where
        Op: FnMut(CallContext) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        F: Fn(CallError<E>) -> Result<T, CallError<E>>,
    {
        FallbackCall::new(self.pipeline.call(op), AtOnce(&self.fallback))
    }

    /// Runs [`Pipeline::call`], then an async fallback on failure.
    ///
    /// # Cancel safety
    ///
    /// That of [`Pipeline::call`], then that of the fallback.
    ///
    /// # Errors
    ///
    /// The error returned by the fallback.
    pub fn call_async<Op, Fut, Other, T, E>(
        &self,
        op: Op,
    ) -> FallbackCall<&Pipeline<C>, C, Op, ByResult, &F, Other>
    where
        Op: FnMut(CallContext) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        F: Fn(CallError<E>) -> Other,
        Other: Future<Output = Result<T, CallError<E>>>,
    {
        FallbackCall::new(self.pipeline.call(op), &self.fallback)
    }
}

/// Returns the fallback's result, or the original response if the fallback declined to replace it.
pub(super) fn or_answer<T, E>(other: Result<T, CallError<E>>, answer: Option<T>) -> Result<T, CallError<E>> {
    match (other, answer) {
        (Err(error), Some(answer)) if matches!(error.kind(), CallErrorKind::BadAnswer) => Ok(answer),
        (other, _) => other,
    }
}

/// Produces a substitute result for a failed call. [`AtOnce`] and closures from [`CallError`] to a future
/// implement it.
pub trait Fallback<E, Fut> {
    /// Starts the fallback.
    fn answer(&self, error: CallError<E>) -> Fut;
}

impl<E, Fut, F: Fn(CallError<E>) -> Fut> Fallback<E, Fut> for F {
    fn answer(&self, error: CallError<E>) -> Fut {
        self(error)
    }
}

/// What a fallback answers at once.
type Answer<T, E> = Ready<Result<T, CallError<E>>>;

/// A call with a fallback that answers at once.
type CallOrAnswer<'a, C, Op, F, T, E> =
    FallbackCall<&'a Pipeline<C>, C, Op, ByResult, AtOnce<&'a F>, Answer<T, E>>;

/// Adapts a synchronous closure to [`Fallback`].
#[derive(Clone, Copy, Debug)]
pub struct AtOnce<F>(pub F);

impl<T, E, F> Fallback<E, Answer<T, E>> for AtOnce<F>
where
    F: Fn(CallError<E>) -> Result<T, CallError<E>>,
{
    fn answer(&self, error: CallError<E>) -> Answer<T, E> {
        ready((self.0)(error))
    }
}

pin_project! {
    /// A future that runs a [`Call`], then a fallback on failure.
    ///
    /// # Cancel safety
    ///
    /// That of [`Call`], then that of the fallback.
    #[must_use = "nothing happens before it is polled"]
    pub struct FallbackCall<P, C, Op, J, F, Fut>
    where
        P: Deref<Target = Pipeline<C>>,
        C: Timer,
        Op: Operation,
    {
        #[pin]
        call: Call<P, C, Op, J>,
        #[pin]
        other: Option<Fut>,
        fallback: F,
        // A response classified as a failure.
        answer: Option<Op::Output>,
    }
}

impl<P, C, Op, J, F, Fut> FallbackCall<P, C, Op, J, F, Fut>
where
    P: Deref<Target = Pipeline<C>>,
    C: Timer,
    Op: Operation,
    J: Judge<Op::Output, Op::Error>,
{
    pub(crate) fn new(call: Call<P, C, Op, J>, fallback: F) -> Self {
        Self { call, other: None, fallback, answer: None }
    }

    /// Sets a deadline; see [`Call::until`]. The fallback can read it from the error.
    pub fn until(self, deadline: Deadline) -> Self {
        Self { call: self.call.until(deadline), ..self }
    }

    /// Sets the tenant and priority; see [`Call::on_behalf_of`]. The fallback can read them from the error.
    pub fn on_behalf_of(self, caller: Caller) -> Self {
        Self { call: self.call.on_behalf_of(caller), ..self }
    }

    /// Sets a closure as the result classifier; see [`Call::classify`].
    pub fn classify<J2>(self, judge: J2) -> FallbackCall<P, C, Op, J2, F, Fut>
    where
        J2: Fn(&Result<Op::Output, Op::Error>) -> Verdict,
    {
        self.classify_with(judge)
    }

    /// Sets any [`Judge`] as the result classifier; see [`Call::classify_with`].
    pub fn classify_with<J2>(self, judge: J2) -> FallbackCall<P, C, Op, J2, F, Fut>
    where
        J2: Judge<Op::Output, Op::Error>,
    {
        FallbackCall::new(self.call.classify_with(judge), self.fallback)
    }
}

impl<P, C, Op, J, F, Fut> Future for FallbackCall<P, C, Op, J, F, Fut>
where
    P: Deref<Target = Pipeline<C>>,
    C: Timer,
    Op: Operation,
    J: Judge<Op::Output, Op::Error>,
    F: Fallback<Op::Error, Fut>,
    Fut: Future<Output = Result<Op::Output, CallError<Op::Error>>>,
{
    type Output = Result<Op::Output, CallError<Op::Error>>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        loop {
            if let Some(other) = this.other.as_mut().as_pin_mut() {
                let other = ready!(other.poll(cx));
                if other.is_ok() {
                    this.call.report_fallback();
                }
                return Poll::Ready(or_answer(other, this.answer.take()));
            }
            let error = match ready!(this.call.as_mut().poll(cx)) {
                Ok(answer) => match this.call.as_mut().bad_answer() {
                    Some(error) => {
                        *this.answer = Some(answer);
                        error
                    }
                    None => return Poll::Ready(Ok(answer)),
                },
                Err(error) => error,
            };
            this.other.set(Some(this.fallback.answer(error)));
        }
    }
}

impl<C, F> fmt::Debug for WithFallback<C, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WithFallback({:?})", self.pipeline)
    }
}
