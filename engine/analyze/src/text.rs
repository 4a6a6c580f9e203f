//! The defaults of parameters, read from the catalog.

use crate::query::Expr;
use crate::{AnalyzeContext, Analyzer, Coercion, Place, is_polymorphic};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult};
use redoubt_sql::tree as ast;

/// The defaults of a function's last parameters.
///
/// # Errors
/// Those of reading the catalogs.
pub fn analyze_parameter_defaults(proc: &PgProc, context: AnalyzeContext<'_>) -> PgResult<Vec<Expr>> {
    context.analyzer().parameter_defaults(proc)
}

impl Analyzer<'_> {
    pub(crate) fn parameter_defaults(&mut self, proc: &PgProc) -> PgResult<Vec<Expr>> {
        let Some(text) = &proc.proargdefaults else { return Ok(Vec::new()) };
        let raw = parse_expressions(text)?;
        let declared = &proc.proargtypes[proc.proargtypes.len().saturating_sub(raw.len())..];
        let typed = raw.iter().zip(declared).map(|(raw, &target)| {
            // The level bounds a default that calls its own function.
            let expr = self.in_level(|analyzer| analyzer.expr(raw, Place::Other))?;
            if is_polymorphic(target) {
                return Ok(expr);
            }
            // SQL leaves out an assignment cast, which an argument would not get.
            self.coerce(expr, target, -1, Coercion::Assignment, false, None)
        });
        typed.collect()
    }
}

/// Stored trees, or SQL with commas between the expressions.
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
