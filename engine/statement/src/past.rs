//! Checks the privileges of a query that reads the past (`docs/past.md`), with `FOR SYSTEM_TIME AS OF` or in a session
//! that is connected to a moment. The rule for both is in engine/catalog/src/view/past_privileges.rs.

use crate::branch_mode::BranchMode;
use crate::env::{RelationLocking, StatementEnv};
use crate::scope::StatementScope;
use redoubt_analyze::query::{Expr, PastTable, PastTableRequest, Perms, Query, RangeTblEntry, RteKind};
use redoubt_analyze::{past_in_definition_error, visit};
use redoubt_catalog::{CatalogView, PastRelation, READ_PAST_ROLE, RelKind};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::{Datum, Oid, TupleDesc};
use redoubt_plan::node::{Plan, RequiredPrivileges};
use redoubt_plan::range::RangeKind;
use redoubt_version::is_built_in;

/// The relations that system views such as `pg_roles` may read for a session in the past. They hide the passwords.
/// Other closed catalogs stay closed, because their views would choose rows by the privileges of that moment.
const CATALOGS_BEHIND_SYSTEM_VIEWS: [&str; 2] = ["pg_authid", "pg_shadow"];

/// Checks that a role has the privileges of `pg_read_past`.
///
/// # Errors
/// `42501` if it does not.
pub fn check_may_read_past(catalog: CatalogView<'_>, role: Oid) -> PgResult<()> {
    if catalog.has_privileges_of(role, READ_PAST_ROLE)? {
        return Ok(());
    }
    Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, "permission denied to read the past")
        .detail("Only roles with privileges of the \"pg_read_past\" role may read the past."))
}

impl StatementEnv<'_> {
    /// Computes a statement's moment, and describes a table as it was then.
    pub(crate) fn describe_past_table(&self, request: &PastTableRequest) -> PgResult<PastTable> {
        if self.locking == RelationLocking::Named {
            return Err(past_in_definition_error());
        }
        self.tx.state.modes.past_reads.record();
        if BranchMode::is_moment() {
            return Err(PgError::unsupported("FOR SYSTEM_TIME AS OF in a session in the past")
                .hint("Connect to the present, without a time or an LSN."));
        }
        if BranchMode::current().is_some() && self.scope.session_info().shared.branch_manager.get().is_none()
        {
            return Err(PgError::unsupported("FOR SYSTEM_TIME AS OF in an init script")
                .detail("A branch's past begins when its init script has ended."));
        }
        // This comes first, so that nobody else can make the server open a moment.
        check_may_read_past(self.scope.catalog(), self.scope.session_info().user_oid())?;
        let moment_us = self.scope.compute_moment(&request.moment)?;
        self.tx.host.describe_past_table(self.scope, moment_us, request)
    }
}

impl StatementScope<'_> {
    /// Checks the privileges on a query's past tables. This cannot wait for the plan, because the clone applies the
    /// query's conditions to its statistics when it estimates them.
    pub(crate) fn check_past_tables(&self, query: &mut Query) -> PgResult<()> {
        if self.tx.state.modes.past_reads.count() == 0 {
            return Ok(());
        }
        try_each_entry(query, &mut |entry| match &entry.kind {
            RteKind::Past(table) => self.check_past_privileges(table, &entry.selected_columns),
            _ => Ok(()),
        })
    }

    /// Checks that the current role may read these columns of a past table. 0 is the whole row.
    pub(crate) fn check_past_privileges(&self, table: &PastTable, columns: &[i16]) -> PgResult<()> {
        let (catalog, role) = (self.catalog(), self.session_info().user_oid());
        check_may_read_past(catalog, role)?;
        if catalog.is_superuser(role)? {
            return Ok(());
        }
        let past = PastRelation {
            oid: table.relid,
            name: &table.name,
            kind: RelKind::Table,
            owner: table.owner,
            has_row_security: table.has_row_security,
            forces_row_security: table.forces_row_security,
        };
        let read = (1..)
            .zip(table.columns.iter().zip(table.desc.attrs.iter()))
            .filter(|(position, _)| columns.contains(&0) || columns.contains(position))
            .map(|(_, (column, attribute))| (column.attnum, &*attribute.name));
        catalog.check_past_access(role, &past, read, catalog.todays_access(role, table.relid)?.as_ref())
    }

    /// In a session that has [`redoubt_catalog::PastPrivileges`], makes a query's views read as the session's role, and
    /// checks what the query reads. This comes before policies, which must not filter the past, and before the planner,
    /// which applies the query's operators to statistics. The plan's own check then has the same result.
    pub(crate) fn apply_past_privileges(&self, query: &mut Query) -> PgResult<()> {
        let catalog = self.catalog();
        let Some(privileges) = catalog.past_privileges() else { return Ok(()) };
        try_each_entry(query, &mut |entry| match &mut entry.kind {
            RteKind::Subquery(view) if entry.perms_relid != 0 && is_built_in(entry.perms_relid) => {
                try_each_entry(view, &mut |inner| self.open_catalog_behind_system_view(inner))
            }
            _ => Ok(()),
        })?;
        try_each_entry(query, &mut |entry| {
            entry.check_as_user = 0;
            if entry.perms_relid == 0 || entry.required_perms.0 == 0 {
                return Ok(());
            }
            let relation = self.relation(entry.perms_relid)?;
            if entry.required_perms != Perms::SELECT {
                let message = format!("cannot change or lock rows of \"{}\" in the past", relation.name);
                return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
            }
            privileges.check_may_read(&catalog, &relation, &entry.selected_columns)
        })
    }

    fn open_catalog_behind_system_view(&self, entry: &mut RangeTblEntry) -> PgResult<()> {
        if entry.perms_relid != 0
            && is_built_in(entry.perms_relid)
            && CATALOGS_BEHIND_SYSTEM_VIEWS.contains(&&*self.relation(entry.perms_relid)?.name)
        {
            entry.required_perms = Perms(0);
        }
        Ok(())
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

/// Calls `visit` for the range table entries of a query and of all its subqueries, until it fails.
fn try_each_entry(
    query: &mut Query,
    visit: &mut dyn FnMut(&mut RangeTblEntry) -> PgResult<()>,
) -> PgResult<()> {
    let mut result = Ok(());
    visit::for_each_query(query, 0, &mut |level, _| {
        if result.is_ok() {
            result = level.rtable.iter_mut().try_for_each(&mut *visit);
        }
    });
    result
}
