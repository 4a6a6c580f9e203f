//! Starts the sessions of a branch or a moment. Its process authenticates nobody: only its parent can reach its socket.

use super::past_login::PastLogin;
use super::roles::ParentRoles;
use crate::CancelSecret;
use crate::instance::Instance;
use crate::login::{BOOTSTRAP_SUPERUSER, read_shared_catalogs};
use crate::session::{ConnectionSlot, Session, SessionStart};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::branch_mode::{BranchMode, DATABASE_OID_PARAMETER, INTERNAL_LOGIN_PARAMETER};
use redoubt_statement::session_info::EncryptionInfo;
use redoubt_statement::settings::Parameter;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// Settings of the sessions that maintain a branch. They override those of the server, the database and the role.
const MAINTENANCE_SETTINGS: [(&str, &str); 6] = [
    ("default_transaction_read_only", "off"),
    ("default_transaction_isolation", "read committed"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
    ("lock_timeout", "10s"),
];

/// A login that the parent has authenticated and allowed.
#[derive(Serialize, Deserialize)]
pub(super) struct ForwardedLogin {
    /// The role's OID. Its name on the branch may be another one, or another role's.
    pub role: Oid,
    /// The parent's current roles, for a branch.
    pub roles: Option<ParentRoles>,
    /// The moment as the client wrote it, for a session in the past.
    pub moment: Option<String>,
    /// Today's privileges, for a session in the past of a role that is not a superuser.
    pub past_login: Option<PastLogin>,
    pub cancel_key: (i32, CancelSecret),
    pub parameters: Vec<(String, String)>,
    pub client_address: Option<(IpAddr, u16)>,
    pub server_address: Option<(IpAddr, u16)>,
    pub system_user: Option<String>,
    pub encryption: Option<EncryptionInfo>,
}

impl Session {
    /// Starts the session that [`super::ForwardedSession::open`] has described.
    ///
    /// # Errors
    /// Fails as [`Session::start`] does, or if the branch cannot take the parent's roles.
    pub fn start_forwarded(instance: &Arc<Instance>, login: &[u8]) -> PgResult<Session> {
        let invalid = || PgError::new(code::PROTOCOL_VIOLATION, "invalid description of a login");
        let login: ForwardedLogin = serde_json::from_slice(login).map_err(|_| invalid())?;
        let mut start = SessionStart {
            parameters: login.parameters,
            client_address: login.client_address,
            server_address: login.server_address,
            system_user: login.system_user,
            encryption: login.encryption,
            ..SessionStart::default()
        };
        let (_, database) = Session::requested_user_and_database(&start);
        let (role, identity) = match (BranchMode::current(), login.roles, login.past_login) {
            (Some(BranchMode::Branch { .. }), Some(roles), None) => {
                redoubt_buffer::run_blocking(|| roles.apply(instance, &database))?;
                (login.role, identity_parameters(instance, login.role, &database)?)
            }
            (Some(BranchMode::Moment), None, Some(mut past_login)) => {
                let identity = past_login.identity_parameters(instance, &database)?;
                (start.past_login, start.bypasses_login_checks) = (Some(past_login), true);
                (login.role, identity)
            }
            // A moment's roles stay as they were. Today's superuser may not have been one then.
            (Some(BranchMode::Moment), None, None) => {
                let then = read_shared_catalogs(instance, |catalog| catalog.role_by_oid(login.role))?;
                start.bypasses_login_checks = !then.is_some_and(|row| row.rolsuper && row.rolcanlogin);
                let role = if start.bypasses_login_checks { BOOTSTRAP_SUPERUSER } else { login.role };
                (role, identity_parameters(instance, role, &database)?)
            }
            _ => return Err(invalid()),
        };
        start.parameters.extend(identity);
        let mut session = Session::start_client_or_worker(instance, start, false, Some(login.cancel_key))?;
        if session.info.login_oid != role {
            return Err(PgError::new(
                code::INVALID_AUTHORIZATION_SPECIFICATION,
                "role was concurrently renamed",
            ));
        }
        if let Some(moment) = login.moment {
            session.accept_privilege_updates(login.cancel_key);
            session.settings.set_internal(Parameter::AsOf, &moment);
            session.become_read_only();
        }
        Ok(session)
    }

    /// Starts the session through which a query of the past reads a moment. It is the bootstrap superuser's, because
    /// the parent checks the privileges.
    ///
    /// # Errors
    /// `28000` unless this process serves a moment. Otherwise fails as [`Session::start`] does.
    pub fn start_internal(
        instance: &Arc<Instance>,
        mut parameters: Vec<(String, String)>,
    ) -> PgResult<Session> {
        if !BranchMode::is_moment() {
            return Err(PgError::new(
                code::INVALID_AUTHORIZATION_SPECIFICATION,
                "a branch has no internal logins",
            ));
        }
        parameters.retain(|(name, _)| name != INTERNAL_LOGIN_PARAMETER.0);
        let oid = parameters.extract_if(.., |(name, _)| name == DATABASE_OID_PARAMETER).last();
        let mut start = SessionStart {
            parameters,
            bypasses_login_checks: true,
            ignores_stored_settings: true,
            ..Default::default()
        };
        let database = match oid {
            Some((_, oid)) => database_name(instance, &oid)?,
            None => Session::requested_user_and_database(&start).1,
        };
        start.parameters.extend(identity_parameters(instance, BOOTSTRAP_SUPERUSER, &database)?);
        let mut session = Session::start(instance, start)?;
        session.become_read_only();
        Ok(session)
    }

    /// Refuses to commit a change to a moment, in case a function has made one in a read-only transaction.
    #[inline]
    pub(crate) fn check_moment_is_unchanged(&self) -> PgResult<()> {
        if BranchMode::is_moment() && self.info.backend.top_xid().is_some() {
            return self.check_not_in_recovery("a transaction that writes");
        }
        Ok(())
    }

    /// Gives the session the restrictions of a reader's, which no statement can lift. Other sessions share the moment.
    fn become_read_only(&mut self) {
        self.may_have_login_triggers = false;
        self.settings.set_internal(Parameter::InHotStandby, "on");
        self.tx().reset_read_only_setting();
    }
}

/// Starts a session without a client, as a role that need not be able to log in.
pub(super) fn local_session(
    instance: &Arc<Instance>,
    role: Oid,
    database: &str,
    settings: &[(&str, &str)],
) -> PgResult<Session> {
    let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let start = SessionStart {
        parameters: settings.chain(identity_parameters(instance, role, database)?).collect(),
        bypasses_login_checks: true,
        ignores_role_setting: true,
        slot: ConnectionSlot::Console,
        ..SessionStart::default()
    };
    Session::start(instance, start)
}

/// Starts a session that changes the branch's catalogs, whatever its users have configured.
pub(super) fn maintenance_session(instance: &Arc<Instance>, database: &str) -> PgResult<Session> {
    local_session(instance, BOOTSTRAP_SUPERUSER, database, &MAINTENANCE_SETTINGS)
}

/// Returns startup parameters that override any earlier user and database.
fn identity_parameters(instance: &Instance, role: Oid, database: &str) -> PgResult<[(String, String); 2]> {
    let row = read_shared_catalogs(instance, |catalog| catalog.role_by_oid(role))?.ok_or_else(|| {
        PgError::new(
            code::INVALID_AUTHORIZATION_SPECIFICATION,
            format!("role with OID {role} does not exist"),
        )
    })?;
    Ok([("user".into(), row.rolname.to_string()), ("database".into(), database.into())])
}

fn database_name(instance: &Instance, oid: &str) -> PgResult<Arc<str>> {
    let missing = || PgError::new(code::UNDEFINED_DATABASE, "the database did not exist at that moment");
    let oid = oid.parse().map_err(|_| missing())?;
    let row = read_shared_catalogs(instance, |catalog| catalog.database_by_oid(oid))?;
    Ok(row.ok_or_else(missing)?.datname.clone())
}
