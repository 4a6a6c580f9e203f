//! Carries messages between hosts and compute processes, singly or in bundles.

use redoubt_protocol::{SendPacing, SenderId, decode_frame};

use super::*;
use crate::compute::MessageOutcome;
use crate::trace::MessageSummary;

impl World {
    /// Routes a message that one of a host's nodes has sent.
    pub(super) fn route_host_message(&mut self, host: usize, to: SenderId, message: Message) {
        let is_damage = match &message {
            Message::SealReport(report) => !report.is_undamaged,
            Message::Rejected(refused) => refused.reason == redoubt_protocol::RejectReason::Damaged,
            Message::Status(status) => !status.is_undamaged,
            _ => false,
        };
        if is_damage {
            let place = &self.host_states[host];
            // A tail that trims while the writer records it as a substitute has to fetch the pages again.
            let from = message.address();
            let may_lack_pages = matches!(message, Message::Status(_))
                && self.coverage.event_count("substitution recorded") > 0
                && !self.metadata.memberships[from.pg.get() as usize].is_first_in_zone(from.segment);
            let has_reason =
                may_lack_pages || place.is_damaged || place.has_wrong_bit || !self.lost_pages.is_empty();
            assert!(has_reason, "host {host} has a sound disk, and says {message:?}");
            self.coverage.count_event("segment found damaged");
        }
        let to = Endpoint::from_sender_id(to);
        match to {
            Endpoint::StatusPoller(_) => self.on_segment_status(&message),
            Endpoint::RecordChecker(_) => self.on_probe_response(host, &message),
            Endpoint::Host(_) | Endpoint::Compute(_) => self.send(Endpoint::Host(host), to, message),
        }
    }

    pub(crate) fn send(&mut self, from: Endpoint, to: Endpoint, message: Message) {
        if let (Endpoint::Host(_), Message::TransferredPages(pages)) = (to, &message) {
            self.coverage.add("page sent to a host", pages.images.len() as u64);
        }
        if self.fault_plan.bundles_messages {
            let (bundler, mut frame) = (self.open_bundles.entry((from, to)).or_default(), Vec::new());
            let is_bundled = Bundler::accepts(&message);
            let has_frame =
                if is_bundled { bundler.push(&message, &mut frame) } else { bundler.flush(&mut frame) };
            if has_frame {
                self.send_encoded_frame(from, to, frame);
            }
            if is_bundled {
                return;
            }
        }
        self.send_frame(from, to, vec![message]);
    }

    /// Sends every bundle that has been begun, as a real transport does when it has nothing more to send.
    pub(super) fn send_open_bundles(&mut self) {
        while let Some(((from, to), mut bundler)) = self.open_bundles.pop_first() {
            let mut frame = Vec::new();
            if bundler.flush(&mut frame) {
                self.send_encoded_frame(from, to, frame);
            }
        }
    }

    fn send_encoded_frame(&mut self, from: Endpoint, to: Endpoint, frame: Vec<u8>) {
        let mut messages = Vec::new();
        decode_frame(&frame.into(), &mut messages).expect("a bundler's frame can be decoded");
        self.send_frame(from, to, messages);
    }

    /// Sends messages that are lost, duplicated and delayed together.
    fn send_frame(&mut self, from: Endpoint, to: Endpoint, messages: Vec<Message>) {
        let (first, again) = self.network.choose_delivery_delays(&mut self.coverage);
        if first.is_none() && self.trace.is_on() {
            for message in &messages {
                self.trace_minor_event(&from, format_args!("-> {to}: {} LOST", MessageSummary(message)));
            }
        }
        if let [message, _, ..] = &messages[..] {
            self.coverage.count_event(match message {
                _ if first.is_none() => "bundle lost",
                Message::Seal(_) => "bundle of seals sent",
                Message::SealReport(_) => "bundle of seal reports sent",
                Message::WriteHistory(_) => "bundle of histories sent",
                _ => "other bundle sent",
            });
        }
        // A message with records or pages is alone in its frame.
        let queue_us = self.network.transfer_delay_us(from, to, &messages[0], self.now_us);
        for delay_us in [first, again].into_iter().flatten() {
            let (sequence_number, messages) = (self.next_sequence_number(), messages.clone());
            self.schedule(queue_us + delay_us, Event::Deliver { from, to, sequence_number, messages });
        }
    }

