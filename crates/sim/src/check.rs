//! Consistency checkers for recorded histories. They work with or without the simulator.
//!
//! | Property | Checker |
//! |---|---|
//! | Linearizability | [`linearizable`], then [`minimal`] for a counterexample |
//! | Sequential consistency | [`sequential`], then [`minimal_sequential`] |
//! | Causal consistency | [`causal::causal`] |
//! | Session guarantees | [`session::sessions`] |
//! | Eventual consistency | [`convergence::converged`], [`convergence::additions`] |
//! | Transaction isolation | [`txn`] |
//!
//! Build a [`History`] in code or [`read`] one from a file. The built-in models are [`Register`], [`Kv`], [`Counter`],
//! [`Queue`], [`Set`], [`Lock`] and [`AppendList`]. Implement [`Model`] for other objects.
pub mod causal;
pub mod convergence;
mod history;
mod linear;
mod model;
mod models;
pub mod picture;
pub mod read;
mod retreat;
mod roles;
mod sequential;
pub mod session;
mod thinning;
pub mod txn;
mod value;
mod words;

pub use history::{History, Operation, OperationId, Reply};
pub use linear::{Budget, Exhausted, Minimal, Start, Verdict, Violation, Witness, linearizable, minimal};
pub use model::{Access, Decision, Effect, Model, Span, Turn};
pub use models::{AppendList, Call, CasRegister, Counter, Kv, Lock, Queue, Register, Set};
pub use roles::{Role, Roles};
pub use sequential::{minimal_sequential, sequential};
pub use value::Value;
pub use words::Answer;
