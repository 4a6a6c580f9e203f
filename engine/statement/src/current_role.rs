//! Tracks the current user: SET ROLE and SET SESSION AUTHORIZATION.
//!
//! Both are settings (`role`, `session_authorization`), so savepoints and rollback restore their earlier values. The
//! settings contain role names. This module also stores which role each name referred to when it was set, because that
//! role may have been renamed by the time a rollback restores the name.

use crate::scope::StatementScope;
use crate::session_info::SessionAndCurrentUser;
use crate::settings::Parameter;
use crate::transaction::Transaction;
use redoubt_catalog::rows::PgAuthid;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_version::Behavior;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// The value of the `role` setting that means no role.
pub(crate) const NO_ROLE_VALUE: &str = "none";

/// A role's OID and superuser status at the time it was set.
#[derive(Clone, Copy, Debug)]
struct ResolvedRole {
    oid: Oid,
    is_superuser: bool,
}

/// A cache, keyed by name, of the roles that the session has switched to.
#[derive(Debug, Default)]
pub(crate) struct ResolvedRoles {
    by_name: FxHashMap<Arc<str>, ResolvedRole>,
    /// The values of `session_authorization` and `role` from which the session user and the current user were last set.
    applied_settings: Option<(String, String)>,
    /// The current user that results from the `session_authorization` and `role` values in `applied_settings`.
    current_user_oid: Option<Oid>,
}

