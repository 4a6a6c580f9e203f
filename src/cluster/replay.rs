//! A reader's side of the replication stream. It applies records to pages, then refreshes the state derived from pages,
//! and then advances the LSN that snapshots see.

use super::incoming::IncomingStream;
use super::state::InstanceState;
use super::stream::{self, ReaderToWriterMessage, WriterToReaderMessage};
use super::volume::ReaderVolume;
use redoubt_access::Engine;
use redoubt_catalog::Catalog;
use redoubt_client::ReadOnlyVolume;
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, PgId};
use redoubt_session::Instance;
use redoubt_session::cluster::{ReplayHold, now_us};
use redoubt_session::settings::Parameter;
use redoubt_txn::{ALL_DATABASES, ReplayLockGuard, ReplicaCommitEffects, TxnOutcomes};
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How often a reader reports to the writer while it is waiting for a lock or replay is paused.
const BLOCKED_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How many of its oldest snapshots a reader lists in a report. The others count for all databases.
const MAX_REPORTED_SNAPSHOTS: usize = 256;

/// Applies the writer's replication stream to a reader's engine.
pub(super) struct StreamReplayer {
    state: Arc<InstanceState>,
    volume: Arc<ReaderVolume>,
    pub(super) engine: Arc<Engine>,
    pub(super) catalog: Arc<Catalog>,
}

/// Sends this reader's applied LSN to a writer. Returns whether the writer is still connected.
pub(super) fn send_hello(mut stream: &UnixStream, applied: Option<Lsn>) -> bool {
    let hello = ReaderToWriterMessage::Hello {
        applied: applied.map(Lsn::get),
        catalog_version: redoubt_catalog::CATALOG_VERSION,
    };
    stream.write_all(&stream::encode(&hello, &[])).is_ok()
}

impl StreamReplayer {
    /// Opens a reader engine at the LSN given in the writer's first message.
    pub(super) fn open_reader_engine(
        state: &Arc<InstanceState>,
        first: WriterToReaderMessage,
        read_only: Arc<ReadOnlyVolume>,
        pages: usize,
    ) -> PgResult<Self> {
        let WriterToReaderMessage::Begin { vdl, outcomes, tails, lineage } = first else {
            return Err(out_of_order_error());
        };
        state.cache_warmer.set_lineage_id(lineage);
        read_only.advance_group_tails((0..).map(PgId::new).zip(tails.into_iter().map(Lsn::new)));
        state.visible_lsn.store(vdl, Ordering::Release);
        let volume = Arc::new(ReaderVolume {
            state: state.clone(),
            read_only_volume: read_only,
            read_floor: vdl.into(),
        });
        let engine = Engine::open_reader(
            crate::instance::damage::with_damage_recording(volume.clone()),
            pages,
            &outcomes,
        )?;
        engine.txns().set_min_remote_snapshot_lsn(Lsn::new(vdl));
        Ok(Self { state: state.clone(), volume, engine, catalog: Catalog::new() })
    }

    /// Applies a replication stream until it ends.
    pub(super) fn follow_stream(&self, stream: &Arc<UnixStream>, instance: &Instance) -> PgResult<()> {
        let state = &self.state;
        *state.writer_stream.lock() = Some(stream.clone());
        state.send_to_writer(&ReaderToWriterMessage::Question(
            state.last_sync_request_number.load(Ordering::SeqCst),
        ));
        let mut input = IncomingStream::new(state, stream);
        // When replay was first blocked since it last caught up. Measured locally, because the writer's clock may
        // differ from this machine's.
        let mut behind = None;
        while let Ok((message, records)) = input.next_message() {
            match message {
                WriterToReaderMessage::Begin { .. } => return Err(out_of_order_error()),
                WriterToReaderMessage::Bridge { vdl, lineage } => {
                    self.apply_final_records(&records, Lsn::new(vdl))?;
                    state.cache_warmer.set_lineage_id(lineage);
                }
                WriterToReaderMessage::Frame { vdl, outcomes, sent_us, horizon, retained } => {
                    while state.wait_while_paused(BLOCKED_REPORT_INTERVAL) {
                        behind.get_or_insert_with(Instant::now);
                        // If the writer is gone, this reader may be needed as the next writer, so cancel the pause.
                        if !self.report_hold(ReplayHold::Paused, &mut input) {
                            state.update_status(|status| status.pause_state.set_requested(false));
                        }
                    }
                    self.engine.txns().set_min_remote_snapshot_lsn(Lsn::new(horizon));
                    self.engine.txns().set_retained_snapshots(retained);
                    self.apply(&records, Lsn::new(vdl))?;
                    let locks = self.acquire_locks(
                        &outcomes.effects,
                        Lsn::new(vdl),
                        &mut behind,
                        instance,
                        &mut input,
                    );
                    self.make_visible(&outcomes, Lsn::new(vdl), sent_us)?;
                    drop(locks);
                    self.report_to_writer();
                }
                WriterToReaderMessage::Pages => state.cache_warmer.on_page_list(self.engine.pool(), &records),
                WriterToReaderMessage::Changes { are_known } => {
                    state.cache_warmer.on_changed_pages(are_known.then_some(&records[..]))
                }
                WriterToReaderMessage::Answer(question) => {
                    state.last_completed_sync_id.fetch_max(question, Ordering::AcqRel);
                    state.update_status(|_| ());
                }
            }
            behind.take_if(|_| input.is_drained());
        }
        // If the writer is still running, this shows it that the reader has gone.
        let _closed_already = stream.shutdown(std::net::Shutdown::Both);
        state.cache_warmer.on_changed_pages(None);
        state.update_status(|status| status.receiver = None);
        Ok(())
    }

