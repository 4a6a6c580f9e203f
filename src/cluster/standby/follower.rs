//! The state shared by a standby's threads, and the thread that receives the log from the primary's archive.

use super::StandbyStatus;
use crate::backup::archiving::ENGINE_CLOCK_ZERO;
use crate::backup::reservation::VolumeReservation;
use crate::backup::{cloning, restore};
use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::requests::RequestConnection;
use crate::datadir::topology::DataDirectory;
use crate::datadir::{disk_space, metadata};
use crate::error::{Context, Error, Result};
use crate::instance::dry_run;
use crate::signals;
use parking_lot::{Condvar, Mutex};
use redoubt_archive::{ArchiveError, ArchivedPrimaryState, BaseImage, Location, LogMirror, PgLsn, Time};
use redoubt_buffer::backtrack_start_lsn;
use redoubt_page::{Lsn, PageId};
use redoubt_session::cluster::{
    Cluster, ClusterStatus, Member, Role, WaitCondition, WalReceiverState, cpu_percent, now_us,
};
use std::cell::Cell;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// How often the archive is polled for new objects.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest interval between polls of the archive while no new objects arrive. Below this limit, the interval is a
/// tenth of the time since the last object arrived.
const MAX_IDLE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The longest interval between polls of the archive while they are failing. Below this limit, the interval is a tenth
/// of the time since the last successful poll, and at least [`RETRY_DELAY`].
const MAX_FAILING_POLL_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often a persistent failure is logged.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The base timeout for the last fetch from the archive before a promotion that allows data loss. If the archive
/// delivers nothing within the timeout, the promotion proceeds with the log already received.
const BASE_FINAL_FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for the last fetch before a promotion is extended by this multiple of the archive's recent response
/// time. The multiple allows for a poll in progress, which must finish first, and for fetches being slower than
/// listings.
const FINAL_FETCH_RESPONSE_TIME_FACTOR: u32 = 4;
/// The upper limit of the timeout for the last fetch before a promotion. It is needed because a hung mount or a frozen
/// process may have inflated the archive's measured response time.
const MAX_FINAL_FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// A standby saves its state to disk after replaying this many archive objects, however small they are. This limits how
/// much must be replayed again at startup.
const OBJECTS_PER_STATE_SAVE: u64 = 4096;

/// Why a standby stops serving.
pub(super) enum StopReason {
    Stop,
    /// The primary was backtracked or upgraded, so all in-memory state is invalid.
    Restart,
    Promote {
        /// When the primary was stopped. Set only if the archive records a clean stop and the standby has received the
        /// whole archive.
        stopped_at: Option<Time>,
        is_verified: bool,
        requester: Option<RequestConnection>,
    },
}

/// The state of a standby that follows its primary's archive, shared by its threads.
pub(super) struct ArchiveFollower {
    pub(super) base_image: Arc<BaseImage>,
    pub(super) log_mirror: LogMirror,
    /// The LSN that new snapshots see.
    visible_lsn: AtomicU64,
    replayed_object_count: AtomicU64,
    pub(super) archive_location: Location,
    directory: PathBuf,
    /// Whether the cluster that a promotion creates will run as one process or several.
    mode: ProcessMode,
    /// If an interrupted promotion has written pages to the cluster's storage nodes, the LSN as of which it wrote them.
    /// The next attempt must use the same LSN, because the nodes reject pages as of any other.
    interrupted_promotion_lsn: Option<Lsn>,
    state: Mutex<FollowerState>,
    state_changed: Condvar,
    weak_self: Weak<Self>,
}

#[derive(Default)]
struct FollowerState {
    status: ClusterStatus,
    /// When replay fell behind: objects received from the archive have been waiting to be replayed ever since this
    /// time.
    behind_since_us: Option<i64>,
    /// When the archive was last read to its end.
    last_synced_us: i64,
    /// The primary's state, as recorded in the archive when it was last read to its end.
    primary: Option<ArchivedPrimaryState>,
    /// The longest wait for data during the last poll of the archive.
    longest_poll_wait: Duration,
    error: Option<String>,
    stop_reason: Option<StopReason>,
}

fn to_engine_time_us(time: Time) -> i64 {
    time.0 - ENGINE_CLOCK_ZERO.0
}

