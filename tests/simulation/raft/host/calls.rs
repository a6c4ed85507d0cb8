//! A host's side of the clients' calls.

use bytes::Bytes;
use quorate_core::Time;
use quorate_raft::engine::{EncodedCommand, Input, Proposal, ProposalId, ReadId, ReadLevel};

use super::Host;
use super::apply::Apply;
use crate::raft::machine::Registers;
use crate::raft::programs::Command;
use crate::raft::{Answer, Client, Invocation, Level, OperationId, Request, Seen};

impl Host {
    pub(super) fn propose(&mut self, now: Time, operation: OperationId) {
        self.seen.push(Seen::Invoked { operation, call: Invocation::Write });
        let command = operation.command(&mut self.rng, self.options.command_padding);
        let version = self.rng.range(0..u64::from(self.application.machine().version) + 1) as u32;
        let is_stamped = self.options.features.stamps;
        let proposal = if is_stamped { Proposal::Stamped } else { Proposal::Command };
        self.submit(now, operation, Command::new(&command, version), proposal);
    }

    /// Encodes a command as `Node` does.
    fn submit(
        &mut self,
        now: Time,
        operation: OperationId,
        command: Command,
        wrap: impl Fn(Bytes) -> Proposal,
    ) {
        let id = ProposalId(operation.0);
        let command = EncodedCommand::new::<Registers>(&command, &self.status()).expect("a command encodes");
        self.input(now, Input::Propose { id, command: command.wrap(wrap) });
    }

    pub(super) fn attempt(&mut self, now: Time, operation: OperationId, request: Request) {
        self.seen.push(Seen::Invoked { operation, call: Invocation::Session(request) });
        let config = &self.options.config;
        let proposal = match request {
            Request::Open(session) => Proposal::OpenSession {
                session,
                timeout: config.session_timeout,
                sessions_max: config.sessions_max as u64,
            },
            Request::Once { session, sequence, command } => {
                let command = Command(command.command(&mut self.rng, 0));
                return self.submit(now, operation, command, |command| Proposal::Once {
                    session,
                    sequence,
                    command,
                });
            }
            Request::Close(session) => Proposal::CloseSession(session),
        };
        self.input(now, Input::Propose { id: ProposalId(operation.0), command: proposal.into() });
    }

    pub(super) fn read(&mut self, now: Time, operation: OperationId, level: Level) {
        self.seen.push(Seen::Invoked { operation, call: Invocation::Read(level) });
        if level == Level::Lease && self.lease_expiry().is_some_and(|expiry| now < expiry) {
            self.count("reads under a lease");
        }
        let id = ReadId(operation.0);
        let level = match level {
            Level::Linearizable => ReadLevel::Linearizable,
            Level::Local => return self.applier.push_back(Apply::Read(id)),
            Level::Lease => ReadLevel::Lease,
            Level::Sequential { token, .. } | Level::Foreign(token) => ReadLevel::Sequential(token),
        };
        self.input(now, Input::Read { id, level });
    }

    pub(super) fn answer(&mut self, operation: OperationId, answer: Answer) {
        let token = self.raft.read_token();
        self.seen.push(Seen::Answered { operation, answer, token });
        match (answer, operation.client()) {
            (Answer::Read { .. }, Client::Holder(_)) => self.count("sequential reads"),
            (Answer::Read { .. }, Client::Local) => self.count("local reads"),
            (Answer::TokenRefused, _) => self.count("foreign tokens refused"),
            _ => {}
        }
    }
}
