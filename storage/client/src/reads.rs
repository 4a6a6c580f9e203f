//! Outstanding page reads. Each waits for the first valid response from the segments to which it was sent.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use redoubt_page::filter::RowFilter;
use redoubt_page::{Lsn, Page, PageId};
use redoubt_protocol::{
    Address, Epochs, Membership, Message, NodeId, RangeReplyFormat, ReadBalancer, ReadPage, ReadRange,
    RejectReason, RequestId, SegmentId, SharedBytes,
};

use crate::core::{READ_REQUEST_BIT, VolumeCore};
use crate::error::VolumeError;
use crate::inheritance::BaseImageSlot;
use crate::transport::Transport;

/// The minimum delay before a read is hedged to a second segment. A timer shorter than the kernel's tick would have to
/// be reprogrammed for every read.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(5);
const MAX_HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The size of a stripe: a run of consecutive pages whose reads are all sent to the same segment first. This lets the
/// kernel on that segment's node read ahead.
pub(crate) const STRIPE_PAGES: u64 = 4096;
/// The minimum number of stripes (runs of pages that are read from the same copy) per segment. Stripes are shortened
/// for small segments.
const MIN_STRIPES_PER_SEGMENT: u64 = 64;
/// How long a read waits without any response before it is resent to all segments. The interval grows after that.
/// Resending is needed because a request is lost if its connection breaks.
const RESEND_DELAY: Duration = Duration::from_secs(1);
/// If no segment responds for this long, the volume is reported as unavailable.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a segment's notice of missing data stays in effect. Its node repeats it every second.
const MISSING_DATA_NOTICE_LIFETIME: Duration = Duration::from_secs(4);

/// The outstanding page reads, and their latency statistics.
#[derive(Debug)]
pub(crate) struct ReadTracker {
    next_request_id: AtomicU64,
    pending_reads: Mutex<HashMap<RequestId, Arc<PendingRead>>>,
    balancer: Mutex<ReadBalancer>,
    /// The time from which `now_us` is measured.
    started_at: Instant,
    /// The number of reads that were also sent to a second segment.
    pub(crate) hedged_reads: AtomicU64,
    /// The number of responses that were damaged, in transit or at the segment.
    pub(crate) damaged_responses: AtomicU64,
    /// When each segment last reported that it cannot read some of its data.
    missing_data_notices: Mutex<HashMap<Address, Instant>>,
    pub(crate) base_image_slot: BaseImageSlot,
}

impl Default for ReadTracker {
    fn default() -> Self {
        Self {
            next_request_id: AtomicU64::new(1),
            pending_reads: Mutex::default(),
            balancer: Mutex::default(),
            started_at: Instant::now(),
            hedged_reads: AtomicU64::default(),
            damaged_responses: AtomicU64::default(),
            missing_data_notices: Mutex::default(),
            base_image_slot: BaseImageSlot::default(),
        }
    }
}

/// The shared state of one read, which may have been sent to several segments.
#[derive(Debug, Default)]
struct PendingRead {
    state: Mutex<ReadResponses>,
    response_arrived: Condvar,
}

#[derive(Debug, Default)]
struct ReadResponses {
    /// Replies that have not been validated yet. The waiting thread validates them.
    unvalidated_replies: Vec<(Address, SharedBytes)>,
    /// The segments that have rejected the read and have not been considered for a retry yet, each with its reason.
    rejecting_segments: Vec<(Address, RejectReason)>,
    rejections: Vec<RejectReason>,
    /// The segments that have answered that they have no good copy.
    segments_without_copy: Vec<SegmentId>,
    terminal_error: Option<VolumeError>,
}

/// The plan for a page read: the segments to try, in order of preference, and the epochs and the group's last LSN to
/// put in the request.
pub(crate) struct ReadPlan {
    pub(crate) target_segments: Vec<(Address, NodeId, Epochs)>,
    /// How many segments at the start of `target_segments` are equally good first choices for reading the page.
    pub(crate) preferred_target_count: usize,
    pub(crate) pg_tail: Lsn,
}

