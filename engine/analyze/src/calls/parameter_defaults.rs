//! Default values of function parameters, read from the catalog.

use crate::query::Expr;
use crate::{AnalyzeContext, Analyzer, CoercionContext, ParseExprKind, is_polymorphic};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult};
use redoubt_sql::tree as ast;

/// Analyzes the defaults of a function's trailing parameters.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn analyze_parameter_defaults(proc: &PgProc, context: AnalyzeContext<'_>) -> PgResult<Vec<Expr>> {
    context.into_analyzer().parameter_defaults(proc)
}

impl Analyzer<'_> {
    pub(crate) fn parameter_defaults(&mut self, proc: &PgProc) -> PgResult<Vec<Expr>> {
        let Some(text) = &proc.proargdefaults else { return Ok(Vec::new()) };
        let raw = parse_expressions(text)?;
        let declared = &proc.proargtypes[proc.proargtypes.len().saturating_sub(raw.len())..];
        let typed = raw.iter().zip(declared).map(|(raw, &target)| {
            // Opening a level limits the recursion of a default that calls its own function.
            let expr = self.in_new_level(|analyzer| analyzer.transform_expr(raw, ParseExprKind::Other))?;
            if is_polymorphic(target) {
                return Ok(expr);
            }
            // SQL text omits an assignment cast, which an argument would not otherwise get.
            self.coerce(expr, target, -1, CoercionContext::Assignment, false, None)
        });
        typed.collect()
    }
}

/// Parses a list of expressions, given either as serialized trees or as comma-separated SQL.
fn parse_expressions(text: &str) -> PgResult<Vec<ast::Expr>> {
    if redoubt_sql::is_stored_tree(text) {
        return redoubt_catalog::split_expressions(text)
            .iter()
            .map(|one| redoubt_sql::parse_expression(one))
            .collect();
    }
    let damaged = || PgError::internal(format!("stored expression is not an expression: {text}"));
    let statements = redoubt_sql::parse(&format!("SELECT {text}"))?;
    let [ast::Statement { kind: ast::StatementKind::Query(query), .. }] = statements.as_slice() else {
        return Err(damaged());
    };
    match &query.body {
        ast::QueryBody::Select(select) => {
            Ok(select.targets.iter().map(|target| target.expr.clone()).collect())
        }
        _ => Err(damaged()),
    }
}
