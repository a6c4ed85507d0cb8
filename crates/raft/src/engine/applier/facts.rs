//! What a state machine declares once, at the start.

use std::sync::Arc;

use quorate_core::Schema;
use quorate_core::schema::Vocabulary;

use crate::engine::transcoder::Transcoder;
use crate::engine::vocabularies::Described;
use crate::types::state_machine::{Command, StateMachine};

pub(crate) struct Facts {
    pub(crate) is_on_disk: bool,
    pub(crate) uses_time: bool,
    #[cfg_attr(not(feature = "driver"), allow(dead_code))]
    pub(crate) has_response_codec: bool,
    pub(crate) application_version: u32,
    pub(crate) type_layout: Option<u64>,
    pub(crate) schema: Schema,
    /// Recognizes a command in bincode, if the command type is `Typed`.
    pub(crate) is_bincode: Option<fn(&[u8]) -> bool>,
    pub(crate) transcoder: Option<Transcoder>,
    pub(crate) vocabulary: Option<Arc<Described>>,
}

impl Facts {
    pub(super) fn of<S: StateMachine>(machine: &mut S, has_response_codec: bool) -> Self {
        let hooks = S::hooks();
        let schema = machine.schema();
        let version = (hooks.program_version)(machine);
        // A type may panic when it is inspected. A build that would then abort can avoid that with a
        // lenient schema.
        let may_inspect = cfg!(panic = "unwind") || schema.is_exact();
        let shapes = S::Command::HOOKS.names.filter(|_| may_inspect).map(|names| (names.shapes)());
        Self {
            is_on_disk: (hooks.database)(machine).is_some(),
            uses_time: machine.uses_time(),
            has_response_codec,
            application_version: machine.application_version(),
            type_layout: (hooks.type_layout)(machine),
            schema,
            is_bincode: S::Command::HOOKS.bincode.map(|bincode| bincode.is_bincode),
            transcoder: S::Command::HOOKS.names.map(|names| Transcoder {
                transcode: names.transcode,
                schema,
                version,
            }),
            vocabulary: shapes.and_then(|shapes| Described::share(Vocabulary::new(version, schema, shapes))),
        }
    }
}