impl ReadTracker {
    /// Creates a tracker whose request IDs all have `bit` set.
    pub(crate) fn with_request_id_bit(bit: u64) -> Self {
        Self { next_request_id: AtomicU64::new(bit), ..Self::default() }
    }

    fn now_us(&self) -> u64 {
        self.started_at.elapsed().as_micros() as u64
    }

    /// Unregisters a read's requests, so that late responses are ignored.
    pub(crate) fn unregister(&self, asking: &ActiveRead) {
        let mut waiting = self.pending_reads.lock();
        for request in &asking.requests {
            waiting.remove(request);
        }
    }

    /// Passes a response to the read that is waiting for it.
    pub(crate) fn on_response(&self, request: RequestId, message: &Message) {
        if redoubt_protocol::is_missing_data_notice(message) {
            self.missing_data_notices.lock().insert(message.address(), Instant::now());
            return;
        }
        match message {
            Message::Rejected(_) => self.balancer.lock().on_rejection(request, self.now_us()),
            _ => self.balancer.lock().on_response(request, self.now_us()),
        }
        let Some(pending) = self.pending_reads.lock().remove(&request) else { return };
        let mut state = pending.state.lock();
        match message {
            Message::PageReply(reply) => state.unvalidated_replies.push((reply.from, reply.image.clone())),
            Message::RangeReply(reply) => {
                state.unvalidated_replies.push((reply.from, reply.encoded_pages.clone()))
            }
            Message::Rejected(refused) => self.record_rejection(&mut state, refused.from, refused.reason),
            _ => return,
        }
        drop(state);
        pending.response_arrived.notify_all();
    }

    /// Fails all outstanding reads with `error`.
    pub(crate) fn fail_all(&self, error: &VolumeError) {
        for pending in self.pending_reads.lock().drain().map(|(_, pending)| pending) {
            pending.state.lock().terminal_error = Some(error.clone());
            pending.response_arrived.notify_all();
        }
    }

    /// Returns the segments that have recently reported that they cannot read some of their data.
    pub(crate) fn damaged_segments(&self) -> HashSet<Address> {
        let mut notices = self.missing_data_notices.lock();
        notices.retain(|_, received_at| received_at.elapsed() < MISSING_DATA_NOTICE_LIFETIME);
        notices.keys().copied().collect()
    }

    fn record_rejection(&self, state: &mut ReadResponses, from: Address, reason: RejectReason) {
        self.damaged_responses.fetch_add(u64::from(reason == RejectReason::Damaged), Ordering::Relaxed);
        state.rejecting_segments.push((from, reason));
        state.rejections.push(reason);
        if matches!(reason, RejectReason::Damaged | RejectReason::NoPages | RejectReason::UnknownSegment) {
            state.segments_without_copy.push(from.segment);
        }
    }

    /// Waits until a valid response arrives, all requested segments have rejected the read, or `until` passes.
    fn wait_for_response<T>(
        &self,
        asking: &ActiveRead,
        until: Instant,
        check: ResponseDecoder<'_, T>,
    ) -> Result<Option<T>, VolumeError> {
        let mut state = asking.pending_read.state.lock();
        loop {
            while let Some((from, bytes)) = state.unvalidated_replies.pop() {
                match MutexGuard::unlocked(&mut state, || check(&bytes)) {
                    None => self.record_rejection(&mut state, from, RejectReason::Damaged),
                    good => return Ok(good),
                }
            }
            if let Some(error) = &state.terminal_error {
                return Err(error.clone());
            }
            if state.rejections.len() >= asking.requests.len() || Instant::now() >= until {
                return Ok(None);
            }
            asking.pending_read.response_arrived.wait_until(&mut state, until);
        }
    }
}

/// Validates and decodes a response. Returns `None` if it is damaged.
type ResponseDecoder<'a, T> = &'a dyn Fn(&[u8]) -> Option<T>;

/// Decodes a page and verifies its checksum. The node has verified it already, but this also detects corruption in
/// transit.
pub(crate) fn verified_page(id: PageId, image: &[u8]) -> Option<Page> {
    redoubt_protocol::decode_served_page(Some(id), image, redoubt_page::compression::decompress_page)
}

