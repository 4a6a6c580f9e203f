//! Page reads under way: each waits for the first good answer of the segments it asked.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use redoubt_page::{Lsn, Page, PageId};
use redoubt_protocol::{Address, Epochs, Message, NodeId, ReadPage, Refusal, RequestId};

use crate::core::{Core, READ_REQUEST};
use crate::error::VolumeError;
use crate::inheriting::Inheritance;
use crate::transport::Transport;

/// A second segment is asked when the first takes this many times as long as usual,
const HEDGE_FACTOR: u32 = 8;
/// and at least this long: a timer that runs out before the kernel's next tick costs every read its programming.
const HEDGE_AT_LEAST: Duration = Duration::from_millis(5);
/// So many neighbouring pages are asked of the same segment first: a scan's requests and answers share datagrams.
const STRIPE_PAGES: u64 = 64;
/// When nobody has answered for so long, the volume is not available.
pub(crate) const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// Reads under way, and how long they usually take.
#[derive(Debug)]
pub(crate) struct Reads {
    next: AtomicU64,
    waiting: Mutex<HashMap<RequestId, Arc<Pending>>>,
    /// A moving average over all answered reads.
    usual_ns: AtomicU64,
    /// Reads for which a second segment was asked.
    pub(crate) hedged: AtomicU64,
    /// Answers that were damaged, in transit or at the segment.
    pub(crate) damaged: AtomicU64,
    pub(crate) inheritance: Inheritance,
}

impl Default for Reads {
    fn default() -> Self {
        Self {
            next: AtomicU64::new(1),
            waiting: Mutex::default(),
            usual_ns: AtomicU64::new(500_000),
            hedged: AtomicU64::default(),
            damaged: AtomicU64::default(),
            inheritance: Inheritance::default(),
        }
    }
}

/// One read, which may have asked several segments.
#[derive(Debug)]
struct Pending {
    page: PageId,
    state: Mutex<Answers>,
    answered: Condvar,
}

#[derive(Debug, Default)]
struct Answers {
    page: Option<Page>,
    refusals: Vec<Refusal>,
    ended: Option<VolumeError>,
}

/// Whom to ask, in this order, and with what.
pub(crate) struct Question {
    pub(crate) targets: Vec<(Address, NodeId, Epochs)>,
    pub(crate) pg_tail: Lsn,
}

impl Reads {
    /// Whose requests all have this bit in their numbers.
    pub(crate) fn marked(bit: u64) -> Self {
        Self { next: AtomicU64::new(bit), ..Self::default() }
    }

    /// Takes an answer in.
    pub(crate) fn answer(&self, request: RequestId, message: &Message) {
        let Some(pending) = self.waiting.lock().remove(&request) else { return };
        let answer = match message {
            Message::PageReply(reply) => {
                // Checked here, whatever the node said: a page that rotted on the way is caught as well.
                let page = Page::from_slice(&reply.image).ok();
                let page = page.and_then(|mut page| page.unseal(pending.page).ok().map(|()| page));
                page.ok_or(Refusal::Damaged)
            }
            Message::Refused(refused) => Err(refused.reason),
            _ => return,
        };
        let mut state = pending.state.lock();
        match answer {
            Ok(page) => {
                state.page.get_or_insert(page);
            }
            Err(reason) => {
                if reason == Refusal::Damaged {
                    self.damaged.fetch_add(1, Ordering::Relaxed);
                }
                state.refusals.push(reason);
            }
        }
        drop(state);
        pending.answered.notify_all();
    }

    /// Nobody answers any more.
    pub(crate) fn end(&self, error: &VolumeError) {
        for pending in self.waiting.lock().drain().map(|(_, pending)| pending) {
            pending.state.lock().ended = Some(error.clone());
            pending.answered.notify_all();
        }
    }

    fn usual(&self) -> Duration {
        Duration::from_nanos(self.usual_ns.load(Ordering::Relaxed))
    }

    fn hedge_after(&self) -> Duration {
        (self.usual() * HEDGE_FACTOR).max(HEDGE_AT_LEAST)
    }

