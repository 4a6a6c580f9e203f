//! Evicts the caches that a session can rebuild, when memory is short (`engine/interrupts/README.md`).
//!
//! An evicted prepared statement keeps only its text and the description sent to its client, and shares both with other
//! sessions that prepared the same statement. It is parsed, analyzed and planned again at its next use.

use crate::extended::PreparedStatement;
use crate::session::Session;
use redoubt_analyze::Params;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::memory::Interner;
use redoubt_sql::tree::{DmlStatement, Statement, StatementKind, UtilityStatement};
use redoubt_statement::client::OutputColumn;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::scope::StatementScope;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

static INTERNED_TEXTS: Interner<str> = Interner::empty();
static INTERNED_COLUMNS: Interner<[OutputColumn]> = Interner::empty();

/// The syntax tree of a plannable (non-utility) prepared statement.
pub(crate) struct SyntaxTree {
    /// The parsed statement. Empty after the session has evicted its caches.
    tree: OnceLock<DmlStatement>,
    /// Whether the statement is SELECT, VALUES or TABLE.
    pub(crate) is_query: bool,
    /// Whether the parse tree can be rebuilt by parsing the statement's text.
    is_evictable: bool,
}

impl SyntaxTree {
    pub(crate) fn new(tree: DmlStatement, is_evictable: bool) -> SyntaxTree {
        SyntaxTree { is_query: matches!(tree, DmlStatement::Select(_)), tree: tree.into(), is_evictable }
    }
}

impl Session {
    /// Evicts the session's caches if the server has requested it. No statement may be running, but a transaction may
    /// be open.
    #[inline]
    pub fn evict_caches_if_requested(&mut self) {
        self.registration.handle.memory().evict_if_requested(|| {
            self.evict_prepared();
            self.unnamed_statement_cache.take();
            self.transaction_statement_cache.take();
            self.routine_state.evict_plans();
            self.state.evict_caches();
        });
    }

    /// Evicts the named statements that no portal or running EXECUTE uses.
    pub(crate) fn evict_prepared(&self) {
        let mut all = self.prepared.borrow_mut();
        let named = all.iter_mut().filter(|(name, _)| !name.is_empty());
        named.filter_map(|(_, prepared)| Arc::get_mut(prepared)).for_each(PreparedStatement::evict);
    }
}

impl PreparedStatement {
    /// Returns the syntax tree of a plannable statement, parsing the text again if it was evicted.
    pub(crate) fn syntax_tree(&self) -> PgResult<&DmlStatement> {
        let dml = self.plannable_tree.as_ref().expect("only planned statements are asked");
        if let Some(tree) = dml.tree.get() {
            return Ok(tree);
        }
        let statement = find_statement(&self.text, self.text_range.as_ref(), self.is_from_sql_prepare)?;
        let tree = statement.and_then(|statement| statement.kind.as_dml());
        let tree = tree.ok_or_else(|| PgError::internal("a prepared statement is not in its text"))?;
        Ok(dml.tree.get_or_init(|| tree))
    }

    /// Rebuilds a prepared statement's plan after it was evicted to free memory, unless that plan would be out of date
    /// by now.
    #[cold]
    pub(crate) fn rebuild_plan(&self, scope: &StatementScope<'_>) -> PgResult<()> {
        self.has_evicted_plan.store(false, Ordering::Relaxed);
        let evicted = self.evicted_plan.lock().take();
        let analysis = self.analysis.as_ref().filter(|analysis| analysis.is_valid(scope));
        let (Some(evicted), Some(analysis)) = (evicted, analysis) else { return Ok(()) };
        let params = Params::with_fixed_types(self.param_types.to_vec());
        scope.tx.record_statement_text(&self.text, self.text_range.as_ref().map_or(0, |range| range.start));
        let cached = evicted.rebuild(scope, || {
            let analyzed = analysis.analyzed_query(scope, self.syntax_tree()?, &params)?;
            scope
                .rewrite_and_plan(analyzed, &PlanOptions::default())
                .inspect(|planned| analysis.record_plan(planned))
        })?;
        *self.cached_plan.lock() =
            cached.filter(|cached| self.matches_described_columns(&cached.planned.columns)).map(Box::new);
        Ok(())
    }

    /// Drops the prepared statement's syntax tree, analysis and plan, to the extent that they can be rebuilt.
    pub(crate) fn evict(&mut self) {
        if let Some(cached) = self.cached_plan.get_mut().take_if(|cached| cached.is_evictable()) {
            *self.evicted_plan.get_mut() = Some(cached.evict());
            *self.has_evicted_plan.get_mut() = true;
        }
        if let Some(analysis) = &mut self.analysis {
            analysis.evict_query_tree();
        }
        *self.formatted_columns.get_mut() = None;
        if self.plannable_tree.as_mut().is_some_and(|dml| dml.is_evictable && dml.tree.take().is_some()) {
            INTERNED_TEXTS.intern(&mut self.text);
            INTERNED_COLUMNS.intern(&mut self.columns);
        }
    }
}

/// Parses a prepared statement's text, and returns the statement at `range`. If `from_sql` is set, the statement is
/// nested in a PREPARE.
pub(crate) fn find_statement(
    text: &str,
    range: Option<&Range<usize>>,
    from_sql: bool,
) -> PgResult<Option<Statement>> {
    let inner = |outer: Statement| match &outer.kind {
        StatementKind::Utility(utility) if from_sql => match &**utility {
            UtilityStatement::Prepare { statement, .. } => Statement::clone(statement),
            _ => outer,
        },
        _ => outer,
    };
    Ok(redoubt_sql::parse(text)?
        .into_iter()
        .map(inner)
        .find(|statement| Some(&statement.text_range) == range))
}
