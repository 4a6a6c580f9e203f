//! Records the damage that this instance encounters, and removes entries once they are resolved.
//!
//! An unreadable page is retried in the background. Differing copies are resolved by a repair, or by a comparison that
//! finds them equal. All other damage is resolved by a `ctl check` that covers it.

use crate::datadir::damage::{Damage, DamageRecordLocation, DifferingPages};
use crate::datadir::directory::ProcessMode;
use crate::datadir::topology::Topology;
use crate::error::{Error, Result};
use parking_lot::Mutex;
use redoubt_buffer::{
    AppendedRange, FilteredScanState, LogReservation, PageChange, PageVolume, WaitForPagesFn,
};
use redoubt_client::{ThrottleStatus, ThrottleWait};
use redoubt_error::{PgResult, code};
use redoubt_page::{Lsn, Page, PageId};
use redoubt_session::check::{Finding, Report, Request};
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, Thread};
use std::time::Duration;

/// How often the damage record is re-read and unreadable pages are retried.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The damage record as last read, plus the damage that this instance has encountered since.
static KNOWN_DAMAGE: Mutex<Vec<Damage>> = Mutex::new(Vec::new());
/// The damage that has not been saved yet. Sessions only append to this list, so they never wait for the stored damage
/// record to be read or written.
static UNSAVED_DAMAGE: Mutex<Vec<Damage>> = Mutex::new(Vec::new());
/// Where the record of detected data corruption is stored. Locked while that record is updated.
static DAMAGE_RECORD: Mutex<Option<DamageRecordLocation>> = Mutex::new(None);
static WATCHED_VOLUME: Mutex<Option<Weak<dyn PageVolume>>> = Mutex::new(None);
static WATCHER_THREAD: OnceLock<Thread> = OnceLock::new();

/// Starts the thread that keeps the damage record up to date for the life of the process.
pub(super) fn start_damage_recording(dir: &Path) -> Result<()> {
    *DAMAGE_RECORD.lock() =
        Some(DamageRecordLocation::open(dir, &Topology::for_start(dir, ProcessMode::default())?)?);
    redoubt_error::corruption::set_observer(|error, database| {
        record_damage(|| Damage {
            problem: error.message().into(),
            database: database.map(String::from),
            ..Damage::default()
        });
    });
    let watcher = thread::Builder::new()
        .name("redoubt-damage".into())
        .spawn(run_damage_watcher)
        .map_err(Error::ThreadSpawn)?;
    WATCHER_THREAD.get_or_init(|| watcher.thread().clone());
    Ok(())
}

/// Wraps an engine's volume so that every read of a lost page is recorded as damage, whoever issues it.
pub(crate) fn with_damage_recording(volume: Arc<dyn PageVolume>) -> Arc<dyn PageVolume> {
    *WATCHED_VOLUME.lock() = Some(Arc::downgrade(&volume));
    Arc::new(DamageRecordingVolume(volume))
}

/// Returns the cluster's unresolved damage. Damage found by other instances may take a few seconds to appear.
pub(crate) fn unresolved_damage() -> Vec<Damage> {
    KNOWN_DAMAGE.lock().clone()
}

/// Returns the pages whose copies are known to differ.
pub(crate) fn differing_pages() -> DifferingPages {
    KNOWN_DAMAGE.lock().iter().find_map(|damage| damage.copies.clone()).unwrap_or_default()
}

/// Returns the damage that is known when a check starts. The check can mark only this damage as resolved.
pub(super) fn known_damage_before_check() -> Vec<Damage> {
    let _reported_by_the_watcher = update_record(|_| ());
    unresolved_damage()
}

/// After a check, updates the damage record: removes the earlier damage that the check has covered, and adds the damage
/// that it has found.
pub(super) fn update_damage_after_check(
    before: &[Damage],
    request: &Request,
    visited: &[(String, String)],
    report: &Report,
) {
    let change = |list: &mut Vec<Damage>| {
        list.retain(|damage| {
            !(before.contains(damage) && is_covered_by_check(damage, request, visited, report))
        });
        for Finding { database, table, kind, name, .. } in &report.damaged {
            let object = name.as_ref().map_or_else(|| kind.clone(), |name| format!("{kind} {name}"));
            let problem =
                format!("ctl check has found damage in {}: {object}", table.as_deref().unwrap_or("it"));
            Damage { problem, database: Some(database.clone()), table: table.clone(), ..Damage::default() }
                .add_if_absent(list);
        }
    };
    if let Err(error) = update_record(change) {
        tracing::warn!(%error, "could not record the result of the check for redoubt status");
    }
}

