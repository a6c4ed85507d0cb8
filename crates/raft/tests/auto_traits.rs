//! The futures of a node's calls stay `Send` and `Sync`. The API check does not see the auto traits of an
//! `async fn`.

use quorate_raft::members::Change;
use quorate_raft::session::{ReadToken, Session};
use quorate_raft::state_machine::Bytes;
use quorate_raft::{Handle, Node, StateMachine};

fn is_shareable(_: impl Send + Sync) {}

#[expect(dead_code, reason = "the compiler checks it")]
fn calls<S>(node: &Node<S>, session: &mut Session<S>, token: &mut ReadToken)
where
    S: StateMachine<Command = Bytes, Response = Bytes>,
{
    is_shareable(node.propose(Bytes::new()));
    is_shareable(node.propose_batch([Bytes::new()]));
    is_shareable(node.propose_once(0.into(), 1, Bytes::new()));
    is_shareable(node.read(|_| ()));
    is_shareable(node.lease_read(|_| ()));
    is_shareable(node.sequential_read(token, |_| ()));
    is_shareable(node.local(|_| ()));
    is_shareable(node.session());
    is_shareable(node.open_session());
    is_shareable(node.reset_time());
    is_shareable(node.change_members(Change::new()));
    is_shareable(node.leave());
    is_shareable(node.snapshot());
    is_shareable(node.backup());
    is_shareable(node.backup_to("backup"));
    is_shareable(node.wait(|_| true));
    is_shareable(node.shutdown());
    is_shareable(Handle::stopped(node));
    is_shareable(session.propose(Bytes::new()));
    is_shareable(session.retry(node));
}

/// An associated constant in the trait would break a wrapper around a boxed state machine.
#[expect(dead_code, reason = "the compiler checks it")]
fn state_machines_are_dyn_compatible(machine: &dyn StateMachine<Command = Bytes, Response = Bytes>) -> Bytes {
    machine.snapshot()
}
