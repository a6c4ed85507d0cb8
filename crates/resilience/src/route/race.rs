//! Which of a call's concurrent attempts gives the call its result.

/// What a response may do while other attempts of its call are open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// It ends the call.
    Decisive,
    /// It ends the call unless an earlier attempt is open or has a `Conflict`, because it may be the server's
    /// reaction to a duplicate.
    Final,
    /// It is held while any other attempt is open, because it may be the effect of a later one. It is not
    /// retried.
    Conflict,
    /// It is held while any other attempt is open, and may be retried.
    Provisional,
}

/// The open attempts of one call, and the response that is held for it.
#[derive(Debug)]
pub struct Race<R> {
    /// The numbers of the open attempts, in ascending order.
    open: Vec<usize>,
    begun: usize,
    held: Option<Held<R>>,
}

#[derive(Debug)]
struct Held<R> {
    attempt: usize,
    is_conflict: bool,
    result: R,
}

impl<R> Race<R> {
    /// Begins an attempt, and returns its number.
    pub fn begin(&mut self) -> usize {
        let attempt = self.begun;
        self.begun += 1;
        self.open.push(attempt);
        attempt
    }

    /// The number of an open attempt. The oldest has position 0.
    pub(crate) fn attempt_at(&self, position: usize) -> usize {
        self.open[position]
    }

    /// Whether an attempt that began before this one is open.
    pub fn has_earlier(&self, attempt: usize) -> bool {
        self.open.first().is_some_and(|oldest| *oldest < attempt)
    }

    /// Ends an attempt, whose `standing` is `None` if it got no response. Returns the result of the race,
    /// once there is one.
    ///
    /// If no response ends the call, the result is the response of the earliest attempt that got one, or else
    /// the last error.
    pub fn end(&mut self, attempt: usize, standing: Option<Standing>, result: R) -> Option<R> {
        self.open.retain(|open| *open != attempt);
        let follows_conflict =
            self.held.as_ref().is_some_and(|held| held.is_conflict && held.attempt < attempt);
        let ends_call = match standing {
            Some(Standing::Decisive) => true,
            Some(Standing::Final) => !self.has_earlier(attempt) && !follows_conflict,
            Some(Standing::Conflict | Standing::Provisional) | None => false,
        };
        let is_last = self.open.is_empty();
        if ends_call || is_last && self.held.is_none() {
            return Some(result);
        }
        if standing.is_some() && self.held.as_ref().is_none_or(|held| attempt < held.attempt) {
            self.held = Some(Held { attempt, is_conflict: standing == Some(Standing::Conflict), result });
        }
        if is_last { self.held.take().map(|held| held.result) } else { None }
    }
}

impl<R> Default for Race<R> {
    fn default() -> Self {
        Self { open: Vec::new(), begun: 0, held: None }
    }
}
