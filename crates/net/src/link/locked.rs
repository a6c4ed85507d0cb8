//! The link's lock guard. Waking tasks and dropping bodies can run user code that re-enters the link, so both
//! are deferred until the lock is released.

use std::ops::{Deref, DerefMut};
use std::sync::MutexGuard;
use std::task::Waker;

use bytes::Bytes;

use super::{Queued, State, calls};

/// The locked state of a link. Unlocking wakes the link's task, if that was requested.
pub(super) struct Locked<'a>(Option<MutexGuard<'a, State>>);

impl<'a> Locked<'a> {
    pub(super) fn new(guard: MutexGuard<'a, State>) -> Self {
        Self(Some(guard))
    }
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        self.0.as_ref().expect("the lock is held until this is dropped")
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        self.0.as_mut().expect("the lock is held until this is dropped")
    }
}

impl Drop for Locked<'_> {
    #[inline]
    fn drop(&mut self) {
        let due = self.0.take().and_then(|mut state| state.due.take());
        if let Some(waker) = due {
            waker.wake();
        }
    }
}

/// Values to drop after unlocking. Declare this before taking the lock.
#[derive(Default)]
pub(super) struct Left {
    pub(super) ended: Vec<calls::Ended>,
    pub(super) queued: Vec<Queued>,
    pub(super) bodies: Vec<Bytes>,
    pub(super) wakers: Vec<Waker>,
}

impl Drop for Left {
    #[inline]
    fn drop(&mut self) {
        self.wakers.drain(..).for_each(Waker::wake);
    }
}
