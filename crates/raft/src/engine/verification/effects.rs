//! The messages and the write that several steps of a comparison share.

use crate::engine::consensus::State;
use crate::types::envelope::Control;
use crate::types::identity::Identity;

pub(super) fn broadcast(state: &mut State, control: &Control) {
    for node in state.peers() {
        state.send_control(node, control.clone());
    }
}

pub(super) fn record_dispute(state: &mut State, disputed: bool) {
    if disputed != state.identity().disputed {
        state.set_identity(Identity { disputed, ..state.identity() });
        state.dirty = true;
    }
}
