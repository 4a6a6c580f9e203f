//! Admission control for the log. It keeps the queue ahead of a commit short while other sessions write in bulk.
//!
//! The log is one stream, so a commit is durable only when all earlier records are. A session therefore requests
//! admission after every [`BYTES_PER_ADMISSION`] that it appends. Two rules apply:
//!
//! 1. A session that writes in bulk waits, in order of arrival, until the bytes above VDL fit in a window of a few
//!    milliseconds.
//! 2. While a reader, the archive or a node is lagging, admissions are spaced out to a rate that decreases with the
//!    [`Pressure`].
//!
//! Decision 86 gives the reasons.

mod pressure;
mod session;
mod window;

use alloc::collections::VecDeque;
use redoubt_page::Lsn;

use crate::injected_bugs::{BugInjection, InjectedBug};

pub use pressure::Pressure;
pub use session::{BYTES_PER_ADMISSION, RecentWrites, WritesSinceAdmission};
use window::BulkWriteWindow;

/// How long a session that the throttle has just admitted is expected to take to append its next
/// [`BYTES_PER_ADMISSION`].
const EXPECTED_APPEND_US: u64 = 2_000;
/// The write rate above which a session counts as writing in bulk.
const BULK_THRESHOLD_BYTES_PER_MS: u32 = 1 << 10;
/// How long the cause of a session's wait keeps being reported as the current throttling cause.
const CAUSE_REPORT_DURATION_US: u64 = 1_000_000;

/// The reason for which a session is throttled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleCause {
    /// Earlier records are not durable yet.
    DurabilityLag,
    /// The nodes' logs fill faster than their records are coalesced into page images.
    Coalescing,
    /// A reader is lagging.
    Reader,
    /// The archive is lagging.
    ArchiveLag,
}

impl ThrottleCause {
    /// All causes, in declaration order.
    pub const ALL: [Self; 4] = [Self::DurabilityLag, Self::Coalescing, Self::Reader, Self::ArchiveLag];

    /// The cause's name in metrics and status output.
    pub fn name(self) -> &'static str {
        match self {
            Self::DurabilityLag => "quorum",
            Self::Coalescing => "coalescing",
            Self::Reader => "reader",
            Self::ArchiveLag => "archive",
        }
    }
}

/// The records that are not durable yet.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// The LSN of the last record.
    pub last_lsn: Lsn,
    /// The total size in bytes of the records that are not durable yet.
    pub bytes: u64,
}

/// A session's place in the write throttle's queue. It is valid until the session is allowed to continue, or until
/// [`Throttle::cancel_ticket`].
#[derive(Debug)]
#[must_use = "an abandoned ticket blocks the queue"]
pub struct AdmissionTicket {
    sequence_number: u64,
    is_bulk_writer: bool,
    /// The earliest time at which the rate limit allows the session to continue.
    earliest_start_us: u64,
    rate_limited_duration_us: u64,
}

impl AdmissionTicket {
    /// Whether the session was classified as writing in bulk.
    pub fn is_bulk_writer(&self) -> bool {
        self.is_bulk_writer
    }

    /// The number of this ticket for the write throttle's queue. It is unique within one throttle.
    pub fn number(&self) -> u64 {
        self.sequence_number
    }
}

/// The result of [`Throttle::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The session may continue to append log records, until it next has to ask the write throttle for permission.
    Granted,
    /// The session must wait before it writes more. Once it is first in the throttle's queue, it should ask again
    /// whenever VDL, the rate limit or the queue changes.
    Wait {
        /// The reason for the wait.
        cause: ThrottleCause,
        /// The time at which the waiting session must ask the write throttle again, even if nothing has changed. `None`
        /// if there is no such time.
        poll_again_at_us: Option<u64>,
    },
}

/// The throttle's statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThrottleStatus {
    /// How long the oldest bulk write that is not durable yet has been waiting.
    pub backlog_us: u64,
    /// The cause of the most recent wait, if any session has waited within the last second.
    pub cause: Option<ThrottleCause>,
    /// The total time that sessions have waited for each cause, in the order of [`ThrottleCause::ALL`].
    pub waited_us_by_cause: [u64; 4],
}

/// The admission control state machine, which keeps bulk writers from delaying commits.
#[derive(Debug)]
pub struct Throttle {
    bulk_write_window: BulkWriteWindow,
    /// The ticket numbers of the waiting sessions that write in bulk, oldest first.
    waiting_bulk_tickets: VecDeque<u64>,
    last_ticket_number: u64,
    /// The highest LSN that any session is known to have waited for.
    max_awaited_lsn: Lsn,
    /// The expected total size of non-durable records, once the sessions that the throttle has just let continue have
    /// appended theirs.
    expected_backlog_bytes: u64,
    backlog_estimate_expires_us: u64,
    /// The earliest time at which the rate limit lets the next bulk-writing session continue.
    next_bulk_start_us: u64,
    next_non_bulk_start_us: u64,
    waited_us_by_cause: [u64; 4],
    last_wait_time_and_cause: Option<(u64, ThrottleCause)>,
    bugs: BugInjection,
}

