//! Requests each full segment's own copy of some pages, all as of the same LSN, to compare them (decision 95).

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{
    Address, CopyReport, Message, NodeId, PageCopy, PageCopyDifference, RangeReplyFormat, ReadPage,
    ReadRange, RejectReason,
};

use crate::core::VolumeCore;
use crate::error::VolumeError;
use crate::follower::next_fetch_request;
use crate::reads::PageSource;
use crate::volume::Volume;

/// The maximum number of pages that one call compares.
pub const MAX_COMPARED_PAGES: u64 = 64;
/// The time limit for comparing the copies of pages. It also limits how long the comparison holds back the read floor.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to keep retrying a segment that is behind.
const LAGGING_SEGMENT_RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How often a waiting thread checks whether a response can still arrive.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The reason why a node's copies of pages were left out of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotComparedReason {
    /// The writer has no connection to the node.
    #[error("it is not connected")]
    Unreachable,
    /// The node did not respond in time, or is still catching up.
    #[error("it is catching up, or does not answer in time")]
    Slow,
    /// A page or a response failed its checksum.
    #[error("some of its pages cannot be read")]
    Unreadable,
    /// The node's segment rejected the read.
    #[error("it rejected the request: {0}")]
    Rejected(RejectReason),
}

/// The readable copies of one page.
#[derive(Debug)]
pub struct ComparedPage {
    /// The ID of the page.
    pub page: PageId,
    /// Each node's copy, ordered by node ID.
    pub copies: Vec<(NodeId, PageCopy)>,
}

impl ComparedPage {
    /// How the copies differ, or `None` if they are equal.
    pub fn difference(&self) -> Option<PageCopyDifference> {
        PageCopyDifference::classify(self.copies.iter().map(|(_, copy)| copy))
    }
}

/// The full segments' copies of a range of consecutive pages.
#[derive(Debug)]
pub struct PageCopyComparison {
    /// The LSN as of which all copies were read.
    pub read_point: Lsn,
    /// The requested pages.
    pub pages: Vec<ComparedPage>,
    /// The nodes whose copy of some or all pages is missing from `pages`.
    pub skipped_nodes: BTreeMap<NodeId, NotComparedReason>,
    /// The page number at which the next comparison should start. It is past the compared pages, and also past any
    /// following pages that none of the responding nodes stores.
    pub next_page: u64,
}

impl Volume {
    /// Fetches the digests of up to [`MAX_COMPARED_PAGES`] pages starting at `first`, skipping the `slow` nodes.
    /// Blocks.
    ///
    /// # Errors
    /// Fails if the page is beyond the end of the volume, recovery has not finished, or this writer is fenced.
    pub fn compare_copies(&self, first: PageId, slow: &[NodeId]) -> Result<PageCopyComparison, VolumeError> {
        self.query_full_segments(first, MAX_COMPARED_PAGES, RangeReplyFormat::Digests, slow)
    }

    /// Fetches every full segment's copy of one page, including the page images, skipping the `slow` nodes. Blocks.
    ///
    /// # Errors
    /// Same as [`Volume::compare_copies`].
    pub fn read_page_from_all_copies(
        &self,
        page: PageId,
        slow: &[NodeId],
    ) -> Result<PageCopyComparison, VolumeError> {
        self.query_full_segments(page, 1, RangeReplyFormat::Images, slow)
    }

    fn query_full_segments(
        &self,
        first: PageId,
        count: u64,
        form: RangeReplyFormat,
        slow: &[NodeId],
    ) -> Result<PageCopyComparison, VolumeError> {
        if self.is_recovering() {
            return Err(VolumeError::Unavailable("its recovery is not finished".into()));
        }
        if first.get() >= self.page_count() {
            return Err(VolumeError::Unavailable(format!("page {first} lies beyond its end")));
        }
        let pg = first.get() / self.core.segment_pages;
        let group_end = (pg + 1) * self.core.segment_pages;
        let end = group_end.min(first.get() + count);
        let wanted = u64::MAX >> (MAX_COMPARED_PAGES - (end - first.get()));
        let query = ComparisonQuery::begin(&self.core, PgId::new(pg as u32), first, wanted, form);
        let (read_point, answers) = (query.read_point, query.run(slow)?);
        let pages = ReadRange::pages(first, wanted).map(|page| ComparedPage { page, copies: Vec::new() });
        let mut comparison = PageCopyComparison {
            read_point,
            pages: pages.collect(),
            skipped_nodes: BTreeMap::new(),
            next_page: group_end,
        };
        for (node, answer) in answers {
            match answer {
                Ok(report) => comparison.add_report(node, report, end),
                Err(reason) => drop(comparison.skipped_nodes.insert(node, reason)),
            }
        }
        comparison.pages.iter_mut().for_each(|page| page.copies.sort_by_key(|(node, _)| *node));
        Ok(comparison)
    }
}

impl PageCopyComparison {
    fn add_report(&mut self, node: NodeId, report: CopyReport, end: u64) {
        if let Some(next) = report.next_stored_page {
            self.next_page = self.next_page.min(next.get().max(end));
        }
        let mut copies = report.copies.into_iter();
        for page in &mut self.pages {
            let is_this_page =
                |copy: &PageCopy| copy.image.as_ref().is_none_or(|image| image.page_id() == page.page);
            match copies.next().flatten().filter(is_this_page) {
                Some(copy) => page.copies.push((node, copy)),
                None => drop(self.skipped_nodes.insert(node, NotComparedReason::Unreadable)),
            }
        }
    }
}

type NodeResponse = (NodeId, Result<CopyReport, NotComparedReason>);

