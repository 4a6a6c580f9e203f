//! Row security: turns the policies of a query's tables into filters on the rows read and checks on the rows written.
//! This is a separate step between analysis and planning, because the result is valid for one role only.

use crate::analyzer::ParseExprKind;
use crate::expressions::ddl_expr::{ExpressionTableInfo, analyze_condition};
use crate::expressions::params::Params;
use crate::query::{ColumnType, CommandType, Expr, Perms, Query, RteKind};
use crate::relations::updatable_view::change_var_rt;
use crate::relations::view::{PG_CATALOG_NAMESPACE, set_check_as_user, without_position};
use crate::statements::statement::AnalyzeContext;
use crate::visit;
use redoubt_catalog::rows::PgPolicy;
use redoubt_catalog::{CatalogView, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Env, Oid, types};
use std::sync::Arc;

/// The `pg_policy.polcmd` code of a policy for SELECT.
const POLICY_CMD_SELECT: char = 'r';
const POLICY_CMD_INSERT: char = 'a';
const POLICY_CMD_UPDATE: char = 'w';
const POLICY_CMD_DELETE: char = 'd';
const POLICY_CMD_ALL: char = '*';

/// A condition that a row must satisfy, or the statement fails with `42501`.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyCheck<Condition> {
    /// The row to check.
    pub row: CheckedRow,
    /// The error message to report if the check fails.
    pub message: Arc<str>,
    /// The condition. The row passes only if it is true.
    pub condition: Condition,
}

/// The row that a [`PolicyCheck`] applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedRow {
    /// A row about to be inserted.
    Inserted,
    /// The new version of an updated row.
    Updated,
    /// The existing row that ON CONFLICT DO UPDATE conflicts with.
    Conflicting,
    /// A row that MERGE is about to update.
    MatchedForUpdate,
    /// A row that MERGE is about to delete.
    MatchedForDelete,
}

/// Whether a table's policies apply to a role. Superusers and roles with BYPASSRLS are exempt, and so is the owner
/// unless FORCE is set.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn policies_apply_to(catalog: &CatalogView<'_>, role: Oid, table: &Relation) -> PgResult<bool> {
    Ok(table.class.relrowsecurity
        && catalog.row_security_restricts(role, table.owner, table.class.relforcerowsecurity)?)
}

/// Applies row security policies to queries on behalf of one user.
pub struct RowSecurity<'a> {
    catalog: CatalogView<'a>,
    env: &'a dyn Env,
    user: Oid,
    /// The value of the `row_security` setting.
    is_enabled: bool,
    /// The tables whose policies are being expanded, outermost first.
    expanding_tables: Vec<Oid>,
    /// Whether any table had row security enabled. If so, the same query may need a different plan for another user.
    pub depends_on_user: bool,
    /// Whether any table's policies were applied.
    pub has_applied_policies: bool,
}

impl<'a> RowSecurity<'a> {
    /// Creates the row security state for `user`. `is_enabled` is the `row_security` setting: if false, any query that
    /// policies would affect is rejected.
    pub fn new(catalog: CatalogView<'a>, env: &'a dyn Env, user: Oid, is_enabled: bool) -> Self {
        RowSecurity {
            catalog,
            env,
            user,
            is_enabled,
            expanding_tables: Vec::new(),
            depends_on_user: false,
            has_applied_policies: false,
        }
    }

    /// Applies the policies of every table in a query, and of the tables that those policies read.
    ///
    /// # Errors
    /// `42501` if `row_security` is off; `42P17` for recursive policies.
    pub fn apply(&mut self, query: &mut Query) -> PgResult<()> {
        let mut result = Ok(());
        visit::for_each_query(query, 0, &mut |query, _| {
            if result.is_ok() {
                result = (0..query.rtable.len()).try_for_each(|rt| self.apply_to_entry(query, rt));
            }
        });
        result
    }

    fn apply_to_entry(&mut self, query: &mut Query, rt: usize) -> PgResult<()> {
        let (entry, is_target) = (&query.rtable[rt], query.result_relation == Some(rt));
        let RteKind::Relation { relid, .. } = entry.kind else { return Ok(()) };
        // The walk visits a policy's subqueries again after they were expanded, so skip them.
        if !is_target && !entry.security_quals.is_empty() {
            return Ok(());
        }
        let table = self.catalog.relation_by_oid(relid)?.filter(|table| table.class.relrowsecurity);
        let Some(table) = table else { return Ok(()) };
        self.depends_on_user = true;
        let check_as_user = entry.check_as_user;
        let role = if check_as_user == 0 { self.user } else { check_as_user };
        if !policies_apply_to(&self.catalog, role, &table)? {
            return Ok(());
        }
        self.require_row_security_enabled(role, &table)?;
        self.has_applied_policies = true;
        let command = if is_target { query.command } else { CommandType::Select };
        let policies = ApplicablePolicies {
            security: self,
            table: &table,
            policies: self.policies_for(role, &table)?,
            rt,
        };
        let mut quals = policies.security_quals(command, entry.required_perms)?;
        let mut checks = policies.write_checks(command, entry.required_perms, query)?;
        for condition in quals.iter_mut().chain(checks.iter_mut().map(|check| &mut check.condition)) {
            self.apply_to_subqueries(condition, &table, check_as_user)?;
        }
        query.rtable[rt].security_quals.splice(..0, quals);
        query.policy_checks.extend(checks);
        Ok(())
    }

