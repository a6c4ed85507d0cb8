//! The integration tests, linked as one binary. A new test file needs a `mod` line here.
//!
//! The tests that run the `quorate-check` program are in quorate-sim, which builds that binary.

mod answers;
mod busy;
mod causality;
mod convergence;
mod explained;
mod faulty;
mod histories;
mod inputs;
mod isolation;
mod levels;
mod models;
mod odd_sessions;
mod odd_transactions;
mod oracle;
mod random;
mod readers;
mod scaling;
mod specs;
mod stores;
mod transactions;
mod weaker;
mod wide;
mod work;
