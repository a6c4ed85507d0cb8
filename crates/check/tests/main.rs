//! The integration tests, linked as one binary. A new test file needs a `mod` line here.
//!
//! The tests that run the `quorate-check` program are in quorate-sim, which builds that binary.

mod adversarial_sessions;
mod adversarial_transactions;
mod busy;
mod causality;
mod convergence;
mod counterexamples;
mod faulty;
mod histories;
mod inputs;
mod isolation;
mod levels;
mod models;
mod oracle;
mod random;
mod readers;
mod responses;
mod scaling;
mod specs;
mod stores;
mod transactions;
mod weaker;
mod wide;
mod work;
