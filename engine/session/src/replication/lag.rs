//! The lag columns of `pg_stat_replication`: how long after its commit a client has reported a transaction.

use std::collections::VecDeque;

/// Beyond this, each commit replaces the newest sample.
const MAX_SAMPLES: usize = 1024;

/// For one of the three positions that a client reports.
#[derive(Default)]
pub(super) struct LagTracker {
    /// End and commit time of transactions that are sent and not reported.
    samples: VecDeque<(u64, i64)>,
}

impl LagTracker {
    pub(super) fn sent(&mut self, lsn: u64, committed_us: i64) {
        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_back();
        }
        self.samples.push_back((lsn, committed_us));
    }

    /// The age of the last commit that a report covers, or else of the first that it lacks. An idle client has no lag.
    pub(super) fn reported(&mut self, lsn: u64, now_us: i64) -> Option<i64> {
        let covered = self.samples.partition_point(|(sent, _)| *sent <= lsn);
        let sample = self.samples.get(covered.saturating_sub(1)).copied();
        self.samples.drain(..covered);
        sample.filter(|_| lsn > 0).map(|(_, committed_us)| (now_us - committed_us).max(0))
    }
}
