//! The checkers: against oracles, against histories with known verdicts, and against hostile files.

#[path = "check/answers.rs"]
mod answers;
#[path = "check/busy.rs"]
mod busy;
#[path = "check/causality.rs"]
mod causality;
#[path = "check/convergence.rs"]
mod convergence;
#[path = "check/explained.rs"]
mod explained;
#[path = "check/histories.rs"]
mod histories;
#[path = "check/isolation.rs"]
mod isolation;
#[path = "check/models.rs"]
mod models;
#[path = "check/odd_sessions.rs"]
mod odd_sessions;
#[path = "check/odd_transactions.rs"]
mod odd_transactions;
#[path = "check/oracle.rs"]
mod oracle;
#[path = "check/program.rs"]
mod program;
#[path = "check/program_transactions.rs"]
mod program_transactions;
#[path = "check/random.rs"]
mod random;
#[path = "check/readers.rs"]
mod readers;
#[path = "check/specs.rs"]
mod specs;
#[path = "check/transactions.rs"]
mod transactions;
#[path = "check/weaker.rs"]
mod weaker;
#[path = "check/wide.rs"]
mod wide;
#[path = "check/wording.rs"]
mod wording;