/// A read in progress: the requests sent so far, and the segments that remain to be tried.
pub(crate) struct ActiveRead {
    page: PageId,
    /// For a range read, the mask of requested pages starting at `page`, and the row filter. `None` for a single page.
    pub(crate) range_mask_and_filter: Option<(u64, Option<Arc<RowFilter>>)>,
    /// How long to wait for the segment to which the last request was sent.
    pub(crate) timeout: Duration,
    read_point: Lsn,
    plan: ReadPlan,
    pending_read: Arc<PendingRead>,
    requests: Vec<RequestId>,
}

/// A volume from which pages can be read. It is implemented by the writer's volume and by a reader's read-only volume.
pub(crate) trait PageSource {
    fn read_tracker(&self) -> &ReadTracker;
    fn transport(&self) -> &dyn Transport;
    fn segment_pages(&self) -> u64;
    fn terminal_error(&self) -> Option<VolumeError>;
    fn plan_read(&self, page: PageId, at: Lsn, stripe: u64) -> Result<ReadPlan, VolumeError>;
    /// Returns the membership of a page's protection group.
    fn membership_of(&self, page: PageId) -> Option<Arc<Membership>>;

    /// Reloads the epochs and memberships. Called before all segments are retried.
    fn refresh_layout(&self) {}

    /// Reads the page as of `at`. Blocks.
    fn read_page(&self, page: PageId, at: Lsn) -> Result<Page, VolumeError> {
        let begun = Instant::now();
        let mut asking = self.begin_read(page, at, STRIPE_PAGES)?;
        self.send_next_request(&mut asking);
        self.send_latency_probe(&mut asking);
        let page = self.finish_read(asking, begun, &|image| verified_page(page, image))?;
        self.read_tracker().base_image_slot.fall_back_to_base_image(page)
    }

    fn begin_read(
        &self,
        page: PageId,
        read_point: Lsn,
        stripe_pages: u64,
    ) -> Result<ActiveRead, VolumeError> {
        let stripe = page.get() / (self.segment_pages() / MIN_STRIPES_PER_SEGMENT).clamp(1, stripe_pages);
        let (mut plan, requests) = (self.plan_read(page, read_point, stripe)?, Vec::with_capacity(2));
        if self.transport().is_network() {
            let (equals, now_us) =
                (&mut plan.target_segments[..plan.preferred_target_count], self.read_tracker().now_us());
            self.read_tracker().balancer.lock().sort_candidates(equals, |target| target.1, now_us);
        }
        Ok(ActiveRead {
            page,
            range_mask_and_filter: None,
            read_point,
            timeout: MIN_HEDGE_DELAY,
            plan,
            pending_read: Arc::default(),
            requests,
        })
    }

    /// Occasionally sends a page read to a second segment right away, to measure the latency of that segment's node.
    fn send_latency_probe(&self, asking: &mut ActiveRead) {
        if !self.transport().is_network() {
            return;
        }
        let (equals, patience) =
            (&mut asking.plan.target_segments[..asking.plan.preferred_target_count], asking.timeout);
        let Some(at) = self.read_tracker().balancer.lock().choose_probe_target(equals, |target| target.1)
        else {
            return;
        };
        equals.swap(1, at);
        self.send_next_request(asking);
        asking.timeout = patience;
    }

    /// Waits for the result of a page read whose first request was sent at the time `begun`.
    fn finish_read<T>(
        &self,
        mut asking: ActiveRead,
        begun: Instant,
        check: ResponseDecoder<'_, T>,
    ) -> Result<T, VolumeError> {
        let result = self.wait_with_hedging(&mut asking, begun, check);
        if asking.requests.len() > 1 || result.is_err() {
            self.read_tracker().unregister(&asking);
        }
        result
    }

    /// Sends the read to the next segment. Returns false if there is none left.
    fn send_next_request(&self, asking: &mut ActiveRead) -> bool {
        self.next_request(asking).map(|(node, request)| self.transport().send(node, request)).is_some()
    }