/// Returns whether a finished `redoubt ctl check` would have reported this recorded damage if it were still present.
fn is_covered_by_check(
    damage: &Damage,
    request: &Request,
    visited: &[(String, String)],
    report: &Report,
) -> bool {
    if damage.copies.is_some() {
        return false;
    }
    let in_database =
        |finding: &&Finding| damage.database.as_ref().is_none_or(|name| *name == finding.database);
    let is_whole =
        request.tables.is_empty() && (request.database.is_none() || request.database == damage.database);
    let Some(table) = &damage.table else {
        // A violated constraint cannot be the cause of a failed read.
        let is_stored = |finding: &Finding| ["database", "table", "index"].contains(&finding.kind.as_str());
        return is_whole
            && !report.damaged.iter().chain(&report.unchecked).filter(in_database).any(is_stored);
    };
    let was_visited =
        visited.iter().any(|(database, name)| damage.database.as_ref() == Some(database) && name == table);
    let concerns_it = |finding: &Finding| finding.table.as_ref().is_none_or(|name| name == table);
    (is_whole || was_visited) && !report.unchecked.iter().filter(in_database).any(concerns_it)
}

fn record_damage(damage: impl FnOnce() -> Damage) {
    redoubt_functions::memory::without_memory_accounting(|| {
        let damage = damage();
        damage.clone().add_if_absent(&mut UNSAVED_DAMAGE.lock());
        let is_new = damage.clone().add_if_absent(&mut KNOWN_DAMAGE.lock());
        if is_new {
            tracing::error!(target: "event::repair", problem = %damage.problem, "data are damaged; see redoubt status");
            WATCHER_THREAD.get().into_iter().for_each(Thread::unpark);
        }
    });
}

/// Adds the damage that this instance has encountered to the stored list of damage, then applies `change` to that list.
pub(super) fn update_record(change: impl Fn(&mut Vec<Damage>)) -> Result<()> {
    let record = DAMAGE_RECORD.lock();
    let Some(record) = record.as_ref() else { return Ok(()) };
    let add = |list: &mut Vec<Damage>, entries: &[Damage]| {
        for damage in entries {
            damage.clone().add_if_absent(list);
        }
    };
    let saved = UNSAVED_DAMAGE.lock().clone();
    let mut list = record.update(|list| {
        add(list, &saved);
        change(list);
    })?;
    let mut unsaved = UNSAVED_DAMAGE.lock();
    unsaved.retain(|damage| !saved.contains(damage));
    add(&mut list, &unsaved);
    *KNOWN_DAMAGE.lock() = list;
    Ok(())
}

fn run_damage_watcher() {
    let (mut readable, mut was_failing) = (Vec::new(), false);
    for round in 0..usize::MAX {
        let updated = update_record(|list| {
            list.retain(|damage| damage.page.is_none_or(|page| !readable.contains(&page)))
        });
        let is_failing = updated.is_err() && !UNSAVED_DAMAGE.lock().is_empty();
        if let Err(error) = &updated
            && is_failing
            && !was_failing
        {
            tracing::warn!(%error, "could not yet record the damage for redoubt status");
        }
        was_failing = is_failing;
        thread::park_timeout(REFRESH_INTERVAL);
        // A read may take long, and must not delay saving new damage.
        let has_unsaved = !UNSAVED_DAMAGE.lock().is_empty();
        readable = if has_unsaved { Vec::new() } else { retry_unreadable_pages(round) };
    }
}

/// Retries the pages that are recorded as unreadable, stopping at the first read that fails. Returns the pages that
/// could be read. `round` selects the page to start with, so that each round starts with a different one.
fn retry_unreadable_pages(round: usize) -> Vec<u64> {
    let mut pages =
        Vec::from_iter(unresolved_damage().iter().filter_map(|damage| PageId::try_new(damage.page?)));
    let volume = WATCHED_VOLUME.lock().as_ref().and_then(Weak::upgrade);
    let Some((volume, first)) = volume.zip(round.checked_rem(pages.len())) else { return Vec::new() };
    pages.rotate_left(first);
    let is_readable = |page: &PageId| volume.read_page(*page, volume.vdl()).is_ok();
    pages.into_iter().take_while(is_readable).map(|page| page.get()).collect()
}

