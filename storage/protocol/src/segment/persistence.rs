//! How a segment has its records, VDL and read floor written to the log, and acknowledges them once they are durable.

use super::*;

impl SegmentCore {
    #[inline(always)]
    pub(super) fn persist_batch_part(&mut self, from: SenderId, part: RecordBatch) {
        let token = self.allocate_persist_token();
        // A recovery's copies are received under its promised epoch, which may be newer than that of the received
        // positions.
        let positions =
            LogPositions { volume_epoch: self.newest_control.volume_epoch, ..self.received_positions };
        self.record_links.insert(part.summary(), token, positions.volume_epoch);
        self.unflushed_writes.push_back(UnflushedWrite {
            token,
            first_lsn: part.summary().first_lsn(),
            positions,
            from,
        });
        self.outputs.push_back(CompactSegmentOutput::PersistRecords { token, batch: Some(part), positions });
        if self.bugs.has(InjectedBug::AckBeforeFlush) {
            let scl = self.record_links.highest_lsn();
            self.send_ack_with_scl(from, scl);
        }
    }

    pub(super) fn persist_positions_only(&mut self, from: SenderId) {
        if self.received_positions == self.persisted_positions {
            return self.send_ack(from);
        }
        let token = self.allocate_persist_token();
        let positions = self.received_positions;
        self.unflushed_writes.push_back(UnflushedWrite { token, first_lsn: Lsn::ZERO, positions, from });
        self.outputs.push_back(CompactSegmentOutput::PersistRecords { token, batch: None, positions });
    }

    /// Persists the VDL and read floor received from the writer, without the records that came with them. Does nothing
    /// if such a write is in progress. Used when the log has no space for records, because a higher VDL and read floor
    /// may allow log space to be freed.
    pub fn persist_vdl_and_read_floor(&mut self) {
        let positions =
            LogPositions { volume_epoch: self.newest_control.volume_epoch, ..self.received_positions };
        let alone = self.unflushed_writes.iter().rev().find(|intent| intent.first_lsn == Lsn::ZERO);
        let newest = alone.map_or(self.persisted_positions, |intent| intent.positions);
        let is_news = positions.vdl > newest.vdl || positions.read_floor > newest.read_floor;
        let told_by = self.unflushed_writes.back().map(|intent| intent.from).or(self.writer_connection);
        let Some(from) = told_by.filter(|_| is_news && self.health == LogHealth::Running) else { return };
        let token = self.allocate_persist_token();
        self.unflushed_writes.push_back(UnflushedWrite { token, first_lsn: Lsn::ZERO, positions, from });
        self.outputs.push_back(CompactSegmentOutput::PersistRecords { token, batch: None, positions });
    }

    pub(super) fn allocate_persist_token(&mut self) -> PersistToken {
        let token = PersistToken::new(self.next_persist_token);
        self.next_persist_token += 1;
        token
    }

    /// Reports that every log write up to and including `upto` is durable. Only now can their records advance SCL, and
    /// only if the segment has accepted no newer epoch since receiving them (README, rules 1 and 2).
    pub fn on_persisted(&mut self, upto: PersistToken) {
        if self.health == LogHealth::LogFailed {
            return;
        }
        let mut last_origin = None;
        while let Some(done) = self.unflushed_writes.front().copied().filter(|u| u.token <= upto) {
            self.unflushed_writes.pop_front();
            let fenced = done.positions.volume_epoch != self.newest_control.volume_epoch;
            if fenced && !self.bugs.has(InjectedBug::EpochCheckedOnlyAtReceipt) {
                // These records were discarded when the newer epoch was promised.
                continue;
            }
            self.record_links.mark_persisted(done.token, done.first_lsn);
            self.update_persisted_positions(done.positions);
            if fenced {
                self.record_links.advance_scl(false);
                self.send_ack_with_epoch(done.positions.volume_epoch, done.from);
                continue;
            }
            // One flush completes many batches, nearly always from one sender, so send one acknowledgement per sender.
            if last_origin.is_some_and(|o| o != done.from) {
                self.acknowledge_durable_records(last_origin);
            }
            last_origin = Some(done.from);
        }
        self.acknowledge_durable_records(last_origin);
        self.assert_lsn_order();
    }

    /// Reports that the requests to persist only the VDL and read floor are durable, up to and including `upto`. They
    /// may complete before earlier requests to persist records, because those may be waiting for space that only the
    /// new VDL and read floor can free.
    pub fn on_vdl_and_read_floor_persisted(&mut self, upto: PersistToken) {
        if self.health == LogHealth::LogFailed {
            return;
        }
        let mut origin = None;
        for at in (0..self.unflushed_writes.len()).rev() {
            let done = self.unflushed_writes[at];
            if done.token > upto || done.first_lsn > Lsn::ZERO {
                continue;
            }
            self.unflushed_writes.remove(at);
            if done.positions.volume_epoch == self.newest_control.volume_epoch {
                self.update_persisted_positions(done.positions);
                origin = origin.or(Some(done.from));
            }
        }
        origin.into_iter().for_each(|origin| self.send_ack(origin));
        self.assert_lsn_order();
    }

    #[inline(always)]
    fn acknowledge_durable_records(&mut self, origin: Option<SenderId>) {
        let moved = self.record_links.advance_scl(self.bugs.has(InjectedBug::SclSkipsGaps));
        if let Some(origin) = origin {
            self.send_ack(origin);
        }
        if moved {
            if self.writer_connection.is_some() && self.writer_connection != origin {
                self.writer_connection.into_iter().for_each(|w| self.send_ack(w));
            }
            self.join_if_caught_up();
        }
    }

    #[inline(always)]
    pub(super) fn update_persisted_positions(&mut self, positions: LogPositions) {
        self.persisted_positions.volume_epoch =
            self.persisted_positions.volume_epoch.max(positions.volume_epoch);
        // A new history may have taken effect since the positions were received.
        let vdl = self.durable_control.history.clamp_to_untruncated(positions.vdl);
        self.persisted_positions.read_floor =
            self.persisted_positions.read_floor.max(positions.read_floor.min(vdl));
        if vdl > self.persisted_positions.vdl {
            self.persisted_positions.vdl = vdl;
            self.persisted_positions.pg_tail =
                self.durable_control.history.clamp_to_untruncated(positions.pg_tail);
            self.record_links.on_vdl_persisted(vdl);
            self.merge_records_above_gap();
        }
    }

    #[inline]
    pub(super) fn merge_records_above_gap(&mut self) {
        // During a recovery, the segment may have a VDL before it has the history that truncates records below it.
        if self.has_gap() && self.durable_control.history.epoch() == self.newest_control.volume_epoch {
            self.record_links.merge_extents_below_vdl();
        }
    }

    /// Reports that a write or flush of the log failed. The log is then unusable: it has only what its last completed
    /// flush stored, nothing is retried, and the segment is rebuilt from its peers.
    pub fn on_flush_failed(&mut self) {
        self.health = LogHealth::LogFailed;
        self.outputs.clear();
        self.unflushed_writes.clear();
        self.unflushed_control.clear();
    }
}
