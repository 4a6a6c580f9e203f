//! The operations that the cluster performs on an instance and its sessions.

use super::{Instance, SessionRegistration, interrupt_and_wake};
use crate::CancelSecret;
use crate::activity::MovedActivity;
use crate::cluster::{Cluster, ReadReplicaDirectory};
use redoubt_commands::ddl::database_lock_tag;
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_statement::settings::Parameter;
use redoubt_txn::{Interrupt, LockTag};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl SessionRegistration {
    /// Returns the session's cancel key and its `pg_stat_activity` row, for its move to another instance. The session
    /// handle does not move, because its statistics and interrupts belong to this instance.
    pub(crate) fn export_for_move(&self) -> ((i32, CancelSecret), MovedActivity) {
        let SessionRegistration { process_id, secret, activity, handle: _, waker: _, instance: _ } = self;
        ((*process_id, *secret), activity.lock().export_for_move())
    }
}

impl Instance {
    /// Makes the instance a cluster member. Must be called before it has sessions. Sessions are read-only until
    /// [`Instance::end_recovery`].
    pub fn join_cluster(&self, cluster: Arc<dyn Cluster>) {
        self.seed_process_ids(cluster.status().local_member.run);
        self.cluster.get_or_init(|| cluster);
        self.set_in_hot_standby("on");
    }

    /// Starts process IDs at a random value. Sessions keep their process IDs when they move between instances, so an
    /// instance that may receive sessions must avoid handing out the same IDs as the others.
    pub fn seed_process_ids(&self, random: u64) {
        self.next_process_id
            .store((random % u64::from(super::SESSION_PROCESS_ID_LIMIT)) as u32, Ordering::Relaxed);
    }

    /// Waits until a session has this process ID, or `limit` has passed.
    pub fn wait_for_session(&self, process_id: i32, limit: std::time::Duration) {
        let mut sessions = self.sessions.lock();
        self.session_started.wait_while_for(&mut sessions, |all| !all.contains_key(&process_id), limit);
    }

    /// Returns the process IDs of the sessions that have been told to terminate.
    pub fn terminating_session_pids(&self) -> Vec<i32> {
        let sessions = self.sessions.lock();
        sessions.iter().filter(|(_, session)| session.handle.is_terminated()).map(|(pid, _)| *pid).collect()
    }

    /// Sends the log up to `lsn`, and waits until it is durable.
    ///
    /// # Errors
    /// Fails if this writer is fenced or has failed.
    pub async fn flush_log(&self, lsn: Lsn) -> PgResult<()> {
        if self.durable_lsn() >= lsn {
            return Ok(());
        }
        self.request_flush(lsn);
        self.durability.wait(lsn).await
    }

    /// Allows the instance to distribute queries across the readers, and to run query fragments for other instances of
    /// the same `version`.
    pub fn enable_distributed_queries(&self, readers: Arc<dyn ReadReplicaDirectory>, version: &str) {
        self.shared.enable_distributed_queries(readers, version, &self.settings());
    }

    /// Sets the callback that fails unless the disks have room for new pages that compress to the given number of
    /// bytes.
    pub fn set_disk_space_check(&self, check: impl Fn(u64) -> Result<(), String> + Send + Sync + 'static) {
        self.shared.disk_space_check.get_or_init(|| Box::new(check));
    }

    /// Sets the manager of the cluster's branches and of its past.
    pub fn set_branch_manager(&self, manager: Arc<dyn crate::branches::BranchManager>) {
        self.shared.branch_manager.get_or_init(|| manager);
    }

    /// Returns the manager of the cluster's branches and of its past, unless this server is itself a branch.
    pub fn branch_manager(&self) -> Option<&Arc<dyn crate::branches::BranchManager>> {
        self.shared.branch_manager.get()
    }

    /// Runs the query fragments that another instance sends over a socket.
    pub fn run_query_fragments(&self, socket: UnixStream) {
        if let Some(peers) = self.shared.peer_connections.get() {
            peers.clone().run_fragments(socket);
        }
    }

    /// Returns the interface to the other instances, if this instance is in a cluster.
    pub fn cluster(&self) -> Option<&dyn Cluster> {
        self.cluster.get().map(Arc::as_ref)
    }

    /// Returns the process IDs and names of the replication connections if `replication` is set, and otherwise those of
    /// the other client sessions.
    pub fn client_sessions(&self, replication: bool) -> Vec<(i32, String)> {
        let sessions = self.sessions.lock();
        let clients =
            sessions.iter().filter(|(_, session)| !session.is_worker).filter_map(|(pid, session)| {
                let activity = session.activity.lock();
                (activity.wal_sender_progress.is_some() == replication)
                    .then(|| (*pid, crate::session_move::describe_session(*pid, &activity)))
            });
        clients.collect()
    }

    /// Whether responses may be sent to clients. False while this is a writer whose lease has expired.
    pub fn may_respond_to_clients(&self) -> bool {
        self.durability.may_send_responses()
    }

    /// Marks the instance as the writer. Sessions may write from their next transaction on.
    pub fn end_recovery(&self) {
        self.set_in_hot_standby("off");
    }

    fn set_in_hot_standby(&self, value: &str) {
        let mut settings = self.settings.write();
        for fact in [Parameter::InHotStandby, Parameter::TransactionReadOnly] {
            Arc::make_mut(&mut settings).set_internal(fact, value);
        }
        self.reload_count.fetch_add(1, Ordering::Release);
    }

    /// Cancels a statement in one of this instance's sessions, if `secret` matches. The request is not forwarded.
    pub fn cancel_local_statement(&self, process_id: i32, secret: CancelSecret) {
        self.interrupt(process_id, Interrupt::Cancel, Some(secret));
    }

    /// Terminates sessions whose locks block replay.
    pub fn terminate_conflicting_sessions(&self, process_ids: &[i32]) {
        for process_id in process_ids {
            self.interrupt(*process_id, Interrupt::RecoveryConflict, None);
        }
    }

    /// Terminates the sessions in the databases whose locks are in `locked`, because the writer has dropped or renamed
    /// them.
    pub fn terminate_sessions_in_databases(&self, locked: &[LockTag]) {
        for session in self.sessions.lock().values() {
            if locked.contains(&database_lock_tag(session.activity.lock().database)) {
                interrupt_and_wake(session, Interrupt::RecoveryConflict);
            }
        }
    }

    /// Terminates the sessions that hold snapshots, on a reader that has permanently lost its log stream.
    pub fn terminate_snapshot_holders(&self) {
        let engine = &self.shared.engine;
        for backend in engine.txns().backends() {
            if engine.pool().is_replaying() && backend.xmin().is_some() {
                self.interrupt(backend.pid(), Interrupt::SnapshotTooOld, None);
            }
        }
    }

    /// Sets a callback that runs whenever a session ends. Only the first call has an effect.
    pub fn on_session_end(&self, tell: impl Fn() + Send + Sync + 'static) {
        self.on_session_end.get_or_init(|| Box::new(tell));
    }

    /// Wakes all sessions that are waiting for their clients, so that they check for pending work.
    pub fn wake_all(&self) {
        for session in self.sessions.lock().values() {
            session.waker.lock().iter().for_each(|wake| wake());
        }
    }
}
