//! Adapters from tower services to pipeline operations.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use pin_project_lite::pin_project;
use quorate_core::Time;
use tower_service::Service;

use super::RequestContext;
use crate::caller::Caller;
use crate::pipeline::{CallContext, Operation};
use crate::timeout::Deadline;

/// An [`Operation`] that sends a repeatable request to a tower service.
#[derive(Debug)]
pub struct ServiceOperation<S, Req, X> {
    /// `None` once the last attempt has taken them.
    service_and_request: Option<(S, Req)>,
    capacity: Capacity,
    context: X,
}

/// How far the service has got with `poll_ready`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Capacity {
    None,
    Requested,
    Reserved,
}

impl<S, Req, X> ServiceOperation<S, Req, X> {
    /// `service` must be ready.
    pub(super) fn new(service: S, request: Req, context: X) -> Self {
        Self { service_and_request: Some((service, request)), capacity: Capacity::Reserved, context }
    }

    /// The request's caller and deadline.
    pub(super) fn terms(&self, now: Time) -> (Caller, Deadline)
    where
        X: RequestContext<Req>,
    {
        match &self.service_and_request {
            Some((_, request)) => self.context.read(now, request),
            None => (Caller::default(), Deadline::NEVER),
        }
    }
}

impl<S: Clone, Req, X> ServiceOperation<S, Req, X> {
    /// Replaces a polled service with a clone, which releases the capacity that it reserved or requested.
    fn release_capacity(&mut self) {
        if self.capacity == Capacity::None {
            return;
        }
        if let Some((service, _)) = &mut self.service_and_request {
            let clone = service.clone();
            *service = clone;
            self.capacity = Capacity::None;
        }
    }
}

impl<S: Service<Req>, Req, X: RequestContext<Req>> ServiceOperation<S, Req, X> {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        if self.capacity == Capacity::Reserved {
            return Poll::Ready(Ok(()));
        }
        if let Some((service, _)) = &mut self.service_and_request {
            self.capacity = Capacity::Requested;
            ready!(service.poll_ready(cx))?;
            self.capacity = Capacity::Reserved;
        }
        Poll::Ready(Ok(()))
    }

    fn start_attempt(
        &mut self,
        service_and_request: Option<(S, Req)>,
        context: &CallContext,
    ) -> ServiceAttempt<S, Req> {
        let Some((mut service, mut request)) = service_and_request else {
            unreachable!("no attempt starts after one with `may_repeat` unset")
        };
        self.context.write(context, &mut request);
        self.capacity = Capacity::None;
        ServiceAttempt { response: service.call(request) }
    }
}

impl<S, Req, X> Operation for ServiceOperation<S, Req, X>
where
    S: Service<Req> + Clone,
    Req: Clone,
    X: RequestContext<Req>,
{
    type Output = S::Response;
    type Error = S::Error;
    type Future = ServiceAttempt<S, Req>;

    fn start(&mut self, context: CallContext) -> Self::Future {
        let kept = if context.may_repeat { self.service_and_request.clone() } else { None };
        let used = std::mem::replace(&mut self.service_and_request, kept);
        self.start_attempt(used, &context)
    }

    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.poll_ready(cx)
    }

    fn stand_back(&mut self) {
        self.release_capacity();
    }
}

/// An [`Operation`] that sends a request to a tower service at most once.
#[derive(Debug)]
pub struct OnceOperation<S, Req, X>(pub(super) ServiceOperation<S, Req, X>);

impl<S, Req, X> Operation for OnceOperation<S, Req, X>
where
    S: Service<Req> + Clone,
    X: RequestContext<Req>,
{
    type Output = S::Response;
    type Error = S::Error;
    type Future = ServiceAttempt<S, Req>;

    fn start(&mut self, context: CallContext) -> Self::Future {
        let used = self.0.service_and_request.take();
        self.0.start_attempt(used, &context)
    }

    fn poll_capacity(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn stand_back(&mut self) {
        self.0.release_capacity();
    }

    fn is_once(&self) -> bool {
        true
    }
}

pin_project! {
    /// The future of one request to the inner service.
    pub struct ServiceAttempt<S: Service<Req>, Req> {
        #[pin]
        response: S::Future,
    }
}

impl<S: Service<Req>, Req> Future for ServiceAttempt<S, Req> {
    type Output = Result<S::Response, S::Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.project().response.poll(cx)
    }
}

pin_project! {
    /// The response future of a pipeline service. The call has already begun; dropping the future cancels it.
    #[must_use = "futures do nothing unless they are polled"]
    pub struct ServiceCall<F> {
        #[pin]
        pub(crate) call: F,
    }
}

impl<F> ServiceCall<F> {
    pub(crate) fn call(self: Pin<&mut Self>) -> Pin<&mut F> {
        self.project().call
    }
}

impl<F: Future> Future for ServiceCall<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.call().poll(cx)
    }
}
