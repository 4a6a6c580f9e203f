//! The special roles of Amazon RDS (`docs/migrating.md`).
//!
//! They are ordinary `pg_authid` rows, and are special only if they have the setting [`RdsRole::MARKER_SETTING`], which
//! dumps preserve. An *administrator* is a role with the privileges of `rds_superuser`. It can create other roles and
//! act as them, so while `rds_superuser` exists, anything that administrators must not access is restricted to
//! superusers.

use super::CatalogView;
use crate::acl::{Acl, AclItem, Privileges};
use crate::ddl::class;
use crate::index_oids as index;
use crate::relation::Relation;
use crate::rows::{PgDbRoleSetting, PgParameterAcl, PgProc, PgShdepend};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, parse_bool};
use redoubt_version::is_built_in;
use std::borrow::Cow;
use std::sync::Arc;

/// The OIDs of the roles `pg_read_server_files`, `pg_write_server_files` and `pg_execute_server_program`.
const SERVER_FILE_ACCESS_ROLES: [Oid; 3] = [4569, 4570, 4571];
const SERVER_FILE_FUNCTIONS: [&str; 6] =
    ["lo_export", "lo_import", "pg_ls_dir", "pg_read_binary_file", "pg_read_file", "pg_stat_file"];
const FILE_PATH_PARAMETERS: [&str; 4] =
    ["extension_control_path", "extension_destdir", "redoubt.extension_path", "redoubt.tsearch_data"];
const PASSWORD_CATALOGS: [&str; 5] =
    ["pg_authid", "pg_shadow", "pg_statistic", "pg_subscription", "pg_user_mapping"];
/// The C symbol prefixes of the built-in functions that members of `rds_superuser` may execute but PUBLIC may not.
const ADMIN_FUNCTION_SYMBOL_PREFIXES: [&str; 10] = [
    "amcheck:",
    "aws_s3:",
    "pg_create_restore_point",
    "pg_cron:",
    "pg_replication_origin_",
    "pg_show_replication_origin_status",
    "pg_stat_reset",
    "pg_stat_statements:",
    "pg_switch_wal",
    "redoubt_subscription_errors",
];

/// A role with special meaning on Amazon RDS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RdsRole {
    /// `rds_superuser`: may administer the cluster.
    Superuser,
    /// `rds_replication`: may use replication slots and connections.
    Replication,
    /// `rds_password`: may change passwords when `rds.restrict_password_commands` is on.
    Password,
    /// `rds_iam`: logs in with IAM tokens.
    Iam,
}

impl RdsRole {
    /// All RDS roles.
    pub const ALL: [RdsRole; 4] = [Self::Superuser, Self::Replication, Self::Password, Self::Iam];
    /// The name of the role setting that distinguishes an RDS role from a user's role with the same name. The name
    /// deliberately has no dot. A server without this feature would accept a dotted name from any role as a custom
    /// setting, and an upgrade, dump or import would then turn that role into an RDS role.
    pub const MARKER_SETTING: &str = "redoubt_rds_role";

    /// Returns the role's SQL name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Superuser => "rds_superuser",
            Self::Replication => "rds_replication",
            Self::Password => "rds_password",
            Self::Iam => "rds_iam",
        }
    }

    /// Whether a list of `name=value` settings turns on [`Self::MARKER_SETTING`], which marks a role as an RDS role.
    pub fn has_marker_setting(list: &[Arc<str>]) -> bool {
        let mut settings = list.iter().filter_map(|one| one.split_once('='));
        settings.any(|(name, value)| name == Self::MARKER_SETTING && parse_bool(value) == Some(true))
    }

    /// Returns the RDS role with this name.
    pub fn from_name(name: &str) -> Option<RdsRole> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }
}

