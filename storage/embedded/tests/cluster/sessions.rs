//! Sessions that append at the same time, and the log that the same appends would give one after the other.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use redoubt_client::{LogFollower, PendingRecord, Volume, VolumeError};
use redoubt_page::{
    Lsn, Op, OpsBuf, PageId, PageKind, PgId, RecordFlags, RecordHeader, encode_record, records,
};

pub const SESSION_COUNT: u64 = 6;
const GROUP_COUNT: u64 = 3;
/// The size of a segment in both test clusters.
const SEGMENT_PAGES: u64 = 16;

/// A record that a session has appended.
struct StampedRecord {
    page: PageId,
    prev_page_lsn: Lsn,
    ops: OpsBuf,
    flags: RecordFlags,
}

/// The records that the sessions' stamp closures have published.
#[derive(Default)]
pub struct StampedLog(Mutex<BTreeMap<Lsn, StampedRecord>>);

impl StampedLog {
    /// Creates the protection groups that the sessions write to.
    pub fn new(volume: &Volume) -> Self {
        volume
            .ensure_groups_for_pages(PageId::new(GROUP_COUNT * SEGMENT_PAGES - 1))
            .expect("the volume grows");
        Self::default()
    }

    /// Appends mini-transactions of many sizes to the session's own page in each group, and reads back every third.
    /// Calls `on_durable` with the LSN of those.
    pub fn run_session(
        &self,
        volume: &Volume,
        session: u64,
        rounds: u64,
        on_durable: impl Fn(Lsn),
    ) -> Result<(), VolumeError> {
        let mut page_lsns = BTreeMap::new();
        for round in 0..rounds {
            let text =
                vec![(round + session) as u8; [1, 100, 30, 1500, 7000][(round + session) as usize % 5]];
            let mut ops = OpsBuf::new();
            ops.push(&Op::Initialise { kind: PageKind::new(7), special: &[] });
            ops.push(&Op::InsertItem { slot: 0, bytes: &text, shifts_slots: true });
            let pages: Vec<_> = (0..=round % GROUP_COUNT)
                .map(|at| PageId::new((session + at) % GROUP_COUNT * SEGMENT_PAGES + session))
                .collect();
            let prev_lsns: Vec<Lsn> =
                pages.iter().map(|page| page_lsns.get(page).copied().unwrap_or_default()).collect();
            let mut pending: Vec<_> = (pages.iter().zip(&prev_lsns))
                .map(|(&page, &prev_page_lsn)| PendingRecord { page, prev_page_lsn, ops: ops.clone() })
                .collect();
            let reservation = volume.reserve(pages.len() as u32, (pages.len() * ops.len_bytes()) as u32)?;
            let appended = volume.append(reservation, &mut pending, |at, lsn| {
                assert!(volume.vdl() < lsn, "record {lsn} is durable before it is published");
                page_lsns.insert(pages[at], lsn);
                let flags = if at + 1 == pages.len() { RecordFlags::CPL } else { RecordFlags::NONE };
                let record =
                    StampedRecord { page: pages[at], prev_page_lsn: prev_lsns[at], ops: ops.clone(), flags };
                let mut log = self.0.lock().expect("no panic");
                let is_next = log.last_key_value().is_none_or(|(last, _)| last.next() == lsn);
                assert!(is_next, "record {lsn} is not published in LSN order");
                log.insert(lsn, record);
            });
            assert!(pending.iter().all(|record| record.ops == ops), "the caller keeps its operations");
            // The volume must not depend on the caller's buffers from here on.
            pending.iter_mut().for_each(|record| record.ops.clear());
            if round % 3 == 2 || round + 1 == rounds {
                volume.wait_durable_blocking(appended.cpl)?;
                on_durable(appended.cpl);
                assert_eq!(volume.read_page(pages[0], appended.cpl)?.item(0), Some(&text[..]));
            }
        }
        Ok(())
    }

