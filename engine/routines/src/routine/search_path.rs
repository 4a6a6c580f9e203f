//! The search paths under which an SQL-language function is analyzed and run.

use redoubt_catalog::rows::PgProc;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_version::FIRST_NORMAL_OID;

/// Returns a search path of just `pg_catalog` if the names in the routine's body are already resolved, as for a
/// built-in function. Otherwise returns `None`.
pub(crate) fn fixed_search_path(row: &PgProc) -> Option<Vec<Oid>> {
    // A function that is being created has no OID yet, and is not built in.
    let built_in = (1..FIRST_NORMAL_OID).contains(&row.oid);
    let fixed = built_in || row.prosqlbody.as_deref().is_some_and(|body| !redoubt_sql::is_stored_tree(body));
    fixed.then(|| vec![PG_CATALOG])
}

/// Switches a statement scope back to the session's search path before a function body runs. The body's own fixed
/// search path is only used to resolve its names. Computed values, such as the text of a `regclass`, follow the
/// session's path.
pub(crate) fn with_session_search_path<'s>(
    row: &PgProc,
    mut scope: StatementScope<'s>,
) -> PgResult<StatementScope<'s>> {
    if fixed_search_path(row).is_some() {
        scope.search_path.clone_from(&StatementScope::new(scope.tx, scope.snapshot.clone())?.search_path);
    }
    Ok(scope)
}
