//! Detects whether recovery is making progress. A fixed timeout would not work, because copying records to a node that
//! was absent for a long time can take arbitrarily long.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use redoubt_page::{Lsn, PageId};
use redoubt_protocol::{Message, SegmentId};

/// How often a slow recovery logs its progress.
const PROGRESS_REPORT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct ProgressTracker {
    /// Each segment's progress during recovery: its SCL, and how far it has got in copying pages from a peer. The
    /// latter is the highest page that it has requested since reaching that SCL.
    scl_and_page_by_segment: HashMap<SegmentId, (Lsn, Option<PageId>)>,
    /// When any segment last made progress.
    pub(super) last_progress_at: Instant,
    last_logged_at: Instant,
}

impl ProgressTracker {
    pub(super) fn new(now: Instant) -> Self {
        Self { scl_and_page_by_segment: HashMap::new(), last_progress_at: now, last_logged_at: now }
    }

    /// Records the progress that a message shows. A repeated response does not count as progress.
    pub(super) fn on_message(&mut self, message: &Message, now: Instant) {
        let (segment, scl, page) = match message {
            Message::SealReport(report) => (report.from.segment, report.scl, None),
            Message::AppendAck(ack) => (ack.from.segment, ack.scl, None),
            Message::ImageRequest(ask) => (ask.from, Lsn::ZERO, Some(ask.first_page)),
            _ => return,
        };
        let before = self.scl_and_page_by_segment.get(&segment).copied();
        let scl = scl.max(before.unwrap_or_default().0);
        if before < Some((scl, page)) {
            self.scl_and_page_by_segment.insert(segment, (scl, page));
            self.last_progress_at = now;
            if now >= self.last_logged_at + PROGRESS_REPORT_INTERVAL {
                self.last_logged_at = now;
                tracing::info!(segment = segment.get(), %scl, page = page.map(PageId::get), "the volume is being recovered");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::{PgId, VolumeEpoch};
    use redoubt_protocol::{Address, AppendAck};

    #[test]
    fn only_a_higher_scl_counts_as_progress() {
        let mut now = Instant::now();
        let mut headway = ProgressTracker::new(now);
        for (segment, scl, is_news) in
            [(1, 5, true), (1, 5, false), (2, 3, true), (1, 4, false), (1, 6, true)]
        {
            now += Duration::from_secs(20);
            let from = Address { pg: PgId::new(0), segment: SegmentId::new(segment) };
            headway.on_message(
                &Message::AppendAck(AppendAck { from, volume_epoch: VolumeEpoch::ZERO, scl: Lsn::new(scl) }),
                now,
            );
            assert_eq!(headway.last_progress_at == now, is_news);
        }
    }
}
