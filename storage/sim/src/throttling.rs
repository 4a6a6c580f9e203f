//! Simulates small commits running concurrently with bulk writers, under the protocol's [`Throttle`].
//!
//! The volume is modelled as one write loop with a flush time and a bandwidth, reached over a network round trip. An
//! LSN is a byte count.

use std::collections::VecDeque;
use std::num::NonZeroU64;

use redoubt_page::Lsn;
use redoubt_protocol::{Admission, AdmissionTicket, Backlog, Pressure, RecentWrites, Throttle};

use crate::rng::Rng;
use crate::run::InjectedBugs;

const MB: u64 = 1 << 20;
const STEP_US: u64 = 50;
/// How long each phase of the simulation runs before it is measured.
const WARM_UP_US: u64 = 7_000_000;
const MEASUREMENT_DURATION_US: u64 = 5_000_000;
const MAX_UNACKED_BYTES: u64 = 32 * MB;
const MAX_WRITE_BYTES: u64 = 4 * MB;
/// The bytes that a bulk writer appends in one step, which allows up to 320 MB per second.
const BULK_STEP_BYTES: u64 = 16 << 10;
const SMALL_COMMIT_BYTES: u64 = 600;
const SMALL_COMMIT_INTERVAL_US: u64 = 2_000;
/// How long the CPUs stay busy after a bulk writer has appended.
const CPU_BUSY_US: u64 = 10_000;
const ARCHIVE_BUFFER_BYTES: u64 = 64 * MB;
const ARCHIVE_MIN_BYTES_PER_S: NonZeroU64 = NonZeroU64::new(4 * MB).expect("not zero");

/// One phase of the throttling simulation: the conditions that apply for a few seconds, and the latency and throughput
/// bounds that must hold under them.
#[derive(Clone, Copy)]
struct SimulationPhase {
    name: &'static str,
    round_trip_us: u64,
    flush_us: u64,
    disk_mb_per_s: u64,
    /// The delay that other work on the node adds to one write in fifty.
    pause_us: u64,
    /// The delay added to every write while the CPUs are busy with a bulk job.
    cpu_contention_delay_us: u64,
    /// The size of each transaction of a bulk-writing session, in bytes.
    transaction_bytes: u64,
    archive_mb_per_s: u64,
    bulk_writer_count: usize,
    has_small_commits: bool,
    /// The total number of bytes that additional, lightly writing sessions append in each step.
    light_session_bytes: u64,
    /// The maximum allowed 99th percentile of the latency of small commits.
    max_p99_us: u64,
    /// The minimum throughput of the bulk writers, as a percentage of the disk's or the archive's bandwidth, whichever
    /// is lower.
    min_bulk_throughput_percent: u64,
}

const BASE_PHASE: SimulationPhase = SimulationPhase {
    name: "usual",
    round_trip_us: 100,
    flush_us: 400,
    disk_mb_per_s: 100,
    pause_us: 0,
    cpu_contention_delay_us: 0,
    transaction_bytes: u64::MAX,
    archive_mb_per_s: 1000,
    bulk_writer_count: 1,
    has_small_commits: true,
    light_session_bytes: 0,
    max_p99_us: 15_000,
    min_bulk_throughput_percent: 80,
};

const PHASES: [SimulationPhase; 11] = [
    BASE_PHASE,
    SimulationPhase {
        name: "no commits",
        has_small_commits: false,
        round_trip_us: 1_000,
        flush_us: 3_000,
        min_bulk_throughput_percent: 90,
        ..BASE_PHASE
    },
    SimulationPhase {
        name: "only the job commits",
        has_small_commits: false,
        transaction_bytes: 8 * MB,
        round_trip_us: 1_000,
        flush_us: 3_000,
        min_bulk_throughput_percent: 90,
        ..BASE_PHASE
    },
    SimulationPhase {
        name: "busy processors",
        cpu_contention_delay_us: 3_000,
        max_p99_us: 12_000,
        min_bulk_throughput_percent: 10,
        ..BASE_PHASE
    },
    SimulationPhase { name: "many bulk writers", bulk_writer_count: 32, ..BASE_PHASE },
    SimulationPhase {
        name: "slow disk",
        flush_us: 10_000,
        disk_mb_per_s: 20,
        max_p99_us: 90_000,
        min_bulk_throughput_percent: 50,
        ..BASE_PHASE
    },
    SimulationPhase { name: "disk recovered", ..BASE_PHASE },
    SimulationPhase {
        name: "lost zone",
        round_trip_us: 2_000,
        max_p99_us: 25_000,
        min_bulk_throughput_percent: 75,
        ..BASE_PHASE
    },
    SimulationPhase { name: "repair", disk_mb_per_s: 40, pause_us: 5_000, max_p99_us: 25_000, ..BASE_PHASE },
    SimulationPhase {
        name: "slow archive",
        archive_mb_per_s: 10,
        bulk_writer_count: 2,
        max_p99_us: 5_000,
        min_bulk_throughput_percent: 90,
        ..BASE_PHASE
    },
    SimulationPhase {
        name: "light sessions fill the window",
        flush_us: 20_000,
        light_session_bytes: 1 << 10,
        max_p99_us: 260_000,
        min_bulk_throughput_percent: 20,
        ..BASE_PHASE
    },
];

