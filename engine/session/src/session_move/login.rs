//! The identity and client address of a session that moves to another instance.

use crate::session::{ConnectionSlot, SessionStart};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_statement::session_info::{EncryptionInfo, SessionAndCurrentUser, SessionInfo};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

#[derive(Serialize, Deserialize)]
pub(super) struct MovedLogin {
    parameters: Vec<(String, String)>,
    system_user: Option<String>,
    client_address: Option<(IpAddr, u16)>,
    server_address: Option<(IpAddr, u16)>,
    encryption: Option<EncryptionInfo>,
    /// The OIDs of the database, the login user and the current user. The names may have been reassigned to other
    /// objects since the login.
    identity: [Oid; 3],
    session_user_oid: Oid,
    login_superuser: bool,
}

impl MovedLogin {
    pub(super) fn export_for_move(facts: &SessionInfo, parameters: &[(String, String)]) -> Self {
        let SessionInfo {
            database,
            login_oid,
            is_login_superuser,
            users,
            client_address,
            server_address,
            system_user,
            encryption,
            // The database name is among the parameters.
            database_name: _,
            // See `Backend::required_lsn_for_move`.
            backend: _,
            // These fields belong to this instance.
            shared: _,
            txn_manager: _,
            // Each statement sets these fields.
            transaction_timestamp_us: _,
            statement_timestamp_us: _,
        } = facts;
        // The names are stored as settings. Whether the current user is a superuser is looked up again.
        let SessionAndCurrentUser {
            session_user_oid,
            user_oid,
            session_user: _,
            current_user: _,
            is_superuser: _,
        } = *users.borrow();
        Self {
            parameters: parameters.to_vec(),
            system_user: system_user.clone(),
            client_address: *client_address,
            server_address: *server_address,
            encryption: encryption.as_deref().cloned(),
            identity: [*database, *login_oid, user_oid],
            session_user_oid,
            login_superuser: *is_login_superuser,
        }
    }

    /// Returns the request with which the session logs in to the instance that it moves to. The `role` setting
    /// that is now stored for the user or database is not applied.
    pub(super) fn to_session_start(&self, slot: ConnectionSlot) -> SessionStart {
        SessionStart {
            parameters: self.parameters.clone(),
            client_address: self.client_address,
            server_address: self.server_address,
            system_user: self.system_user.clone(),
            encryption: self.encryption.clone(),
            ignores_role_setting: true,
            slot,
            ..SessionStart::default()
        }
    }

    /// Checks that the moved session's database and role names still refer to the same objects as when it logged in.
    pub(super) fn check_same_identity(&self, facts: &SessionInfo) -> PgResult<()> {
        if self.identity != [facts.database, facts.login_oid, facts.user_oid()]
            || self.session_user_oid != facts.session_user_oid()
        {
            return Err(PgError::unsupported("moving a session whose role has been replaced"));
        }
        if self.login_superuser != facts.is_login_superuser {
            return Err(PgError::unsupported("moving a session whose role has gained or lost SUPERUSER"));
        }
        Ok(())
    }
}
