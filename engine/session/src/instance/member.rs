//! What its cluster does to an instance's sessions.

use super::{Instance, Registration, raise};
use crate::CancelSecret;
use crate::activity::MovedActivity;
use crate::cluster::{Cluster, Readers};
use redoubt_commands::ddl::database_lock;
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{Interrupt, LockTag};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Registration {
    /// The cancel key, and the row of `pg_stat_activity`. The lifeline has this instance's statistics and interrupts.
    pub(crate) fn describe_for_move(&self) -> ((i32, CancelSecret), MovedActivity) {
        let Registration { process_id, secret, activity, lifeline: _, waker: _, instance: _ } = self;
        ((*process_id, *secret), activity.lock().describe_for_move())
    }
}

impl Instance {
    /// Makes it one of several, before it has sessions. They only read until [`Instance::end_recovery`].
    pub fn join_cluster(&self, cluster: Arc<dyn Cluster>) {
        self.choose_process_ids(cluster.status().own.run);
        self.cluster.get_or_init(|| cluster);
        self.set_recovery("on");
    }

    /// Sessions keep their process ids when they move, so an instance that may receive some counts from a random place.
    pub fn choose_process_ids(&self, random: u64) {
        self.next_process_id.store((random % u64::from(super::PROCESS_IDS)) as u32, Ordering::Relaxed);
    }

    /// The process ids of the sessions that have been told to end.
    pub fn terminated_sessions(&self) -> Vec<i32> {
        let sessions = self.sessions.lock();
        sessions.iter().filter(|(_, session)| session.lifeline.is_terminated()).map(|(pid, _)| *pid).collect()
    }

    /// Sends the log up to `lsn`, and waits until that is durable.
    ///
    /// # Errors
    /// When this writer is fenced or has failed.
    pub async fn flush_log(&self, lsn: Lsn) -> PgResult<()> {
        if self.durable_end() >= lsn {
            return Ok(());
        }
        self.hasten(lsn);
        self.durability.wait(lsn).await
    }

    /// Lets it divide queries among the readers, and run parts for other instances of the same `version`.
    pub fn share_queries(&self, readers: Arc<dyn Readers>, version: &str) {
        self.shared.share_queries(readers, version, &self.settings());
    }

    /// Runs the parts of queries that come over a socket from another instance.
    pub fn run_tasks(&self, socket: UnixStream) {
        if let Some(peers) = self.shared.peers.get() {
            peers.serve(socket);
        }
    }

    /// Its way to the other instances, if there can be any.
    pub fn cluster(&self) -> Option<&dyn Cluster> {
        self.cluster.get().map(Arc::as_ref)
    }

    /// The process ids and names of its replication connections, or of its other clients.
    pub fn client_sessions(&self, replication: bool) -> Vec<(i32, String)> {
        let sessions = self.sessions.lock();
        let clients =
            sessions.iter().filter(|(_, session)| !session.is_worker).filter_map(|(pid, session)| {
                let activity = session.activity.lock();
                (activity.sender.is_some() == replication)
                    .then(|| (*pid, crate::moving::name(*pid, &activity)))
            });
        clients.collect()
    }

    /// False while it is a writer whose lease has run out.
    pub fn may_answer(&self) -> bool {
        self.durability.may_answer()
    }

    /// It is the writer now. Sessions may write from their next transaction on.
    pub fn end_recovery(&self) {
        self.set_recovery("off");
    }

    fn set_recovery(&self, value: &str) {
        let mut settings = self.settings.write();
        for fact in [Parameter::InHotStandby, Parameter::TransactionReadOnly] {
            Arc::make_mut(&mut settings).set_fact(fact, value);
        }
        self.reloads.fetch_add(1, Ordering::Release);
    }

    /// Cancels a statement of one of this instance's sessions, if the secret is the session's own.
    pub fn cancel_here(&self, process_id: i32, secret: CancelSecret) {
        self.interrupt(process_id, Interrupt::Cancel, Some(secret));
    }

    /// Ends sessions whose locks keep replay waiting.
    pub fn end_conflicting(&self, process_ids: &[i32]) {
        for process_id in process_ids {
            self.interrupt(*process_id, Interrupt::RecoveryConflict, None);
        }
    }

    /// Ends the sessions in the databases among `locked`: the writer has dropped or renamed those.
    pub fn vacate_databases(&self, locked: &[LockTag]) {
        for session in self.sessions.lock().values() {
            if locked.contains(&database_lock(session.activity.lock().database)) {
                raise(session, Interrupt::RecoveryConflict);
            }
        }
    }

    /// On a reader that has lost its stream for good: ends the sessions that have snapshots.
    pub fn expire_snapshots(&self) {
        let engine = &self.shared.engine;
        for backend in engine.txns().backends() {
            if engine.pool().is_replaying() && backend.xmin().is_some() {
                self.interrupt(backend.pid(), Interrupt::SnapshotTooOld, None);
            }
        }
    }

    /// Has `tell` called whenever a session has ended. Only the first call counts.
    pub fn on_session_left(&self, tell: impl Fn() + Send + Sync + 'static) {
        self.on_session_left.get_or_init(|| Box::new(tell));
    }

    /// Makes all sessions that wait for their clients look around.
    pub fn wake_all(&self) {
        for session in self.sessions.lock().values() {
            session.waker.lock().iter().for_each(|wake| wake());
        }
    }
}
