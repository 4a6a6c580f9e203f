//! Analyzes the bodies of built-in SQL-language functions.

use super::CatalogReader;
use crate::metadata::SqlBody;
use redoubt_analyze::query::{CommandType, Expr};
use redoubt_analyze::{AnalyzeContext, Params, analyze_statement};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;
use redoubt_version::is_built_in;

/// The OID of `pg_catalog`, the only schema that is searched for the names in a built-in function's body.
const PG_CATALOG: Oid = 11;
/// `pg_language.oid` of `sql`.
const SQL_LANGUAGE: Oid = 14;

impl CatalogReader<'_> {
    /// Returns the analyzed body of a built-in SQL-language function, for a call with these argument types.
    pub(super) fn analyze_sql_body(&self, oid: Oid, arg_types: &[Oid]) -> PgResult<Option<SqlBody>> {
        // The meaning of a user-defined body depends on more than its text.
        if !is_built_in(oid) {
            return Ok(None);
        }
        let Some(proc) = self.view.proc_by_oid(oid)? else { return Ok(None) };
        if proc.prolang != SQL_LANGUAGE || proc.proretset {
            return Ok(None);
        }
        let damaged = || PgError::internal(format!("the body of function {} is damaged", proc.proname));
        let statements = redoubt_sql::parse(&proc.prosrc)?;
        let [statement] = statements.as_slice() else { return Err(damaged()) };
        let raw = statement.kind.as_dml().ok_or_else(damaged)?;
        let path = [PG_CATALOG, proc.pronamespace];
        let context = AnalyzeContext {
            catalog: self.view,
            env: self.env,
            search_path: &path,
            params: Params::with_fixed_types(arg_types.to_vec()),
        };
        let (query, _) = analyze_statement(&raw, context)?;
        let shown: Vec<_> = query.target_list.iter().filter(|entry| !entry.junk).collect();
        let [result] = shown.as_slice() else { return Err(damaged()) };
        if query.command != CommandType::Select || !self.has_declared_type(&result.expr, proc.prorettype)? {
            return Err(damaged());
        }
        // Nothing checks the privileges of an inlined body.
        let is_restricted = self.host.calls_restricted_function(&query)?;
        Ok((!is_restricted).then_some(SqlBody { query, strict: proc.proisstrict }))
    }

    /// Whether an expression has the `declared` type, or is binary-coercible to the base type of `declared`.
    fn has_declared_type(&self, expr: &Expr, declared: Oid) -> PgResult<bool> {
        let found = expr.ty().type_oid;
        Ok(found == declared || self.view.is_binary_coercible(found, self.view.base_type(declared, -1)?.0)?)
    }
}
