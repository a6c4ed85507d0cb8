//! Jepsen-style history checkers for linearizability, weaker consistency models and transaction isolation.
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
//!
//! The `quorate-check` crate's `README.md` lists limits and guarantees, and `docs/cli.md` describes its program.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod backtrack;
pub mod causal;
#[cfg(feature = "cli")]
#[cfg_attr(docsrs, doc(cfg(feature = "cli")))]
pub mod cli;
pub mod convergence;
mod history;
mod linear;
mod minimization;
mod model;
mod models;
pub mod picture;
pub mod read;
mod roles;
mod sequential;
pub mod session;
pub mod txn;
mod value;
mod words;

pub use history::{Counts, History, Operation, OperationId, Reply};
pub use linear::{Budget, Exhausted, Minimal, Start, Verdict, Violation, Witness, linearizable, minimal};
pub use model::{Access, Decision, Effect, Model, Span, Turn};
pub use models::{AppendList, Call, CasRegister, Counter, Kv, Lock, Queue, Register, Set};
pub use roles::{Role, Roles};
pub use sequential::{minimal_sequential, sequential};
pub use value::Value;
pub use words::Answer;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
