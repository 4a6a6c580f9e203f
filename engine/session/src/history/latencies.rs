//! A histogram of statement latencies, with four buckets per power of two.

/// A histogram of statement latencies, as the count of each bucket. The vector ends at the last bucket in use.
#[derive(Default)]
pub struct LatencyHistogram(Vec<u64>);

/// One session's latency histogram. A statement's latency includes the wait for its commit, so the last statement is
/// not counted until that wait is over.
#[derive(Default)]
pub(crate) struct SessionLatencies {
    histogram: LatencyHistogram,
    last_latency_us: Option<u64>,
}

impl LatencyHistogram {
    /// Returns the midpoint in microseconds and the count of each non-empty bucket. A latency differs from its bucket's
    /// midpoint by at most an eighth.
    pub fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        (0_u64..).zip(&self.0).filter(|(_, count)| **count > 0).map(|(bucket, count)| {
            let shift = (bucket / 4).saturating_sub(1);
            (((bucket - 4 * shift) << shift) + (1 << shift) / 2, *count)
        })
    }

    #[inline]
    fn record(&mut self, time_us: u64) {
        let shift = (time_us | 4).ilog2() - 2;
        self.add(4 * shift as usize + (time_us >> shift) as usize, 1);
    }

    #[inline]
    fn add(&mut self, bucket: usize, count: u64) {
        match self.0.get_mut(bucket) {
            Some(sum) => *sum += count,
            None => self.grow_and_add(bucket, count),
        }
    }

    #[cold]
    fn grow_and_add(&mut self, bucket: usize, count: u64) {
        self.0.resize(bucket, 0);
        self.0.push(count);
    }
}

impl SessionLatencies {
    #[inline]
    pub(super) fn record(&mut self, time_us: u64) {
        if let Some(before_us) = self.last_latency_us.replace(time_us) {
            self.histogram.record(before_us);
        }
    }

    #[inline]
    pub(super) fn add_wait_to_last_latency(&mut self, wait_us: u64) {
        if let Some(last_us) = &mut self.last_latency_us {
            *last_us += wait_us;
        }
    }

    /// Moves the session's latency counts into the instance's histogram. The last statement is left out while it is
    /// waiting for its commit to become durable.
    pub(crate) fn drain_into(
        &mut self,
        into: &mut LatencyHistogram,
        waits_for_commit: impl FnOnce() -> bool,
    ) {
        if let Some(last_us) = self.last_latency_us.filter(|_| !waits_for_commit()) {
            self.last_latency_us = None;
            into.record(last_us);
        }
        self.histogram.0.drain(..).enumerate().for_each(|(bucket, count)| into.add(bucket, count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_is_near_the_midpoint_of_its_histogram_bucket() {
        for time_us in (0..5000).chain([1 << 40, u64::MAX]) {
            let mut latencies = LatencyHistogram::default();
            latencies.record(time_us);
            let (middle_us, count) = latencies.buckets().next().expect("one bucket");
            assert!(count == 1 && middle_us.abs_diff(time_us) <= time_us / 8, "{time_us} is in {middle_us}");
        }
    }

    #[test]
    fn a_commit_that_waits_across_a_sample_counts_once_and_in_full() {
        let (mut session, mut all) = (SessionLatencies::default(), LatencyHistogram::default());
        session.record(3);
        session.record(5);
        session.drain_into(&mut all, || true);
        session.add_wait_to_last_latency(1147);
        session.drain_into(&mut all, || false);
        session.drain_into(&mut all, || false);
        assert_eq!(Vec::from_iter(all.buckets()), [(3, 1), (1152, 1)]);
    }
}
