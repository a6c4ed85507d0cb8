//! The one timer of a call.

use std::ops::Deref;
use std::pin::Pin;
use std::task::Context;

use quorate_core::Time;

use super::Pipeline;
use super::flow::Flow;
use crate::clock::Timer;

/// Arms the timer for `at`, or clears it if that time has passed.
#[inline]
pub(super) fn set_sleep<P, C>(
    sleep: &mut Pin<&mut Option<C::Sleep>>,
    until: &mut Time,
    flow: &mut Flow<P, C>,
    at: Time,
) where
    P: Deref<Target = Pipeline<C>>,
    C: Timer,
{
    let now = flow.now();
    if at > now {
        *until = at;
        sleep.set(Some(flow.clock().sleep(at.since(now))));
    } else {
        *until = Time::MAX;
        if sleep.is_some() {
            sleep.set(None);
        }
    }
}

/// Returns whether `wake_at` has passed; otherwise schedules a wake-up.
pub(super) fn wakes_at<P, C>(
    sleep: &mut Pin<&mut Option<C::Sleep>>,
    until: &mut Time,
    flow: &mut Flow<P, C>,
    wake_at: Time,
    cx: &mut Context<'_>,
) -> bool
where
    P: Deref<Target = Pipeline<C>>,
    C: Timer,
{
    if wake_at == Time::MAX {
        return false;
    }
    if sleep.is_none() || *until != wake_at {
        let left = wake_at.since(flow.now());
        sleep.set(Some(flow.clock().sleep(left)));
        *until = wake_at;
        // Only the timer decides now, so that a gate that asks to be polled again at once still yields.
        return poll_timer(sleep, wake_at, flow, cx);
    }
    is_over(sleep, wake_at, flow, cx)
}

/// Returns whether the timer's time has come, and clears it if so.
///
/// It also reads the clock, because Tokio's timers stay pending while the task has no cooperative budget
/// left.
#[inline]
pub(super) fn is_over<P, C>(
    sleep: &mut Pin<&mut Option<C::Sleep>>,
    until: Time,
    flow: &mut Flow<P, C>,
    cx: &mut Context<'_>,
) -> bool
where
    P: Deref<Target = Pipeline<C>>,
    C: Timer,
{
    let is_over = poll_timer(sleep, until, flow, cx) || flow.now() >= until;
    if is_over && sleep.is_some() {
        sleep.set(None);
    }
    is_over
}

/// Polls the timer and clears it once it fires.
#[inline]
fn poll_timer<P, C>(
    sleep: &mut Pin<&mut Option<C::Sleep>>,
    until: Time,
    flow: &mut Flow<P, C>,
    cx: &mut Context<'_>,
) -> bool
where
    P: Deref<Target = Pipeline<C>>,
    C: Timer,
{
    let Some(waiting) = sleep.as_mut().as_pin_mut() else { return true };
    if waiting.poll(cx).is_pending() {
        return false;
    }
    sleep.set(None);
    flow.advance_to(until);
    true
}