const fn bulk_share(max_unacked_bytes: u64) -> u64 {
    max_unacked_bytes / 4 * 3
}

impl Throttle {
    /// Creates a throttle. Sessions that write in bulk get at most three quarters of `max_unacked_bytes`, so that the
    /// other sessions always have capacity.
    pub fn new(max_unacked_bytes: u64) -> Self {
        Self {
            bulk_write_window: BulkWriteWindow::new(bulk_share(max_unacked_bytes)),
            waiting_bulk_tickets: VecDeque::new(),
            last_ticket_number: 0,
            max_awaited_lsn: Lsn::ZERO,
            expected_backlog_bytes: 0,
            backlog_estimate_expires_us: 0,
            next_bulk_start_us: 0,
            next_non_bulk_start_us: 0,
            waited_us_by_cause: [0; 4],
            last_wait_time_and_cause: None,
            bugs: BugInjection::default(),
        }
    }

    /// Adapts to a change of the writer's limit.
    pub fn set_max_unacked_bytes(&mut self, max_unacked_bytes: u64) {
        self.bulk_write_window.max_bytes = bulk_share(max_unacked_bytes);
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Requests permission for a session to continue appending records. If the returned ticket shows that the session
    /// writes in bulk, the caller must send the unsent records now. `awaited` is the highest LSN that a commit has
    /// waited for.
    pub fn request_admission(
        &mut self,
        now_us: u64,
        backlog: Backlog,
        awaited: Lsn,
        portion: WritesSinceAdmission,
        pressure: Option<Pressure>,
    ) -> AdmissionTicket {
        let light_bytes_per_ms =
            pressure.map_or(BULK_THRESHOLD_BYTES_PER_MS, Pressure::bulk_threshold_bytes_per_ms);
        let is_bulk_writer =
            portion.is_bulk_write(light_bytes_per_ms) || self.bugs.has(InjectedBug::NonBulkSessionsThrottled);
        self.last_ticket_number += 1;
        self.update_commit_wait_lsn(now_us, awaited, portion.is_in_large_transaction);
        if is_bulk_writer {
            self.bulk_write_window.on_bulk_write(now_us, backlog, self.bugs);
            self.waiting_bulk_tickets.push_back(self.last_ticket_number);
        }
        let mut ticket = AdmissionTicket {
            sequence_number: self.last_ticket_number,
            is_bulk_writer,
            earliest_start_us: now_us,
            rate_limited_duration_us: 0,
        };
        let Some(pressure) = pressure.filter(|_| !self.bugs.has(InjectedBug::BackpressureIgnored)) else {
            (self.next_bulk_start_us, self.next_non_bulk_start_us) = (0, 0);
            return ticket;
        };
        if is_bulk_writer || pressure.slows_all_sessions() {
            // Light sessions consume the heavy sessions' rate, but wait only for each other.
            ticket.earliest_start_us = now_us.max(if is_bulk_writer {
                self.next_bulk_start_us
            } else {
                self.next_non_bulk_start_us
            });
            ticket.rate_limited_duration_us = pressure.write_time_us(portion.bytes);
            self.next_bulk_start_us = self.next_bulk_start_us.max(now_us) + ticket.rate_limited_duration_us;
            if !is_bulk_writer {
                self.next_non_bulk_start_us = ticket.earliest_start_us + ticket.rate_limited_duration_us;
            }
        }
        ticket
    }

    /// Checks whether the session that holds `ticket` may continue writing. If it may, the ticket is used up.
    pub fn poll(
        &mut self,
        now_us: u64,
        backlog_bytes: u64,
        ticket: &AdmissionTicket,
        pressure: Option<Pressure>,
    ) -> Admission {
        if let Some(pressure) = pressure.filter(|_| now_us < ticket.earliest_start_us) {
            return Admission::Wait {
                cause: pressure.cause,
                poll_again_at_us: Some(ticket.earliest_start_us),
            };
        }
        if !ticket.is_bulk_writer {
            return Admission::Granted;
        }
        let wait =
            |poll_again_at_us| Admission::Wait { cause: ThrottleCause::DurabilityLag, poll_again_at_us };
        let window_bytes = self.bulk_write_window.size_bytes(now_us, self.bugs);
        // Light sessions may fill the window by themselves. Heavy ones then get one portion per round trip.
        let is_full = backlog_bytes > window_bytes && self.bulk_write_window.has_probes();
        if self.waiting_bulk_tickets.front() != Some(&ticket.sequence_number) || is_full {
            return wait(None);
        }
        if let Some(until_us) = self.bulk_write_window.sampling_pause_end_us(now_us) {
            return wait(Some(until_us));
        }
        let expected_bytes =
            if now_us < self.backlog_estimate_expires_us { self.expected_backlog_bytes } else { 0 };
        if expected_bytes > window_bytes {
            return wait(Some(self.backlog_estimate_expires_us));
        }
        self.waiting_bulk_tickets.pop_front();
        self.expected_backlog_bytes = expected_bytes.max(backlog_bytes) + u64::from(BYTES_PER_ADMISSION);
        self.backlog_estimate_expires_us = now_us + EXPECTED_APPEND_US;
        Admission::Granted
    }

    /// Removes a session from the write throttle's queue, because it has stopped waiting before it was allowed to
    /// write.
    pub fn cancel_ticket(&mut self, ticket: AdmissionTicket) {
        self.waiting_bulk_tickets.retain(|number| *number != ticket.sequence_number);
        self.next_bulk_start_us = self.next_bulk_start_us.saturating_sub(ticket.rate_limited_duration_us);
        if !ticket.is_bulk_writer {
            self.next_non_bulk_start_us =
                self.next_non_bulk_start_us.saturating_sub(ticket.rate_limited_duration_us);
        }
    }

    /// The `AdmissionTicket::sequence_number` of the first session in the queue of bulk-writing sessions that wait
    /// for the throttle.
    pub fn next_ticket_number(&self) -> Option<u64> {
        self.waiting_bulk_tickets.front().copied()
    }

    /// Whether any session has recently written in bulk. If not, the caller may skip [`Throttle::on_send`] and
    /// [`Throttle::on_durable`].
    #[inline]
    pub fn has_recent_bulk_writes(&self) -> bool {
        self.bulk_write_window.has_probes() || !self.waiting_bulk_tickets.is_empty()
    }

    /// Tells the throttle that the caller is sending the records that are not durable yet to the storage nodes.
    pub fn on_send(&mut self, now_us: u64, backlog: Backlog) {
        self.bulk_write_window.on_send(now_us, backlog);
    }

    /// Reports that VDL has advanced. `awaited` is the highest LSN that a commit has waited for.
    pub fn on_durable(&mut self, now_us: u64, vdl: Lsn, awaited: Lsn) {
        self.expected_backlog_bytes = 0;
        if !self.waiting_bulk_tickets.is_empty() {
            self.update_commit_wait_lsn(now_us, awaited, false);
        }
        self.bulk_write_window.on_durable(now_us, vdl);
    }

    /// Updates the highest LSN that a commit has waited for, and detects commits that compete with a bulk write.
    ///
    /// A commit by another session reduces the bytes that bulk writers may have in flight. A bulk writer's own commit
    /// does not. A commit is known to be another session's if a bulk writer was queued or in mid-transaction at the
    /// time.
    fn update_commit_wait_lsn(&mut self, now_us: u64, awaited: Lsn, is_within_transaction: bool) {
        if awaited > self.max_awaited_lsn && (is_within_transaction || !self.waiting_bulk_tickets.is_empty())
        {
            self.bulk_write_window.on_concurrent_commit(now_us);
        }
        self.max_awaited_lsn = awaited;
    }

    /// Records time that a session has spent waiting.
    pub fn record_wait(&mut self, now_us: u64, cause: ThrottleCause, waited_us: u64) {
        self.waited_us_by_cause[cause as usize] += waited_us;
        // Keep reporting another recent cause, because sessions throttled for it also wait for the quorum occasionally.
        if cause != ThrottleCause::DurabilityLag
            || self.recent_cause(now_us).is_none_or(|recent| recent == cause)
        {
            self.last_wait_time_and_cause = Some((now_us, cause));
        }
    }

    /// The current backlog, the recent throttling cause, and the total wait times.
    pub fn status(&self, now_us: u64) -> ThrottleStatus {
        ThrottleStatus {
            backlog_us: self.bulk_write_window.backlog_age_us(now_us),
            cause: self.recent_cause(now_us),
            waited_us_by_cause: self.waited_us_by_cause,
        }
    }

    fn recent_cause(&self, now_us: u64) -> Option<ThrottleCause> {
        self.last_wait_time_and_cause
            .filter(|(at_us, _)| now_us < at_us + CAUSE_REPORT_DURATION_US)
            .map(|(_, cause)| cause)
    }
}
