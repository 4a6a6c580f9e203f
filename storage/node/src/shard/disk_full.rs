//! Telling writers and the log that records wait because the disk is full.

use redoubt_io::Storage;
use redoubt_protocol::{DISK_FULL_NOTICE, Message, Refusal, Refused};

use super::Shard;

impl<S: Storage> Shard<S> {
    /// Says it at once, and again after every nudge for as long as it is so.
    pub(super) fn report_disk_full(&self) {
        let is_full = self.log.is_device_full() || self.is_store_full.get();
        if !is_full && self.disk_full_told_at.take().is_some() {
            tracing::info!("the disk has room again");
        }
        if !is_full || !self.starved.get() {
            return;
        }
        let nudges = self.handle.nudges();
        match self.disk_full_told_at.replace(Some(nudges)) {
            Some(told_at) if told_at == nudges => return,
            Some(_) => {}
            None => tracing::error!("the disk is full; writes wait until space is freed"),
        }
        let any_segment =
            |node: &super::Node<S>| node.segments.borrow().values().next().map(|core| core.control().address);
        let Some(from) = self.nodes.iter().find_map(any_segment) else { return };
        let notice = Refused { from, request: DISK_FULL_NOTICE, reason: Refusal::OutOfSpace };
        for origin in self.handle.origins() {
            self.outgoing.borrow_mut().push(origin, Message::Refused(notice));
        }
    }
}
