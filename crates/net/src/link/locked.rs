//! The lock of a link, and what is only done once it is released: callers are woken and bodies dropped, which runs code
//! of the program's own, and that may need the link again.

use std::ops::{Deref, DerefMut};
use std::sync::MutexGuard;
use std::task::Waker;

use bytes::Bytes;

use super::{Queued, State, calls};

/// The state of a link while it is locked. When the lock is released, the task that serves the link is woken, if that
/// was asked for meanwhile.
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

/// What is over, to be dropped without the lock. It is declared before the lock is taken.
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
