//! While members run different application versions, the log gets a command only if the oldest program
//! reads it unchanged.
//!
//! 1. The leader knows which members it reaches, so it names the oldest ones. It returns a newer node's
//!    forward with their IDs.
//! 2. That node, or the leader for its own commands, asks them to transcode the commands: to decode them and
//!    encode them again.
//! 3. The node checks that its own program reads the result as the same command, and forwards or appends that
//!    result.
//!
//! A command stays with its proposer until step 3, so a failure before that step leaves it not done. This
//! file has the steps that run the application's serde code. `Vocabularies::oldest` is step 1, and
//! `proposals::transcoding` sends the requests.

use bytes::Bytes;
use quorate_core::Schema;
use quorate_core::schema::Dropped;

use super::consensus::State;
use super::panics::caught;
use super::stamped::{application_command, with_application_command};
use super::vocabularies::mark_as_newer;
use crate::types::entry::ENTRY_OVERHEAD_BYTES;
use crate::types::envelope::Transcoded;
use crate::types::state_machine::hooks::Transcode;

/// This program's command type.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transcoder {
    pub(crate) transcode: Transcode,
    pub(crate) schema: Schema,
    /// The program's application version.
    pub(crate) version: u32,
}

impl Transcoder {
    /// Transcodes as many of a newer program's proposals as fit in one message. An error is the reason for a
    /// refusal.
    pub(super) fn transcode_all(
        &self,
        state: &State,
        proposals: Vec<Bytes>,
    ) -> Vec<Result<Transcoded, String>> {
        let mut results = Vec::new();
        let mut bytes = 0;
        for proposal in proposals {
            let result = self.transcode_one(state, proposal);
            bytes += ENTRY_OVERHEAD_BYTES + result.as_ref().map_or_else(String::len, Transcoded::bytes);
            if bytes > state.config.append_bytes_max && !results.is_empty() {
                break;
            }
            results.push(result);
        }
        results
    }

    /// On the proposer: checks that this program reads what an older one has made of `original`, and as the
    /// same command.
    pub(super) fn check_result(&self, original: &Bytes, result: &Transcoded) -> Result<(), String> {
        let Some((proposed, logged)) =
            application_command(original).zip(application_command(&result.proposal))
        else {
            return Ok(());
        };
        let is_same = caught(|| (self.transcode.is_same)(proposed, logged)).unwrap_or(false);
        if !is_same && !result.ignored_fields.is_empty() {
            return Err(format!("their program lacks the field `{}`", result.ignored_fields.join("`, `")));
        }
        self.read_as_logged(logged).map_err(|cause| {
            format!("their program turns it into a command that this program cannot read ({cause})")
        })?;
        if is_same { Ok(()) } else { Err("their program reads it as another command".to_owned()) }
    }

    fn transcode_one(&self, state: &State, proposal: Bytes) -> Result<Transcoded, String> {
        let Some(command) = application_command(&proposal) else {
            return Ok(Transcoded { proposal, ignored_fields: Vec::new() });
        };
        let mut dropped = Dropped::ignoring_none(self.schema);
        let encoded = self
            .run(command, &mut dropped)
            .map_err(|cause| format!("it does not fit their type ({cause})"))?;
        self.read_as_logged(&encoded)
            .map_err(|cause| format!("their program cannot read its own encoding of it ({cause})"))?;

        let mut proposal = with_application_command(&proposal, &encoded);
        // A still older member may be down.
        if self.schema.is_exact() && self.version > state.log.committed_configuration().application_version()
        {
            proposal = mark_as_newer(proposal);
        }
        if proposal.len() > state.config.entry_bytes_max {
            return Err("their encoding of it is too large for a log entry".to_owned());
        }
        Ok(Transcoded { proposal, ignored_fields: dropped.fields.into_iter().collect() })
    }

    /// Fails if this node would stop at the command.
    fn read_as_logged(&self, command: &[u8]) -> Result<(), String> {
        let mut dropped = Dropped::ignoring_none(self.schema);
        self.run(command, &mut dropped)?;
        match dropped.fields.first() {
            Some(field) if self.schema.is_exact() => Err(format!("the type lacks the field `{field}`")),
            _ => Ok(()),
        }
    }

    /// The application's serde code may panic on another program's command. Its error may quote the whole
    /// command.
    fn run(&self, command: &[u8], dropped: &mut Dropped) -> Result<Bytes, String> {
        let result = caught(|| (self.transcode.run)(command, dropped)).and_then(|result| result);
        result.map_err(|cause| cause.chars().take(CAUSE_CHARS_MAX).collect())
    }
}

const CAUSE_CHARS_MAX: usize = 256;
