//! The receiving side of a handover, and the report on each session's outcome.

use crate::SecretBytes;
use parking_lot::{Condvar, Mutex};
use redoubt_error::{PgError, PgResult, code};
use redoubt_session::{Instance, MovedSession, MovedStatistics, Session};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of sessions that a handover report lists by name for each reason why sessions were not moved. The
/// server log lists all of them.
const MAX_SESSIONS_LISTED_PER_REASON: usize = 10;
/// The prefix that tells serialized statistics from a serialized connection.
const STATISTICS_PREFIX: &[u8] = b"statistics ";

/// A report on which sessions were handed over and which ended when an instance stepped down as the writer.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct HandoverReport {
    /// The number of sessions that the next instance resumed.
    pub moved: usize,
    /// The sessions that ended instead of being handed over, by reason.
    pub ended: BTreeMap<String, EndedSessions>,
}

/// Sessions that have ended for one reason.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct EndedSessions {
    /// The number of sessions.
    pub count: usize,
    /// The process ID, application and client address of the first few sessions that ended instead of being handed
    /// over.
    pub names: Vec<String>,
}

/// The information about a handover that the next instance needs before it runs any statement. It contains no secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct HandoverManifest {
    /// A random ID of the handover.
    pub(super) number: u64,
    /// The number of sessions that are being handed over.
    pub(super) sessions: usize,
    pub(super) lock_holders: usize,
    /// How many of the sessions LISTEN on a channel.
    pub(super) listeners: usize,
    /// Whether statistics follow the sessions. Release 0.6.0 sends none.
    #[serde(default)]
    pub(super) has_statistics: bool,
    pub(super) report: HandoverReport,
}

impl HandoverManifest {
    /// Returns the number of sessions that are being handed over.
    pub fn session_count(&self) -> usize {
        self.sessions
    }

    fn has_listening_sessions(&self) -> bool {
        self.listeners > 0
    }
}

/// The state of an incoming handover of sessions. Advisory locks stay frozen until all sessions that hold advisory
/// locks have arrived. Notifications are retained until all listening sessions have arrived.
#[derive(Default)]
pub(crate) struct HandoverReceiver {
    expected_manifest: Mutex<Option<HandoverManifest>>,
    state_changed: Condvar,
}

impl HandoverReport {
    pub(super) fn record_ended_session(&mut self, session: String, reason: &str) {
        tracing::info!(%session, reason, "a session could not move");
        let ended = self.ended.entry(reason.into()).or_default();
        ended.count += 1;
        ended.names.extend((ended.count <= MAX_SESSIONS_LISTED_PER_REASON).then_some(session));
    }
}

/// Serializes the instance's statistics for the handover with this ID, in the form of a session.
pub(super) fn encode_statistics(instance: &Instance, number: u64) -> Option<(OwnedFd, SecretBytes)> {
    let mut bytes = SecretBytes::from(STATISTICS_PREFIX.to_vec());
    serde_json::to_writer(&mut bytes, &(number, instance.export_statistics())).ok()?;
    Some((UnixStream::pair().ok()?.0.into(), bytes))
}

impl HandoverReceiver {
    /// If `bytes` are another instance's statistics, adds them to this instance's and returns true.
    pub(crate) fn accept_statistics(&self, instance: &Instance, bytes: &[u8]) -> bool {
        let Some(json) = bytes.strip_prefix(STATISTICS_PREFIX) else { return false };
        let Ok((number, statistics)) = serde_json::from_slice::<(u64, MovedStatistics)>(json) else {
            tracing::warn!("the previous instance's statistics could not be read");
            return true;
        };
        if let Err(error) = instance.merge_statistics(statistics) {
            tracing::warn!(error = error.message(), "some of the previous instance's statistics are lost");
        }
        if let Some(manifest) = self.expected_manifest.lock().as_mut().filter(|now| now.number == number) {
            manifest.has_statistics = false;
        }
        self.state_changed.notify_all();
        true
    }