fn record_if_corrupted(id: PageId, read: &PgResult<Page>) {
    if let Err(error) = read
        && error.code() == code::DATA_CORRUPTED
    {
        record_damage(|| Damage {
            problem: error.message().into(),
            page: Some(id.get()),
            ..Damage::default()
        });
    }
}

struct DamageRecordingVolume(Arc<dyn PageVolume>);

#[deny(clippy::missing_trait_methods)]
impl PageVolume for DamageRecordingVolume {
    fn read_page(&self, id: PageId, at: Lsn) -> PgResult<Page> {
        let read = self.0.read_page(id, at);
        record_if_corrupted(id, &read);
        read
    }

    fn start_read(self: Arc<Self>, ids: &[PageId], at: Lsn) -> WaitForPagesFn {
        let (pending, ids) = (self.0.clone().start_read(ids, at), ids.to_vec());
        Box::new(move || {
            let reads = pending();
            ids.into_iter().zip(&reads).for_each(|(id, read)| record_if_corrupted(id, read));
            reads
        })
    }

    /// Reads pages with a filter. Failures are not recorded as damage here, because a page whose read fails is read
    /// again without the filter.
    fn read_filtered(&self, ids: &[PageId], at: Lsn, filtering: &FilteredScanState) -> Vec<Page> {
        self.0.read_filtered(ids, at, filtering)
    }

    fn reserve(&self, records: u32, bytes: u32) -> PgResult<LogReservation> {
        self.0.reserve(records, bytes)
    }

    fn try_reserve(&self, records: u32, bytes: u32) -> PgResult<Option<LogReservation>> {
        self.0.try_reserve(records, bytes)
    }

    fn request_write_admission(&self) -> Option<ThrottleWait<'_>> {
        self.0.request_write_admission()
    }

    fn throttle_status(&self) -> Option<ThrottleStatus> {
        self.0.throttle_status()
    }

    fn append(
        &self,
        budget: LogReservation,
        changes: &mut [PageChange],
        stamp: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange {
        self.0.append(budget, changes, stamp)
    }

    fn vdl(&self) -> Lsn {
        self.0.vdl()
    }

    fn wait_durable_blocking(&self, lsn: Lsn) -> PgResult<()> {
        self.0.wait_durable_blocking(lsn)
    }

    fn set_read_floor(&self, lsn: Lsn) {
        self.0.set_read_floor(lsn);
    }

    fn reserve_pages(&self, up_to: PageId) -> PgResult<()> {
        self.0.reserve_pages(up_to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_clears_damage_reports_only_for_the_objects_it_checked() {
        let text = |text: &str| Some(String::from(text)).filter(|text| !text.is_empty());
        let entries = [("", ""), ("shop", ""), ("shop", "public.t")].map(|(database, table)| Damage {
            database: text(database),
            table: text(table),
            ..Damage::default()
        });
        let check = |database: &str, table: &str, unchecked: Option<(&str, &str)>, expect: [bool; 3]| {
            let request =
                Request { database: text(database), tables: Vec::from_iter(text(table)), lock_timeout_s: 0 };
            let finding = |(kind, table): (&str, &str)| Finding {
                database: "shop".into(),
                table: text(table),
                kind: kind.into(),
                ..Finding::default()
            };
            let report = Report { unchecked: Vec::from_iter(unchecked.map(finding)), ..Report::default() };
            let visited = [(database.to_owned(), table.to_owned())];
            let covered =
                entries.each_ref().map(|damage| is_covered_by_check(damage, &request, &visited, &report));
            assert_eq!(covered, expect, "{database} {table} {unchecked:?}");
        };
        check("", "", None, [true, true, true]);
        check("shop", "", None, [false, true, true]);
        check("other", "", None, [false, false, false]);
        check("shop", "public.t", None, [false, false, true]);
        check("shop", "public.u", None, [false, false, false]);
        check("", "", Some(("index", "public.u")), [false, false, true]);
        check("", "", Some(("check constraint", "public.t")), [true, true, false]);
        check("", "", Some(("database", "")), [false, false, false]);
    }
}
