//! Verifies that existing values of a domain satisfy a new constraint (PostgreSQL's `validateDomainConstraint`).

use crate::ddl::tables::row_check::{
    any_row_fails, qualified_table_name, query_with_latest_snapshot, schema_name,
};
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::{Ddl, ObjectAddress, class};
use redoubt_catalog::has_storage;
use redoubt_catalog::names::quote_identifier;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;

/// The kind of constraint violation to search for.
pub(crate) enum Violation<'a> {
    /// A NULL value.
    Null,
    /// A value that fails this SQL condition on `value`.
    Check(&'a str),
}

/// A table column whose type is the domain.
struct DomainColumn {
    table: Oid,
    attnum: i16,
}

/// Searches for constraint violations in every table that has a column of the domain, or of another domain based on it.
pub(crate) fn check_rows_of_domain(
    tx: Transaction<'_>,
    domain: Oid,
    violation: &Violation<'_>,
) -> PgResult<()> {
    let mut columns = Vec::new();
    let scope = StatementScope::current(tx)?;
    let shown = scope.catalog().format_type(domain, None, &scope.search_path)?;
    scope.lock_relations_until_list_stable(LockMode::Share, || {
        columns.clear();
        collect_columns_of_type(&scope, domain, false, &shown, &mut columns)?;
        Ok(columns.iter().map(|column| column.table).collect())
    })?;
    for column in columns {
        let table = scope.relation(column.table)?;
        if !has_storage(table.kind) {
            continue;
        }
        let attribute = &table.desc.attrs[column.attnum as usize - 1];
        let (name, from) = (quote_identifier(&attribute.name), qualified_table_name(tx, &table)?);
        let base = scope.catalog().base_type(attribute.type_oid, -1)?.0;
        let base = scope.catalog().format_type(base, Some(-1), &[11])?;
        let (is_violated, what, code) = match violation {
            Violation::Null => (
                !query_with_latest_snapshot(
                    tx,
                    &format!("SELECT 1 FROM ONLY {from} WHERE {name} IS NOT DISTINCT FROM NULL"),
                    1,
                )?
                .is_empty(),
                "contains null values",
                code::NOT_NULL_VIOLATION,
            ),
            Violation::Check(condition) => (
                any_row_fails(
                    tx,
                    &format!("(SELECT {name}::{base} AS value FROM ONLY {from}) AS rows"),
                    condition,
                )?,
                "contains values that violate the new constraint",
                code::CHECK_VIOLATION,
            ),
        };
        if !is_violated {
            continue;
        }
        let message = format!("column \"{}\" of table \"{}\" {what}", attribute.name, table.name);
        let error = PgError::new(code, message).table(schema_name(tx, &table)?, &*table.name);
        return Err(error.column(&*attribute.name));
    }
    Ok(())
}

/// Collects the columns whose type is `type_oid` or a domain over it. `inside` means that `type_oid` contains the
/// domain being checked within a composite or array type. Columns of such a type cannot be checked, and cause an error.
fn collect_columns_of_type(
    scope: &StatementScope<'_>,
    type_oid: Oid,
    inside: bool,
    domain: &str,
    found: &mut Vec<DomainColumn>,
) -> PgResult<()> {
    let catalog = scope.catalog();
    for row in Ddl::new(scope.store(), &scope.search_path).find_dependents(ObjectAddress::type_(type_oid))? {
        if row.classid == class::TYPE {
            let dependent = catalog.require_type(row.objid)?;
            let through = inside || dependent.row.typtype != 'd';
            collect_columns_of_type(scope, row.objid, through, domain, found)?;
            continue;
        }
        if row.classid != class::RELATION || row.objsubid == 0 {
            continue;
        }
        let Some(table) = catalog.relation_by_oid(row.objid)? else { continue };
        let attribute = &table.desc.attrs[row.objsubid as usize - 1];
        if table.kind == RelKind::CompositeType || inside && table.kind == RelKind::View {
            collect_columns_of_type(scope, table.class.reltype, true, domain, found)?;
        } else if inside {
            let message = format!(
                "cannot alter type \"{domain}\" because column \"{}.{}\" uses it",
                table.name, attribute.name
            );
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        } else {
            found.push(DomainColumn { table: row.objid, attnum: row.objsubid as i16 });
        }
    }
    Ok(())
}
