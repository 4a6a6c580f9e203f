//! Who may read a table as of a moment of the past (`docs/past.md`). The past is as private as a backup, so it needs a
//! role of its own on top of today's privileges. Tables and columns are matched by OID and number, never by name.

use crate::env::{RelationLocking, StatementEnv};
use crate::privileges::check_permission;
use crate::scope::StatementScope;
use redoubt_analyze::query::{Expr, PastTable, PastTableRequest, Perms, Query, RteKind};
use redoubt_analyze::{past_in_definition_error, policies_apply_to, row_security_restricts, visit};
use redoubt_catalog::{READ_PAST_ROLE, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Attribute, Datum, TupleDesc};
use redoubt_plan::node::{Plan, RequiredPrivileges};
use redoubt_plan::range::RangeKind;
use redoubt_version::is_built_in;

impl StatementEnv<'_> {
    /// Computes a statement's moment, and describes a table as it was then.
    pub(crate) fn describe_past_table(&self, request: &PastTableRequest) -> PgResult<PastTable> {
        if self.locking == RelationLocking::Named {
            return Err(past_in_definition_error());
        }
        self.tx.state.modes.past_reads.record();
        // This comes first, so that nobody else can make the server open a moment.
        self.scope.check_may_read_past()?;
        let moment_us = self.scope.compute_moment(&request.moment)?;
        self.tx.host.describe_past_table(self.scope, moment_us, request)
    }
}

impl StatementScope<'_> {
    /// Checks the privileges on a query's past tables. This cannot wait for the plan, because the clone applies the
    /// query's conditions to its statistics when it estimates them.
    pub(crate) fn check_past_tables(&self, query: &mut Query) -> PgResult<()> {
        let mut result = Ok(());
        if self.tx.state.modes.past_reads.count() > 0 {
            visit::for_each_query(query, 0, &mut |level, _| {
                for entry in &level.rtable {
                    if let (RteKind::Past(table), Ok(())) = (&entry.kind, &result) {
                        result = self.check_past_privileges(table, &entry.selected_columns);
                    }
                }
            });
        }
        result
    }

    /// Checks that the current role may read these columns of a past table. 0 is the whole row.
    pub(crate) fn check_past_privileges(&self, table: &PastTable, columns: &[i16]) -> PgResult<()> {
        self.check_may_read_past()?;
        let (catalog, role) = (self.catalog(), self.session_info().user_oid());
        if catalog.is_superuser(role)? {
            return Ok(());
        }
        let was_owner = catalog.has_privileges_of(role, table.owner)?;
        let denied = |what: String| {
            PgError::new(code::INSUFFICIENT_PRIVILEGE, format!("permission denied for table {}", table.name))
                .detail(format!(
                    "{what} has been dropped. Only the table's owner at that moment may read it."
                ))
        };
        let mut is_restricted = table.has_row_security
            && row_security_restricts(&catalog, role, table.owner, table.forces_row_security)?;
        match catalog.relation_by_oid(table.relid)? {
            None if was_owner => {}
            None => return Err(denied("The table".into())),
            Some(today) => {
                self.check_schema_usage(today.namespace)?;
                let mut selected_columns = Vec::new();
                for (position, (column, past)) in (1..).zip(table.columns.iter().zip(table.desc.attrs.iter()))
                {
                    if !columns.iter().any(|attno| *attno == 0 || *attno == position) {
                        continue;
                    }
                    if still_has_column(&today, column.attnum, past) {
                        selected_columns.push(column.attnum);
                    } else if !was_owner {
                        return Err(denied(format!("Column \"{}\"", past.name)));
                    }
                }
                check_permission(&catalog, role, &select_privilege(&today, selected_columns))?;
                is_restricted |= policies_apply_to(&catalog, role, &today)?;
            }
        }
        if is_restricted {
            let message =
                format!("query would be affected by row-level security policy for table \"{}\"", table.name);
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message)
                .detail("The past of a table is closed to a role that row security restricts now, or restricted then."));
        }
        Ok(())
    }

    fn check_may_read_past(&self) -> PgResult<()> {
        if self.catalog().has_privileges_of(self.session_info().user_oid(), READ_PAST_ROLE)? {
            return Ok(());
        }
        Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "permission denied to read the past")
            .detail("Only roles with privileges of the \"pg_read_past\" role may use FOR SYSTEM_TIME AS OF."))
    }

    fn compute_moment(&self, moment: &Expr) -> PgResult<i64> {
        let mut evaluator = SessionInterface::compile(self, moment, &TupleDesc::new(Vec::new()))?;
        self.with_executor(|context| evaluator.evaluate(context, &[]))?;
        let invalid = |code, what| {
            PgError::new(code, format!("the moment of FOR SYSTEM_TIME AS OF must not be {what}"))
        };
        match *evaluator.output_value(0) {
            Datum::TimestampTz(i64::MIN | i64::MAX) => {
                Err(invalid(code::DATETIME_FIELD_OVERFLOW, "infinite"))
            }
            Datum::TimestampTz(moment_us) => Ok(moment_us),
            _ => Err(invalid(code::NULL_VALUE_NOT_ALLOWED, "null")),
        }
    }
}

/// Returns the past table on which a plan needs these privileges, if it is one. Its columns are then numbered by their
/// positions, without the dropped ones.
pub(crate) fn past_table_of<'a>(plan: &'a Plan, privileges: &RequiredPrivileges) -> Option<&'a PastTable> {
    match &plan.ranges.get(privileges.rt_index)?.kind {
        RangeKind::Past(table) => Some(table),
        _ => None,
    }
}

fn select_privilege(table: &Relation, selected_columns: Vec<i16>) -> RequiredPrivileges {
    RequiredPrivileges {
        rt_index: 0,
        relid: table.oid,
        relkind: table.kind,
        check_as_user: 0,
        perms: Perms::SELECT,
        selected_columns,
        modified_columns: Vec::new(),
        extra_updated_columns: Vec::new(),
    }
}

/// Whether today's table has a column of its past. A major upgrade renumbers the columns of system catalogs, which are
/// never renamed.
fn still_has_column(today: &Relation, attnum: i16, past: &Attribute) -> bool {
    let column = usize::try_from(attnum - 1).ok().and_then(|index| today.desc.attrs.get(index));
    column.is_some_and(|column| !column.dropped && (!is_built_in(today.oid) || column.name == past.name))
}
