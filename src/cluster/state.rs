//! The state that the threads of one instance share, and the cluster operations available to its sessions.

use super::addresses::MAX_READER_LAG_US;
use super::cache_warming::CacheWarmer;
use super::link::{Heartbeat, JoinResponse, Request, RouterLink};
use super::stream::{self, ReaderToWriterMessage};
use crate::error::Result;
use parking_lot::{Condvar, Mutex};
use redoubt_client::Volume;
use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{LeaseRenewal, WriterTakeover, heartbeat_interval_ms, usable_lease_ms};
use redoubt_session::CancelSecret;
use redoubt_session::Instance;
use redoubt_session::cluster::{
    Cluster, ClusterStatus, Member, ReadReplicaDirectory, ReplayHold, Role, WaitCondition, WalReceiverState,
    cpu_percent, now_us,
};
use redoubt_session::settings::Parameter;
use redoubt_wire::{ConnectionHost, KeepaliveSettings};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// In a multi-machine cluster, how long a writer may keep responding to clients after the storage nodes last confirmed
/// that it has not been fenced. It must be the same on all instances.
const READ_LEASE_MS: u64 = 1000;
/// If a reader gets no message from the writer for longer than this, the time since the last message is reported as the
/// reader's lag.
const MAX_STREAM_SILENCE_US: u64 = 1_000_000;
/// The minimum time to wait for routers to relay the status of an instance on another machine. It applies however short
/// the writer's lease is.
pub(super) const MIN_GOSSIP_WAIT_MS: u64 = 2000;

/// Why an instance ends its sessions and restarts.
#[derive(Clone, Debug)]
pub(super) enum RestartReason {
    /// The instance is a writer that must hand its role to another instance, or a reader that is being upgraded.
    StepDown,
    Failed(String),
}

/// The state that the threads of one instance share.
pub(super) struct InstanceState {
    weak_self: Weak<InstanceState>,
    pub(super) join_response: JoinResponse,
    pub(super) router_link: RouterLink,
    started: Instant,
    /// When the writer sent the last heartbeat that the router answered by renewing its lease.
    pub(super) lease_renewed_ms: AtomicU64,
    /// The highest volume epoch whose writer is known to have stopped serving, as of the last lease renewal. See
    /// [`LeaseRenewal::fenced_epoch`].
    pub(super) fenced_epoch: AtomicU64,
    /// The volume epoch that heartbeats report. See [`Heartbeat::epoch`].
    volume_epoch: AtomicU64,
    /// Whether the instance's sessions are being ended, for any reason.
    pub(super) is_stopping: AtomicBool,
    /// The LSN that new snapshots see while the instance is a reader.
    pub(super) visible_lsn: AtomicU64,
    /// When the writer sent the frame that replay has taken last.
    pub(super) replayed_frame_sent_us: AtomicI64,
    /// The writable volume, once the instance is the writer.
    pub(super) writer_volume: Arc<OnceLock<Volume>>,
    pub(super) server: OnceLock<(Arc<Instance>, ConnectionHost)>,
    /// The replication stream from the writer.
    pub(super) writer_stream: Mutex<Option<Arc<UnixStream>>>,
    /// Held while a message is being written to the replication stream.
    stream_write_lock: Mutex<()>,
    /// The sequence number of the last sync request, with which a reader asks the writer to send all acknowledged
    /// commits.
    pub(super) last_sync_request_number: AtomicU64,
    pub(super) last_completed_sync_id: AtomicU64,
    pub(super) cache_warmer: CacheWarmer,
    status: Mutex<ClusterStatus>,
    status_changed: Condvar,
    /// For each instance, keyed by the ID of its current run: the time of its last heartbeat by its own clock, and when
    /// this instance first received that heartbeat.
    last_heartbeats: Mutex<BTreeMap<u64, (i64, u64)>>,
    pub(super) restart_reason: watch::Sender<Option<RestartReason>>,
}

