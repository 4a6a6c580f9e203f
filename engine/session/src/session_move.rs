//! Moves a session between two transactions: an instance that steps down exports its state, and the next instance
//! resumes it.
//!
//! A moved session must behave exactly as before, or else it is closed. Each struct with session state is therefore
//! destructured by a pattern without `..`, in its `export_for_move` or `check_may_move`. A new field does not compile
//! until it is handled in one of these ways:
//!
//! 1. It is exported. Its serialized form needs a default, because the previous release does not send it.
//! 2. It prevents the move, and the session is closed with a reason for the operator. `docs/cluster.md` lists those
//!    reasons.
//! 3. It is ignored, with a comment that explains why no client can notice: it is a cache, it ends with a transaction,
//!    or it belongs to the instance.

mod login;
mod statements;
mod statistics;

pub use statistics::MovedStatistics;

use crate::CancelSecret;
use crate::activity::{Activity, MovedActivity};
use crate::advisory::MovedLock;
use crate::instance::Instance;
use crate::session::{ConnectionSlot, Session};
use login::MovedLogin;
use redoubt_buffer::RelNode;
use redoubt_commands::sequence::CachedSequenceState;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use redoubt_routines::routine::MovedRoutineState;
use redoubt_statement::block::BlockState;
use redoubt_statement::session_move::MovedStatementState;
use redoubt_statement::settings::{MovedSettings, Parameter};
use serde::{Deserialize, Serialize};
use statements::MovedStatement;
use std::sync::Arc;

/// All session state that the client can observe.
#[derive(Serialize, Deserialize)]
pub struct MovedSession {
    #[serde(flatten)]
    login: MovedLogin,
    cancel_key: (i32, CancelSecret),
    session_user: String,
    role: String,
    statements: Vec<MovedStatement>,
    channels: Vec<String>,
    /// Each sequence's OID, relation file number and `currval`.
    sequences: Vec<(Oid, u32, i64)>,
    last_sequence: Option<Oid>,
    has_loaded_auto_explain: bool,
    name: String,
    advisory_locks: Vec<MovedLock>,
    details: MovedSessionDetails,
}

/// The parts of a moving session that other modules export and restore.
#[derive(Serialize, Deserialize)]
struct MovedSessionDetails {
    settings: MovedSettings,
    state: MovedStatementState,
    routines: MovedRoutineState,
    activity: MovedActivity,
    log_lines: u64,
    cached_values: Vec<CachedSequenceValues>,
}

/// The values that a session has preallocated from a sequence with CACHE.
#[derive(Serialize, Deserialize)]
struct CachedSequenceValues {
    sequence: Oid,
    node: u32,
    last: i64,
    cached: i64,
    increment: i64,
}

impl MovedSession {
    /// Whether the session listens on any channel, and so needs the notifications that are sent before it arrives.
    pub fn is_listening(&self) -> bool {
        !self.channels.is_empty()
    }

    /// Whether the session holds advisory locks. If so, the instance that it moves to must grant no advisory locks
    /// until the session has reacquired its own.
    pub fn holds_locks(&self) -> bool {
        !self.advisory_locks.is_empty()
    }

    /// Returns the session's process ID on the instance that it left.
    pub fn process_id(&self) -> i32 {
        self.cancel_key.0
    }

    /// Returns a name that identifies the session to an operator. See [`Session::display_name`].
    pub fn name(&self) -> &str {
        &self.name
    }
}

pub(crate) fn describe_session(process_id: i32, activity: &Activity) -> String {
    let host = activity.client_address.map_or("[local]".into(), |(address, _)| address.to_string());
    format!("pid {process_id} {:?} from {host}", activity.application_name)
}

impl Session {
    /// Whether no transaction or statement is in progress.
    pub fn is_between_transactions(&self) -> bool {
        self.txn.get().is_none()
            && self.transaction_block.state() == BlockState::Idle
            && self.portals.is_empty()
    }

    /// Returns a name that identifies the session to an operator: process ID, application and client address.
    pub fn display_name(&self) -> String {
        describe_session(self.process_id(), &self.registration.activity.lock())
    }