impl ArchiveFollower {
    pub(super) fn start(
        directory: &DataDirectory,
        base_image: Arc<BaseImage>,
        log_mirror: LogMirror,
        archive_location: Location,
        port: u16,
    ) -> Result<Arc<Self>> {
        let mut interrupted_promotion_lsn = None;
        if let Some(machine) = directory.machine() {
            let store = machine.open_store()?;
            interrupted_promotion_lsn = VolumeReservation::read(&store)?
                .interrupted_restore_target_lsn(&store)?
                .filter(|lsn| *lsn == base_image.lsn());
        }
        if interrupted_promotion_lsn.is_some() {
            tracing::warn!(
                "a promotion was interrupted; nothing is replayed until redoubt ctl promote has finished it"
            );
        }
        // Until the archive responds, nothing is known beyond the last local object.
        let known_at = log_mirror
            .last_received_object()
            .time
            .max(base_image.last_commit_time().unwrap_or(ENGINE_CLOCK_ZERO));
        let mut state =
            FollowerState { last_synced_us: to_engine_time_us(known_at), ..FollowerState::default() };
        state.status.local_member =
            Member { id: 1, pid: std::process::id(), port, role: Role::Reader, ..Member::default() };
        state.status.last_commit_us = base_image.last_commit_time().map(to_engine_time_us);
        let following = Arc::new_cyclic(|this| Self {
            visible_lsn: base_image.lsn().get().into(),
            replayed_object_count: AtomicU64::new(0),
            base_image,
            log_mirror,
            archive_location,
            directory: directory.path().into(),
            mode: directory.mode(),
            interrupted_promotion_lsn,
            state: Mutex::new(state),
            state_changed: Condvar::new(),
            weak_self: this.clone(),
        });
        let receiving = following.clone();
        thread::Builder::new().name("redoubt-receive".into()).spawn(move || receiving.receive_loop())?;
        Ok(following)
    }

    pub(super) fn visible_lsn(&self) -> Lsn {
        Lsn::new(self.visible_lsn.load(Ordering::Acquire))
    }

    /// Makes everything replayed so far visible to new snapshots. `time` is the time of the archive object just
    /// applied.
    pub(super) fn make_replayed_changes_visible(&self, time: Time) {
        let (lsn, last_commit) = (self.base_image.lsn(), self.base_image.last_commit_time());
        self.update_state(|state| {
            self.visible_lsn.store(lsn.get(), Ordering::Release);
            state.behind_since_us =
                (self.log_mirror.last_received_object().upto_lsn > lsn).then_some(to_engine_time_us(time));
            state.status.last_commit_us = last_commit.map(to_engine_time_us);
        });
    }

    /// Saves the standby's replayed state to disk if a save is due. Call this after each replayed archive object.
    pub(super) fn save_if_due(&self) -> Result<(), ArchiveError> {
        let count = self.replayed_object_count.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(OBJECTS_PER_STATE_SAVE) || self.base_image.is_save_due() {
            self.base_image.save()
        } else {
            Ok(())
        }
    }

    fn replayable_end(&self) -> Lsn {
        self.interrupted_promotion_lsn.unwrap_or_else(|| self.log_mirror.replayable_end_lsn())
    }

    /// Replays as much as possible of the log received from the primary's archive. No engine may be running.
    pub(super) fn replay_received_log(&self) -> Result<(), ArchiveError> {
        let end = self.replayable_end();
        while self.base_image.lsn() < end {
            let (name, content) = self.log_mirror.next_log_object()?;
            self.base_image.apply_log_records(&name, &content, restore::commit_time)?;
            self.make_replayed_changes_visible(name.time);
            self.save_if_due()?;
        }
        Ok(())
    }

    /// Like [`Self::replay_received_log`], but if the replayed log ends in the middle of a backtrack, waits for more
    /// log until the backtrack is complete. Releases up to 0.4.0 could leave a standby in that state.
    pub(super) fn catch_up_until_consistent(&self) -> Result<()> {
        self.replay_received_log()?;
        while self.is_backtrack_in_progress()? {
            tracing::info!("waiting for the rest of the primary's backtrack");
            self.wait_for_log();
            self.replay_received_log()?;
        }
        Ok(())
    }

    fn is_backtrack_in_progress(&self) -> Result<bool> {
        Ok(backtrack_start_lsn(&self.base_image.read_page(PageId::new(0))?)?.is_some())
    }

    /// Waits until there is log to replay and replay is not paused. Returns false if the standby is stopping.
    pub(super) fn wait_for_log(&self) -> bool {
        let mut state = self.state.lock();
        self.state_changed.wait_while(&mut state, |state| {
            state.stop_reason.is_none()
                && (state.status.pause_state.apply_pause_request()
                    || self.replayable_end() <= self.visible_lsn())
        });
        state.stop_reason.is_none()
    }

    /// Stops the standby. If this is called more than once, the first reason is kept.
    pub(super) fn request_stop(&self, end: StopReason) {
        self.update_state(|state| state.stop_reason = state.stop_reason.take().or(Some(end)));
        signals::request_stop();
    }

    pub(super) fn take_stop_reason(&self) -> StopReason {
        self.state.lock().stop_reason.replace(StopReason::Stop).unwrap_or(StopReason::Stop)
    }