impl InstanceState {
    pub(super) fn new(router_link: RouterLink, join_response: JoinResponse) -> Arc<Self> {
        let (id, port) = (join_response.id, join_response.port);
        let local_member =
            Member { id, run: join_response.run, pid: std::process::id(), port, ..Member::default() };
        Arc::new_cyclic(|itself| Self {
            weak_self: itself.clone(),
            join_response,
            router_link,
            started: Instant::now(),
            lease_renewed_ms: AtomicU64::default(),
            fenced_epoch: AtomicU64::default(),
            volume_epoch: AtomicU64::default(),
            is_stopping: AtomicBool::default(),
            visible_lsn: AtomicU64::default(),
            replayed_frame_sent_us: AtomicI64::default(),
            writer_volume: Arc::default(),
            server: OnceLock::new(),
            writer_stream: Mutex::default(),
            stream_write_lock: Mutex::default(),
            last_sync_request_number: AtomicU64::default(),
            last_completed_sync_id: AtomicU64::default(),
            cache_warmer: CacheWarmer::default(),
            status: Mutex::new(ClusterStatus { local_member, ..ClusterStatus::default() }),
            status_changed: Condvar::new(),
            last_heartbeats: Mutex::default(),
            restart_reason: watch::Sender::new(None),
        })
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    pub(super) fn vdl(&self) -> Lsn {
        self.writer_volume
            .get()
            .map_or_else(|| Lsn::new(self.visible_lsn.load(Ordering::Acquire)), Volume::vdl)
    }

    /// Returns whether the instance may act as the writer: its lease from the router is valid and, in a multi-machine
    /// cluster, the storage nodes have recently confirmed its epoch. Neither condition depends on the metadata store.
    pub(super) fn has_lease(&self) -> bool {
        let is_confirmed = |volume: &Volume| {
            volume.time_since_lease_confirmation() < Duration::from_millis(usable_lease_ms(READ_LEASE_MS))
        };
        self.now_ms()
            < self.lease_renewed_ms.load(Ordering::Acquire) + usable_lease_ms(self.join_response.lease_ms)
            && (!self.join_response.is_alone || self.writer_volume.get().is_none_or(is_confirmed))
    }

    /// Waits until this instance, which has just opened the volume, may write to it: all earlier writers must have
    /// stopped serving. Fails if another instance is appointed writer meanwhile.
    pub(super) fn complete_takeover(&self, epoch: VolumeEpoch) -> Result<()> {
        let takeover = WriterTakeover::new(epoch, self.now_ms(), self.read_lease_ms());
        let renewal = || LeaseRenewal {
            heartbeat_sent_ms: self.lease_renewed_ms.load(Ordering::Acquire),
            fenced_epoch: self.fenced_epoch.load(Ordering::Acquire),
        };
        let mut pause = Duration::from_millis(1);
        while !takeover.is_complete(renewal()) {
            if self.restart_reason.borrow().is_some() {
                return Err("another instance was appointed writer in the meantime".into());
            }
            self.send_heartbeat();
            std::thread::park_timeout(pause);
            pause = (self.heartbeat_interval() / 4).min(pause * 3 / 2);
        }
        self.volume_epoch.store(epoch.get(), Ordering::Release);
        Ok(())
    }

    pub(super) fn read_lease_ms(&self) -> u64 {
        if self.join_response.is_alone { READ_LEASE_MS } else { 0 }
    }

    pub(super) fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(heartbeat_interval_ms(self.join_response.lease_ms))
    }

    pub(super) fn send_heartbeat(&self) {
        let keepalive =
            self.server.get().map(|(instance, _)| KeepaliveSettings::from_settings(&instance.settings()).0);
        // Send under the lock, so that a heartbeat with the old role cannot arrive after one with the new role.
        let status = self.status.lock();
        let (sent_ms, epoch) = (self.now_ms(), self.volume_epoch.load(Ordering::Acquire));
        self.send_to_router(&Request::Heartbeat(Heartbeat {
            sent_ms,
            member: self.local_member_status(&status),
            epoch,
            keepalive,
        }));
    }

