//! A session between two transactions, described by an instance that steps down and continued by the next.
//!
//! A moved session is the same session, or it is closed. Each struct with session state is therefore taken apart by a pattern
//! without `..`, in its `describe_for_move` or `check_may_move`. A new field does not compile until it is one of these:
//!
//! 1. It moves. Its part of the description needs a default, because earlier releases do not send it.
//! 2. It closes the session, with a reason for the operator. `docs/production.md` lists those.
//! 3. It is ignored, with a comment that says why no client can tell: it is a cache, it ends with a transaction, or it belongs
//!    to the instance.

mod login;
mod statements;

use crate::CancelSecret;
use crate::activity::{Activity, MovedActivity};
use crate::advisory::MovedLock;
use crate::instance::Instance;
use crate::session::Session;
use login::MovedLogin;
use redoubt_buffer::RelNode;
use redoubt_commands::sequence::UsedSequence;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use redoubt_routines::routine::MovedRoutines;
use redoubt_statement::block::State;
use redoubt_statement::moving::MovedState;
use redoubt_statement::settings::{MovedSettings, Parameter};
use serde::{Deserialize, Serialize};
use statements::MovedStatement;
use std::sync::Arc;

/// All of a session that its client can tell.
#[derive(Serialize, Deserialize)]
pub struct MovedSession {
    #[serde(flatten)]
    login: MovedLogin,
    cancel_key: (i32, CancelSecret),
    /// Name, value, and whether SET gave it. This field and the next two count only without `details`.
    settings: Vec<(String, String, bool)>,
    /// The same for our own and extensions' parameters that nobody has set. Another release need not know them.
    #[serde(default)]
    defaults: Vec<(String, String, bool)>,
    /// The custom ones among `settings`. Anybody could set them, but a library of the next instance may define them.
    #[serde(default)]
    custom_names: Vec<String>,
    session_user: String,
    role: String,
    statements: Vec<MovedStatement>,
    channels: Vec<String>,
    /// Sequence, its storage, `currval`.
    sequences: Vec<(Oid, u32, i64)>,
    last_sequence: Option<Oid>,
    #[serde(default)]
    has_loaded_auto_explain: bool,
    #[serde(default)]
    name: String,
    #[serde(default)]
    advisory_locks: Vec<MovedLock>,
    details: Option<Details>,
}

/// What release 0.5.0 and earlier ones do not send.
#[derive(Serialize, Deserialize)]
struct Details {
    settings: MovedSettings,
    state: MovedState,
    routines: MovedRoutines,
    activity: MovedActivity,
    log_lines: u64,
    cached_values: Vec<CachedValues>,
}

/// The values that a session has reserved of a sequence with CACHE.
#[derive(Serialize, Deserialize)]
struct CachedValues {
    sequence: Oid,
    node: u32,
    last: i64,
    cached: i64,
    increment: i64,
}

impl MovedSession {
    /// Whether it listens, and so needs the notifications that are sent before it arrives.
    pub fn listens(&self) -> bool {
        !self.channels.is_empty()
    }

    /// Whether it has advisory locks, and so needs a frozen instance.
    pub fn holds_locks(&self) -> bool {
        !self.advisory_locks.is_empty()
    }

    /// Its process id on the instance that it has left.
    pub fn process_id(&self) -> i32 {
        self.cancel_key.0
    }

    /// See [`Session::name`].
    pub fn name(&self) -> &str {
        &self.name
    }
}

pub(crate) fn name(process_id: i32, activity: &Activity) -> String {
    let host = activity.client_address.map_or("[local]".into(), |(address, _)| address.to_string());
    format!("pid {process_id} {:?} from {host}", activity.application_name)
}

impl Session {
    /// Whether no transaction and no statement has begun.
    pub fn is_between_transactions(&self) -> bool {
        self.txn.get().is_none() && self.block.state() == State::Idle && self.portals.is_empty()
    }

    /// What an operator knows it by: process id, application and address.
    pub fn name(&self) -> String {
        name(self.process_id(), &self.registration.activity.lock())
    }

    /// How far the log must be durable before it moves. Its next statement must see every commit that has been answered, and
    /// must not get a sequence's value again.
    pub fn position_for_move(&self) -> Lsn {
        self.facts.backend.position_for_move().max(self.instance.last_asynchronous_commit())
    }

    /// Moves its advisory locks into its description, once the instance is frozen. Returns whether those were all of its locks.
    pub fn pack_locks(&self, moved: &mut MovedSession) -> bool {
        moved.advisory_locks = self.give_up_advisory_locks();
        !self.has_session_locks()
    }

