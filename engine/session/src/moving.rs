//! A session between two transactions, written down by a writer that steps down and continued by the next.

use crate::activity::Activity;
use crate::advisory::MovedLock;
use crate::eviction::find_statement;
use crate::extended::Prepared;
use crate::instance::Instance;
use crate::session::{Session, SessionStart};
use crate::{CancelSecret, EncryptionFacts};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_statement::block::State;
use redoubt_statement::client::{Format, OutputColumn};
use redoubt_statement::settings::{Context, Flag, Parameter, Source};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

/// All of a session that its client can tell.
#[derive(Serialize, Deserialize)]
pub struct MovedSession {
    parameters: Vec<(String, String)>,
    system_user: Option<String>,
    client_address: Option<(IpAddr, u16)>,
    server_address: Option<(IpAddr, u16)>,
    cancel_key: (i32, CancelSecret),
    /// The database, the user who logged in, and the current one: names may have passed to others since.
    identity: [Oid; 3],
    /// Name, value, and whether SET gave it.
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
    encryption: Option<MovedEncryption>,
}

#[derive(Serialize, Deserialize)]
struct MovedEncryption(#[serde(with = "EncryptionJson")] EncryptionFacts);

#[derive(Serialize, Deserialize)]
#[serde(remote = "EncryptionFacts")]
struct EncryptionJson {
    version: String,
    cipher: String,
    certificate: Option<[String; 2]>,
    serial: Option<Vec<u8>>,
    attributes: [Vec<(String, String)>; 2],
    extensions: Vec<(String, String, bool)>,
}

/// It is planned again when it is used, and must then have the columns that the client was told.
#[derive(Serialize, Deserialize)]
struct MovedStatement {
    name: String,
    text: String,
    /// Where in the text it is; nothing if that is empty.
    range: Option<Range<usize>>,
    param_types: Vec<Oid>,
    /// Name, table, attribute, type, its length and its modifier.
    columns: Vec<(String, Oid, i16, Oid, i16, i32)>,
    prepared_us: i64,
    from_sql: bool,
}

impl MovedSession {
    /// Whether it has to arrive before the sessions that might notify it.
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

impl MovedStatement {
    fn of(name: &str, prepared: &Prepared) -> Self {
        let column = |c: &OutputColumn| {
            (c.name.to_string(), c.table_oid, c.attribute, c.type_oid, c.type_length, c.typmod)
        };
        Self {
            name: name.to_owned(),
            text: prepared.text.to_string(),
            range: prepared.range.clone(),
            param_types: prepared.param_types.to_vec(),
            columns: prepared.columns.iter().map(column).collect(),
            prepared_us: prepared.prepared_us,
            from_sql: prepared.from_sql,
        }
    }

    fn parse(self) -> PgResult<(String, Arc<Prepared>)> {
        let statement = find_statement(&self.text, self.range.as_ref(), self.from_sql)?;
        if statement.is_some() != self.range.is_some() {
            return Err(PgError::unsupported(format!("moving prepared statement \"{}\"", self.name)));
        }
        let columns =
            self.columns.into_iter().map(|(name, table_oid, attribute, type_oid, type_length, typmod)| {
                OutputColumn {
                    name: name.into(),
                    table_oid,
                    attribute,
                    type_oid,
                    type_length,
                    typmod,
                    format: Format::Text,
                }
            });
        let mut prepared = Prepared {
            declared: self.param_types.clone(),
            param_types: self.param_types.into(),
            columns: columns.collect(),
            prepared_us: self.prepared_us,
            from_sql: self.from_sql,
            ..Prepared::new(&self.name, &self.text, statement, true)
        };
        // All sessions of a pool arrive at once, and their syntax trees may not fit.
        prepared.evict();
        Ok((self.name, Arc::new(prepared)))
    }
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

    /// What keeps it on this instance.
    fn tie(&self) -> Option<&'static str> {
        let ties = [
            (self.replication.is_some(), "replication connection"),
            (self.state.temporary.schema_name().is_some(), "temporary objects"),
            (!self.cursors.borrow().is_empty(), "cursor WITH HOLD"),
            (self.txns().slots().iter().any(|slot| slot.pid == Some(self.process_id())), "replication slot"),
            (self.origin.borrow().is_some(), "replication origin"),
            (!self.foreign.links.is_empty(), "dblink connection"),
        ];
        ties.into_iter().find_map(|(is_tied, reason)| is_tied.then_some(reason))
    }

    /// Moves its advisory locks into its description, once the instance is frozen. Returns whether those were all of its locks.
    pub fn pack_locks(&self, moved: &mut MovedSession) -> bool {
        moved.advisory_locks = self.give_up_advisory_locks();
        !self.has_session_locks()
    }

    /// Describes a session that is between transactions, or says why it cannot move. [`Session::pack_locks`] must follow.
    pub fn describe_for_move(&self) -> Result<MovedSession, &'static str> {
        if let Some(reason) = self.tie() {
            return Err(reason);
        }
        let (settings, sequences) = (self.settings.borrow(), self.sequences.borrow());
        let settable = settings.listed().into_iter().filter(|parameter| {
            matches!(parameter.definition().context, Context::User | Context::Superuser)
                && !parameter.is(Flag::NoResetAll)
        });
        let (defaults, known): (Vec<_>, Vec<_>) = settable.partition(|parameter| {
            parameter.definition().name.contains('.') && settings.row(*parameter).2 == Source::Default
        });
        let describe = |parameter: Parameter| {
            let was_set = settings.row(parameter).2 == Source::Session;
            (parameter.definition().name.to_owned(), settings.show_parameter(parameter), was_set)
        };
        let custom = settings
            .custom_names()
            .filter_map(|name| Some((name.to_owned(), settings.show(name).ok()?, true)));
        Ok(MovedSession {
            name: self.name(),
            advisory_locks: Vec::new(),
            encryption: self.facts.encryption.as_deref().cloned().map(MovedEncryption),
            parameters: self.parameters.clone(),
            client_address: self.facts.client_address,
            server_address: self.facts.server_address,
            system_user: self.facts.system_user.clone(),
            cancel_key: (self.process_id(), self.secret()),
            identity: self.identity(),
            settings: known.into_iter().map(describe).chain(custom).collect(),
            defaults: defaults.into_iter().map(describe).collect(),
            custom_names: settings.custom_names().map(String::from).collect(),
            session_user: settings.text(Parameter::SessionAuthorization).to_owned(),
            role: settings.text(Parameter::Role).to_owned(),
            statements: self
                .prepared
                .borrow()
                .iter()
                .map(|(name, prepared)| MovedStatement::of(name, prepared))
                .collect(),
            channels: self
                .instance
                .notifications
                .channels(self.process_id())
                .iter()
                .map(Arc::to_string)
                .collect(),
            sequences: sequences
                .current_values()
                .map(|(sequence, node, value)| (sequence, node.0, value))
                .collect(),
            last_sequence: sequences.last,
            has_loaded_auto_explain: self.state.has_loaded_auto_explain.get(),
        })
    }

    /// Continues a session. Its user must still be allowed to connect, and to take its role.
    ///
    /// # Errors
    /// Those of [`Session::start`] and of SET ROLE.
    pub fn resume(instance: &Arc<Instance>, moved: MovedSession) -> PgResult<Session> {
        let MovedSession { parameters, client_address, server_address, system_user, .. } = moved;
        let start = SessionStart {
            parameters,
            client_address,
            server_address,
            system_user,
            encryption: moved.encryption.map(|encryption| encryption.0),
            ..SessionStart::default()
        };
        let mut session = Session::start_as(instance, start, false, Some(moved.cancel_key))?;
        // The client has heard what its login had to say.
        session.notices = Default::default();
        let defaults = moved.defaults.iter().filter(|(name, ..)| session.settings.show(name).is_ok());
        for (name, value, was_set) in defaults.chain(&moved.settings) {
            if moved.custom_names.contains(name) {
                // As in PostgreSQL when a library is loaded, a value that the session may not set is dropped.
                let _refused = session.settings.set(name, Some(value), false, 0, session.facts.superuser());
            } else if *was_set || session.settings.show(name)? != *value {
                session.settings.set(name, Some(value), false, 0, true)?;
            }
        }
        session.apply_timeouts();
        session.tx().set_session_authorization(Some(&moved.session_user), false)?;
        session.tx().set_role(Some(&moved.role), false)?;
        if session.identity() != moved.identity {
            return Err(PgError::unsupported("moving a session whose role has been replaced"));
        }
        moved.channels.iter().try_for_each(|channel| session.listen(channel))?;
        session.commit()?;
        *session.prepared.get_mut() =
            moved.statements.into_iter().map(MovedStatement::parse).collect::<PgResult<_>>()?;
        for (sequence, node, value) in moved.sequences {
            session.sequences.get_mut().of(sequence, RelNode(node)).current = Some(value);
        }
        session.sequences.get_mut().last = moved.last_sequence;
        session.state.has_loaded_auto_explain.set(moved.has_loaded_auto_explain);
        session.take_advisory_locks(&moved.advisory_locks)?;
        Ok(session)
    }

    fn identity(&self) -> [Oid; 3] {
        [self.facts.database, self.facts.login_oid, self.facts.user_oid()]
    }
}
