//! Admission control for the log: keeps the queue in front of a commit short while other sessions write in bulk.
//!
//! The log is one stream, so a commit is durable only when all earlier records are. A session therefore asks for admission
//! after each [`PORTION_BYTES`] that it has appended. Two rules decide:
//!
//! 1. A *heavy* session waits, in order of arrival, until the bytes above VDL fit a window of a few milliseconds.
//! 2. While a reader, the archive or a node falls behind, portions are spaced out to a rate that falls with the [`Pressure`].
//!
//! Decision 86 gives the reasons.

mod pressure;
mod session;
mod window;

use alloc::collections::VecDeque;
use redoubt_page::Lsn;

use crate::planted::{Bugs, Planted};

pub use pressure::Pressure;
pub use session::{PORTION_BYTES, Portion, RecentWrites};
use window::Window;

/// An admitted session is expected to append its next portion within this time, or not at all.
const ADMISSION_US: u64 = 2_000;
/// A session that writes faster than this is heavy.
const LIGHT_BYTES_PER_MS: u32 = 1 << 10;
/// A wait is reported as the present cause for so long.
const RECENT_US: u64 = 1_000_000;

/// What a session waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleCause {
    /// Earlier records are not durable yet.
    Quorum,
    /// The nodes' logs fill faster than they are coalesced.
    Coalescing,
    /// A reader is behind.
    Reader,
    /// The archive is behind.
    Archive,
}

impl ThrottleCause {
    /// Every cause, in the order of the declaration.
    pub const ALL: [Self; 4] = [Self::Quorum, Self::Coalescing, Self::Reader, Self::Archive];

    /// The name in metrics and in the status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Coalescing => "coalescing",
            Self::Reader => "reader",
            Self::Archive => "archive",
        }
    }
}

/// The records that are not durable yet.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// The last of them.
    pub last: Lsn,
    /// Their size.
    pub bytes: u64,
}

/// A session's place in the queue. It ends with an admission, or with [`Throttle::withdraw`].
#[derive(Debug)]
#[must_use = "an abandoned ticket blocks the queue"]
pub struct Ticket {
    number: u64,
    is_heavy: bool,
    /// When the rate allows this portion, and how much of the rate's time the portion takes.
    start_us: u64,
    cost_us: u64,
}

impl Ticket {
    /// Whether the session was judged heavy.
    pub fn is_heavy(&self) -> bool {
        self.is_heavy
    }

    /// Unique among the tickets of one throttle.
    pub fn number(&self) -> u64 {
        self.number
    }
}

/// The answer to [`Throttle::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The session may append another portion.
    Granted,
    /// The session asks again when it is next in the queue, and VDL, the pressure or the queue has changed.
    Wait {
        /// What it waits for.
        cause: ThrottleCause,
        /// It also asks again at this time.
        until_us: Option<u64>,
    },
}

/// What the throttle reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottleStatus {
    /// For how long the oldest bulk write that is not durable has been waiting.
    pub backlog_us: u64,
    /// What a session has waited for within the last second.
    pub cause: Option<ThrottleCause>,
    /// The time that sessions have waited, in the order of [`ThrottleCause::ALL`].
    pub waited_us: [u64; 4],
}

/// See the module.
#[derive(Debug)]
pub struct Throttle {
    window: Window,
    /// The tickets of heavy sessions, oldest first.
    queue: VecDeque<u64>,
    tickets: u64,
    /// The highest LSN that anybody was known to wait for.
    awaited: Lsn,
    /// The backlog once the sessions that were just admitted have appended, and until when that is expected.
    expected_bytes: u64,
    expected_until_us: u64,
    /// When the rate allows the next portion of a heavy session, and of a light one.
    next_heavy_us: u64,
    next_light_us: u64,
    waited_us: [u64; 4],
    last_wait: Option<(u64, ThrottleCause)>,
    bugs: Bugs,
}

impl Throttle {
    /// Heavy sessions get at most three quarters of `max_unacked_bytes`, so that light ones always find room.
    pub fn new(max_unacked_bytes: u64) -> Self {
        Self {
            window: Window::new(max_unacked_bytes / 4 * 3),
            queue: VecDeque::new(),
            tickets: 0,
            awaited: Lsn::ZERO,
            expected_bytes: 0,
            expected_until_us: 0,
            next_heavy_us: 0,
            next_light_us: 0,
            waited_us: [0; 4],
            last_wait: None,
            bugs: Bugs::default(),
        }
    }

