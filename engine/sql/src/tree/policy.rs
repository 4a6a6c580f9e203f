//! Row security policies.

use super::*;

/// CREATE POLICY.
#[derive(Clone, Debug)]
pub struct CreatePolicy {
    /// Not AS RESTRICTIVE.
    pub permissive: bool,
    /// As `pg_policy.polcmd`: `*`, `r`, `a`, `w` or `d`.
    pub command: char,
    /// The rest.
    pub policy: Policy,
}

/// What CREATE POLICY and ALTER POLICY both say.
#[derive(Clone, Debug)]
pub struct Policy {
    /// Its name and table.
    pub target: ObjectRef,
    /// Empty without TO.
    pub roles: Vec<RoleSpec>,
    /// USING.
    pub using: Option<Expr>,
    /// WITH CHECK.
    pub with_check: Option<Expr>,
}
