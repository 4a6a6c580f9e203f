//! Stub functions of extensions: the target declares them so that a schema loads, but they only raise `0A000` (feature
//! not supported).

use super::check::Finding;
use super::connection::Connection;
use crate::error::Result;
use redoubt_extensions::Extension;
use redoubt_functions::quote_literal;
use std::collections::BTreeSet;

/// Returns a SQL condition on `pg_proc` that selects stub functions, which are declared but only raise "feature not
/// supported".
fn stub_function_condition_sql() -> String {
    let symbols = Vec::from_iter(
        Extension::all().flat_map(Extension::unsupported_symbols).map(|symbol| quote_literal(&symbol)),
    );
    format!("prosrc = ANY (ARRAY[{}]::text[])", symbols.join(", "))
}

/// Returns the names of the functions whose overloads are all unimplemented stubs. The target must already have the
/// source's schema.
pub(super) fn stub_function_names(target: &mut Connection) -> Result<BTreeSet<String>> {
    let sql = format!(
        "SELECT proname FROM pg_proc WHERE 'internal'::regtype <> ALL (proargtypes) GROUP BY 1 HAVING bool_and({})",
        stub_function_condition_sql()
    );
    target.query_column(&sql).map(BTreeSet::from_iter)
}

/// Returns notes that list the objects which call an unimplemented stub function, and the names of the stub functions,
/// so that the user can search the application for them.
pub(super) fn stub_function_findings(
    target: &mut Connection,
    names: &BTreeSet<String>,
) -> Result<Vec<Finding>> {
    let mut notes = target.query_column(&format!(
        "SELECT DISTINCT format('%s calls %s, which is not built', pg_describe_object(d.classid, d.objid, 0), p.oid::regprocedure)
         FROM pg_depend d JOIN pg_proc p ON d.refclassid = p.tableoid AND d.refobjid = p.oid WHERE {}
           AND NOT EXISTS (SELECT FROM pg_depend e WHERE (e.classid, e.objid, e.deptype) = (d.classid, d.objid, 'e')) ORDER BY 1",
        stub_function_condition_sql()
    ))?;
    if !names.is_empty() {
        let list = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
        notes.push(format!(
            "the application must not call these functions of extensions, which are not built: {list}"
        ));
    }
    Ok(notes.into_iter().map(Finding::Note).collect())
}
