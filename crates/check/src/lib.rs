#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod backtrack;
pub mod causal;
#[cfg(feature = "cli")]
#[cfg_attr(docsrs, doc(cfg(feature = "cli")))]
pub mod cli;
pub mod convergence;
pub mod history;
mod linear;
pub mod manual;
mod minimization;
pub mod model;
pub mod models;
pub mod picture;
pub mod read;
mod roles;
mod sequential;
pub mod session;
pub mod txn;
mod value;
mod words;

/// The details of a [`Verdict`]: witnesses, violations and minimal counterexamples.
pub mod linearizability {
    pub use crate::linear::{Exhausted, Minimal, Start, Violation, Witness};
}

pub use linear::{Budget, Verdict, linearizable, minimal};
pub use sequential::{minimal_sequential, sequential};
pub use value::Value;
#[doc(inline)]
pub use {
    history::History,
    model::Model,
    models::{Call, Register},
};
