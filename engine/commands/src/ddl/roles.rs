//! Roles, ownership and privileges.

pub(crate) mod acl_update;
pub(crate) mod default_privileges;
pub(crate) mod grant;
pub(crate) mod membership;
pub(crate) mod owned;
pub(crate) mod owner;
pub(crate) mod privilege_names;
pub(crate) mod rds_roles;
pub(crate) mod role;
pub(crate) mod role_authority;
pub(crate) mod role_grants;