    /// Sets which handover of sessions this instance expects. A session that arrives late from the previous handover is
    /// rejected if it holds advisory locks or has run LISTEN.
    pub(crate) fn set_expected_manifest(&self, instance: &Instance, manifest: Option<HandoverManifest>) {
        let mut expected = self.expected_manifest.lock();
        match &manifest {
            Some(HandoverManifest { lock_holders: 0, .. }) => instance.thaw_advisory_locks(),
            // Without a manifest, this instance's own sessions are about to leave.
            _ => instance.freeze_advisory_locks(),
        }
        match &manifest {
            Some(manifest) if manifest.has_listening_sessions() => instance.retain_notifications(),
            _ => instance.stop_retaining_notifications(),
        }
        // Without this, a server that has no router would number its process IDs from 1 again.
        if let Some(HandoverManifest { number, sessions: 1.., .. }) = &manifest {
            instance.seed_process_ids(*number);
        }
        *expected = manifest;
        self.state_changed.notify_all();
    }

    /// Resumes a handed-over session and counts it in the handover report. A session that holds advisory locks or has
    /// run LISTEN is accepted only if it belongs to the handover that this instance currently expects.
    pub(crate) fn resume_session(
        &self,
        instance: &Arc<Instance>,
        number: Option<u64>,
        moved: MovedSession,
    ) -> PgResult<Session> {
        let (name, holds_locks, listens) =
            (moved.name().to_owned(), moved.holds_locks(), moved.is_listening());
        // Resume outside the mutex, because a login can wait for a transaction that is waiting for advisory locks to be
        // unfrozen.
        let session = Session::resume(instance, moved);
        let mut expected = self.expected_manifest.lock();
        let manifest = expected.as_mut().filter(|manifest| Some(manifest.number) == number);
        let is_in_time = |manifest: &HandoverManifest| {
            (!holds_locks || manifest.lock_holders > 0) && (!listens || manifest.has_listening_sessions())
        };
        let Some(manifest) = manifest.filter(|manifest| is_in_time(manifest)) else {
            return if holds_locks {
                Err(PgError::new(
                    code::LOCK_NOT_AVAILABLE,
                    "its advisory locks were released before it reached this instance",
                ))
            } else if listens {
                Err(PgError::new(
                    code::ADMIN_SHUTDOWN,
                    "its notifications were discarded before it reached this instance",
                ))
            } else {
                session
            };
        };
        match &session {
            Ok(_) => manifest.report.moved += 1,
            Err(error) => manifest.report.record_ended_session(name, error.message()),
        }
        manifest.sessions = manifest.sessions.saturating_sub(1);
        manifest.lock_holders -= usize::from(holds_locks);
        if holds_locks && manifest.lock_holders == 0 {
            instance.thaw_advisory_locks();
        }
        manifest.listeners -= usize::from(listens);
        if !manifest.has_listening_sessions() {
            instance.stop_retaining_notifications();
        }
        self.state_changed.notify_all();
        session
    }

    /// Waits until all sessions of a handover have arrived, or none has arrived for `timeout`. Returns `None` if
    /// another handover has begun meanwhile.
    pub(crate) fn wait_for_sessions(
        &self,
        instance: &Instance,
        manifest: &HandoverManifest,
        timeout: Duration,
    ) -> Option<HandoverReport> {
        let mut expected = self.expected_manifest.lock();
        while expected
            .as_ref()
            .is_some_and(|now| now.number == manifest.number && (now.sessions > 0 || now.has_statistics))
            && !self.state_changed.wait_for(&mut expected, timeout).timed_out()
        {}
        let HandoverManifest { sessions, mut report, .. } =
            expected.take_if(|now| now.number == manifest.number)?;
        instance.thaw_advisory_locks();
        instance.stop_retaining_notifications();
        if sessions > 0 {
            report.ended.entry("did not reach the next instance in time".into()).or_default().count +=
                sessions;
        }
        Some(report)
    }
}
