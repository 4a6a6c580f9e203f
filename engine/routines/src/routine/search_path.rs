//! The search paths under which a function in SQL is analyzed and run.

use redoubt_catalog::rows::PgProc;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_statement::scope::{PG_CATALOG, StatementScope};
use redoubt_version::FIRST_NORMAL_OID;

/// The search path of a body whose names are settled.
pub(crate) fn body_path(row: &PgProc) -> Option<Vec<Oid>> {
    // One that is being made has no OID yet.
    let built_in = (1..FIRST_NORMAL_OID).contains(&row.oid);
    let fixed = built_in || row.prosqlbody.as_deref().is_some_and(|body| !redoubt_sql::is_stored_tree(body));
    fixed.then(|| vec![PG_CATALOG])
}

/// A body's own path only settles its names. What it computes, such as the text of a `regclass`, follows the session's.
pub(crate) fn with_session_path<'s>(
    row: &PgProc,
    mut scope: StatementScope<'s>,
) -> PgResult<StatementScope<'s>> {
    if body_path(row).is_some() {
        scope.path.clone_from(&StatementScope::new(scope.tx, scope.snapshot.clone())?.path);
    }
    Ok(scope)
}