#[derive(Default)]
struct Session {
    writes: RecentWrites,
    admission_ticket: Option<AdmissionTicket>,
    appended_bytes: u64,
}

struct ThrottleSimulation {
    rng: Rng,
    throttle: Throttle,
    now_us: u64,
    appended_lsn: u64,
    /// The LSN up to which the log has been sent to the storage nodes.
    sent_lsn: u64,
    written_lsn: u64,
    vdl: u64,
    archived_lsn: u64,
    last_commit_lsn: u64,
    disk_busy_until_us: u64,
    cpu_busy_until_us: u64,
    /// The arrival time of each write's acknowledgement, and the write's end LSN.
    acknowledgements: VecDeque<(u64, u64)>,
    /// The start time of each small transaction, and the end LSN of its commit.
    small_commits: VecDeque<(u64, u64)>,
    next_commit_us: u64,
    latencies_us: Vec<u64>,
}

impl ThrottleSimulation {
    fn backlog(&self) -> Backlog {
        Backlog { last_lsn: Lsn::new(self.appended_lsn), bytes: self.appended_lsn - self.vdl }
    }

    fn pressure(&self) -> Option<Pressure> {
        Pressure::from_archive_lag(
            self.appended_lsn - self.archived_lsn,
            ARCHIVE_BUFFER_BYTES,
            ARCHIVE_MIN_BYTES_PER_S,
        )
    }

    /// Requests admission from the throttle if `is_due` is set. Returns whether the session may append.
    fn try_admit(&mut self, session: &mut Session, is_due: bool) -> bool {
        if is_due && session.admission_ticket.is_none() {
            let portion = session.writes.writes_since_last_admission(self.now_us);
            session.admission_ticket = Some(self.throttle.request_admission(
                self.now_us,
                self.backlog(),
                Lsn::new(self.last_commit_lsn),
                portion,
                self.pressure(),
            ));
            self.sent_lsn = self.appended_lsn;
        }
        if let Some(ticket) = &session.admission_ticket {
            if self.throttle.poll(self.now_us, self.backlog().bytes, ticket, self.pressure())
                != Admission::Granted
            {
                return false;
            }
            (session.writes, session.admission_ticket) = (RecentWrites::after_admission(self.now_us), None);
        }
        self.backlog().bytes < MAX_UNACKED_BYTES
    }

    fn append(&mut self, session: &mut Session, bytes: u64) {
        session.writes = session.writes.with_appended_bytes(bytes as u32);
        session.appended_bytes += bytes;
        self.appended_lsn += bytes;
    }

    fn step(&mut self, phase: &SimulationPhase, bulk: &mut [Session], small: &mut Session) {
        self.now_us += STEP_US;
        for session in bulk {
            if self.try_admit(session, session.writes.needs_throttle_admission()) {
                self.append(session, BULK_STEP_BYTES);
                self.cpu_busy_until_us = self.now_us + CPU_BUSY_US;
                if session.appended_bytes % phase.transaction_bytes == 0 {
                    (self.sent_lsn, self.last_commit_lsn) = (self.appended_lsn, self.appended_lsn);
                    session.writes = session.writes.after_transaction();
                }
            }
        }
        self.appended_lsn += phase.light_session_bytes;
        if !phase.has_small_commits {
            self.next_commit_us = self.now_us;
        }
        if self.try_admit(small, small.writes.needs_admission_between_transactions())
            && self.next_commit_us < self.now_us
        {
            small.writes = small.writes.after_transaction();
            self.append(small, SMALL_COMMIT_BYTES);
            (self.sent_lsn, self.last_commit_lsn) = (self.appended_lsn, self.appended_lsn);
            if self.throttle.has_recent_bulk_writes() {
                self.throttle.on_send(self.now_us, self.backlog());
            }
            self.small_commits.push_back((self.next_commit_us, self.appended_lsn));
            self.next_commit_us +=
                self.rng.next_between(SMALL_COMMIT_INTERVAL_US / 2, SMALL_COMMIT_INTERVAL_US * 3 / 2);
        }
        self.step_storage(phase);
    }

