//! Agrees on the encoding of typed values. Release 0.1.1 reads only bincode.
//!
//! Each hello reports the sender's [`Support`]. A node switches when it has found all members ready, or meets
//! one that has switched. It stores that fact, so a restart or a silent member does not undo it.

use quorate_core::NodeId;

use super::Peers;
use crate::replication::context::Ctx;
use crate::types::envelope::Support;
use crate::types::io::STATE_ENCODING;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Encoding {
    /// Unset unless a `Store` drives the node. Other drivers have no typed values, so their nodes only report
    /// `Ready`.
    pub(crate) is_allowed: Option<bool>,
    pub(crate) has_switched: bool,
}

impl Peers {
    /// What each other current or joining member has reported in this process incarnation.
    fn reports(&self, cx: &Ctx) -> impl Iterator<Item = Option<Support>> {
        let members = cx.view.members.iter().chain(cx.view.next.iter().flatten());
        let peers = members.filter(|member| member.node != cx.config.node);
        peers.map(|member| self.links.get(&member.node)?.support)
    }

    fn is_held_off(&self, cx: &Ctx) -> bool {
        self.encoding.is_allowed == Some(false)
            || self.reports(cx).any(|report| report == Some(Support::Lacking))
    }

    pub(super) fn support(&self, cx: &Ctx) -> Support {
        match self.encoding {
            Encoding { is_allowed: Some(false), .. } => Support::Lacking,
            Encoding { has_switched: true, .. } if !self.is_held_off(cx) => Support::Switched,
            _ => Support::Ready,
        }
    }

    /// Whether the cluster may use formats that release 0.1.1 cannot read.
    pub(crate) fn all_are_upgraded(&self, cx: &Ctx) -> bool {
        (self.encoding.has_switched || self.encoding.is_allowed.is_none()) && !self.is_held_off(cx)
    }

    /// Whether to write self-describing values, or `None` while the handshakes that decide it are awaited.
    #[cfg(feature = "driver")]
    pub(crate) fn writes_self_describing(&self, cx: &Ctx) -> Option<bool> {
        if self.is_held_off(cx) {
            return Some(false);
        }
        // A new cluster accepts no write until its members have met.
        let is_new = cx.standing.is_bootstrapping && !cx.has_cluster() && self.marks.cluster.is_empty();
        let is_open = self.is_starting() || (is_new && !self.encoding.has_switched);
        (!is_open).then_some(self.encoding.has_switched)
    }

    /// Records the report in a compatible peer's hello.
    pub(super) fn support_reported(&mut self, cx: &mut Ctx, peer: NodeId, epoch: u64, support: Support) {
        // A later view may have members that this node does not know. Adopting it repeats the handshake.
        let counts = support != Support::Ready || epoch <= cx.view.epoch;
        self.links.entry(peer).or_default().support = counts.then_some(support);
        self.switch_encoding(cx);
    }

    /// Switches if that is due.
    pub(crate) fn switch_encoding(&mut self, cx: &mut Ctx) {
        if self.encoding.has_switched || self.encoding.is_allowed.is_none() || self.is_held_off(cx) {
            return;
        }
        if self.reports(cx).all(|report| report.is_some())
            || self.reports(cx).max() == Some(Some(Support::Switched))
        {
            self.encoding.has_switched = true;
            cx.outbox.write_state(STATE_ENCODING, &[]);
            // A peer that started while another was down cannot find this out by itself.
            self.greet_all(cx);
        }
    }
}
