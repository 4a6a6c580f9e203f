//! Which node a page read asks first, and how long it waits before it asks another (Verbitski and others, SIGMOD 2018,
//! section 3.1). It goes by measured latency and by the pages that each node still owes, and needs to know no zones.

use alloc::collections::{BTreeMap, VecDeque};

use crate::ids::{NodeId, RequestId};
use crate::planted::{Bugs, Planted};

/// Latencies kept of each node.
const SAMPLES: usize = 32;
/// A node's latency is the least of so many of its last ones: one slow page does not count, one quick answer does.
const RECENT_SAMPLES: usize = 3;
/// An answer that had more pages before it measures the node's throughput, not its latency.
const SHORT_QUEUE_PAGES: u64 = 16;
/// A request without an answer for so long counts as answered then.
const LOST_AFTER_US: u64 = 2_000_000;
/// One read in so many also goes to the node that was asked least recently,
const PROBE_INTERVAL: u64 = 128;
/// or one in so many if that was lately much quicker than the chosen node is.
const EAGER_PROBE_INTERVAL: u64 = 8;

/// See the module.
#[derive(Debug, Default)]
pub struct ReadBalancer {
    nodes: BTreeMap<NodeId, Node>,
    requests: BTreeMap<RequestId, Request>,
    reads: u64,
    bugs: Bugs,
}

#[derive(Debug, Default)]
struct Node {
    /// Newest first.
    latencies_us: VecDeque<u64>,
    /// What each page of a long queue takes.
    page_us: u64,
    queued_pages: u64,
    /// When it last answered, or began to owe an answer.
    silent_since_us: u64,
    asked_at_us: u64,
}

#[derive(Debug)]
struct Request {
    node: NodeId,
    sent_at_us: u64,
    pages: u64,
    /// The node's queue with it.
    queued_pages: u64,
}

impl Node {
    /// Zero until it has been measured, so that it will be.
    fn least_latency_us(&self, samples: usize) -> u64 {
        self.latencies_us.iter().take(samples).copied().min().unwrap_or(0)
    }

    /// Of 32 samples the second highest.
    fn p95_us(&self) -> u64 {
        let two_highest = |(first, second): (u64, u64), &us: &u64| (first.max(us), second.max(first.min(us)));
        let (first, second) = self.latencies_us.iter().fold((0, 0), two_highest);
        if self.latencies_us.len() < SAMPLES { first } else { second }
    }
}

/// Smaller differences are noise. They must not move a stripe away from the node that has cached it.
fn is_much_slower(us: u64, than_us: u64) -> bool {
    us > than_us + than_us / 2 + 100
}

impl ReadBalancer {
    /// Plants a wrong variant, for the tests that must notice it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// Moves the candidates that are much slower than the best to the end, quickest first. The others keep their order.
    pub fn order<T>(&self, candidates: &mut [T], node_of: impl Fn(&T) -> NodeId, now_us: u64) {
        let expected_us = |candidate: &T| self.expected_us(node_of(candidate), now_us);
        let best_us = candidates.iter().map(expected_us).min().unwrap_or(0);
        candidates
            .sort_by_key(|candidate| Some(expected_us(candidate)).filter(|us| is_much_slower(*us, best_us)));
    }

    /// Now and then: the place of a candidate to ask beside the first, to learn whether it has become quicker.
    pub fn probe<T>(&mut self, candidates: &[T], node_of: impl Fn(&T) -> NodeId) -> Option<usize> {
        self.reads += 1;
        if !self.reads.is_multiple_of(EAGER_PROBE_INTERVAL) || self.bugs.has(Planted::SlowNodeNeverProbed) {
            return None;
        }
        let node = |at: usize| self.nodes.get(&node_of(candidates.get(at)?));
        let chosen_us = node(0)?.least_latency_us(RECENT_SAMPLES);
        let is_due = |other: &Node| {
            self.reads.is_multiple_of(PROBE_INTERVAL)
                || other.queued_pages == 0 && is_much_slower(chosen_us, other.least_latency_us(SAMPLES))
        };
        let due = (1..candidates.len())
            .filter_map(|at| Some((node(at).filter(|other| is_due(other))?.asked_at_us, at)));
        due.min().map(|(_, at)| at)
    }

    /// Notes a request; their numbers ascend. Returns how long to wait for it before another node is asked.
    pub fn on_request(&mut self, request: RequestId, node: NodeId, pages: u64, now_us: u64) -> u64 {
        /// A queue may take so many times as long as usual,
        const QUEUE_SLACK: u64 = 8;
        /// and each page of it as long as a disk needs.
        const DISK_PAGE_US: u64 = 100;

        while let Some((&oldest, sent)) = self.requests.first_key_value()
            && sent.sent_at_us + LOST_AFTER_US < now_us
        {
            self.on_answer(oldest, sent.sent_at_us + LOST_AFTER_US);
        }
        let asked = self.nodes.entry(node).or_default();
        if asked.queued_pages == 0 {
            asked.silent_since_us = now_us;
        }
        (asked.queued_pages, asked.asked_at_us) = (asked.queued_pages + pages, now_us);
        self.requests
            .insert(request, Request { node, sent_at_us: now_us, pages, queued_pages: asked.queued_pages });
        asked.p95_us() + (asked.queued_pages - 1) * asked.page_us.max(DISK_PAGE_US) * QUEUE_SLACK
    }

    /// Pages have come, also if another node's came first.
    pub fn on_answer(&mut self, request: RequestId, now_us: u64) {
        let Some((request, node)) = self.settle(request, now_us) else { return };
        let taken_us = now_us.saturating_sub(request.sent_at_us);
        if request.queued_pages <= SHORT_QUEUE_PAGES {
            node.latencies_us.truncate(SAMPLES - 1);
            node.latencies_us.push_front(taken_us);
        } else {
            let page_us =
                taken_us.saturating_sub(node.least_latency_us(RECENT_SAMPLES)) / request.queued_pages;
            node.page_us = (node.page_us * 3 + page_us) / 4;
        }
    }

    /// A refusal says nothing of how quick pages are.
    pub fn on_refusal(&mut self, request: RequestId, now_us: u64) {
        self.settle(request, now_us);
    }

    fn settle(&mut self, request: RequestId, now_us: u64) -> Option<(Request, &mut Node)> {
        let request = self.requests.remove(&request)?;
        let node = self.nodes.get_mut(&request.node)?;
        (node.queued_pages, node.silent_since_us) = (node.queued_pages - request.pages, now_us);
        Some((request, node))
    }

    fn expected_us(&self, node: NodeId, now_us: u64) -> u64 {
        let Some(node) = self.nodes.get(&node) else { return 0 };
        let queued_pages = if self.bugs.has(Planted::ReadQueueIgnored) { 0 } else { node.queued_pages };
        let silent_us = if queued_pages > 0 { now_us.saturating_sub(node.silent_since_us) } else { 0 };
        let backlog_us = queued_pages.saturating_sub(SHORT_QUEUE_PAGES) * node.page_us;
        node.least_latency_us(RECENT_SAMPLES).max(silent_us) + backlog_us
    }
}
