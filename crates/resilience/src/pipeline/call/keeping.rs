//! Handing a call's concurrency permits to its response.

use std::ops::Deref;
use std::pin::Pin;

use super::{Call, Operation};
use crate::clock::TokioClock;
use crate::pipeline::Pipeline;
use crate::pipeline::kept::KeptPasses;

impl<P: Deref<Target = Pipeline<TokioClock>>, Op: Operation, J> Call<P, TokioClock, Op, J> {
    /// Lets gates keep their passes after the response.
    pub(crate) fn keep_passes(&mut self) {
        self.flow.kept = Some(Box::new(KeptPasses::new(*self.flow.clock())));
    }

    pub(crate) fn take_passes(self: Pin<&mut Self>) -> Option<Box<KeptPasses>> {
        self.project().flow.kept.take()
    }
}