    /// Describes a session that is between transactions, or says why it cannot move. [`Session::pack_locks`] must follow.
    pub fn describe_for_move(&mut self) -> Result<MovedSession, &'static str> {
        self.check_may_move()?;
        let state = self.state.describe_for_move()?;
        self.adopt_reloaded_settings();
        let statements =
            self.describe_statements().map_err(|_| "its prepared statements could not be checked")?;
        let settings = self.settings.borrow().describe_for_move();
        let (values, custom_names) = settings.without_sources();
        let (cancel_key, activity) = self.registration.describe_for_move();
        let (used, last_sequence) = self.sequences.borrow().describe_for_move();
        let (mut sequences, mut cached_values) = (Vec::new(), Vec::new());
        for (sequence, UsedSequence { node: RelNode(node), current, last, cached, increment }) in used {
            sequences.extend(current.map(|current| (sequence, node, current)));
            cached_values.push(CachedValues { sequence, node, last, cached, increment });
        }
        let (routines, log_lines) = (self.routines.describe_for_move(), self.subject.describe_for_move());
        let channels = self.instance.notifications.channels(self.process_id());
        Ok(MovedSession {
            login: MovedLogin::describe_for_move(&self.facts, &self.parameters),
            cancel_key,
            settings: values,
            defaults: Vec::new(),
            custom_names,
            session_user: self.settings.text(Parameter::SessionAuthorization).to_owned(),
            role: self.settings.text(Parameter::Role).to_owned(),
            statements,
            channels: channels.iter().map(Arc::to_string).collect(),
            sequences,
            last_sequence,
            has_loaded_auto_explain: self.state.has_loaded_auto_explain.get(),
            name: self.name(),
            advisory_locks: Vec::new(),
            details: Some(Details { settings, state, routines, activity, log_lines, cached_values }),
        })
    }

    fn check_may_move(&self) -> Result<(), &'static str> {
        let Session {
            // These move, as far as their own descriptions say.
            parameters: _,
            facts: _,
            state: _,
            registration: _,
            settings: _,
            seen_reloads: _,
            prepared: _,
            sequences: _,
            routines: _,
            subject: _,
            // These can close the session.
            replication,
            cursors,
            origin,
            foreign,
            // Caches and counters that only save work.
            catalog: _,
            unnamed: _,
            frames: _,
            unlisted_sequences: _,
            unsent_temporary_commits: _,
            // These end with a statement or a transaction.
            block: _,
            txn: _,
            portals: _,
            failed_portals: _,
            portal_formats: _,
            notify_actions: _,
            large_objects: _,
            freeing_xid: _,
            planning: _,
            long_text: _,
            statement_timer: _,
            transaction_timer: _,
            // These are set again by the next instance, or matter only at the login.
            instance: _,
            notices: _,
            has_client: _,
            may_have_login_triggers: _,
        } = self;
        let ties = [
            (replication.is_some(), "replication connection"),
            (!cursors.borrow().is_empty(), "cursor WITH HOLD"),
            (self.txns().slots().iter().any(|slot| slot.pid == Some(self.process_id())), "replication slot"),
            (origin.borrow().is_some(), "replication origin"),
        ];
        ties.into_iter().try_for_each(|(is_tied, reason)| if is_tied { Err(reason) } else { Ok(()) })?;
        foreign.check_may_move()
    }

    /// Continues a session. Its user must still be allowed to connect, and to take its role.
    ///
    /// # Errors
    /// Those of [`Session::start`] and of SET ROLE.
    pub fn resume(instance: &Arc<Instance>, moved: MovedSession) -> PgResult<Session> {
        let MovedSession {
            login,
            cancel_key,
            settings,
            mut defaults,
            custom_names,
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
            Session::start_as(instance, login.start(details.is_some()), false, Some(cancel_key))?;
        // Release 0.4.0 sends no manifest, without which the next instance does not avoid the process ids in use.
        if details.is_some() && session.process_id() != cancel_key.0 {
            return Err(PgError::unsupported("moving a session whose process ID is in use"));
        }
        // The client has heard what its login had to say.
        session.notices = Default::default();
        let superuser = session.facts.login_superuser;
        if let Some(details) = &details {
            session.settings.get_mut().restore_moved(&details.settings, &instance.settings(), superuser)?;
        } else {
            defaults.retain(|(name, ..)| session.settings.show(name).is_ok());
            defaults.extend(settings);
            session.settings.get_mut().restore_without_sources(&defaults, &custom_names, superuser)?;
        }
        session.apply_timeouts();
        // The session's default level may wait for other transactions, and a reader may refuse it.
        session.tx().start_transaction("read committed")?;
        if let Some(login_role) = details.as_ref().map(|details| details.settings.login_role.as_str()) {
            session.tx().admit_role(Parameter::Role, Some(login_role))?;
            session.settings.set_fact(Parameter::Role, login_role);
        }
        session.tx().set_session_authorization(Some(&session_user), false)?;
        session.tx().set_role(Some(&role), false)?;
        login.check_same(&session.facts)?;
        session.restore_statements(statements)?;
        session.commit()?;
        for (sequence, node, value) in sequences {
            session.sequences.get_mut().of(sequence, RelNode(node)).current = Some(value);
        }
        session.sequences.get_mut().last = last_sequence;
        session.state.has_loaded_auto_explain.set(has_loaded_auto_explain);
        if let Some(details) = details {
            session.restore_details(details);
        }
        session.report_resumed();
        session.take_advisory_locks(&advisory_locks)?;
        session.restore_channels(&channels);
        Ok(session)
    }

    fn restore_details(&mut self, details: Details) {
        let Details { settings, state, routines, activity, log_lines, cached_values } = details;
        self.settings.get_mut().restore_reports(&settings);
        self.state.restore_moved(state);
        self.routines.restore_moved(routines);
        self.registration.activity.lock().restore_moved(activity);
        self.subject.continue_after(log_lines);
        for CachedValues { sequence, node, last, cached, increment } in cached_values {
            let known = self.sequences.get_mut().of(sequence, RelNode(node));
            (known.last, known.cached, known.increment) = (last, cached, increment);
        }
    }
}