    pub(super) fn begin_promotion(&self, allow_data_loss: bool, call: Option<RequestConnection>) {
        let stopped_at =
            self.receive_remaining_log(allow_data_loss).and_then(|primary| match primary.is_stopped {
                true if self
                    .interrupted_promotion_lsn
                    .is_some_and(|lsn| lsn < self.log_mirror.replayable_end_lsn()) =>
                {
                    Err("the primary has written more log since this promotion began".into())
                }
                true => Ok(primary.complete_up_to_time),
                false => Err("the primary has not been stopped cleanly".into()),
            });
        let checked = match stopped_at {
            Err(doubt) if !allow_data_loss => Err(Error::MayLoseData(Box::new(doubt))),
            stopped_at => self.check_promotion(allow_data_loss).map(|()| stopped_at.ok()),
        };
        match (checked, call) {
            (Ok(stopped_at), requester) => self.request_stop(StopReason::Promote {
                stopped_at,
                is_verified: !allow_data_loss,
                requester,
            }),
            (Err(error), Some(call)) => call.respond_with_error(error),
            (Err(error), None) => tracing::error!(%error, "the promotion has failed"),
        }
    }

    /// Re-reads the data directory's description for a promotion, because the metadata store's address may have been
    /// corrected since startup.
    pub(super) fn reread_data_directory(&self) -> Result<DataDirectory> {
        DataDirectory::for_start(&self.directory, self.mode)
    }

    /// Checks that a promotion can succeed, before any session is ended.
    fn check_promotion(&self, is_emergency: bool) -> Result<()> {
        if self.base_image.lsn() > self.log_mirror.replayable_end_lsn() {
            return Err("the standby has replayed only part of a backtrack; finish or undo it on the primary, or restore its archive".into());
        }
        dry_run::run().context("the standby was left running")?;
        let data = self.reread_data_directory()?;
        // A mere estimate must not block an emergency promotion. An interrupted attempt's files are removed, which
        // frees space for the next.
        if !is_emergency && !directory::has_volume(&self.directory) {
            disk_space::check_space_for_new_volume(&data, 0)?;
        }
        if let Some(machine) = data.machine() {
            metadata::check_writable(&machine.connect()?)?;
        }
        if !is_emergency {
            self.base_image
                .verify()
                .context("the standby is missing pages, and should be recreated")
                .map_err(|error| Error::MayLoseData(Box::new(error)))?;
        }
        Ok(())
    }

    pub(super) fn standby_status(&self) -> StandbyStatus {
        let (own, received) = (self.status().local_member, self.log_mirror.last_received_object().upto_lsn);
        let primary = self.state.lock().primary;
        StandbyStatus {
            complete_at: primary.map(|primary| primary.complete_up_to_time.to_string()),
            replayed: cloning::recovery_point_of(&self.base_image),
            pid: own.pid,
            port: own.port,
            lag_ms: own.lag_us / 1000,
            archive: self.archive_location.to_string(),
            received_lsn: PgLsn(received).to_string(),
            error: self.state.lock().error.clone(),
        }
    }

    fn receive_remaining_log(&self, may_give_up: bool) -> Result<ArchivedPrimaryState> {
        let ((done, wait), this) = (mpsc::channel(), self.weak_self.upgrade().expect("it lives"));
        thread::Builder::new().spawn(move || drop(done.send(this.fetch_from_archive(may_give_up))))?;
        loop {
            let before = self.log_mirror.last_received_object();
            let patience = final_fetch_timeout(self.state.lock().longest_poll_wait);
            match wait.recv_timeout(patience) {
                Ok(received) => return received,
                Err(mpsc::RecvTimeoutError::Timeout)
                    if !may_give_up || self.log_mirror.last_received_object() != before => {}
                Err(_) => return Err("the archive does not answer".into()),
            }
        }
    }

