//! Chooses the node that a page read goes to first, and how long to wait before hedging to another (Verbitski and
//! others, SIGMOD 2018, section 3.1). It uses measured latency and each node's outstanding pages, and needs no
//! knowledge of zones.

use alloc::collections::{BTreeMap, VecDeque};

use crate::ids::{NodeId, RequestId};
use crate::injected_bugs::{BugInjection, InjectedBug};

/// The number of latency samples retained per node.
const LATENCY_SAMPLES: usize = 32;
/// The number of recent samples whose minimum is taken as a node's latency. One slow response is thus ignored, but one
/// fast response counts.
const RECENT_LATENCY_SAMPLES: usize = 3;
/// The longest queue, in pages, at which a response time still measures the node's latency. With a longer queue it
/// measures throughput.
const MAX_QUEUE_PAGES_FOR_LATENCY: u64 = 16;
/// How long a read request may stay without a response before it is considered lost. It is then counted as a response
/// with this latency.
const REQUEST_LOST_AFTER_US: u64 = 2_000_000;
/// One read in this many is duplicated to the least recently used node, to measure that node's latency.
const READS_PER_LATENCY_PROBE: u64 = 128;
/// One read in this many is also sent to a node that was recently much faster than the chosen node, to check whether
/// that node is still faster.
const READS_PER_EAGER_PROBE: u64 = 8;

/// Balances page reads across nodes, by their latency and queue length.
#[derive(Debug, Default)]
pub struct ReadBalancer {
    nodes: BTreeMap<NodeId, NodeStats>,
    requests: BTreeMap<RequestId, OutstandingRead>,
    read_count: u64,
    bugs: BugInjection,
}

#[derive(Debug, Default)]
struct NodeStats {
    /// Recent latencies, newest first.
    latencies_us: VecDeque<u64>,
    /// The average time that the node takes per page when its queue is long.
    us_per_page: u64,
    queued_pages: u64,
    /// When the node last responded, or when its queue last became non-empty.
    waiting_since_us: u64,
    last_request_us: u64,
}

#[derive(Debug)]
struct OutstandingRead {
    node: NodeId,
    sent_at_us: u64,
    page_count: u64,
    /// The number of pages queued at the node when this request was sent, including the request's own pages.
    queued_pages: u64,
}

impl NodeStats {
    /// The minimum of the last `samples` latencies. It is zero for an unmeasured node, so that the node gets chosen and
    /// measured.
    fn min_latency_us(&self, samples: usize) -> u64 {
        self.latencies_us.iter().take(samples).copied().min().unwrap_or(0)
    }

    /// The 95th percentile latency: the second highest of 32 samples, or the highest if there are fewer.
    fn p95_us(&self) -> u64 {
        let two_highest = |(first, second): (u64, u64), &us: &u64| (first.max(us), second.max(first.min(us)));
        let (first, second) = self.latencies_us.iter().fold((0, 0), two_highest);
        if self.latencies_us.len() < LATENCY_SAMPLES { first } else { second }
    }
}

/// Whether one latency exceeds another by more than noise. Noise must not move the reads of a page range away from the
/// node that has cached those pages.
fn is_much_slower(us: u64, than_us: u64) -> bool {
    us > than_us + than_us / 2 + 100
}

impl ReadBalancer {
    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Moves the candidates that are much slower than the best to the end, fastest first. The others keep their order.
    pub fn sort_candidates<T>(&self, candidates: &mut [T], node_of: impl Fn(&T) -> NodeId, now_us: u64) {
        let expected_us = |candidate: &T| self.expected_latency_us(node_of(candidate), now_us);
        let best_us = candidates.iter().map(expected_us).min().unwrap_or(0);
        candidates
            .sort_by_key(|candidate| Some(expected_us(candidate)).filter(|us| is_much_slower(*us, best_us)));
    }