    fn note_time(&self, taken: Duration) {
        let taken_ns = u64::try_from(taken.as_nanos()).unwrap_or(u64::MAX / 8).min(u64::MAX / 8);
        let usual_ns = self.usual_ns.load(Ordering::Relaxed);
        self.usual_ns.store((usual_ns * 7 + taken_ns) / 8, Ordering::Relaxed);
    }
}

/// A read that has begun: whom it has asked, and whom it may ask yet.
pub(crate) struct Asking {
    page: PageId,
    at: Lsn,
    question: Question,
    pending: Arc<Pending>,
    requests: Vec<RequestId>,
}

/// A volume that pages are read from: the writer's, or a reader's.
pub(crate) trait Source {
    /// How long the last segment that can be asked is waited for.
    const PATIENCE: Duration;

    fn reads(&self) -> &Reads;
    fn transport(&self) -> &dyn Transport;
    fn ended(&self) -> Option<VolumeError>;
    fn question(&self, page: PageId, at: Lsn) -> Result<Question, VolumeError>;

    /// The page as of `at`. Blocks.
    fn read_page(&self, page: PageId, at: Lsn) -> Result<Page, VolumeError> {
        let begun = Instant::now();
        let mut asking = self.begin_read(page, at)?;
        self.ask_next(&mut asking);
        let page = self.finish_read(asking, begun + self.reads().hedge_after())?;
        self.reads().note_time(begun.elapsed());
        self.reads().inheritance.complete(page)
    }

    /// Several pages as of `at`, in order. All are asked for before the first is waited for, so that nobody wakes
    /// another for each of them. Blocks.
    fn read_pages(&self, pages: &[PageId], at: Lsn) -> Vec<Result<Page, VolumeError>> {
        let mut begun: Vec<_> = pages.iter().map(|page| self.begin_read(*page, at)).collect();
        self.transport()
            .send_reads(begun.iter_mut().flatten().filter_map(|asking| self.next_request(asking)).collect());
        // The last answer may come when all others are made. Whoever is silent until then is waited for once, not for
        // each page that he was asked for.
        let hedge_at =
            Instant::now() + self.reads().hedge_after() + self.reads().usual() * pages.len() as u32;
        // The last one first: by the time it has come the others are there, and nobody is woken for them.
        let mut read: Vec<_> = begun
            .into_iter()
            .rev()
            .map(|asking| self.reads().inheritance.complete(self.finish_read(asking?, hedge_at)?))
            .collect();
        read.reverse();
        read
    }

    fn begin_read(&self, page: PageId, at: Lsn) -> Result<Asking, VolumeError> {
        let question = self.question(page, at)?;
        let pending = Arc::new(Pending { page, state: Mutex::default(), answered: Condvar::new() });
        let requests = Vec::with_capacity(2);
        Ok(Asking { page, at, question, pending, requests })
    }

    /// Waits for a read. A second segment is asked when the first has not answered by `hedge_at`.
    fn finish_read(&self, mut asking: Asking, hedge_at: Instant) -> Result<Page, VolumeError> {
        let result = self.wait_in_turn(&mut asking, hedge_at);
        if asking.requests.len() > 1 || result.is_err() {
            let mut waiting = self.reads().waiting.lock();
            for request in &asking.requests {
                waiting.remove(request);
            }
        }
        result
    }

    /// Asks the next segment, if there is one left.
    fn ask_next(&self, asking: &mut Asking) -> bool {
        self.next_request(asking).map(|(node, request)| self.transport().send(node, request)).is_some()
    }

    fn next_request(&self, asking: &mut Asking) -> Option<(NodeId, Message)> {
        let (address, node, epochs) = asking.question.targets.get(asking.requests.len())?;
        let request = RequestId::new(READ_REQUEST | self.reads().next.fetch_add(1, Ordering::Relaxed));
        self.reads().waiting.lock().insert(request, Arc::clone(&asking.pending));
        asking.requests.push(request);
        let read = ReadPage {
            to: *address,
            request,
            epochs: *epochs,
            page: asking.page,
            read_point: asking.at,
            pg_tail: asking.question.pg_tail,
        };
        Some((*node, Message::ReadPage(read)))
    }