    fn next_request(&self, asking: &mut ActiveRead) -> Option<(NodeId, Message)> {
        let (address, node, epochs) = asking.plan.target_segments.get(asking.requests.len())?;
        let request = RequestId::new(
            READ_REQUEST_BIT | self.read_tracker().next_request_id.fetch_add(1, Ordering::Relaxed),
        );
        self.read_tracker().pending_reads.lock().insert(request, Arc::clone(&asking.pending_read));
        asking.requests.push(request);
        let pages = asking.range_mask_and_filter.as_ref().map_or(1, |(wanted, _)| wanted.count_ones().into());
        let patience_us = self.read_tracker().balancer.lock().on_request(
            request,
            *node,
            pages,
            self.read_tracker().now_us(),
        );
        asking.timeout = Duration::from_micros(patience_us).clamp(MIN_HEDGE_DELAY, MAX_HEDGE_DELAY);
        let read = ReadPage {
            to: *address,
            request,
            epochs: *epochs,
            page: asking.page,
            read_point: asking.read_point,
            pg_tail: asking.plan.pg_tail,
        };
        Some(match asking.range_mask_and_filter.clone() {
            Some((page_mask, filter)) => (
                *node,
                Message::ReadRange(ReadRange {
                    first_page_request: read,
                    page_mask,
                    filter,
                    reply_format: RangeReplyFormat::Pages,
                }),
            ),
            None => (*node, Message::ReadPage(read)),
        })
    }

    /// Waits for a response, and tries the next segment whenever the last one rejects the read or is slow.
    fn wait_with_hedging<T>(
        &self,
        asking: &mut ActiveRead,
        mut asked_at: Instant,
        check: ResponseDecoder<'_, T>,
    ) -> Result<T, VolumeError> {
        let (mut all_asked_at, mut repeat_at) = (None, None);
        while !asking.requests.is_empty() {
            // The volume may have failed all reads before this one was registered.
            if let Some(error) = self.terminal_error() {
                return Err(error);
            }
            if let Some(answer) =
                self.read_tracker().wait_for_response(asking, asked_at + asking.timeout, check)?
            {
                return Ok(answer);
            }
            asked_at = Instant::now();
            if asking.requests.len() == asking.plan.target_segments.len() {
                let waited = asked_at - *all_asked_at.get_or_insert(asked_at);
                if waited >= READ_TIMEOUT || !self.requeue_retryable_segments(asking)? {
                    break;
                }
                if asked_at >= *repeat_at.get_or_insert(asked_at + RESEND_DELAY.max(waited / 3)) {
                    repeat_at = None;
                    self.refresh_layout();
                    asking
                        .plan
                        .target_segments
                        .extend(self.plan_read(asking.page, asking.read_point, 0)?.target_segments);
                }
            }
            if self.send_next_request(asking) && asking.requests.len() == 2 {
                self.read_tracker().hedged_reads.fetch_add(1, Ordering::Relaxed);
            }
        }
        let mut responses = std::mem::take(&mut *asking.pending_read.state.lock());
        responses.rejections.dedup();
        let have_all_answered = self.membership_of(asking.page).is_some_and(|membership| {
            let members = membership.members().iter().map(|member| member.segment);
            let mut full = members.filter(|segment| membership.is_full_segment(*segment));
            full.all(|segment| responses.segments_without_copy.contains(&segment))
        });
        Err(error_from_rejections(&responses.rejections, have_all_answered, asking.page, asking.read_point))
    }

    /// Requeues the segments that rejected a read for a transient reason, after a short delay and with the current
    /// epochs. Returns whether a response is still possible.
    ///
    /// This is called once all segments have been tried. Retrying matters because the only full segment that was up to
    /// date may just have failed.
    fn requeue_retryable_segments(&self, asking: &mut ActiveRead) -> Result<bool, VolumeError> {
        let mut state = asking.pending_read.state.lock();
        let again: Vec<_> =
            state.rejecting_segments.drain(..).filter(|(_, reason)| Self::is_transient(*reason)).collect();
        if again.is_empty()
            || state.rejections.iter().any(|reason| matches!(reason, RejectReason::Fenced { .. }))
        {
            return Ok(state.rejections.len() < asking.requests.len());
        }
        asking
            .pending_read
            .response_arrived
            .wait_for(&mut state, Duration::from_millis(asking.requests.len() as u64));
        drop(state);
        let targets = self.plan_read(asking.page, asking.read_point, 0)?.target_segments.into_iter();
        asking
            .plan
            .target_segments
            .extend(targets.filter(|(to, ..)| again.iter().any(|(from, _)| from == to)));
        Ok(true)
    }

