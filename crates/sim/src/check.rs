//! Checkers that say which consistency a recorded history really had. They need no simulator.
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