    /// Returns the LSN that must be durable before the session moves to another instance. Its next statement must see
    /// every acknowledged commit, and must not get a sequence value that was already handed out.
    pub fn required_lsn_for_move(&self) -> Lsn {
        self.info.backend.durable_lsn_needed_to_migrate().max(self.instance.last_asynchronous_commit_lsn())
    }

    /// Releases the session's advisory locks and adds them to its exported state. Call this once the instance has
    /// stopped granting advisory locks. Returns whether the session holds no other locks.
    pub fn export_locks(&self, moved: &mut MovedSession) -> bool {
        moved.advisory_locks = self.release_advisory_locks_for_move();
        !self.has_session_locks()
    }

    /// Exports the state of a session that is between transactions, or returns the reason why the session cannot move
    /// to another instance. [`Session::export_locks`] must be called afterwards.
    pub fn export_for_move(&mut self) -> Result<MovedSession, &'static str> {
        self.check_may_move()?;
        let state = self.state.export_for_move()?;
        self.apply_reloaded_settings();
        let statements =
            self.export_statements().map_err(|_| "its prepared statements could not be checked")?;
        let settings = self.settings.borrow().export_for_move();
        let (cancel_key, activity) = self.registration.export_for_move();
        let (used, last_sequence) = self.sequences.borrow().export_for_session_move();
        let (mut sequences, mut cached_values) = (Vec::new(), Vec::new());
        for (
            sequence,
            CachedSequenceState {
                rel_node: RelNode(node),
                current_value,
                last_used_value,
                last_reserved_value,
                increment,
            },
        ) in used
        {
            sequences.extend(current_value.map(|current| (sequence, node, current)));
            cached_values.push(CachedSequenceValues {
                sequence,
                node,
                last: last_used_value,
                cached: last_reserved_value,
                increment,
            });
        }
        let (routines, log_lines) =
            (self.routine_state.export_for_move(), self.log_context.export_for_move());
        let channels = self.instance.notifications.channels(self.process_id());
        Ok(MovedSession {
            login: MovedLogin::export_for_move(&self.info, &self.startup_parameters),
            cancel_key,
            session_user: self.settings.text(Parameter::SessionAuthorization).to_owned(),
            role: self.settings.text(Parameter::Role).to_owned(),
            statements,
            channels: channels.iter().map(Arc::to_string).collect(),
            sequences,
            last_sequence,
            has_loaded_auto_explain: self.state.libraries.has_loaded_auto_explain.get(),
            name: self.display_name(),
            advisory_locks: Vec::new(),
            details: MovedSessionDetails { settings, state, routines, activity, log_lines, cached_values },
        })
    }

    /// Exports the state of a session on the writer that would be the same on a reader. Returns `None` if the session has
    /// to stay, which it can do unharmed. A reader has no notifications, and its advisory locks are its own.
    pub fn export_for_reader(&mut self) -> Option<MovedSession> {
        let needs_writer = self.has_session_locks()
            || !self.instance.notifications.channels(self.process_id()).is_empty()
            || &*self.settings.text(Parameter::DefaultTransactionIsolation) == "serializable";
        if needs_writer {
            return None;
        }
        let moved = self.export_for_move().ok();
        if self.txn.get().is_some() {
            self.abort();
        }
        moved
    }

    fn check_may_move(&self) -> Result<(), &'static str> {
        let Session {
            // These fields are exported, to the extent defined by their own export methods.
            startup_parameters: _,
            info: _,
            state: _,
            registration: _,
            settings: _,
            seen_reload_count: _,
            prepared: _,
            sequences: _,
            routine_state: _,
            log_context: _,
            // These fields can prevent the move, which closes the session.
            replication_connection: replication,
            cursors,
            replication_origin,
            foreign_connections,
            // Caches and counters that only save work.
            catalog: _,
            unnamed_statement_cache: _,
            transaction_statement_cache: _,
            sequence_wait_tracker: _,
            unflushed_temp_commit_count: _,
            // These fields only matter during a statement or a transaction.
            running_cursor_rows: _,
            transaction_block: _,
            txn: _,
            portals: _,
            failed_portals: _,
            portal_formats: _,
            notify_actions: _,
            large_objects: _,
            open_sequences: _,
            space_freeing_xid: _,
            planning_interval: _,
            full_query_text: _,
            statement_timer: _,
            transaction_timer: _,
            // These fields are set again by the next instance, or only matter at login.
            instance: _,
            notices: _,
            has_client: _,
            has_unbound_parse: _,
            may_have_login_triggers: _,
        } = self;
        let ties = [
            (replication.is_some(), "replication connection"),
            (!cursors.borrow().is_empty(), "cursor WITH HOLD"),
            (
                self.txns().replication_slots().iter().any(|slot| slot.pid == Some(self.process_id())),
                "replication slot",
            ),
            (replication_origin.borrow().is_some(), "replication origin"),
        ];
        ties.into_iter().try_for_each(|(is_tied, reason)| if is_tied { Err(reason) } else { Ok(()) })?;
        foreign_connections.check_session_may_move()
    }

    /// Resumes a moved session. Its user must still be allowed to connect and to assume its role.
    ///
    /// # Errors
    /// Fails if [`Session::start`] or SET ROLE fails.
    pub fn resume(instance: &Arc<Instance>, moved: MovedSession) -> PgResult<Session> {
        Self::resume_in_slot(instance, moved, ConnectionSlot::Moved)
    }

    /// Tries out whether a session that could also stay where it is can be resumed here, within the limits on
    /// connections.
    ///
    /// # Errors
    /// Returns the error that a new connection or [`Session::resume`] would get.
    pub fn check_can_resume(instance: &Arc<Instance>, moved: MovedSession) -> PgResult<()> {
        Self::resume_in_slot(instance, moved, ConnectionSlot::Ordinary).map(drop)
    }

    fn resume_in_slot(
        instance: &Arc<Instance>,
        moved: MovedSession,
        slot: ConnectionSlot,
    ) -> PgResult<Session> {
        let MovedSession {
            login,
            cancel_key,
            session_user,
            role,
            statements,
            channels,
            sequences,
            last_sequence,
            has_loaded_auto_explain,
            name: _,
            advisory_locks,
            details,
        } = moved;
        let mut session =
            Session::start_client_or_worker(instance, login.to_session_start(slot), false, Some(cancel_key))?;
        if session.process_id() != cancel_key.0 {
            return Err(PgError::unsupported("moving a session whose process ID is in use"));
        }
        // The client has already received the notices from its login.
        session.notices = Default::default();
        let superuser = session.info.is_login_superuser;
        session.settings.get_mut().restore_after_session_move(
            &details.settings,
            &instance.settings(),
            superuser,
        )?;
        session.apply_timeouts();
        // The session's default isolation level may wait for other transactions, and a reader may reject it.
        session.tx().start_transaction("read committed")?;
        let login_role = details.settings.login_role.as_str();
        session.tx().authorize_role_change(Parameter::Role, Some(login_role))?;
        session.settings.set_internal(Parameter::Role, login_role);
        session.tx().set_session_authorization(Some(&session_user), false)?;
        session.tx().set_role(Some(&role), false)?;
        login.check_same_identity(&session.info)?;
        session.restore_statements(statements)?;
        session.commit()?;
        for (sequence, node, value) in sequences {
            session.sequences.get_mut().cached_state_mut(sequence, RelNode(node)).current_value = Some(value);
        }
        session.sequences.get_mut().last_used_sequence = last_sequence;
        session.state.libraries.has_loaded_auto_explain.set(has_loaded_auto_explain);
        session.restore_moved_details(details);
        session.report_resumed();
        session.reacquire_advisory_locks(&advisory_locks)?;
        session.restore_channels(&channels);
        Ok(session)
    }

    fn restore_moved_details(&mut self, details: MovedSessionDetails) {
        let MovedSessionDetails { settings, state, routines, activity, log_lines, cached_values } = details;
        self.settings.get_mut().queue_status_reports_after_move(&settings);
        self.state.restore_after_session_move(state);
        self.routine_state.restore_after_session_move(routines);
        self.registration.activity.lock().restore_after_session_move(activity);
        self.log_context.restore_line_number(log_lines);
        for CachedSequenceValues { sequence, node, last, cached, increment } in cached_values {
            let known = self.sequences.get_mut().cached_state_mut(sequence, RelNode(node));
            (known.last_used_value, known.last_reserved_value, known.increment) = (last, cached, increment);
        }
    }
}