    fn receive_loop(&self) {
        let mut logged: Option<Instant> = None;
        let (mut news, mut worked) = (Instant::now(), Instant::now());
        while self.state.lock().stop_reason.is_none() {
            let (begun, before) = (Instant::now(), self.log_mirror.last_received_object());
            match self.fetch_from_archive(false) {
                Err(error) if logged.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) => {
                    tracing::error!(%error, "could not follow the primary's archive; reads are still served");
                    logged = Some(Instant::now());
                }
                Ok(_) if logged.take().is_some() => {
                    tracing::info!("following the primary's archive again")
                }
                _ => {}
            }
            // Each poll lists the whole archive directory, which may be large.
            let rest = if self.log_mirror.last_received_object() == before {
                begun.elapsed() * 2
            } else {
                Duration::ZERO
            };
            news = if rest.is_zero() { Instant::now() } else { news };
            worked = if logged.is_none() { Instant::now() } else { worked };
            thread::park_timeout(match logged {
                Some(_) => (worked.elapsed() / 10).clamp(RETRY_DELAY, MAX_FAILING_POLL_INTERVAL),
                None => rest.max(news.elapsed() / 10).clamp(POLL_INTERVAL, MAX_IDLE_POLL_INTERVAL),
            });
        }
    }

    fn fetch_from_archive(&self, is_last_call: bool) -> Result<ArchivedPrimaryState> {
        let note = |state: &mut FollowerState| {
            let last = self.log_mirror.last_received_object();
            let (received_lsn, sent_us) = (last.upto_lsn.get(), to_engine_time_us(last.time));
            let start_lsn = state.status.receiver.map_or(last.after_lsn.get(), |receiver| receiver.start_lsn);
            state.status.receiver =
                Some(WalReceiverState { start_lsn, received_lsn, sent_us, received_us: now_us() });
            state.behind_since_us =
                state.behind_since_us.or((last.upto_lsn > self.visible_lsn()).then_some(sent_us));
        };
        let (begun_us, was_backtracking) = (now_us(), self.log_mirror.ends_in_backtrack());
        let (answered, answer_time) = (Cell::new(Instant::now()), Cell::new(Duration::ZERO));
        let time_answer =
            || answer_time.set(answer_time.get().max(answered.replace(Instant::now()).elapsed()));
        let on_object = || {
            time_answer();
            self.update_state(note);
        };
        let received = self.log_mirror.receive_log_objects(is_last_call, on_object).map_err(Error::from);
        time_answer();
        if self.log_mirror.ends_in_backtrack() && !was_backtracking {
            tracing::info!("the primary is being backtracked; replay waits until that has ended");
        }
        let mut state = self.state.lock();
        state.error = received.as_ref().err().map(Error::to_string);
        if let Ok(primary) = received {
            (state.last_synced_us, state.primary, state.longest_poll_wait) =
                (begun_us, Some(primary), answer_time.get());
        }
        received
    }

    fn update_state(&self, change: impl FnOnce(&mut FollowerState)) {
        change(&mut self.state.lock());
        self.state_changed.notify_all();
    }
}

/// To its sessions, a standby looks like a reader whose writer cannot be contacted.
impl Cluster for ArchiveFollower {
    fn status(&self) -> ClusterStatus {
        let (state, at_us) = (self.state.lock(), now_us());
        let silent = state.primary.filter(|primary| primary.is_heartbeat_overdue(Time::now()));
        let doubts = [
            state.behind_since_us,
            Some(state.last_synced_us),
            silent.map(|primary| to_engine_time_us(primary.complete_up_to_time)),
        ];
        let lag_us = at_us.abs_diff(doubts.into_iter().flatten().fold(at_us, i64::min));
        let cpu_percent = Some(cpu_percent());
        let local_member =
            Member { lsn: self.visible_lsn().get(), lag_us, at_us, cpu_percent, ..state.status.local_member };
        ClusterStatus { members: vec![local_member.clone()], local_member, ..state.status.clone() }
    }

    fn request_promotion(&self) {
        let this = self.weak_self.upgrade().expect("it lives");
        if let Err(error) = thread::Builder::new().spawn(move || this.begin_promotion(true, None)) {
            tracing::error!(%error, "the promotion has failed");
        }
    }

    fn forward_cancel(&self, _: i32, _: redoubt_session::CancelSecret) {}

    fn request_catch_up(&self) -> Option<WaitCondition> {
        None
    }

    fn pause_replay(&self, is_wanted: bool) {
        self.update_state(|state| state.status.pause_state.set_requested(is_wanted));
    }

    fn wait(&self, goal: WaitCondition, patience: Duration) -> bool {
        let is_reached = || matches!(goal, WaitCondition::Visible(lsn) if self.visible_lsn() >= lsn);
        self.state_changed.wait_while_for(&mut self.state.lock(), |_| !is_reached(), patience);
        is_reached()
    }
}

fn final_fetch_timeout(answer_time: Duration) -> Duration {
    MAX_FINAL_FETCH_TIMEOUT.min(BASE_FINAL_FETCH_TIMEOUT + FINAL_FETCH_RESPONSE_TIME_FACTOR * answer_time)
}

#[cfg(test)]
mod tests {
    use super::{Duration, final_fetch_timeout};

    #[test]
    fn an_earlier_hang_does_not_delay_an_emergency_promotion() {
        for (answer_s, patience_s) in [(0, 2), (3, 14), (3600, 60)] {
            assert_eq!(final_fetch_timeout(Duration::from_secs(answer_s)).as_secs(), patience_s);
        }
    }
}
