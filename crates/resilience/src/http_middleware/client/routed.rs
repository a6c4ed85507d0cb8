//! Gives each attempt its place on the request's route.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http::{Request, Response};
use pin_project_lite::pin_project;
use tower_service::Service;

use super::BoxError;
use crate::http_middleware::Classifier;
use crate::http_middleware::status::weigh;
use crate::route::{Attempt, Route};

/// The inner service of one request. Its errors are boxed, so that their causes can be inspected.
#[derive(Clone, Debug)]
pub struct Routed<S> {
    pub(super) inner: S,
    pub(super) route: Route,
    pub(super) classify: Classifier,
}

pin_project! {
    /// The future of [`Routed`].
    pub struct RoutedFuture<F> {
        #[pin]
        response: F,
        attempt: Attempt,
        classify: Classifier,
    }
}

impl<S, In, Out> Service<Request<In>> for Routed<S>
where
    S: Service<Request<In>, Response = Response<Out>, Error: Into<BoxError>>,
{
    type Response = Response<Out>;
    type Error = BoxError;
    type Future = RoutedFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.inner.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, mut request: Request<In>) -> Self::Future {
        let attempt = self.route.begin_attempt();
        request.extensions_mut().insert(attempt.clone());
        let response = attempt.as_current(|| self.inner.call(request));
        RoutedFuture { response, attempt, classify: self.classify }
    }
}

impl<F: Future<Output = Result<Response<B>, E>>, B, E: Into<BoxError>> Future for RoutedFuture<F> {
    type Output = Result<Response<B>, BoxError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let result = ready!(this.attempt.as_current(|| this.response.poll(cx)));
        match &result {
            Ok(response) => {
                let verdict = (this.classify)(response.status(), response.headers());
                let answer = weigh(verdict, response.status(), response.headers(), this.attempt.is_read());
                this.attempt.end_with_response(answer);
            }
            Err(_) => this.attempt.end_without_response(),
        }
        Poll::Ready(result.map_err(Into::into))
    }
}
