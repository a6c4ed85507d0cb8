//! The settings of a keyspace handle.

/// Generates a handle's option setters.
macro_rules! how {
    ($handle:ident) => {
        impl $handle {
            /// Sets the timeout of each operation, capped at
            /// [`Config::operation_max`](crate::Config::operation_max). Default: 5 s.
            #[doc(alias = "timeout")]
            #[must_use]
            pub fn within(mut self, within: Duration) -> Self {
                self.0.within = within;
                self
            }
        }
    };
    ($handle:ident, levels) => {
        how!($handle);
        impl $handle {
            /// Sets the consistency level of reads and writes. Default: [`Level::QUORUM`].
            #[must_use]
            pub fn at(self, level: Level) -> Self {
                self.reading_at(level).writing_at(level)
            }

            /// Sets the consistency level of reads.
            #[must_use]
            pub fn reading_at(mut self, level: Level) -> Self {
                self.0.read = level;
                self
            }

            /// Sets the consistency level of writes.
            #[must_use]
            pub fn writing_at(mut self, level: Level) -> Self {
                self.0.write = level;
                self
            }
        }
    };
    ($handle:ident, sessions) => {
        how!($handle, levels);
        impl $handle {
            /// Runs this handle's operations in `session`.
            #[must_use]
            pub fn in_session(mut self, session: &Session) -> Self {
                self.0.session = Some(session.clone());
                self
            }
        }
    };
}
