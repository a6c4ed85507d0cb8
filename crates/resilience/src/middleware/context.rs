//! How a layer reads a request's caller and deadline, and writes an attempt's context into it.

use quorate_core::Time;

use crate::caller::Caller;
use crate::pipeline::CallContext;
use crate::timeout::Deadline;

/// Propagates the tenant, priority and deadline between requests and a pipeline.
///
/// `()` propagates nothing. A closure with the signature of [`read`](Self::read) only reads. A
/// `(read, write)` pair of closures does both.
pub trait RequestContext<Req> {
    /// Extracts the caller and deadline from a request. `now` is the pipeline's current time.
    fn read(&self, now: Time, request: &Req) -> (Caller, Deadline);

    /// Writes an attempt's context, such as its deadline, into the outgoing request.
    fn write(&self, context: &CallContext, request: &mut Req) {
        let _ = (context, request);
    }
}

impl<Req> RequestContext<Req> for () {
    fn read(&self, _now: Time, _request: &Req) -> (Caller, Deadline) {
        (Caller::default(), Deadline::NEVER)
    }
}

impl<Req, R: Fn(Time, &Req) -> (Caller, Deadline)> RequestContext<Req> for R {
    fn read(&self, now: Time, request: &Req) -> (Caller, Deadline) {
        self(now, request)
    }
}

impl<Req, R, W> RequestContext<Req> for (R, W)
where
    R: Fn(Time, &Req) -> (Caller, Deadline),
    W: Fn(&CallContext, &mut Req),
{
    fn read(&self, now: Time, request: &Req) -> (Caller, Deadline) {
        self.0(now, request)
    }

    fn write(&self, context: &CallContext, request: &mut Req) {
        self.1(context, request);
    }
}
