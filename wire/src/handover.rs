//! Connection handover during a switchover. Connections stop between transactions, and then move to the next writer
//! together.

mod moved_connection;
mod receiver;
mod returning;
mod route;

pub(crate) use moved_connection::MovedConnection;
pub use receiver::{EndedSessions, HandoverManifest, HandoverReport};
pub(crate) use returning::OfferTurn;
pub use returning::{ReadAddress, SessionCourier};

use crate::SecretBytes;
use crate::socket::Socket;
use crate::tls::SerializedTlsState;
use parking_lot::Mutex;
use receiver::HandoverReceiver;
use redoubt_error::{PgError, code};
use redoubt_page::Lsn;
use redoubt_session::settings::Parameter;
use redoubt_session::{Instance, MovedSession, Session};
use returning::WayBack;
use route::ForwardingRoute;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::mem::take;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, watch};

/// How long a handover waits for sessions that were signalled to terminate or to move to the next instance.
const SESSION_EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a handover rechecks a condition that it is waiting for. It has to poll because it is not notified when
/// locks change.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A client's stream, which may support being handed over to another process.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Checks that another process can take over the stream. If it cannot, the error gives the reason.
    fn check_movable(&self) -> Result<(), &'static str> {
        Ok(())
    }

    /// Consumes the stream and returns what another process needs to take it over.
    fn detach(self) -> io::Result<(OwnedFd, Option<SerializedTlsState>)>;
}

impl Transport for Socket {
    fn detach(self) -> io::Result<(OwnedFd, Option<SerializedTlsState>)> {
        Ok((self.duplicate_fd()?, None))
    }
}

/// The sessions that an instance hands over.
pub struct HandedOverSessions {
    /// Each session's socket and serialized state, in the order in which to resume them. The state may contain TLS
    /// keys, so it must never be written to disk, and must reach at most one instance. The last entry is the instance's
    /// statistics, which travel as a session does, with a socket that leads nowhere.
    pub sessions: Vec<(OwnedFd, SecretBytes)>,
    /// The summary of the handover, to pass to [`crate::ConnectionHost::reserve_for_incoming_sessions`] on the next
    /// instance.
    pub manifest: HandoverManifest,
}

/// Returns the error sent to a client whose session cannot be handed over to the next writer.
pub(crate) fn switchover_error(reason: &str) -> PgError {
    PgError::new(code::ADMIN_SHUTDOWN, "terminating connection due to switchover")
        .detail(format!("The session could not move: {reason}."))
}

#[derive(Default)]
pub(crate) struct Handover {
    pub(crate) receiver: HandoverReceiver,
    has_begun: AtomicBool,
    /// Whether sessions that hold advisory locks must now stop for the handover too. They stop later than other
    /// sessions, so that sessions waiting for a briefly held lock can finish.
    must_stop_advisory_lock_holders: AtomicBool,
    /// For each process ID, the session's name and the reason to report if the session cannot be handed over.
    failure_reasons: Mutex<BTreeMap<i32, (String, &'static str)>>,
    connection_count: AtomicUsize,
    /// For each connection, the routers that its traffic passes through. The key is the route's memory address.
    routes: Mutex<BTreeMap<usize, Arc<ForwardingRoute>>>,
    stopped_connection_count: AtomicUsize,
    /// The LSN up to which the log must be durable before the stopped sessions may move to the next instance.
    required_durable_lsn: AtomicU64,
    /// The process IDs of the sessions that had already been signalled to terminate before the instance began to shut
    /// down.
    terminated_pids: Mutex<Vec<i32>>,
    /// Whether the notification queue is complete, because no more notifications can commit on this instance.
    is_notification_queue_complete: AtomicBool,
    may_detach_sessions: watch::Sender<bool>,
    detached_connections: Mutex<Vec<(OwnedFd, MovedConnection)>>,
    /// Notified when a connection stops, detaches or ends, or when a session ends.
    state_changed: Arc<Notify>,
    courier: OnceLock<Arc<dyn SessionCourier>>,
    /// Held while a session is offered to a reader, so that one client at a time waits for the answer.
    offer_turn: Arc<tokio::sync::Mutex<()>>,
}

/// One connection's registration for being handed over to another instance. It exists from the time that the
/// connection's socket is accepted.
pub(crate) struct HandoverHandle(Arc<Handover>, Arc<ForwardingRoute>);

impl Handover {
    pub(crate) fn register_connection(
        self: &Arc<Self>,
        routers: BTreeSet<u16>,
        read_address: Option<ReadAddress>,
    ) -> HandoverHandle {
        self.connection_count.fetch_add(1, Ordering::SeqCst);
        let route = Arc::new(ForwardingRoute {
            routers,
            must_drain: AtomicBool::new(false),
            way_back: read_address.map(WayBack::new),
        });
        self.routes.lock().insert(Arc::as_ptr(&route).addr(), route.clone());
        HandoverHandle(self.clone(), route)
    }

