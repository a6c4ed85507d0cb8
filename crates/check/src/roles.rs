use super::linear::intern::Interner;
use super::model::{Access, Effect, Model, Span};

/// The state versions that one object's operations read and write; see [`Model::roles`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Roles {
    /// One role per operation, in the order given.
    pub each: Vec<Role>,
    /// Whether this is the only possible assignment. If false, it can prove the history valid, but a failure
    /// falls back to the search.
    pub certain: bool,
}

/// How an operation relates to numbered state versions. Version 0 is the initial state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Writes a version.
    Makes {
        /// The version written.
        state: u32,
        /// The required previous version, or `None` for a blind write.
        from: Option<u32>,
    },
    /// Reads this version.
    Sees(u32),
    /// Reads any version except this one.
    Avoids(u32),
    /// Can be omitted from the order.
    Nothing,
}

impl Roles {
    /// Derives roles from [`Model::access`].
    pub(super) fn by_access<M: Model + ?Sized>(
        model: &M,
        operations: &[Span<'_, M::Input, M::Output>],
    ) -> Option<Self> {
        let mut states = Interner::new();
        states.number(model.initial());
        let each = operations.iter().map(|span| {
            if span.output.is_none() && model.effect(span.call, None) == Effect::Observe {
                return Some(Role::Nothing);
            }
            Some(match model.access(span.call, span.output) {
                Access::Write(state) => Role::Makes { state: states.number(state), from: None },
                Access::Update { from, to } => {
                    Role::Makes { state: states.number(to), from: Some(states.number(from)) }
                }
                Access::Read(state) => Role::Sees(states.number(state)),
                Access::Avoid(state) => Role::Avoids(states.number(state)),
                Access::Other => return None,
            })
        });
        Some(Self { each: each.collect::<Option<_>>()?, certain: true })
    }
}