    fn local_member_status(&self, status: &ClusterStatus) -> Member {
        let (lsn, at_us) = (self.vdl().get(), now_us());
        let has_unapplied = status.receiver.is_some_and(|receiver| receiver.received_lsn > lsn);
        let frame_age_us = at_us.abs_diff(self.replayed_frame_sent_us.load(Ordering::Acquire));
        let silence_us = at_us.abs_diff(status.local_member.at_us);
        let lag_us = if status.local_member.role == Role::Reader && silence_us > MAX_STREAM_SILENCE_US {
            silence_us
        } else {
            status.local_member.lag_us
        };
        Member {
            lsn,
            at_us,
            lag_us: if has_unapplied { frame_age_us } else { lag_us },
            connections: self.server.get().map_or(0, |(instance, _)| instance.session_count()),
            next_job_us: self.server.get().and_then(|(instance, _)| instance.next_job_us()),
            cpu_percent: Some(cpu_percent()),
            promotion_tier: self
                .server
                .get()
                .map(|(instance, _)| instance.settings().int(Parameter::PromotionTier) as u8)
                .or(status.local_member.promotion_tier),
            ..status.local_member
        }
    }

    pub(super) fn set_role(&self, role: Role) {
        self.update_status(|status| {
            if status.local_member.role == Role::Reader && role == Role::Writer {
                status.replay_end_lsn = Some(self.visible_lsn.load(Ordering::Acquire));
            }
            status.local_member = Member { role, lag_us: 0, at_us: now_us(), ..status.local_member }
        });
        self.send_heartbeat();
    }

    /// Updates the status, and wakes the threads that are waiting for a [`WaitCondition`].
    pub(super) fn update_status(&self, change: impl FnOnce(&mut ClusterStatus)) {
        change(&mut self.status.lock());
        self.status_changed.notify_all();
    }

    /// The state of the incoming stream, on a reader that has one.
    pub(super) fn receiver(&self) -> Option<WalReceiverState> {
        self.status.lock().receiver
    }

    /// What holds up the replay of the reader with this run ID, as of its last heartbeat.
    pub(super) fn replay_hold_of(&self, reader: u64) -> Option<ReplayHold> {
        self.status.lock().members.iter().find(|member| member.run == reader)?.replay_hold
    }

    pub(super) fn update_members(&self, members: Vec<Member>) {
        let mut heard = self.last_heartbeats.lock();
        let news = |member: &Member| {
            let known = heard.get(&member.run).filter(|(at_us, _)| *at_us == member.at_us);
            (member.run, known.copied().unwrap_or((member.at_us, self.now_ms())))
        };
        *heard = members.iter().map(news).collect();
        drop(heard);
        self.update_status(|status| status.members = members);
    }

    /// Waits while replay is paused, for at most `patience`. Returns whether it is still paused.
    pub(super) fn wait_while_paused(&self, patience: Duration) -> bool {
        self.status_changed
            .wait_while_for(
                &mut self.status.lock(),
                |status| status.pause_state.apply_pause_request(),
                patience,
            )
            .timed_out()
    }

    pub(super) fn send_to_router(&self, request: &Request) {
        // The thread that reads the link detects if it is broken.
        let _ = self.router_link.send(request, &[]);
    }

    /// Sends a message to the writer. Returns whether the stream is still open.
    pub(super) fn send_to_writer(&self, message: &ReaderToWriterMessage) -> bool {
        let stream = self.writer_stream.lock().clone();
        let _turn = self.stream_write_lock.lock();
        stream.is_some_and(|stream| (&*stream).write_all(&stream::encode(message, &[])).is_ok())
    }