    fn step_storage(&mut self, phase: &SimulationPhase) {
        if self.disk_busy_until_us <= self.now_us && self.written_lsn < self.sent_lsn {
            let bytes = (self.sent_lsn - self.written_lsn).min(MAX_WRITE_BYTES);
            let pause_us = if self.rng.chance_permille(20) { phase.pause_us } else { 0 };
            let pause_us = pause_us
                + if self.now_us < self.cpu_busy_until_us { phase.cpu_contention_delay_us } else { 0 };
            let flush_us = self.rng.next_between(phase.flush_us * 9 / 10, phase.flush_us * 11 / 10);
            self.written_lsn += bytes;
            self.disk_busy_until_us =
                self.now_us + pause_us + flush_us + bytes * 1_000_000 / (phase.disk_mb_per_s * MB);
            self.acknowledgements
                .push_back((self.disk_busy_until_us + phase.round_trip_us, self.written_lsn));
        }
        while let Some((_, vdl)) = self.acknowledgements.pop_front_if(|(at_us, _)| *at_us <= self.now_us) {
            self.vdl = vdl;
            if self.throttle.has_recent_bulk_writes() {
                self.throttle.on_durable(self.now_us, Lsn::new(vdl), Lsn::new(self.last_commit_lsn));
            }
        }
        while let Some((begun_us, _)) = self.small_commits.pop_front_if(|(_, end)| *end <= self.vdl) {
            self.latencies_us.push(self.now_us - begun_us);
        }
        self.archived_lsn =
            self.vdl.min(self.archived_lsn + phase.archive_mb_per_s * MB * STEP_US / 1_000_000);
    }

    fn run_phase(&mut self, phase: &SimulationPhase, small: &mut Session) -> Result<(), String> {
        let mut bulk: Vec<_> = (0..phase.bulk_writer_count).map(|_| Session::default()).collect();
        (0..WARM_UP_US / STEP_US).for_each(|_| self.step(phase, &mut bulk, small));
        self.latencies_us.clear();
        bulk.iter_mut().for_each(|session| session.appended_bytes = 0);
        (0..MEASUREMENT_DURATION_US / STEP_US).for_each(|_| self.step(phase, &mut bulk, small));
        let mut shares: Vec<_> = bulk.iter().map(|session| session.appended_bytes).collect();
        bulk.into_iter()
            .filter_map(|session| session.admission_ticket)
            .for_each(|ticket| self.throttle.cancel_ticket(ticket));
        shares.sort_unstable();
        self.latencies_us.sort_unstable();
        let p99_us = self.latencies_us.get(self.latencies_us.len() * 99 / 100);
        let possible_bytes =
            phase.disk_mb_per_s.min(phase.archive_mb_per_s) * MB * MEASUREMENT_DURATION_US / 1_000_000;
        let percent = shares.iter().sum::<u64>() * 100 / possible_bytes;
        if phase.has_small_commits && p99_us.is_none_or(|p99_us| *p99_us > phase.max_p99_us) {
            Err(format!("small commits take {p99_us:?} us"))
        } else if percent < phase.min_bulk_throughput_percent {
            Err(format!("bulk writers get {percent} % of the bandwidth"))
        } else if shares[0] * 10 < shares[shares.len() - 1] * 9 {
            Err(format!("bulk writers get unequal shares: {shares:?}"))
        } else if self.appended_lsn - self.archived_lsn > ARCHIVE_BUFFER_BYTES {
            Err("the archive has lost records".into())
        } else {
            Ok(())
        }
    }
}

/// Runs the throttling simulation for one seed.
///
/// # Errors
/// Describes the first phase in which small commits were too slow or bulk writers got too little bandwidth.
#[cfg_attr(not(feature = "injected-bugs"), expect(unused_variables, reason = "bug only"))]
pub fn run_throttling(seed: u64, bugs: InjectedBugs) -> Result<(), String> {
    let mut model = ThrottleSimulation {
        rng: Rng::new(seed, 0),
        throttle: Throttle::new(MAX_UNACKED_BYTES),
        now_us: 0,
        appended_lsn: 0,
        sent_lsn: 0,
        written_lsn: 0,
        vdl: 0,
        archived_lsn: 0,
        last_commit_lsn: 0,
        disk_busy_until_us: 0,
        cpu_busy_until_us: 0,
        acknowledgements: VecDeque::new(),
        small_commits: VecDeque::new(),
        next_commit_us: 0,
        latencies_us: Vec::new(),
    };
    #[cfg(feature = "injected-bugs")]
    model.throttle.inject_bug(bugs.protocol);
    let mut small = Session::default();
    PHASES.iter().try_for_each(|phase| {
        model.run_phase(phase, &mut small).map_err(|problem| format!("{}: {problem}", phase.name))
    })
}