    fn require_row_security_enabled(&self, role: Oid, table: &Relation) -> PgResult<()> {
        if self.is_enabled {
            return Ok(());
        }
        let message =
            format!("query would be affected by row-level security policy for table \"{}\"", table.name);
        let error = PgError::new(code::INSUFFICIENT_PRIVILEGE, message);
        let hint =
            "To disable the policy for the table's owner, use ALTER TABLE NO FORCE ROW LEVEL SECURITY.";
        Err(if self.catalog.has_privileges_of(role, table.owner)? { error.hint(hint) } else { error })
    }

    fn policies_for<'t>(&self, role: Oid, table: &'t Relation) -> PgResult<Vec<&'t PgPolicy>> {
        let mut rows = Vec::new();
        for policy in &table.policies {
            for &named in &policy.polroles {
                if named == 0 || self.catalog.has_privileges_of(role, named)? {
                    rows.push(&**policy);
                    break;
                }
            }
        }
        Ok(rows)
    }

    /// Applies row security to a policy's subqueries. They run with the privileges of the role that reads the policy's
    /// table.
    fn apply_to_subqueries(
        &mut self,
        condition: &mut Expr,
        table: &Relation,
        check_as_user: Oid,
    ) -> PgResult<()> {
        let is_recursive = self.expanding_tables.contains(&table.oid);
        self.expanding_tables.push(table.oid);
        let mut result = Ok(());
        visit::rewrite(condition, 0, &mut |node, depth| {
            if let (Expr::SubLink(link), 0, Ok(())) = (node, depth, &result) {
                set_check_as_user(check_as_user, &mut link.query);
                result = if is_recursive { Err(recursion_error(table)) } else { self.apply(&mut link.query) };
            }
            depth == 0
        });
        self.expanding_tables.pop();
        result
    }
}

/// The row security policies that apply to one range-table entry for the role that accesses it, sorted by name.
struct ApplicablePolicies<'p> {
    security: &'p RowSecurity<'p>,
    table: &'p Relation,
    policies: Vec<&'p PgPolicy>,
    rt: usize,
}

/// The conditions of one command's policies: the OR of the permissive ones, and each restrictive one with its name.
type PolicyConditions = (Expr, Vec<(Arc<str>, Expr)>);