    pub(super) fn deliver(&mut self, from: Endpoint, to: Endpoint, number: u64, mut messages: Vec<Message>) {
        messages.retain(|message| self.network.can_deliver(from, to, message, &mut self.coverage));
        if messages.is_empty() {
            return;
        }
        self.network.record_arrival(from, to, number, &mut self.coverage);
        if self.trace.is_on() {
            for message in &messages {
                self.trace_minor_event(&to, format_args!("<- {from}: {}", MessageSummary(message)));
            }
        }
        match to {
            Endpoint::Host(host) if self.host_states[host].host.is_up() => {
                messages.into_iter().for_each(|message| self.deliver_to_host(from, host, message));
                self.run_host(host);
            }
            Endpoint::Compute(epoch) => {
                let Some(at) = self.computes.iter().position(|c| c.epoch == epoch && c.is_alive) else {
                    return;
                };
                for message in &messages {
                    if self.computes[at].is_alive {
                        self.deliver_to_compute(at, message);
                    }
                }
                self.poll_compute(at);
            }
            Endpoint::Host(_) | Endpoint::StatusPoller(_) | Endpoint::RecordChecker(_) => {}
        }
    }

    fn deliver_to_host(&mut self, from: Endpoint, host: usize, message: Message) {
        if matches!(message, Message::GapFill(_)) && matches!(from, Endpoint::Host(_)) {
            self.coverage.count_event("gap filled by a peer");
        }
        if matches!(message, Message::TransferredPages(_)) {
            self.coverage.count_event("pages given in the place of records");
        }
        self.host_states[host].host.deliver(from.to_sender_id(), message);
    }

    fn deliver_to_compute(&mut self, at: usize, message: &Message) {
        let epoch = self.computes[at].epoch;
        let before = self.computes[at].writer.as_ref().map(|w| w.vdl());
        match self.computes[at].on_message(message, &mut self.ground_truth) {
            MessageOutcome::Nothing => {}
            MessageOutcome::VdlAdvanced(over_groups) => {
                self.coverage.add("mini-transaction over several groups acknowledged", over_groups);
                if let (true, Some(writer)) = (self.trace.is_on(), &self.computes[at].writer) {
                    let (vdl, vcl) = (writer.vdl(), writer.vcl());
                    self.trace_minor_event(
                        &Endpoint::Compute(epoch),
                        format_args!("VDL {before:?} -> {vdl}, VCL {vcl}"),
                    );
                }
            }
            MessageOutcome::Fenced => {
                self.coverage.count_event("writer fenced");
                self.trace_major_event(&Endpoint::Compute(epoch), format_args!("is fenced, and ends"));
                self.computes[at].is_alive = false;
            }
            MessageOutcome::ReadVerified => self.coverage.count_event("page read and compared"),
            MessageOutcome::ReadRejected(why) => self.coverage.count_event(why),
        }
    }

    /// Checks a compute process's progress and sends its outgoing messages.
    pub(crate) fn poll_compute(&mut self, at: usize) {
        let epoch = self.computes[at].epoch;
        while let Some((to, message)) = self.computes[at].poll_recovery() {
            if let Some(host) = self.host_of_segment(to) {
                self.send(Endpoint::Compute(epoch), Endpoint::Host(host), message);
            }
        }
        if self.computes[at].is_alive
            && self.computes[at]
                .check_recovery_progress(&mut self.ground_truth, self.config.slow_segment_buffer_bytes)
        {
            self.coverage.count_event("volume opened");
            self.on_volume_opened(at);
        }
        self.send_writer_messages(epoch);
    }

    /// Sends a writer's pending messages, as far as its connections have capacity.
    pub(crate) fn send_writer_messages(&mut self, epoch: VolumeEpoch) {
        let now_us = self.now_us;
        let Some(at) = self.computes.iter().position(|c| c.epoch == epoch && c.is_alive) else { return };
        let ComputeProcess { writer, send_windows, sends_to_quorum_first, has_ticked, .. } =
            &mut self.computes[at];
        let Some(writer) = writer else { return };
        let pace = if *sends_to_quorum_first && !std::mem::take(has_ticked) {
            SendPacing::FastestQuorum
        } else {
            SendPacing::All
        };
        let pace = if self.fault_plan.pipelines_write_batches { SendPacing::Pipelined(3) } else { pace };
        let mut out = Vec::new();
        for pg in (0..writer.group_count() as u32).map(PgId::new) {
            let segments: Vec<SegmentId> = writer.segments(pg).map(|s| s.segment).collect();
            for segment in segments {
                let to = Address { pg, segment };
                let room = send_windows.entry(to).or_default();
                while writer.is_send_due(to, pace) && room.try_reserve(now_us) {
                    let Some(message) = writer.poll_send(to) else { break };
                    out.push((to, message));
                }
            }
        }
        for (to, message) in out {
            if let Some(host) = self.host_of_segment(to) {
                self.send(Endpoint::Compute(epoch), Endpoint::Host(host), message);
            }
        }
    }
}
