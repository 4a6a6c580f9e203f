//! The lag columns of `pg_stat_replication`: the time from a transaction's commit until the client confirmed it.

use std::collections::VecDeque;

/// The maximum number of unconfirmed commits that are tracked. When it is reached, each new commit replaces the most
/// recently tracked one.
const MAX_SAMPLES: usize = 1024;

/// Tracks the lag of one of the three LSNs (write, flush, apply) that a client reports.
#[derive(Default)]
pub(super) struct ReplicationLagTracker {
    /// The end LSN and commit time of transactions that have been sent but not yet confirmed.
    unconfirmed_commits: VecDeque<(u64, i64)>,
}

impl ReplicationLagTracker {
    pub(super) fn record_sent(&mut self, lsn: u64, committed_us: i64) {
        if self.unconfirmed_commits.len() == MAX_SAMPLES {
            self.unconfirmed_commits.pop_back();
        }
        self.unconfirmed_commits.push_back((lsn, committed_us));
    }

    /// Processes an LSN that the client has reported, and returns the client's lag. The lag is the age of the last
    /// newly confirmed commit at or before the LSN. If the report confirms no new commit, it is the age of the first
    /// commit after the LSN. Returns `None` for an idle client.
    pub(super) fn record_report(&mut self, lsn: u64, now_us: i64) -> Option<i64> {
        let covered = self.unconfirmed_commits.partition_point(|(sent, _)| *sent <= lsn);
        let sample = self.unconfirmed_commits.get(covered.saturating_sub(1)).copied();
        self.unconfirmed_commits.drain(..covered);
        sample.filter(|_| lsn > 0).map(|(_, committed_us)| (now_us - committed_us).max(0))
    }
}