impl ApplicablePolicies<'_> {
    /// The policy conditions that filter the rows visible to a command. SELECT FOR UPDATE is also subject to the UPDATE
    /// policies, and a command that reads a column of its target table is also subject to the SELECT policies.
    fn security_quals(&self, command: CommandType, perms: Perms) -> PgResult<Vec<Expr>> {
        let (own, reads) = match command {
            CommandType::Select => (perms.contains(Perms::UPDATE).then_some(POLICY_CMD_UPDATE), true),
            CommandType::Insert => (None, false),
            CommandType::Update => (Some(POLICY_CMD_UPDATE), perms.contains(Perms::SELECT)),
            CommandType::Delete => (Some(POLICY_CMD_DELETE), perms.contains(Perms::SELECT)),
            CommandType::Merge => (None, perms.contains(Perms::SELECT)),
        };
        let mut quals = Vec::new();
        for command in own.into_iter().chain(reads.then_some(POLICY_CMD_SELECT)) {
            let (permitted, restrictions) = self.command_conditions(command, false)?;
            for qual in restrictions.into_iter().map(|(_, qual)| qual).chain([permitted]) {
                if !quals.contains(&qual) {
                    quals.push(qual);
                }
            }
        }
        Ok(quals)
    }

    /// Builds the policy checks on the rows that a command writes. If the command also reads those rows, they must
    /// satisfy the SELECT policies as well.
    fn write_checks(
        &self,
        command: CommandType,
        perms: Perms,
        query: &Query,
    ) -> PgResult<Vec<PolicyCheck<Expr>>> {
        use CheckedRow::*;
        let upserts = query.on_conflict.as_ref().is_some_and(|conflict| conflict.do_update);
        let merged: &[char] = if query.returning.is_empty() {
            &[POLICY_CMD_INSERT]
        } else {
            &[POLICY_CMD_INSERT, POLICY_CMD_SELECT]
        };
        let required: &[(CheckedRow, &[char])] = match command {
            CommandType::Select | CommandType::Delete => &[],
            CommandType::Update => &[(Updated, &[POLICY_CMD_UPDATE, POLICY_CMD_SELECT])],
            CommandType::Insert if !upserts => &[(Inserted, &[POLICY_CMD_INSERT, POLICY_CMD_SELECT])],
            CommandType::Insert => &[
                (Inserted, &[POLICY_CMD_INSERT, POLICY_CMD_SELECT]),
                (Conflicting, &[POLICY_CMD_UPDATE, POLICY_CMD_SELECT]),
                (Updated, &[POLICY_CMD_UPDATE, POLICY_CMD_SELECT]),
            ],
            CommandType::Merge => &[
                (MatchedForUpdate, &[POLICY_CMD_UPDATE]),
                (Updated, &[POLICY_CMD_UPDATE, POLICY_CMD_SELECT]),
                (MatchedForDelete, &[POLICY_CMD_DELETE]),
                (Inserted, merged),
            ],
        };
        let mut checks = Vec::new();
        for &(row, commands) in required {
            for &command in commands
                .iter()
                .filter(|command| **command != POLICY_CMD_SELECT || perms.contains(Perms::SELECT))
            {
                let (permitted, restrictions) = self.command_conditions(
                    command,
                    command != POLICY_CMD_SELECT && matches!(row, Inserted | Updated),
                )?;
                let named =
                    restrictions.into_iter().map(|(name, condition)| (format!(" \"{name}\""), condition));
                for (name, condition) in [(String::new(), permitted)].into_iter().chain(named) {
                    let check =
                        PolicyCheck { row, message: violation_message(row, &name, self.table), condition };
                    if !checks.contains(&check) {
                        checks.push(check);
                    }
                }
            }
        }
        Ok(checks)
    }

    /// Collects the conditions of a command's policies. Without a permissive policy, all rows are denied. USING
    /// substitutes for a missing WITH CHECK.
    fn command_conditions(&self, command: char, with_check: bool) -> PgResult<PolicyConditions> {
        let (mut permissions, mut restrictions) = (Vec::new(), Vec::new());
        for row in self.policies.iter().filter(|row| row.polcmd == POLICY_CMD_ALL || row.polcmd == command) {
            let text = row.polwithcheck.as_ref().filter(|_| with_check).or(row.polqual.as_ref());
            let Some(text) = text else { continue };
            let condition = self.analyze_policy_expr(text).map_err(without_position)?;
            match row.polpermissive {
                true => permissions.push(condition),
                false => restrictions.push((row.polname.clone(), condition)),
            }
        }
        // Match the order in which PostgreSQL evaluates them.
        permissions.reverse();
        let ty = ColumnType { type_oid: types::BOOL, typmod: -1, collation: 0 };
        Ok(match permissions.len() {
            0 => (Expr::Const { value: Datum::Bool(false), ty }, Vec::new()),
            1 => (permissions.remove(0), restrictions),
            _ => (Expr::Or(permissions), restrictions),
        })
    }

    fn analyze_policy_expr(&self, text: &str) -> PgResult<Expr> {
        let ApplicablePolicies { security, table, .. } = self;
        let shape = ExpressionTableInfo {
            name: table.name.clone(),
            relid: table.oid,
            desc: table.desc.clone(),
            row_type: table.class.reltype,
        };
        let params = Params::with_fixed_types(Vec::new());
        let context = AnalyzeContext {
            catalog: security.catalog,
            env: security.env,
            search_path: &[PG_CATALOG_NAMESPACE],
            params,
        };
        let mut condition = analyze_condition(
            &redoubt_sql::parse_expression(text)?,
            ParseExprKind::Policy,
            "POLICY",
            &shape,
            context,
        )?;
        change_var_rt(&mut condition, 0, self.rt);
        Ok(condition)
    }
}

fn violation_message(row: CheckedRow, policy: &str, table: &Relation) -> Arc<str> {
    let (which, clause) = match row {
        CheckedRow::Inserted | CheckedRow::Updated => ("new", ""),
        CheckedRow::Conflicting => ("new", " (USING expression)"),
        CheckedRow::MatchedForUpdate | CheckedRow::MatchedForDelete => ("target", " (USING expression)"),
    };
    format!("{which} row violates row-level security policy{policy}{clause} for table \"{}\"", table.name)
        .into()
}

fn recursion_error(table: &Relation) -> PgError {
    let message = format!("infinite recursion detected in policy for relation \"{}\"", table.name);
    PgError::new(code::INVALID_OBJECT_DEFINITION, message)
}
