use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::Token;

/// A client session with read-your-writes, monotonic reads and causal order. Clones share the session.
///
/// Concurrent operations of one session are not ordered. [`Token`] gives the limits and the cost in availability.
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// let session = store.session();
/// store.last_writer(PROFILES)?.at(Level::ONE).in_session(&session).put("alice", "admin").await?;
///
/// // The token carries the session to another node.
/// let resumed = Session::from_token(session.token());
/// let profiles = stores[1].last_writer(PROFILES)?.at(Level::ONE).in_session(&resumed);
/// assert_eq!(profiles.get("alice").await?, Some("admin".into()));
/// # Ok(()) }
/// ```
#[doc(alias("read your writes", "monotonic reads", "causal consistency"))]
#[derive(Clone, Debug, Default)]
pub struct Session(Arc<Mutex<Token>>);

impl Session {
    /// Resumes a session from its token.
    pub fn from_token(token: Token) -> Self {
        Self(Arc::new(Mutex::new(token)))
    }

    /// Returns the current token, for resuming the session elsewhere.
    pub fn token(&self) -> Token {
        self.lock().clone()
    }

    /// Merges another session's token, so that later operations see what that session has seen.
    pub fn follow(&self, token: &Token) {
        self.lock().merge(token);
    }

    /// Takes over what has become of the token that an operation was given. That names less than before if some of it need not
    /// be remembered any more; if other operations have ended meanwhile, what they have seen stays.
    pub(super) fn advance(&self, given: &Token, now: Token) {
        let mut token = self.lock();
        if *token == *given {
            *token = now;
        } else {
            token.merge(&now);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Token> {
        // Every change is a single call, so a panic elsewhere leaves the token whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