    /// Plants a wrong variant, for the tests that must notice it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// A session has appended a portion and wants to go on. If the ticket is heavy, the driver sends the backlog now.
    /// `awaited` is the highest LSN that a commit has waited for.
    pub fn request(
        &mut self,
        now_us: u64,
        backlog: Backlog,
        awaited: Lsn,
        portion: Portion,
        pressure: Option<Pressure>,
    ) -> Ticket {
        let light_bytes_per_ms = pressure.map_or(LIGHT_BYTES_PER_MS, Pressure::light_bytes_per_ms);
        let is_heavy = portion.is_heavy(light_bytes_per_ms) || self.bugs.has(Planted::LightSessionsThrottled);
        self.tickets += 1;
        self.note_awaited(now_us, awaited, portion.is_in_large_transaction);
        if is_heavy {
            self.window.on_portion(now_us, backlog, self.bugs);
            self.queue.push_back(self.tickets);
        }
        let mut ticket = Ticket { number: self.tickets, is_heavy, start_us: now_us, cost_us: 0 };
        let Some(pressure) = pressure.filter(|_| !self.bugs.has(Planted::PressureIgnored)) else {
            (self.next_heavy_us, self.next_light_us) = (0, 0);
            return ticket;
        };
        if is_heavy || pressure.slows_light_sessions() {
            // Light sessions use up the rate of the heavy ones, but wait only for each other.
            ticket.start_us = now_us.max(if is_heavy { self.next_heavy_us } else { self.next_light_us });
            ticket.cost_us = pressure.time_us(portion.bytes);
            self.next_heavy_us = self.next_heavy_us.max(now_us) + ticket.cost_us;
            if !is_heavy {
                self.next_light_us = ticket.start_us + ticket.cost_us;
            }
        }
        ticket
    }

    /// Whether the holder of a ticket may go on. A granted ticket is used up.
    pub fn poll(
        &mut self,
        now_us: u64,
        backlog_bytes: u64,
        ticket: &Ticket,
        pressure: Option<Pressure>,
    ) -> Admission {
        if let Some(pressure) = pressure.filter(|_| now_us < ticket.start_us) {
            return Admission::Wait { cause: pressure.cause, until_us: Some(ticket.start_us) };
        }
        if !ticket.is_heavy {
            return Admission::Granted;
        }
        let wait = |until_us| Admission::Wait { cause: ThrottleCause::Quorum, until_us };
        let window_bytes = self.window.bytes(now_us, self.bugs);
        // Light sessions may fill the window by themselves. Heavy ones then get a portion for each round trip.
        let is_full = backlog_bytes > window_bytes && self.window.has_probes();
        if self.queue.front() != Some(&ticket.number) || is_full {
            return wait(None);
        }
        if let Some(until_us) = self.window.sampling_until_us(now_us) {
            return wait(Some(until_us));
        }
        let expected_bytes = if now_us < self.expected_until_us { self.expected_bytes } else { 0 };
        if expected_bytes > window_bytes {
            return wait(Some(self.expected_until_us));
        }
        self.queue.pop_front();
        self.expected_bytes = expected_bytes.max(backlog_bytes) + u64::from(PORTION_BYTES);
        self.expected_until_us = now_us + ADMISSION_US;
        Admission::Granted
    }

    /// A session has stopped waiting without an admission.
    pub fn withdraw(&mut self, ticket: Ticket) {
        self.queue.retain(|number| *number != ticket.number);
        self.next_heavy_us = self.next_heavy_us.saturating_sub(ticket.cost_us);
        if !ticket.is_heavy {
            self.next_light_us = self.next_light_us.saturating_sub(ticket.cost_us);
        }
    }

    /// The [`Ticket::number`] of the heavy session that is next.
    pub fn next_in_queue(&self) -> Option<u64> {
        self.queue.front().copied()
    }

    /// Whether heavy sessions have written lately. Otherwise the driver need not call [`Throttle::on_send`] or
    /// [`Throttle::on_durable`].
    #[inline]
    pub fn is_active(&self) -> bool {
        self.window.has_probes() || !self.queue.is_empty()
    }

    /// The driver is sending the backlog.
    pub fn on_send(&mut self, now_us: u64, backlog: Backlog) {
        self.window.on_send(now_us, backlog);
    }

    /// VDL has risen. `awaited` is the highest LSN that a commit has waited for.
    pub fn on_durable(&mut self, now_us: u64, vdl: Lsn, awaited: Lsn) {
        self.expected_bytes = 0;
        if !self.queue.is_empty() {
            self.note_awaited(now_us, awaited, false);
        }
        self.window.on_durable(now_us, vdl);
    }

    /// A job's own commits must not narrow its window. A commit is known to be another session's if it was made while a
    /// heavy session was in the queue, or in the middle of a transaction.
    fn note_awaited(&mut self, now_us: u64, awaited: Lsn, is_within_transaction: bool) {
        if awaited > self.awaited && (is_within_transaction || !self.queue.is_empty()) {
            self.window.note_commit(now_us);
        }
        self.awaited = awaited;
    }

    /// Counts time that a session has waited.
    pub fn note_wait(&mut self, now_us: u64, cause: ThrottleCause, waited_us: u64) {
        self.waited_us[cause as usize] += waited_us;
        // Sessions that are slowed for another cause also wait for the quorum now and then.
        if cause != ThrottleCause::Quorum || self.recent_cause(now_us).is_none_or(|recent| recent == cause) {
            self.last_wait = Some((now_us, cause));
        }
    }

    /// The backlog, its cause and the totals.
    pub fn status(&self, now_us: u64) -> ThrottleStatus {
        ThrottleStatus {
            backlog_us: self.window.backlog_us(now_us),
            cause: self.recent_cause(now_us),
            waited_us: self.waited_us,
        }
    }

    fn recent_cause(&self, now_us: u64) -> Option<ThrottleCause> {
        self.last_wait.filter(|(at_us, _)| now_us < at_us + RECENT_US).map(|(_, cause)| cause)
    }
}