/// A request to all full segments of a protection group for their copies of some pages. Until it is dropped, it keeps
/// the segments from discarding the page versions that it reads.
struct ComparisonQuery<'a> {
    core: &'a VolumeCore,
    read_point: Lsn,
    pg_tail: Lsn,
    first_page: PageId,
    page_mask: u64,
    reply_format: RangeReplyFormat,
    /// The segments that have not sent a final response yet.
    pending_segments: Vec<(NodeId, Address)>,
    responses: Vec<NodeResponse>,
}

impl<'a> ComparisonQuery<'a> {
    fn begin(
        core: &'a VolumeCore,
        pg: PgId,
        first_page: PageId,
        page_mask: u64,
        reply_format: RangeReplyFormat,
    ) -> Self {
        let mut writing = core.write_state.lock();
        let (read_point, pg_tail) = (writing.writer.vdl(), writing.writer.pg_tail(pg).unwrap_or(Lsn::ZERO));
        let mut pending_segments = Vec::new();
        if let Some(membership) = writing.writer.membership(pg) {
            let full =
                membership.members().iter().filter(|member| membership.is_full_segment(member.segment));
            pending_segments
                .extend(full.map(|member| (member.node, Address { pg, segment: member.segment })));
        }
        writing.log_tail.comparison_read_points.push(read_point);
        core.update_pinned_read_floor(&mut writing);
        Self {
            core,
            read_point,
            pg_tail,
            first_page,
            page_mask,
            reply_format,
            pending_segments,
            responses: Vec::new(),
        }
    }

    fn run(mut self, slow: &[NodeId]) -> Result<Vec<NodeResponse>, VolumeError> {
        let (begun, core) = (Instant::now(), self.core);
        self.skip_nodes_where(NotComparedReason::Slow, |node, _| slow.contains(&node));
        loop {
            self.skip_unreachable_nodes();
            self.query_pending_segments(begun + COMPARISON_TIMEOUT);
            if let Some(error) = core.waiters.terminal_error() {
                return Err(error);
            }
            self.skip_nodes_where(NotComparedReason::Slow, |_, _| {
                begun.elapsed() >= LAGGING_SEGMENT_RETRY_TIMEOUT
            });
            if self.pending_segments.is_empty() {
                return Ok(std::mem::take(&mut self.responses));
            }
            std::thread::park_timeout(RETRY_INTERVAL);
        }
    }

    /// Sends one request to each pending segment. Segments that are behind or do not respond stay pending.
    fn query_pending_segments(&mut self, deadline: Instant) {
        let ((sender, replies), mut asked) = (mpsc::channel(), Vec::new());
        for (node, to) in self.pending_segments.iter().copied() {
            let Some(epochs) = self.core.write_state.lock().writer.epochs(to) else { continue };
            let (request, page) = (next_fetch_request(), self.first_page);
            let first_read =
                ReadPage { to, request, epochs, page, read_point: self.read_point, pg_tail: self.pg_tail };
            let range = ReadRange {
                first_page_request: first_read,
                page_mask: self.page_mask,
                filter: None,
                reply_format: self.reply_format,
            };
            self.core.pending_fetches.lock().insert(request, sender.clone());
            self.core.transport.send(node, Message::ReadRange(range));
            asked.push((to, request));
        }
        let mut awaited: Vec<Address> = asked.iter().map(|(to, _)| *to).collect();
        while !awaited.is_empty() && Instant::now() < deadline && self.core.waiters.terminal_error().is_none()
        {
            match replies.recv_timeout(POLL_INTERVAL) {
                Ok(reply) => {
                    awaited.retain(|to| *to != reply.address());
                    self.handle_reply(&reply);
                }
                Err(_) => {
                    self.skip_unreachable_nodes();
                    awaited.retain(|to| self.pending_segments.iter().any(|(_, pending)| pending == to));
                }
            }
        }
        self.core.pending_fetches.lock().retain(|request, _| asked.iter().all(|(_, own)| own != request));
    }

    fn handle_reply(&mut self, reply: &Message) {
        let answer = match reply {
            Message::RangeReply(reply) => {
                CopyReport::decode(&reply.encoded_pages).map_err(|_| NotComparedReason::Unreadable)
            }
            Message::Rejected(refused) if !VolumeCore::is_transient(refused.reason) => {
                Err(NotComparedReason::Rejected(refused.reason))
            }
            _ => return,
        };
        if let Some(index) = self.pending_segments.iter().position(|(_, to)| *to == reply.address()) {
            self.responses.push((self.pending_segments.remove(index).0, answer));
        }
    }

    fn skip_unreachable_nodes(&mut self) {
        let core = self.core;
        self.skip_nodes_where(NotComparedReason::Unreachable, |node, _| {
            core.write_state.lock().unreachable_nodes.contains(&node)
        });
    }

    fn skip_nodes_where(&mut self, reason: NotComparedReason, applies: impl Fn(NodeId, PgId) -> bool) {
        let given_up = self.pending_segments.extract_if(.., |(node, to)| applies(*node, to.pg));
        self.responses.extend(given_up.map(|(node, _)| (node, Err(reason))));
    }
}

impl Drop for ComparisonQuery<'_> {
    fn drop(&mut self) {
        let mut writing = self.core.write_state.lock();
        if let Some(index) =
            writing.log_tail.comparison_read_points.iter().position(|at| *at == self.read_point)
        {
            writing.log_tail.comparison_read_points.swap_remove(index);
        }
        self.core.update_pinned_read_floor(&mut writing);
    }
}