    /// Whether a rejection is transient, so that a retry is enough.
    fn is_transient(reason: RejectReason) -> bool {
        matches!(reason, RejectReason::Behind { .. })
    }
}

impl PageSource for VolumeCore {
    /// Whether a segment's rejection of a read is transient. For a writer, a mismatched truncation history or
    /// membership also counts as transient, because the writer itself brings its segments up to date.
    fn is_transient(reason: RejectReason) -> bool {
        use RejectReason::{Behind, NeedHistory, NeedMembership, StaleMembership};
        matches!(reason, Behind { .. } | NeedHistory { .. } | NeedMembership { .. } | StaleMembership { .. })
    }

    fn read_tracker(&self) -> &ReadTracker {
        &self.reads
    }

    fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    fn segment_pages(&self) -> u64 {
        self.segment_pages
    }

    fn terminal_error(&self) -> Option<VolumeError> {
        self.waiters.terminal_error()
    }

    fn membership_of(&self, page: PageId) -> Option<Arc<Membership>> {
        let pg = redoubt_page::PgId::new((page.get() / self.segment_pages) as u32);
        self.read_routes.get(pg).map(|route| Arc::clone(route.membership()))
    }

    fn plan_read(&self, page: PageId, at: Lsn, stripe: u64) -> Result<ReadPlan, VolumeError> {
        if let Some(error) = self.waiters.terminal_error() {
            return Err(error);
        }
        // The writer advances the groups' tails before VDL. So after this load, the route's tail belongs to a VDL that is
        // not below `at` (rule 14 of the protocol).
        assert!(at <= self.waiters.vdl(), "page {page} is read at {at}, which is not durable");
        let pg = redoubt_page::PgId::new((page.get() / self.segment_pages) as u32);
        let plan = self.read_routes.plan_read(pg, at, stripe);
        plan.ok_or_else(|| VolumeError::Unavailable(format!("page {page} lies beyond the volume's end")))
    }
}

/// Sorts segments by rank. Those of the best rank are then rotated by `stripe` positions, so that different page ranges
/// prefer different segments. Returns how many have the best rank.
pub(crate) fn rank_and_rotate<T, R: Ord>(segments: &mut [T], stripe: u64, rank: impl Fn(&T) -> R) -> usize {
    segments.sort_by_key(&rank);
    let Some(best) = segments.chunk_by_mut(|a, b| rank(a) == rank(b)).next() else { return 0 };
    best.rotate_left(stripe as usize % best.len());
    best.len()
}

/// Converts the rejections from all segments into one error. A page is lost only if all full segments have answered that
/// they have no good copy.
fn error_from_rejections(
    refusals: &[RejectReason],
    have_all_answered: bool,
    page: PageId,
    read_point: Lsn,
) -> VolumeError {
    for refusal in refusals {
        match refusal {
            RejectReason::Fenced { current } => return VolumeError::Fenced { newer_epoch: *current },
            RejectReason::BelowReadFloor { read_floor } => {
                return VolumeError::ReadPointTooOld { page, read_point, read_floor: *read_floor };
            }
            _ => {}
        }
    }
    if refusals.contains(&RejectReason::Damaged) {
        return match have_all_answered {
            true => VolumeError::Corrupt { page, read_point },
            false => VolumeError::DamagedOrUnavailable { page },
        };
    }
    let reasons: Vec<String> = refusals.iter().map(ToString::to_string).collect();
    VolumeError::Unavailable(match reasons.as_slice() {
        [] => format!("no segment has answered for page {page}"),
        reasons => format!("no segment can serve page {page}: {}", reasons.join("; ")),
    })
}

#[cfg(test)]
mod tests;
