//! A standby's engine: a read-only engine that reads from a point-in-time image of the primary's archived volume. The
//! primary's log is applied to that image between transactions.

use super::follower::{ArchiveFollower, StopReason};
use crate::backup::restore;
use crate::datadir::options::ServerOptions;
use crate::error::Result;
use crate::instance::caches::CacheContext;
use crate::instance::server::{BoundServer, Server};
use redoubt_access::Engine;
use redoubt_archive::ArchiveObjectName;
use redoubt_buffer::{
    AppendedRange, LogReservation, PageChange, PageVolume, report_volume_error, run_blocking,
};
use redoubt_catalog::Catalog;
use redoubt_client::BaseImageReader;
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, Op, Page, PageId, RecordRef, records};
use redoubt_session::settings::Parameter;
use redoubt_session::{Durability, Instance};
use redoubt_txn::TxnOutcomes;
use redoubt_version::PostgresVersion;
use std::pin::Pin;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How long new transactions are first blocked while replay waits for older ones to end. The time doubles with each
/// attempt, up to [`MAX_NEW_TXN_BLOCK_TIME`].
const INITIAL_NEW_TXN_BLOCK_TIME: Duration = Duration::from_millis(10);
const MAX_NEW_TXN_BLOCK_TIME: Duration = Duration::from_millis(320);

/// The replay thread, which exits when the standby stops.
pub(super) type ReplayThread = JoinHandle<Result<()>>;

struct StandbyReplay {
    follower: Arc<ArchiveFollower>,
    engine: Arc<Engine>,
    catalog: Arc<Catalog>,
    instance: Arc<Instance>,
}

pub(super) fn build_server(
    front: BoundServer,
    start: &ServerOptions,
    following: &Arc<ArchiveFollower>,
) -> Result<(Server, ReplayThread)> {
    let (pages, catalog) = (front.settings.int(Parameter::SharedBuffers) as usize, Catalog::new());
    let by_status_pages = TxnOutcomes { settled: u64::MAX, ..TxnOutcomes::default() };
    let volume = crate::instance::damage::with_damage_recording(following.clone());
    let engine = Engine::open_reader(volume, pages, &by_status_pages)?;
    engine.txns().begin_standby();
    let server = front.assemble(
        start,
        &CacheContext { directory: &start.directory, writer_volume: Arc::default(), writer_info: None },
        &engine,
        catalog.clone(),
        Box::new(StandbyDurability(following.clone())),
    )?;
    server.instance.join_cluster(following.clone());
    crate::instance::checks::serve_request_socket(start, &server.instance, None);
    let replay =
        StandbyReplay { follower: following.clone(), engine, catalog, instance: server.instance.clone() };
    let run = move || replay.run();
    Ok((server, thread::Builder::new().name("redoubt-replay".into()).spawn(run)?))
}

impl StandbyReplay {
    fn run(&self) -> Result<()> {
        // Since when there has been log waiting to be replayed.
        let (following, mut behind) = (&self.follower, None);
        while following.wait_for_log() {
            let (name, content) = following.log_mirror.next_log_object()?;
            if records(&content).flatten().any(|record| begins_backtrack(&record)) {
                tracing::warn!("the primary was backtracked; starting again");
                following.request_stop(StopReason::Restart);
                break;
            }
            self.apply_between_transactions(&name, &content, *behind.get_or_insert_with(Instant::now));
            behind = behind
                .filter(|_| following.log_mirror.last_received_object().upto_lsn > following.visible_lsn());
            following.save_if_due()?;
        }
        Ok(())
    }

    /// Applies an archive object once no transaction is running. Sessions that prevent this are ended once
    /// `max_standby_archive_delay` has passed since `behind`, the time at which replay fell behind.
    fn apply_between_transactions(&self, name: &ArchiveObjectName, content: &[u8], behind: Instant) {
        let apply = || {
            if let Err(error) = self.apply(name, content) {
                // No session may see a partly applied object. Nothing durable has changed.
                tracing::error!(%error, "the primary's log cannot be applied; stopping");
                std::process::exit(1);
            }
        };
        let mut patience = INITIAL_NEW_TXN_BLOCK_TIME;
        while self.follower.wait_for_log()
            && let Err(in_the_way) = self.engine.txns().run_with_no_active_transactions(patience, apply)
        {
            let delay_ms = self.instance.settings().int(Parameter::MaxStandbyArchiveDelay);
            if (0..=behind.elapsed().as_millis() as i64).contains(&delay_ms) {
                self.instance.terminate_conflicting_sessions(&in_the_way);
            } else {
                thread::park_timeout(patience * 2);
            }
            patience = MAX_NEW_TXN_BLOCK_TIME.min(patience * 2);
        }
    }

    fn apply(&self, name: &ArchiveObjectName, content: &[u8]) -> Result<()> {
        // Advance the origin first: a page that is being fetched may be ahead of the buffer pool, but must never be
        // behind it.
        self.follower.base_image.apply_log_records(name, content, restore::commit_time)?;
        let mut changed = Vec::new();
        self.engine.pool().replay(content, name.upto_lsn, |records| {
            changed.extend(records.iter().map(RecordRef::page_id))
        })?;
        changed.sort_unstable();
        changed.dedup();
        self.engine.refresh_after_replay(&changed)?;
        if redoubt_catalog::postgres_version(&self.engine)? != Some(PostgresVersion::current()) {
            tracing::warn!("the primary was upgraded; starting again");
            // No session may interpret the new catalogs as those of the old version.
            self.instance.shut_down();
            self.follower.request_stop(StopReason::Restart);
            return Ok(());
        }
        self.catalog.invalidate(name.upto_lsn);
        self.follower.make_replayed_changes_visible(name.time);
        Ok(())
    }
}

/// Stops the standby when replay ends, so that it does not keep serving queries as if it were still following the
/// primary.
impl Drop for StandbyReplay {
    fn drop(&mut self) {
        self.follower.request_stop(StopReason::Stop);
    }
}

fn begins_backtrack(record: &RecordRef<'_>) -> bool {
    record.page_id() == PageId::new(0) && matches!(record.ops().next(), Some(Op::FullImage { .. }))
}

fn read_only_error<T>() -> PgResult<T> {
    Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, "cannot write during recovery"))
}

impl PageVolume for ArchiveFollower {
    fn read_page(&self, id: PageId, _: Lsn) -> PgResult<Page> {
        run_blocking(|| BaseImageReader::read_page(&*self.base_image, id)).map_err(report_volume_error)
    }

    fn reserve(&self, _: u32, _: u32) -> PgResult<LogReservation> {
        read_only_error()
    }

    fn append(
        &self,
        _: LogReservation,
        _: &mut [PageChange],
        _: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange {
        unreachable!("a standby gives no budgets")
    }

    fn vdl(&self) -> Lsn {
        self.visible_lsn()
    }

    fn wait_durable_blocking(&self, _: Lsn) -> PgResult<()> {
        read_only_error()
    }

    /// Does nothing, because a standby keeps only one version of each page.
    fn set_read_floor(&self, _: Lsn) {}

    fn reserve_pages(&self, _: PageId) -> PgResult<()> {
        read_only_error()
    }
}

/// The [`Durability`] of a standby: everything that is visible is already durable.
struct StandbyDurability(Arc<ArchiveFollower>);

impl Durability for StandbyDurability {
    fn vdl(&self) -> Lsn {
        self.0.visible_lsn()
    }

    fn wait(&self, _: Lsn) -> Pin<Box<dyn Future<Output = PgResult<()>> + Send + '_>> {
        Box::pin(std::future::ready(read_only_error()))
    }
}
