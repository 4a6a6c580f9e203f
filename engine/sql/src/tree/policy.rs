//! Row security policies.

use super::*;

/// CREATE POLICY.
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
    /// USING.
    pub using: Option<Expr>,
    /// WITH CHECK.
    pub with_check: Option<Expr>,
}