    /// Waits for one segment after the other, and asks the next when the last one refuses or is slow.
    fn wait_in_turn(&self, asking: &mut Asking, mut hedge_at: Instant) -> Result<Page, VolumeError> {
        while !asking.requests.is_empty() {
            // Who ends the reads may have done so before this one was entered.
            if let Some(error) = self.ended() {
                return Err(error);
            }
            let is_last = asking.requests.len() == asking.question.targets.len();
            let until = if is_last { Instant::now() + Self::PATIENCE } else { hedge_at };
            if let Some(page) = wait_for_one(&asking.pending, asking.requests.len(), until)? {
                return Ok(page);
            }
            if asking.requests.len() == 1 && !is_last {
                self.reads().hedged.fetch_add(1, Ordering::Relaxed);
            }
            if !self.ask_next(asking) {
                break;
            }
            hedge_at = Instant::now() + self.reads().hedge_after();
        }
        let refusals = std::mem::take(&mut asking.pending.state.lock().refusals);
        Err(why_not(&refusals, asking.page, asking.at))
    }
}

impl Source for Core {
    const PATIENCE: Duration = GIVE_UP_AFTER;

    fn reads(&self) -> &Reads {
        &self.reads
    }

    fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    fn ended(&self) -> Option<VolumeError> {
        self.waiters.ended()
    }

    fn question(&self, page: PageId, at: Lsn) -> Result<Question, VolumeError> {
        if let Some(error) = self.waiters.ended() {
            return Err(error);
        }
        let writing = self.writing.lock();
        let pg = redoubt_page::PgId::new((page.get() / self.segment_pages) as u32);
        let writer = &writing.writer;
        let Some(pg_tail) = writer.pg_tail(pg) else {
            return Err(VolumeError::Unavailable(format!("page {page} lies beyond the volume's end")));
        };
        assert!(at <= writer.vdl(), "page {page} is read at {at}, which is not durable");
        let needed = pg_tail.min(at);
        let mut views: Vec<_> = writer.segments(pg).collect();
        // Who is known to be complete goes first; the rest may still be asked. Among equals take turns.
        take_turns(&mut views, page, self.segment_pages);
        views.sort_by_key(|view| !(view.ready && view.scl >= needed));
        let targets = views.iter().filter_map(|view| {
            let address = Address { pg, segment: view.segment };
            let node = *writing.nodes.get(&view.segment)?;
            Some((address, node, writer.epochs(address)?))
        });
        Ok(Question { targets: targets.collect(), pg_tail })
    }
}

/// Puts first the segment whose turn it is with this page.
pub(crate) fn take_turns<T>(segments: &mut [T], page: PageId, segment_pages: u64) {
    let stripe = page.get() / (segment_pages / STRIPE_PAGES).clamp(1, STRIPE_PAGES);
    segments.rotate_left((stripe as usize).checked_rem(segments.len()).unwrap_or(0));
}

/// Waits until someone has answered well, or all who were asked have refused, or until then.
fn wait_for_one(pending: &Pending, asked: usize, until: Instant) -> Result<Option<Page>, VolumeError> {
    let mut state = pending.state.lock();
    loop {
        if let Some(page) = state.page.take() {
            return Ok(Some(page));
        }
        if let Some(error) = &state.ended {
            return Err(error.clone());
        }
        if state.refusals.len() >= asked {
            return Ok(None);
        }
        if pending.answered.wait_until(&mut state, until).timed_out() {
            return Ok(state.page.take());
        }
    }
}

/// The error that the refusals of all segments amount to.
fn why_not(refusals: &[Refusal], page: PageId, at: Lsn) -> VolumeError {
    for refusal in refusals {
        match refusal {
            Refusal::Fenced { current } => return VolumeError::Fenced { by: *current },
            Refusal::BelowReadFloor { floor } => {
                return VolumeError::ReadPointTooOld { page, at, floor: *floor };
            }
            _ => {}
        }
    }
    if refusals.contains(&Refusal::Damaged) {
        return VolumeError::Corrupt { page, at };
    }
    let reasons: Vec<String> = refusals.iter().map(ToString::to_string).collect();
    VolumeError::Unavailable(match reasons.as_slice() {
        [] => format!("no segment has answered for page {page}"),
        reasons => format!("no segment can serve page {page}: {}", reasons.join("; ")),
    })
}