    /// Runs the handover, giving running transactions up to `timeout` to end. Returns the sessions that can move, with
    /// those that LISTEN first. All other sessions have ended by then.
    pub(crate) async fn run(&self, instance: &Instance, timeout: Duration) -> HandedOverSessions {
        let all_stopped = || {
            self.stopped_connection_count.load(Ordering::SeqCst)
                >= self.connection_count.load(Ordering::SeqCst)
        };
        let changed = self.state_changed.clone();
        instance.on_session_end(move || changed.notify_one());
        self.has_begun.store(true, Ordering::SeqCst);
        let begun = Instant::now();
        self.set_default_failure_reasons(instance.client_sessions(true), "replication connection");
        instance.end_replication_connections();
        instance.wake_all();
        let only_holders_run = || {
            let running = self
                .connection_count
                .load(Ordering::SeqCst)
                .saturating_sub(self.stopped_connection_count.load(Ordering::SeqCst));
            instance.advisory_holder_count_if_no_waiters().is_some_and(|holders| holders >= running)
        };
        self.wait_until(timeout / 2, || all_stopped() || only_holders_run()).await;
        self.must_stop_advisory_lock_holders.store(true, Ordering::SeqCst);
        instance.wake_all();
        self.wait_until(timeout.saturating_sub(begun.elapsed()).max(timeout / 2), all_stopped).await;
        self.receiver.set_expected_manifest(instance, None);
        self.set_default_failure_reasons(
            instance.client_sessions(false),
            "still in a transaction after redoubt.switchover_wait_ms",
        );
        *self.terminated_pids.lock() = instance.terminating_session_pids();
        instance.shut_down();
        self.wait_until(SESSION_EXIT_TIMEOUT, || {
            instance.session_count() <= self.stopped_connection_count.load(Ordering::SeqCst)
        })
        .await;
        let has_all_notifications =
            self.wait_until(SESSION_EXIT_TIMEOUT, || !instance.is_committing_notifications()).await;
        self.is_notification_queue_complete.store(has_all_notifications, Ordering::SeqCst);
        self.wait_for_durable_log(instance).await;
        self.may_detach_sessions.send_replace(true);
        self.wait_until(SESSION_EXIT_TIMEOUT, || {
            self.detached_connections.lock().len() >= self.stopped_connection_count.load(Ordering::SeqCst)
        })
        .await;
        self.take_detached_sessions(instance)
    }

    /// Waits for the log to be durable, so that the next writer sees all asynchronous commits, including those of
    /// sessions that have ended. If storage is slow, this wait adds little delay, because the next writer could not
    /// commit until storage responds either.
    async fn wait_for_durable_log(&self, instance: &Instance) {
        let position = Lsn::new(self.required_durable_lsn.load(Ordering::SeqCst))
            .max(instance.last_asynchronous_commit_lsn());
        let limit = Duration::from_secs(instance.settings().int(Parameter::FailoverWait) as u64);
        let _checked_below = tokio::time::timeout(limit, instance.flush_log(position)).await;
        if instance.durable_lsn() < position {
            tracing::warn!("storage has not confirmed the end of the log; asynchronous commits may be lost");
        }
    }

    /// Records `reason` as the cause of a failed handover for each of these sessions that has none yet.
    fn set_default_failure_reasons(&self, sessions: Vec<(i32, String)>, reason: &'static str) {
        let mut reasons = self.failure_reasons.lock();
        for (process_id, name) in sessions {
            reasons.entry(process_id).or_insert((name, reason));
        }
    }