    /// Applies the final records of a writer that has exited.
    pub(super) fn apply_final_records(&self, records: &[u8], vdl: Lsn) -> PgResult<()> {
        // Check before any page changes: records after a barrier may remove row versions that this reader's snapshots
        // can see.
        if self.engine.space().has_commit_needing_replay_locks(records)? {
            let message = "this reader missed a lock from the previous writer, or was disconnected by it";
            return Err(PgError::new(code::SNAPSHOT_TOO_OLD, message));
        }
        self.engine.txns().set_min_remote_snapshot_lsn(vdl);
        self.apply(records, vdl)?;
        let outcomes = self.engine.txns().read_unsent_outcomes(vdl)?;
        self.make_visible(&outcomes, vdl, now_us())
    }

    fn apply(&self, records: &[u8], vdl: Lsn) -> PgResult<()> {
        let mut changed = Vec::new();
        self.engine.pool().replay(records, vdl, |records| {
            self.volume
                .read_only_volume
                .advance_group_tails(records.iter().map(|record| (record.header().pg, record.lsn())));
            changed.extend(records.iter().map(|record| record.page_id()));
        })?;
        changed.sort_unstable();
        changed.dedup();
        self.engine.refresh_after_replay(&changed)
    }

    /// Takes the locks that the replayed transactions held on the writer. Conflicting sessions are ended after
    /// `max_standby_streaming_delay`, or at once if the writer has gone.
    fn acquire_locks(
        &self,
        effects: &ReplicaCommitEffects,
        vdl: Lsn,
        behind: &mut Option<Instant>,
        instance: &Instance,
        input: &mut IncomingStream<'_>,
    ) -> Option<ReplayLockGuard> {
        effects.locks.first().or(effects.swapped.first())?;
        let behind = *behind.get_or_insert_with(Instant::now);
        let locks = self.engine.txns().lock_for_replay(effects, vdl, BLOCKED_REPORT_INTERVAL, |holders| {
            self.state
                .update_status(|status| status.local_member.replay_blocker_pid = holders.first().copied());
            let delay_ms = instance.settings().int(Parameter::MaxStandbyStreamingDelay);
            if !self.report_hold(ReplayHold::Conflict, input)
                || (0..behind.elapsed().as_millis() as i64).contains(&delay_ms)
            {
                instance.terminate_conflicting_sessions(holders);
            }
        });
        instance.terminate_sessions_in_databases(&effects.locks);
        Some(locks)
    }

    fn make_visible(&self, outcomes: &TxnOutcomes, vdl: Lsn, sent_us: i64) -> PgResult<()> {
        self.engine.txns().replay_outcomes(outcomes)?;
        if outcomes.effects.changes_catalog {
            self.catalog.invalidate(vdl);
        }
        self.state.update_status(|status| {
            self.state.visible_lsn.store(vdl.get(), Ordering::Release);
            status.local_member.replay_hold = None;
            status.local_member.replay_blocker_pid = None;
            status.local_member.at_us = now_us();
            status.local_member.lag_us = status.local_member.at_us.abs_diff(sent_us);
            status.last_commit_us = outcomes.commit_time_us.or(status.last_commit_us);
        });
        Ok(())
    }

    /// Keeps receiving and reporting while replay is held up. Returns whether the writer is still connected.
    fn report_hold(&self, hold: ReplayHold, input: &mut IncomingStream<'_>) -> bool {
        self.state.update_status(|status| status.local_member.replay_hold = Some(hold));
        input.read_ahead();
        self.report_to_writer()
    }

    /// Sends the writer this reader's applied LSN, oldest snapshot and read floor (the lowest LSN at which it may still
    /// read pages). Returns whether the writer is still connected.
    fn report_to_writer(&self) -> bool {
        self.engine.pool().advance_read_floor();
        self.engine.txns().advance_settled_xid_watermark();
        let mut open_snapshots = self.engine.txns().open_snapshots();
        open_snapshots.list_at_most(MAX_REPORTED_SNAPSHOTS);
        let oldest = open_snapshots.oldest(ALL_DATABASES);
        let applied = self.state.vdl().get();
        let receiver = self.state.receiver();
        self.state.send_to_writer(&ReaderToWriterMessage::Report {
            applied,
            received: receiver.map_or(applied, |receiver| receiver.received_lsn),
            receive_lag_us: receiver.map_or(0, |receiver| receiver.received_us.abs_diff(receiver.sent_us)),
            read_point: self.volume.read_floor.load(Ordering::Acquire).min(applied),
            snapshot: oldest.lsn,
            xmin: oldest.xmin.get(),
            open_snapshots: Some(open_snapshots),
            wants_pages: self.state.cache_warmer.take_page_list_request(),
            wants_changes: self.state.cache_warmer.take_changed_pages_request(),
        })
    }
}

fn out_of_order_error() -> PgError {
    PgError::new(code::PROTOCOL_VIOLATION, "the writer's stream is out of order")
}
