//! The prepared statements of a session that moves to another instance.

use crate::eviction::find_statement;
use crate::extended::PreparedStatement;
use crate::session::Session;
use redoubt_analyze::Params;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, Settings as FormatSettings};
use redoubt_statement::cached_analysis::{CachedAnalysis, ConstantEvaluationSettings};
use redoubt_statement::client::{Format, OutputColumn};
use redoubt_statement::scope::StatementScope;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// An exported prepared statement. It is replanned when it is used, and must then have the columns that were described
/// to the client.
#[derive(Serialize, Deserialize)]
pub(super) struct MovedStatement {
    name: String,
    text: String,
    /// The statement's byte range in `text`, or `None` for an empty query.
    range: Option<Range<usize>>,
    param_types: Vec<Oid>,
    /// For each column: name, table OID, attribute number, type OID, type length and type modifier.
    columns: Vec<(String, Oid, i16, Oid, i16, i32)>,
    prepared_us: i64,
    from_sql: bool,
    generic_plans: u64,
    custom_plans: u64,
    /// The time and settings under which the statement's literals were parsed, if parsing them again could give
    /// different values, as with `'now'::timestamp`.
    constants: Option<ConstantEvaluationSettings>,
}

impl MovedStatement {
    fn export_for_move(name: &str, prepared: &PreparedStatement, formats: &FormatSettings) -> Self {
        let PreparedStatement {
            text,
            text_range,
            param_types,
            columns,
            prepared_at_us,
            is_from_sql_prepare: from_sql,
            generic_plans,
            custom_plans,
            analysis,
            // These fields are rebuilt by parsing the text.
            utility: _,
            plannable_tree: _,
            // Parse has resolved these into `param_types`.
            declared_types: _,
            // A provisional description becomes final. Bind checks it against the plan, as for any statement.
            awaits_moment: _,
            describe_error: _,
            // Caches.
            cached_plan: _,
            evicted_plan: _,
            has_evicted_plan: _,
            formatted_columns: _,
        } = prepared;
        let column = |c: &OutputColumn| {
            (c.name.to_string(), c.table_oid, c.attribute_number, c.type_oid, c.type_length, c.typmod)
        };
        Self {
            name: name.to_owned(),
            text: text.to_string(),
            range: text_range.clone(),
            param_types: param_types.to_vec(),
            columns: columns.iter().map(column).collect(),
            prepared_us: *prepared_at_us,
            from_sql: *from_sql,
            generic_plans: generic_plans.load(Ordering::Relaxed),
            custom_plans: custom_plans.load(Ordering::Relaxed),
            constants: analysis
                .as_ref()
                .and_then(|analysis| analysis.constant_settings_for_session_move(formats)),
        }
    }

    fn parse(self, scope: &StatementScope<'_>) -> PgResult<(String, Arc<PreparedStatement>)> {
        let statement = find_statement(&self.text, self.range.as_ref(), self.from_sql)?;
        if statement.is_some() != self.range.is_some() {
            return Err(PgError::unsupported(format!("moving prepared statement \"{}\"", self.name)));
        }
        let columns = self.columns.into_iter().map(
            |(name, table_oid, attribute_number, type_oid, type_length, typmod)| OutputColumn {
                name: name.into(),
                table_oid,
                attribute_number,
                type_oid,
                type_length,
                typmod,
                format: Format::Text,
            },
        );
        let mut prepared = PreparedStatement {
            declared_types: self.param_types.clone(),
            param_types: self.param_types.into(),
            columns: columns.collect(),
            prepared_at_us: self.prepared_us,
            is_from_sql_prepare: self.from_sql,
            generic_plans: self.generic_plans.into(),
            custom_plans: self.custom_plans.into(),
            ..PreparedStatement::new(&self.name, &self.text, statement, true)
        };
        if let Some(analysis) = &mut prepared.analysis {
            *analysis = CachedAnalysis::for_moved_statement(scope.tx.settings.formats());
        }
        if let (Some(constants), Some(analysis), Some(_)) =
            (self.constants, &prepared.analysis, &prepared.plannable_tree)
        {
            let params = Params::with_fixed_types(prepared.param_types.to_vec());
            let restored =
                analysis.analyze_moved_statement(scope, prepared.syntax_tree()?, &params, constants);
            restored.or_else(|error| if is_caused_by_ddl(&error) { Ok(()) } else { Err(error) })?;
        }
        // All sessions of a connection pool arrive at once, and their syntax trees may not fit in memory.
        prepared.evict();
        Ok((self.name, Arc::new(prepared)))
    }
}

/// Whether an error means that DDL has made a formerly valid prepared statement invalid. Such a statement fails when it
/// is used, as it would if the session had not moved to another instance.
fn is_caused_by_ddl(error: &PgError) -> bool {
    let state = error.code();
    state == code::INVALID_SCHEMA_NAME
        || (state.as_str().starts_with("42") && state != code::INSUFFICIENT_PRIVILEGE)
}

impl Session {
    /// Exports the prepared statements. Runs a separate transaction if any statement's constants depend on when they
    /// were parsed.
    pub(super) fn export_statements(&mut self) -> PgResult<Vec<MovedStatement>> {
        let formats = self.settings.formats();
        let all = self.prepared.get_mut().iter();
        let mut moved = Vec::from_iter(
            all.map(|(name, prepared)| MovedStatement::export_for_move(name, prepared, &formats)),
        );
        if moved.iter().any(|statement| statement.constants.is_some()) {
            self.handle().run_in_session(|| {
                self.reset_for_next_request();
                self.discard_stale_literal_settings(&mut moved)?;
                self.commit()
            })?;
        }
        Ok(moved)
    }

    /// Discards the saved time and settings under which a prepared statement's literals were parsed, if DDL has
    /// invalidated the statement. It would parse its literals again on its next use anyway, even without a move to
    /// another instance.
    fn discard_stale_literal_settings(&self, moved: &mut [MovedStatement]) -> PgResult<()> {
        self.tx().start_transaction("read committed")?;
        let (scope, all) = (StatementScope::current(self.tx())?, self.prepared.borrow());
        for statement in moved {
            let analysis = all.get(&statement.name).and_then(|prepared| prepared.analysis.as_ref());
            statement.constants.take_if(|_| analysis.is_none_or(|analysis| analysis.is_outdated(&scope)));
        }
        Ok(())
    }

    /// Restores exported prepared statements. Must be called inside a transaction, with the session's settings and role
    /// in effect.
    pub(super) fn restore_statements(&self, moved: Vec<MovedStatement>) -> PgResult<()> {
        let scope = StatementScope::current(self.tx())?;
        let parsed = moved.into_iter().map(|statement| statement.parse(&scope)).collect::<PgResult<_>>()?;
        self.prepared.replace(parsed);
        Ok(())
    }
}