    fn take_detached_sessions(&self, instance: &Instance) -> HandedOverSessions {
        let (mut left, mut reasons) =
            (take(&mut *self.detached_connections.lock()), take(&mut *self.failure_reasons.lock()));
        left.sort_by_key(|(_, luggage)| (!luggage.session.is_listening(), !luggage.session.holds_locks()));
        let number = RandomState::new().hash_one(());
        let listeners = left.iter().filter(|(_, luggage)| luggage.session.is_listening()).count();
        let statistics = receiver::encode_statistics(instance, number);
        let mut manifest = HandoverManifest {
            number,
            sessions: left.len(),
            lock_holders: 0,
            listeners,
            has_statistics: statistics.is_some(),
            report: HandoverReport::default(),
        };
        for (_, luggage) in &mut left {
            luggage.manifest = Some(number);
            manifest.lock_holders += usize::from(luggage.session.holds_locks());
            reasons.remove(&luggage.session.process_id());
        }
        reasons.into_values().for_each(|(name, reason)| manifest.report.record_ended_session(name, reason));
        HandedOverSessions {
            sessions: left
                .into_iter()
                .map(|(socket, luggage)| (socket, luggage.encode()))
                .chain(statistics)
                .collect(),
            manifest,
        }
    }

    /// Waits until `is_done` returns true, and returns whether that happened within `timeout`.
    async fn wait_until(&self, timeout: Duration, is_done: impl Fn() -> bool) -> bool {
        let done = async {
            while !is_done() {
                let _no_news = tokio::time::timeout(POLL_INTERVAL, self.state_changed.notified()).await;
            }
        };
        tokio::time::timeout(timeout, done).await.is_ok()
    }
}

impl HandoverHandle {
    /// Whether the connection must stop for a handover before it begins its next transaction.
    #[inline]
    pub(crate) fn must_stop_for_handover(&self, session: &Session) -> bool {
        self.0.has_begun.load(Ordering::SeqCst)
            && (self.0.must_stop_advisory_lock_holders.load(Ordering::SeqCst) || !session.has_session_locks())
            || self.must_drain()
    }

    /// Records the reason to report if the session cannot be handed over to the next instance.
    pub(crate) fn record_failure_reason(&self, session: &Session, reason: &'static str) {
        self.0.failure_reasons.lock().insert(session.process_id(), (session.display_name(), reason));
    }

    /// Marks this connection as stopped for the handover, then waits for all other connections to stop and for the log
    /// to be durable up to `position`. Returns the reason if the session cannot move after all.
    /// [`HandoverHandle::submit_connection`] must be called afterwards in either case.
    pub(crate) async fn stop_and_wait(
        &self,
        instance: &Instance,
        session: &MovedSession,
        position: Lsn,
    ) -> Result<(), &'static str> {
        self.0.required_durable_lsn.fetch_max(position.get(), Ordering::SeqCst);
        self.0.stopped_connection_count.fetch_add(1, Ordering::SeqCst);
        self.0.state_changed.notify_one();
        let _sender_is_ours =
            self.0.may_detach_sessions.subscribe().wait_for(|may_leave| *may_leave).await.is_ok();
        if self.0.terminated_pids.lock().contains(&session.process_id()) {
            Err("it was being terminated")
        } else if instance.durable_lsn() < position {
            Err("asynchronous commits were not durable after redoubt.failover_wait_s")
        } else if session.is_listening() && !self.0.is_notification_queue_complete.load(Ordering::SeqCst) {
            Err("it could have missed notifications")
        } else {
            Ok(())
        }
    }

    /// Adds the detached connection to the handover. Pass `None` if it cannot move, for example because the client has
    /// disconnected.
    pub(crate) fn submit_connection(&self, moved: Option<(OwnedFd, MovedConnection)>) {
        self.0.stopped_connection_count.fetch_sub(usize::from(moved.is_none()), Ordering::SeqCst);
        self.0.detached_connections.lock().extend(moved);
        self.0.state_changed.notify_one();
    }
}

impl Drop for HandoverHandle {
    fn drop(&mut self) {
        self.0.routes.lock().remove(&Arc::as_ptr(&self.1).addr());
        self.0.connection_count.fetch_sub(1, Ordering::SeqCst);
        self.0.state_changed.notify_one();
    }
}
