//! A session token that keyspace handles share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_storage::internal::LOG_TARGET;

use crate::types::error::Error;
use crate::types::session::Token;

/// A client session with read-your-writes, monotonic reads and causal order. Clones share the session.
///
/// Concurrent operations of one session are not ordered. [`Token`] gives the limits and the cost in
/// availability.
///
/// ```
#[doc = include_str!("doctest_setup.txt")]
/// let session = store.session();
/// let writer = store.last_writer(PROFILES)?.at(Level::ONE).in_session(&session);
/// writer.put("alice", "admin").await?;
///
/// // The token carries the session to another node.
/// let resumed = Session::from_token(session.token());
/// let profiles = stores[1].last_writer(PROFILES)?.at(Level::ONE).in_session(&resumed);
/// assert_eq!(profiles.get("alice").await?, Some("admin".into()));
/// # Ok(()) }
/// ```
#[doc(alias("read your writes", "monotonic reads", "causal consistency"))]
#[derive(Clone, Debug, Default)]
pub struct Session(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    token: Token,
    is_strict: bool,
    has_warned: bool,
}

impl Session {
    /// Resumes a session from its token.
    pub fn from_token(token: Token) -> Self {
        Self(Arc::new(Mutex::new(State { token, ..State::default() })))
    }

    /// Makes the session and its clones return an error where they could not detect a lost write.
    ///
    /// A token tracks 16 versions that no quorum holds yet. With more, as after many weak writes in a
    /// partition, it [overflows](Token::has_overflowed). By default the session then logs a warning and reads
    /// the evicted keys from all replicas. A strict session fails its next operation with
    /// [`Error::SessionExpired`] instead, and continues without the evicted versions. The setting is not part
    /// of the token.
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// let session = store.session().strict();
    /// let writer = store.last_writer(PROFILES)?.at(Level::ONE).in_session(&session);
    /// writer.put("alice", "admin").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn strict(self) -> Self {
        self.lock().is_strict = true;
        self
    }

    /// Returns the current token, for resuming the session elsewhere.
    pub fn token(&self) -> Token {
        self.lock().token.clone()
    }

    /// Merges another session's token, so that later operations see what that session has seen.
    pub fn follow(&self, token: &Token) {
        self.lock().token.merge(token);
    }

    /// Returns the token for the next operation, and reports an overflow.
    pub(super) fn begin(&self) -> Result<Token, Error> {
        let mut state = self.lock();
        let has_overflowed = state.token.has_overflowed();
        if has_overflowed && state.is_strict {
            state.token.clear_overflow();
            return Err(Error::SessionExpired);
        }
        if !std::mem::replace(&mut state.has_warned, has_overflowed) && has_overflowed {
            tracing::warn!(
                target: LOG_TARGET,
                "a session has seen more than {} versions that no quorum holds, and cannot detect the loss of the \
                 evicted ones; write at a quorum, or use `Session::strict` to get an error",
                Token::ENTRIES_MAX
            );
        }
        Ok(state.token.clone())
    }

    /// Adopts the token that an operation returned, which may have dropped versions. If another operation
    /// finished meanwhile, the tokens are merged.
    pub(super) fn advance(&self, given: &Token, now: Token) {
        let token = &mut self.lock().token;
        if *token == *given {
            *token = now;
        } else {
            token.merge(&now);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Each change is a single call, so a poisoned lock still holds a valid token.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
