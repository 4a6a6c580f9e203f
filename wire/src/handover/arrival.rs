//! The receiving side of a handover, and the count of what became of each session.

use parking_lot::{Condvar, Mutex};
use redoubt_error::{PgError, PgResult, code};
use redoubt_session::{Instance, MovedSession, Session};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A report names so many sessions for each reason. The log has all.
const NAMES_PER_REASON: usize = 10;

/// What became of the sessions of an instance that has stepped down.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct MoveReport {
    /// How many the next instance has continued.
    pub moved: usize,
    /// The others, by reason.
    pub ended: BTreeMap<String, EndedSessions>,
}

/// Sessions that have ended for one reason.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct EndedSessions {
    /// How many.
    pub count: usize,
    /// Process id, application and address of the first few.
    pub names: Vec<String>,
}

/// What the next instance has to know before it runs a statement. It holds no secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// Drawn for each handover.
    pub(super) number: u64,
    /// How many sessions are on their way, and how many of those hold advisory locks.
    pub(super) sessions: usize,
    pub(super) lock_holders: usize,
    /// How many of them listen. Release 0.5.0 does not say.
    pub(super) listeners: Option<usize>,
    pub(super) report: MoveReport,
}

impl Manifest {
    fn awaits_listeners(&self) -> bool {
        self.listeners.unwrap_or(self.sessions) > 0
    }
}

/// Advisory locks are frozen while the expected manifest has lock holders left, and notifications are retained while it has
/// listeners left.
#[derive(Default)]
pub(crate) struct Arrival {
    expected: Mutex<Option<Manifest>>,
    changed: Condvar,
}

impl MoveReport {
    pub(super) fn note_ended(&mut self, session: String, reason: &str) {
        tracing::info!(%session, reason, "a session could not move");
        let ended = self.ended.entry(reason.into()).or_default();
        ended.count += 1;
        ended.names.extend((ended.count <= NAMES_PER_REASON).then_some(session));
    }
}

impl Arrival {
    /// Replaces the manifest before, whose remaining lock holders and listeners are refused.
    pub(crate) fn expect(&self, instance: &Instance, manifest: Option<Manifest>) {
        let mut expected = self.expected.lock();
        match &manifest {
            Some(Manifest { lock_holders: 0, .. }) => instance.thaw_advisory_locks(),
            // Without a manifest, this instance's own sessions are about to leave.
            _ => instance.freeze_advisory_locks(),
        }
        match &manifest {
            Some(manifest) if manifest.awaits_listeners() => instance.retain_notifications(),
            _ => instance.release_notifications(),
        }
        // A server without a router would count from 1 again.
        if let Some(Manifest { number, sessions: 1.., .. }) = &manifest {
            instance.choose_process_ids(*number);
        }
        *expected = manifest;
        self.changed.notify_all();
    }

    /// Continues and counts a session. One that has locks or listens needs its own manifest to be still expected.
    pub(crate) fn admit(
        &self,
        instance: &Arc<Instance>,
        number: Option<u64>,
        moved: MovedSession,
    ) -> PgResult<Session> {
        let (name, holds_locks, listens) = (moved.name().to_owned(), moved.holds_locks(), moved.listens());
        // Not under the mutex: a login can wait for a transaction that waits for the thaw.
        let session = Session::resume(instance, moved);
        let mut expected = self.expected.lock();
        let manifest = expected.as_mut().filter(|manifest| Some(manifest.number) == number);
        let is_in_time = |manifest: &Manifest| {
            (!holds_locks || manifest.lock_holders > 0) && (!listens || manifest.awaits_listeners())
        };
        let Some(manifest) = manifest.filter(|manifest| is_in_time(manifest)) else {
            return if holds_locks {
                Err(PgError::new(code::LOCK_NOT_AVAILABLE, "advisory locks were not kept until it arrived"))
            } else if listens {
                Err(PgError::new(code::ADMIN_SHUTDOWN, "notifications were not kept until it arrived"))
            } else {
                session
            };
        };
        match &session {
            Ok(_) => manifest.report.moved += 1,
            Err(error) => manifest.report.note_ended(name, error.message()),
        }
        manifest.sessions = manifest.sessions.saturating_sub(1);
        manifest.lock_holders -= usize::from(holds_locks);
        if holds_locks && manifest.lock_holders == 0 {
            instance.thaw_advisory_locks();
        }
        manifest.listeners = manifest.listeners.map(|count| count.saturating_sub(usize::from(listens)));
        if !manifest.awaits_listeners() {
            instance.release_notifications();
        }
        self.changed.notify_all();
        session
    }

    /// Waits until all have arrived, or none has for `patience`. Nothing if the manifest has been replaced.
    pub(crate) fn finish(
        &self,
        instance: &Instance,
        manifest: &Manifest,
        patience: Duration,
    ) -> Option<MoveReport> {
        let mut expected = self.expected.lock();
        while expected.as_ref().is_some_and(|now| now.number == manifest.number && now.sessions > 0)
            && !self.changed.wait_for(&mut expected, patience).timed_out()
        {}
        let Manifest { sessions, mut report, .. } = expected.take_if(|now| now.number == manifest.number)?;
        instance.thaw_advisory_locks();
        instance.release_notifications();
        if sessions > 0 {
            report.ended.entry("did not reach the next instance in time".into()).or_default().count +=
                sessions;
        }
        Some(report)
    }
}