    /// Occasionally picks a second node to read from, besides the first of `candidates`, to learn whether it has become
    /// faster. Returns its index in `candidates`.
    pub fn choose_probe_target<T>(
        &mut self,
        candidates: &[T],
        node_of: impl Fn(&T) -> NodeId,
    ) -> Option<usize> {
        self.read_count += 1;
        if !self.read_count.is_multiple_of(READS_PER_EAGER_PROBE)
            || self.bugs.has(InjectedBug::SlowNodeNeverProbed)
        {
            return None;
        }
        let node = |at: usize| self.nodes.get(&node_of(candidates.get(at)?));
        let chosen_us = node(0)?.min_latency_us(RECENT_LATENCY_SAMPLES);
        let is_due = |other: &NodeStats| {
            self.read_count.is_multiple_of(READS_PER_LATENCY_PROBE)
                || other.queued_pages == 0 && is_much_slower(chosen_us, other.min_latency_us(LATENCY_SAMPLES))
        };
        let due = (1..candidates.len())
            .filter_map(|at| Some((node(at).filter(|other| is_due(other))?.last_request_us, at)));
        due.min().map(|(_, at)| at)
    }

    /// Records a request. Request IDs must be ascending. Returns how long to wait before hedging to another node.
    pub fn on_request(&mut self, request: RequestId, node: NodeId, page_count: u64, now_us: u64) -> u64 {
        /// A read is also sent to a second node once it has taken the usual latency plus an allowance for queueing. The
        /// allowance is this factor times the normal time for the pages queued ahead of it.
        const HEDGE_QUEUE_TIME_FACTOR: u64 = 8;
        /// The minimum time to allow for each page in a node's queue, which is about the duration of one disk read.
        const MIN_US_PER_QUEUED_PAGE: u64 = 100;

        while let Some((&oldest, sent)) = self.requests.first_key_value()
            && sent.sent_at_us + REQUEST_LOST_AFTER_US < now_us
        {
            self.on_response(oldest, sent.sent_at_us + REQUEST_LOST_AFTER_US);
        }
        let asked = self.nodes.entry(node).or_default();
        if asked.queued_pages == 0 {
            asked.waiting_since_us = now_us;
        }
        (asked.queued_pages, asked.last_request_us) = (asked.queued_pages + page_count, now_us);
        self.requests.insert(
            request,
            OutstandingRead { node, sent_at_us: now_us, page_count, queued_pages: asked.queued_pages },
        );
        asked.p95_us()
            + (asked.queued_pages - 1)
                * asked.us_per_page.max(MIN_US_PER_QUEUED_PAGE)
                * HEDGE_QUEUE_TIME_FACTOR
    }

    /// Records a response with pages. Call this even if another node responded first.
    pub fn on_response(&mut self, request: RequestId, now_us: u64) {
        let Some((request, node)) = self.complete_request(request, now_us) else { return };
        let taken_us = now_us.saturating_sub(request.sent_at_us);
        if request.queued_pages <= MAX_QUEUE_PAGES_FOR_LATENCY {
            node.latencies_us.truncate(LATENCY_SAMPLES - 1);
            node.latencies_us.push_front(taken_us);
        } else {
            let page_us =
                taken_us.saturating_sub(node.min_latency_us(RECENT_LATENCY_SAMPLES)) / request.queued_pages;
            node.us_per_page = (node.us_per_page * 3 + page_us) / 4;
        }
    }

    /// Records a rejection, which gives no latency sample.
    pub fn on_rejection(&mut self, request: RequestId, now_us: u64) {
        self.complete_request(request, now_us);
    }

    fn complete_request(
        &mut self,
        request: RequestId,
        now_us: u64,
    ) -> Option<(OutstandingRead, &mut NodeStats)> {
        let request = self.requests.remove(&request)?;
        let node = self.nodes.get_mut(&request.node)?;
        (node.queued_pages, node.waiting_since_us) = (node.queued_pages - request.page_count, now_us);
        Some((request, node))
    }

    fn expected_latency_us(&self, node: NodeId, now_us: u64) -> u64 {
        let Some(node) = self.nodes.get(&node) else { return 0 };
        let queued_pages =
            if self.bugs.has(InjectedBug::OutstandingReadsIgnored) { 0 } else { node.queued_pages };
        let silent_us = if queued_pages > 0 { now_us.saturating_sub(node.waiting_since_us) } else { 0 };
        let backlog_us = queued_pages.saturating_sub(MAX_QUEUE_PAGES_FOR_LATENCY) * node.us_per_page;
        node.min_latency_us(RECENT_LATENCY_SAMPLES).max(silent_us) + backlog_us
    }
}