    /// Encodes the records up to `upto` one after the other. With `has_group_links`, each links to the previous one in
    /// its group, as on the nodes. Otherwise that link repeats the one in the volume, as in the log tail.
    pub fn encode_serially(&self, upto: Lsn, has_group_links: bool) -> Vec<u8> {
        let (mut bytes, mut last, mut last_in_group) = (Vec::new(), Lsn::ZERO, BTreeMap::new());
        for (&lsn, record) in self.0.lock().expect("no panic").range(..=upto) {
            let pg = PgId::new((record.page.get() / SEGMENT_PAGES) as u32);
            let in_group = last_in_group.insert(pg, lsn).unwrap_or_default();
            let header = RecordHeader {
                lsn,
                page_id: record.page,
                pg,
                prev_pg_lsn: if has_group_links { in_group } else { last },
                prev_page_lsn: record.prev_page_lsn,
                prev_volume_lsn: last,
                flags: record.flags,
            };
            encode_record(&header, record.ops.as_bytes(), &mut bytes);
            last = lsn;
        }
        assert_eq!(last, upto, "VDL has passed a record that was not published");
        bytes
    }

    /// Checks that the nodes have exactly these records up to VDL. `volume` must have no follower.
    pub fn check_nodes(&self, volume: &Volume) {
        let (vdl, mut bytes) = (volume.vdl(), Vec::new());
        read_log(&volume.follow_log(0, || {}), Lsn::ZERO, vdl, &mut bytes);
        assert!(bytes == self.encode_serially(vdl, true), "the nodes' log differs");
    }
}

fn read_log(follower: &LogFollower, mut after: Lsn, upto: Lsn, bytes: &mut Vec<u8>) {
    while after < upto {
        let range =
            follower.read_records(after, upto).expect("the nodes answer").expect("the records are kept");
        assert_eq!(records(&range.records).last().expect("a record").expect("valid").lsn(), range.last_lsn);
        bytes.extend(range.records);
        after = range.last_lsn;
    }
}

/// Runs sessions on a new volume while a follower reads close behind them. Checks that the follower and the nodes get
/// the bytes that serial appends would give.
pub fn check_concurrent_appends(volume: &Volume, rounds: u64) {
    let (log, follower) = (&StampedLog::new(volume), volume.follow_log(1 << 30, || {}));
    let (mut followed, mut last) = (Vec::new(), Lsn::ZERO);
    let (durable, news) = std::sync::mpsc::channel();
    let timeout = Instant::now() + Duration::from_secs(120);
    std::thread::scope(|scope| {
        for session in 0..SESSION_COUNT {
            let durable = durable.clone();
            let on_durable = move |_| durable.send(()).expect("the follower listens");
            scope.spawn(move || {
                log.run_session(volume, session, rounds, on_durable).expect("it is not fenced")
            });
        }
        drop(durable);
        while news.recv_timeout(timeout.saturating_duration_since(Instant::now())).is_ok() {
            let vdl = volume.vdl();
            read_log(&follower, last, vdl, &mut followed);
            follower.release_up_to(vdl);
            last = vdl;
        }
    });
    assert_eq!(last.next(), volume.status().next_lsn);
    assert!(followed == log.encode_serially(last, false), "the follower's log differs");
    drop(follower);
    log.check_nodes(volume);
}

/// Runs sessions on a new volume, and calls `interrupt` while they append. It must end the volume, and return the next
/// writer. Checks that all sessions fail, and that the new writer has every acknowledged record and no damaged one.
pub fn check_interrupted_appends(volume: &Volume, interrupt: impl FnOnce() -> Volume) {
    let (log, (durable, news)) = (&StampedLog::new(volume), std::sync::mpsc::channel());
    let next = std::thread::scope(|scope| {
        for session in 0..SESSION_COUNT {
            let on_durable = |lsn| durable.send(lsn).expect("the test listens");
            scope.spawn(move || log.run_session(volume, session, u64::MAX, on_durable).expect_err("it ends"));
        }
        (0..30).for_each(|_| _ = news.recv_timeout(Duration::from_secs(60)).expect("a commit"));
        interrupt()
    });
    assert!(next.vdl() >= volume.vdl() && news.try_iter().all(|lsn| lsn <= next.vdl()));
    log.check_nodes(&next);
}
