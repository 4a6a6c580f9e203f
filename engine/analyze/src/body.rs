//! Bodies of routines in the standard's form: RETURN, or BEGIN ATOMIC. Their names are settled when they are made.

use crate::query::Query;
use crate::{AnalyzeContext, Params};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{SqlBody, StatementKind, UtilityStatement};

/// A body as it was written: defaults, rules and views of its targets apply when it runs.
pub struct RoutineBody {
    pub(crate) is_atomic: bool,
    /// The statements, and whether each is a RETURN.
    pub statements: Vec<(Query, bool)>,
}

impl RoutineBody {
    /// Parses `pg_proc.prosqlbody`.
    ///
    /// # Errors
    /// The text is damaged.
    pub fn parse(stored: &str) -> PgResult<SqlBody> {
        // Earlier releases stored a column's name behind the value, which only SELECT takes.
        if let Some(value) = stored.strip_prefix("RETURN ") {
            let statements = redoubt_sql::parse(&format!("SELECT {value}"))?;
            return Ok(SqlBody { range: 0..stored.len(), is_atomic: false, statements, returns: vec![true] });
        }
        if let Some(StatementKind::Utility(utility)) =
            redoubt_sql::parse(&format!("CREATE PROCEDURE p() {stored}"))?
                .pop()
                .map(|statement| statement.kind)
            && let UtilityStatement::CreateFunction(create) = *utility
            && let Some(body) = create.sql_body
        {
            return Ok(body);
        }
        Err(PgError::internal("a routine's body cannot be read back"))
    }

    /// The stored body of a routine, if it has one of this form.
    ///
    /// # Errors
    /// Those of analysis.
    pub fn read(routine: &PgProc, context: AnalyzeContext<'_>) -> PgResult<Option<Self>> {
        let context = AnalyzeContext {
            path: &[crate::view::PG_CATALOG],
            params: Params::fixed(routine.proargtypes.clone()),
            ..context
        };
        routine
            .prosqlbody
            .as_ref()
            .map(|text| Self::analyze(&Self::parse(text)?, context).map_err(crate::without_position))
            .transpose()
    }

    /// Resolves the names in a body.
    ///
    /// # Errors
    /// Those of analysis, and 0A000 for a utility statement.
    pub fn analyze(body: &SqlBody, context: AnalyzeContext<'_>) -> PgResult<Self> {
        let (mut analyzer, mut statements) = (context.analyzer(), Vec::new());
        for (statement, is_return) in body.statements.iter().zip(&body.returns) {
            let Some(dml) = statement.kind.as_dml() else {
                let message =
                    format!("{} is not yet supported in unquoted SQL function body", statement.kind.tag());
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
            };
            statements.push((analyzer.as_written(&dml)?, *is_return));
        }
        Ok(Self { is_atomic: body.is_atomic, statements })
    }
}
