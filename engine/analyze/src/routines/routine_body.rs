//! SQL-standard routine bodies: RETURN or BEGIN ATOMIC. Their names are resolved when the routine is created.

use crate::query::Query;
use crate::stored::{self, TreeKind};
use crate::{AnalyzeContext, Params};
use redoubt_catalog::rows::PgProc;
use redoubt_catalog::{CatalogView, join_expressions, split_expressions};
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{DmlStatement, SqlBody, StatementKind, UtilityStatement};
use std::sync::Arc;

/// An analyzed routine body before rewriting. Defaults, rules and target views are applied at execution.
pub struct RoutineBody {
    pub(crate) is_atomic: bool,
    /// The body's statements, each with a flag for whether it is a RETURN.
    pub statements: Vec<(Query, bool)>,
}

impl RoutineBody {
    /// Serializes the body for `pg_proc.prosqlbody`: whether it is atomic and which statements are RETURN, followed by
    /// the statements.
    ///
    /// # Errors
    /// Fails if a constant cannot be serialized.
    pub fn serialize(&self, catalog: CatalogView<'_>) -> PgResult<Arc<str>> {
        let returns: Vec<bool> = self.statements.iter().map(|(_, is_return)| *is_return).collect();
        let mut parts =
            vec![stored::serialize_tree(TreeKind::RoutineBody, &(self.is_atomic, returns), catalog)?];
        for (query, _) in &self.statements {
            parts.push(stored::serialize_query(query, catalog)?);
        }
        Ok(join_expressions(&parts).into())
    }

    /// Splits `pg_proc.prosqlbody` into its statements, so that each can be analyzed just before it runs.
    ///
    /// # Errors
    /// Fails if the stored text is corrupt.
    pub fn split_statements(stored: &str) -> PgResult<Vec<DmlStatement>> {
        if redoubt_sql::is_stored_tree(stored) {
            return Ok(split_expressions(stored).into_iter().skip(1).map(DmlStatement::Stored).collect());
        }
        Ok(Self::parse_legacy_text(stored)?
            .statements
            .iter()
            .filter_map(|statement| statement.kind.as_dml())
            .collect())
    }

    /// Parses a routine body that an older storage format saved as SQL text.
    fn parse_legacy_text(stored: &str) -> PgResult<SqlBody> {
        // Earlier releases stored a column alias after the value, which only SELECT accepts.
        if let Some(value) = stored.strip_prefix("RETURN ") {
            let statements = redoubt_sql::parse(&format!("SELECT {value}"))?;
            return Ok(SqlBody {
                range: 0..stored.len(),
                is_atomic: false,
                statements,
                is_return_statement: vec![true],
            });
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

    /// Loads a routine's SQL-standard body, if it has one.
    ///
    /// # Errors
    /// Returns any error from parse analysis.
    pub fn read(routine: &PgProc, context: AnalyzeContext<'_>) -> PgResult<Option<Self>> {
        let Some(text) = &routine.prosqlbody else { return Ok(None) };
        let context =
            AnalyzeContext { params: Params::with_fixed_types(routine.proargtypes.clone()), ..context };
        if !redoubt_sql::is_stored_tree(text) {
            return Self::analyze(&Self::parse_legacy_text(text)?, context)
                .map(Some)
                .map_err(crate::without_position);
        }
        let (mut analyzer, parts) = (context.into_analyzer(), split_expressions(text));
        analyzer.allows_view_cycles = true;
        let (is_atomic, returns): (bool, Vec<bool>) =
            analyzer.read_stored(TreeKind::RoutineBody, &parts[0])?;
        let read = |(part, is_return): (&Arc<str>, bool)| {
            Ok((analyzer.read_stored(TreeKind::Query, part)?, is_return))
        };
        Ok(Some(Self {
            is_atomic,
            statements: parts[1..].iter().zip(returns).map(read).collect::<PgResult<_>>()?,
        }))
    }

    /// Resolves the names in a body.
    ///
    /// # Errors
    /// Returns any error from parse analysis, and 0A000 for a utility statement.
    pub fn analyze(body: &SqlBody, context: AnalyzeContext<'_>) -> PgResult<Self> {
        let (mut analyzer, mut statements) = (context.into_analyzer(), Vec::new());
        for (statement, is_return) in body.statements.iter().zip(&body.is_return_statement) {
            let Some(dml) = statement.kind.as_dml() else {
                let message = format!(
                    "{} is not yet supported in unquoted SQL function body",
                    statement.kind.command_tag()
                );
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
            };
            statements.push((analyzer.analyze_without_rewrite(&dml)?, *is_return));
        }
        Ok(Self { is_atomic: body.is_atomic, statements })
    }
}
