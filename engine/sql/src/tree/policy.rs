//! Row security policies.

use super::*;

/// A CREATE POLICY statement.
#[derive(Clone, Debug)]
pub struct CreatePolicy {
    /// True unless the policy is AS RESTRICTIVE.
    pub permissive: bool,
    /// The command, encoded as in `pg_policy.polcmd`: `*`, `r`, `a`, `w` or `d`.
    pub command: char,
    /// The clauses shared with ALTER POLICY.
    pub policy: Policy,
}

/// The clauses common to CREATE POLICY and ALTER POLICY.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The policy's name and table.
    pub target: ObjectRef,
    /// The roles in the TO clause; empty if there is none.
    pub roles: Vec<RoleSpec>,
    /// The USING condition, which applies to existing rows.
    pub using: Option<Expr>,
    /// The WITH CHECK condition, which applies to new rows.
    pub with_check: Option<Expr>,
}
