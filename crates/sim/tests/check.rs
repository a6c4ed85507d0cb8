//! The checkers: against oracles, against histories with known verdicts, and against hostile files.

mod answers;
mod busy;
mod causality;
mod convergence;
mod explained;
mod histories;
mod isolation;
mod models;
mod odd_sessions;
mod odd_transactions;
mod oracle;
mod program;
mod program_transactions;
mod random;
mod readers;
mod specs;
mod transactions;
mod weaker;
mod wide;
mod wording;