    /// Makes the instance restart. If this is called more than once, the first reason is kept.
    pub(super) fn request_restart(&self, end: RestartReason) {
        self.restart_reason.send_modify(|known| *known = known.take().or(Some(end)));
    }

    /// Spawns a thread that the instance cannot run without. If the thread fails or panics, the instance restarts.
    pub(super) fn spawn_essential_thread(
        self: &Arc<Self>,
        name: &str,
        run: impl FnOnce() -> Result<()> + Send + 'static,
    ) {
        let state = self.clone();
        let spawned = std::thread::Builder::new().name(name.into()).stack_size(8 << 20).spawn(move || {
            let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run));
            if let Err(reason) = outcome.unwrap_or_else(|_| Err("a thread has panicked".into())) {
                state.request_restart(RestartReason::Failed(reason.to_string()));
            }
        });
        if let Err(error) = spawned {
            self.request_restart(RestartReason::Failed(format!("could not start threads: {error}")));
        }
    }
}

impl Cluster for InstanceState {
    fn status(&self) -> ClusterStatus {
        let status = self.status.lock();
        ClusterStatus { local_member: self.local_member_status(&status), ..status.clone() }
    }

    fn request_promotion(&self) {
        let Some(state) = self.weak_self.upgrade() else { return };
        state.clone().spawn_essential_thread("redoubt-warming", move || {
            state.cache_warmer.warm_cache();
            state.send_to_router(&Request::Failover { to: Some(state.join_response.id) });
            Ok(())
        });
    }

    fn forward_cancel(&self, pid: i32, secret: CancelSecret) {
        self.send_to_router(&Request::Cancel { pid, secret });
    }

    fn request_catch_up(&self) -> Option<WaitCondition> {
        let question = self.last_sync_request_number.fetch_add(1, Ordering::SeqCst) + 1;
        // If there is no writer, the request is sent to the next one.
        self.send_to_writer(&ReaderToWriterMessage::Question(question));
        Some(WaitCondition::CaughtUp(question))
    }

    fn pause_replay(&self, is_wanted: bool) {
        self.update_status(|status| status.pause_state.set_requested(is_wanted));
    }

    fn wait(&self, goal: WaitCondition, patience: Duration) -> bool {
        let is_reached = |status: &ClusterStatus| match goal {
            WaitCondition::Visible(lsn) => self.vdl() >= lsn,
            WaitCondition::AppliedByReaders(lsn) => {
                status.wal_senders.values().all(|sender| sender.applied_lsn >= lsn.get())
            }
            WaitCondition::CaughtUp(question) => {
                self.writer_volume.get().is_some()
                    || self.last_completed_sync_id.load(Ordering::Acquire) >= question
            }
            WaitCondition::Promoted => status.local_member.role == Role::Writer,
        };
        let mut status = self.status.lock();
        self.status_changed.wait_while_for(&mut status, |status| !is_reached(status), patience);
        is_reached(&status)
    }
}

impl ReadReplicaDirectory for InstanceState {
    fn available_readers(&self) -> Vec<u64> {
        let members = self.status.lock().members.clone();
        let current =
            members.iter().filter(|member| member.role == Role::Reader && member.lag_us <= MAX_READER_LAG_US);
        current.map(|member| member.run).filter(|run| self.is_alive(*run)).collect()
    }

    fn is_alive(&self, reader: u64) -> bool {
        let limit_ms = self.join_response.lease_ms.max(MIN_GOSSIP_WAIT_MS);
        self.last_heartbeats
            .lock()
            .get(&reader)
            .is_some_and(|(_, heard_ms)| self.now_ms() < heard_ms + limit_ms)
    }

    fn connect(&self, reader: u64) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        self.router_link.send(&Request::Tasks { reader }, &[theirs.into()]).map(|()| ours)
    }

    fn wait_for_lsn(&self, lsn: Lsn) {
        self.wait(WaitCondition::Visible(lsn), Duration::from_micros(MAX_READER_LAG_US));
    }
}