impl CatalogView<'_> {
    /// Returns the OID of an RDS role, if it exists and has [`RdsRole::MARKER_SETTING`] on.
    pub fn rds_role(&self, which: RdsRole) -> PgResult<Option<Oid>> {
        let Some(row) = self.role_by_name(which.name())? else { return Ok(None) };
        Ok(self.has_rds_role_marker(row.oid)?.then_some(row.oid))
    }

    /// Whether a role has [`RdsRole::MARKER_SETTING`], which marks it as an RDS role, turned on in its settings for all
    /// databases.
    pub fn has_rds_role_marker(&self, role: Oid) -> PgResult<bool> {
        let rows: Vec<PgDbRoleSetting> = self.probe(index::DB_ROLE_SETTING, &[0, role].map(Datum::Oid))?;
        Ok(rows.iter().flat_map(|row| &row.setconfig).any(|list| RdsRole::has_marker_setting(list)))
    }

    /// Whether the cluster has `rds_superuser`.
    pub fn has_rds_superuser_role(&self) -> PgResult<bool> {
        Ok(self.rds_role(RdsRole::Superuser)?.is_some())
    }

    /// Whether a role is a superuser or has the privileges of `rds_superuser`.
    pub fn is_rds_administrator(&self, role: Oid) -> PgResult<bool> {
        Ok(self.is_superuser(role)? || self.inherits_rds_role(role, RdsRole::Superuser)?)
    }

    /// Whether a role may use replication slots and connections.
    pub fn may_replicate(&self, role: Oid) -> PgResult<bool> {
        Ok(self.role_by_oid(role)?.is_some_and(|row| row.rolreplication)
            || self.is_rds_administrator(role)?
            || self.inherits_rds_role(role, RdsRole::Replication)?)
    }

    /// Whether `role` has the privileges of the given RDS role.
    pub fn inherits_rds_role(&self, role: Oid, which: RdsRole) -> PgResult<bool> {
        if self.past_privileges_of(role).is_some() {
            return Ok(false);
        }
        self.rds_role(which)?.map_or(Ok(false), |found| self.has_privileges_of(role, found))
    }

    /// Whether `role` inherits from the role `of` or may SET ROLE to it. The ADMIN option alone, which a role's creator
    /// receives, is not enough.
    pub fn may_act_as_role(&self, role: Oid, of: Oid) -> PgResult<bool> {
        Ok(self.has_privileges_of(role, of)? || self.may_set_role(role, of)?)
    }

    /// Whether acting as `role` would give `user` new access to superuser privileges or to the server's files.
    pub fn would_grant_server_access(&self, role: Oid, user: Oid) -> PgResult<bool> {
        for reached in self.role_and_memberships(role, false)? {
            if self.has_superuser_or_file_access(reached)? && !self.may_set_role(user, reached)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a function's ACL, extended with the EXECUTE privilege that members of `rds_superuser` have implicitly.
    /// In a session that has [`super::PastPrivileges`], they decide instead.
    pub fn function_acl<'p>(&self, function: &'p PgProc) -> PgResult<Option<Cow<'p, Acl>>> {
        if let Some(today) = self.past_privileges() {
            return Ok(today.function_acl(function).map(Cow::Owned));
        }
        let Some(mut acl) = function.proacl.as_ref().map(Cow::Borrowed) else { return Ok(None) };
        if function.is_rds_admin_function()
            && let Some(grantee) = self.rds_role(RdsRole::Superuser)?
        {
            let (grantor, privileges) = (function.proowner, Privileges::EXECUTE);
            let item = AclItem { grantee, grantor, privileges, grant_options: privileges };
            acl = Cow::Owned(Acl(acl.0.iter().copied().chain([item]).collect()));
        }
        Ok(Some(acl))
    }

    /// Whether `pg_read_all_data` does not apply to a relation. While `rds_superuser` exists, built-in relations are
    /// excluded, because the catalogs that PUBLIC cannot read contain superusers' passwords.
    pub(super) fn is_excluded_from_read_all_data(&self, relation: &Relation) -> PgResult<bool> {
        Ok(is_built_in(relation.oid) && self.has_rds_superuser_role()?)
    }

    /// Whether `pg_write_all_data` does not apply to a relation. While `rds_superuser` exists, built-in relations are
    /// excluded. So is `cron.job`, because its rows name the role that runs each job.
    pub(super) fn is_excluded_from_write_all_data(&self, relation: &Relation) -> PgResult<bool> {
        let has_jobs = &*relation.name == "job"
            && self.namespace_by_oid(relation.namespace)?.is_some_and(|schema| &*schema.nspname == "cron");
        Ok((has_jobs || is_built_in(relation.oid)) && self.has_rds_superuser_role()?)
    }

    /// Whether a role's own attributes or grants, in any database, give it access to superuser privileges or to the
    /// server's files.
    fn has_superuser_or_file_access(&self, role: Oid) -> PgResult<bool> {
        if SERVER_FILE_ACCESS_ROLES.contains(&role) || self.is_superuser(role)? {
            return Ok(true);
        }
        for row in
            self.probe::<PgShdepend>(index::SHDEPEND_REFERENCE, &[class::ROLE, role].map(Datum::Oid))?
        {
            let reaches = match row.classid {
                _ if !is_built_in(row.objid) => false,
                class::PROC => self
                    .proc_by_oid(row.objid)?
                    .is_some_and(|function| SERVER_FILE_FUNCTIONS.contains(&&*function.proname)),
                class::RELATION => self
                    .relation_by_oid(row.objid)?
                    .is_some_and(|catalog| PASSWORD_CATALOGS.contains(&&*catalog.name)),
                _ => false,
            };
            if reaches {
                return Ok(true);
            }
        }
        Ok(self.scan::<PgParameterAcl>()?.iter().any(|row| {
            let mut own = row.paracl.iter().flat_map(|acl| acl.0.iter()).filter(|item| item.grantee == role);
            own.any(|item| {
                item.privileges.contains(Privileges::ALTER_SYSTEM)
                    || FILE_PATH_PARAMETERS.contains(&&*row.parname)
            })
        }))
    }
}

impl PgProc {
    /// Whether members of `rds_superuser` may execute this function and grant that privilege to others.
    pub fn is_rds_admin_function(&self) -> bool {
        self.is_native() && ADMIN_FUNCTION_SYMBOL_PREFIXES.iter().any(|start| self.prosrc.starts_with(start))
    }

    /// Whether the function's code is the server's own.
    pub(super) fn is_native(&self) -> bool {
        const INTERNAL_AND_C_LANGUAGES: [Oid; 2] = [12, 13];
        INTERNAL_AND_C_LANGUAGES.contains(&self.prolang)
    }
}