impl Transaction<'_> {
    /// Implements SET ROLE, or RESET ROLE if `name` is `None`.
    pub fn set_role(self, name: Option<&str>, local: bool) -> PgResult<()> {
        self.authorize_role_change(Parameter::Role, name)?;
        self.settings.set("role", name, local, self.setting_nesting_level(), true)?;
        self.apply_role_settings();
        Ok(())
    }

    /// Implements SET SESSION AUTHORIZATION, or its DEFAULT form if `name` is `None`. Also resets any SET ROLE.
    pub fn set_session_authorization(self, name: Option<&str>, local: bool) -> PgResult<()> {
        self.authorize_role_change(Parameter::SessionAuthorization, name)?;
        let level = self.setting_nesting_level();
        self.settings.set("session_authorization", name, local, level, true)?;
        self.settings.set("role", name.and(Some(NO_ROLE_VALUE)), local, level, true)?;
        self.apply_role_settings();
        Ok(())
    }

    /// Checks that `role` or `session_authorization` may be set to `name` now, and stores the role that the name
    /// resolves to.
    pub fn authorize_role_change(self, parameter: Parameter, name: Option<&str>) -> PgResult<()> {
        if self.state.modes.security_definer_depth.get() > 0 {
            return Err(self.role_change_forbidden_error(parameter));
        }
        if let Some(name) = name
            && let Some(chosen) = self.resolve_permitted_role(parameter, name, "denied")?
        {
            self.state.resolved_roles.borrow_mut().by_name.insert(name.into(), chosen);
        }
        Ok(())
    }

    /// Checks that a function's SET clause may set `role` or `session_authorization` to `name`. It may only if those
    /// two settings currently specify the calling user, because the user is restored from them when the call ends.
    pub(crate) fn authorize_role_change_for_call(self, parameter: Parameter, name: &str) -> PgResult<()> {
        if self.state.resolved_roles.borrow().current_user_oid.unwrap_or(self.session_info.login_oid)
            != self.session_info.user_oid()
        {
            return Err(self.role_change_forbidden_error(parameter));
        }
        self.authorize_role_change(parameter, Some(name))
    }

    /// Sends a notice if a role setting that is being stored for later use would fail if it were applied now. The
    /// setting is checked again, with an error, when it is used.
    pub(crate) fn notify_if_role_unusable(self, parameter: Parameter, name: &str) -> PgResult<()> {
        match self.resolve_permitted_role(parameter, name, "will be denied") {
            Err(error) if error.code() == code::INSUFFICIENT_PRIVILEGE => {
                self.send_notice(error.code(), error.message().to_owned())
            }
            Err(error) if error.code() == code::INVALID_PARAMETER_VALUE => {
                self.send_notice(code::UNDEFINED_OBJECT, error.message().to_owned())
            }
            other => return other.map(drop),
        }
        Ok(())
    }

    fn resolve_permitted_role(
        self,
        parameter: Parameter,
        name: &str,
        denied: &str,
    ) -> PgResult<Option<ResolvedRole>> {
        if parameter == Parameter::Role && name == NO_ROLE_VALUE {
            return Ok(None);
        }
        self.ensure_transaction()?;
        let (chosen, scope, facts) =
            (self.resolve_role(name)?, StatementScope::with_latest_snapshot(self)?, self.session_info);
        let (what, is_allowed) = if parameter == Parameter::Role {
            ("role", scope.catalog().may_set_role(facts.session_user_oid(), chosen.oid)?)
        } else {
            // PostgreSQL 15 checks whether the login role was a superuser at connection time.
            let is_superuser = Behavior::SessionAuthorizationRechecksRole
                .select_if_enabled(scope.catalog().is_superuser(facts.login_oid)?, facts.is_login_superuser);
            ("session authorization", is_superuser || chosen.oid == facts.login_oid)
        };
        if !is_allowed {
            let message = format!("permission {denied} to set {what} \"{name}\"");
            let error = PgError::new(code::INSUFFICIENT_PRIVILEGE, message);
            return Err(match self.catalog.has_past_privileges() {
                true => error.detail("In the past, only superusers may change their role."),
                false => error,
            });
        }
        Ok(Some(chosen))
    }

    /// Builds the error for changing roles inside a security-definer function or a security-restricted operation.
    fn role_change_forbidden_error(self, parameter: Parameter) -> PgError {
        let place = match self.state.modes.tables_in_maintenance.borrow().len()
            < self.state.modes.security_definer_depth.get().max(1) as usize
        {
            true => "security-definer function",
            false => "security-restricted operation",
        };
        let message = format!("cannot set parameter \"{}\" within {place}", parameter.definition().name);
        PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
    }

    fn resolve_role(self, name: &str) -> PgResult<ResolvedRole> {
        let scope = StatementScope::with_latest_snapshot(self)?;
        let row = scope.catalog().role_by_name(name)?;
        let row = row.ok_or_else(|| {
            PgError::new(code::INVALID_PARAMETER_VALUE, format!("role \"{name}\" does not exist"))
        })?;
        Ok(ResolvedRole { oid: row.oid, is_superuser: row.rolsuper })
    }

    /// Updates the session user and the current user to match the settings `session_authorization` and `role`, after
    /// those were changed or rolled back.
    pub fn apply_role_settings(self) {
        let mut roles = self.state.resolved_roles.borrow_mut();
        let (session_user, role) = {
            let settings = self.settings.borrow();
            let session_user = settings.text(Parameter::SessionAuthorization);
            let role = settings.text(Parameter::Role);
            let known = match &roles.applied_settings {
                Some((known_user, known_role)) => known_user == session_user && known_role == role,
                // No role has ever been set.
                None => roles.by_name.is_empty(),
            };
            if known {
                return;
            }
            (session_user.to_string(), role.to_string())
        };
        let login = ResolvedRole {
            oid: self.session_info.login_oid,
            is_superuser: self.session_info.is_login_superuser,
        };
        let chosen = |name: &str| roles.by_name.get(name).copied();
        let user = chosen(&session_user).unwrap_or(login);
        let current = chosen(&role).filter(|_| role != NO_ROLE_VALUE);
        let current_user = if current.is_some() { role.as_str() } else { session_user.as_str() };
        let current = current.unwrap_or(user);
        self.session_info.users.replace(SessionAndCurrentUser {
            session_user: session_user.as_str().into(),
            session_user_oid: user.oid,
            current_user: current_user.into(),
            user_oid: current.oid,
            is_superuser: current.is_superuser,
        });
        self.settings.set_internal(Parameter::IsSuperuser, if current.is_superuser { "on" } else { "off" });
        roles.applied_settings = Some((session_user, role));
        roles.current_user_oid = Some(current.oid);
    }

    /// Runs `f` with `user` as the current user, so that everything it calls has that user's privileges. A session
    /// in the past that has only its own role's privileges stays that role.
    pub fn run_as_user<T>(self, user: Oid, f: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
        if user == self.session_info.user_oid() || self.catalog.has_past_privileges() {
            return f();
        }
        let scope = StatementScope::current(self)?;
        let name = self.role_name(&scope, user)?;
        let is_superuser = scope.catalog().is_superuser(user)?;
        drop(scope);
        let before = self.session_info.users.borrow().clone();
        let other =
            SessionAndCurrentUser { user_oid: user, current_user: name, is_superuser, ..before.clone() };
        self.session_info.users.replace(other);
        let result = f();
        self.session_info.users.replace(before);
        result
    }

    /// Runs code supplied by an object's owner as that owner. The code cannot switch to another role.
    pub fn run_as_owner<T>(self, owner: Oid, run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
        let _mode = self.state.modes.security_definer_depth.descend();
        self.run_as_user(owner, run)
    }

    /// Returns the number of nested calls of [`Transaction::run_as_owner`] that are running.
    pub fn security_definer_nesting_depth(self) -> u32 {
        self.state.modes.security_definer_depth.get()
    }

    /// Rechecks whether the current user is a superuser, which a statement may have changed.
    pub fn refresh_superuser_status(self) -> PgResult<()> {
        let scope = StatementScope::current(self)?;
        let superuser = scope.catalog().is_superuser(self.session_info.user_oid())?;
        drop(scope);
        self.session_info.users.borrow_mut().is_superuser = superuser;
        Ok(())
    }

    /// Returns the `pg_authid` row of a role that must exist.
    pub fn role_row(self, scope: &StatementScope<'_>, oid: Oid) -> PgResult<Arc<PgAuthid>> {
        let row = scope.catalog().role_by_oid(oid)?;
        row.ok_or_else(|| PgError::internal(format!("cache lookup failed for role {oid}")))
    }

    /// A role's name, for messages.
    pub fn role_name(self, scope: &StatementScope<'_>, oid: Oid) -> PgResult<Arc<str>> {
        Ok(self.role_row(scope, oid)?.rolname.clone())
    }
}
