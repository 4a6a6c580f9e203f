//! The analyzer's state: its catalog and session access, and the stack of query levels.

use crate::expressions::params::Params;
use crate::names::scope::Scope;
use crate::query::{Cte, RangeTblEntry, WindowClause};
use redoubt_catalog::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::{Env, Oid, RelationUse};
use std::sync::Arc;

/// The clause or context in which an expression appears. It decides which constructs are allowed, and is named in error
/// messages (as in PostgreSQL).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseExprKind {
    /// The target list of a SELECT.
    SelectTarget,
    /// The expressions that an INSERT inserts.
    InsertTarget,
    /// The values assigned in the SET clause of an UPDATE.
    UpdateSource,
    /// A RETURNING list.
    Returning,
    /// The ON condition of a join.
    JoinOn,
    /// The USING clause of a join.
    JoinUsing,
    /// A function in FROM.
    FromFunction,
    /// A subquery in FROM.
    FromSubselect,
    /// A WHERE clause.
    Where,
    /// A HAVING clause.
    Having,
    /// The FILTER clause of an aggregate call.
    Filter,
    /// The PARTITION BY clause of a window.
    WindowPartition,
    /// The ORDER BY clause of a window.
    WindowOrder,
    /// An offset in a window frame clause.
    WindowFrame,
    /// A GROUP BY clause.
    GroupBy,
    /// An ORDER BY clause.
    OrderBy,
    /// A DISTINCT ON clause.
    DistinctOn,
    /// A LIMIT clause.
    Limit,
    /// An OFFSET clause.
    Offset,
    /// A VALUES list.
    Values,
    /// An expression in an INSERT ... VALUES that has a single row. Such a row is treated like a target list.
    ValuesSingleRow,
    /// The condition of a CHECK constraint.
    CheckConstraint,
    /// The DEFAULT expression of a column.
    ColumnDefault,
    /// The expression of a generated column.
    GeneratedColumn,
    /// An expression used as an index key.
    IndexExpression,
    /// The WHERE clause of a partial index.
    IndexPredicate,
    /// The USING expression of ALTER COLUMN ... TYPE.
    AlterTransform,
    /// An expression in the PARTITION BY clause of a table.
    PartitionKey,
    /// A value in the FOR VALUES clause of a partition.
    PartitionBound,
    /// A parameter value of an EXECUTE statement.
    ExecuteParameter,
    /// An argument of a CALL statement.
    CallArgument,
    /// The WHERE clause of COPY.
    CopyWhere,
    /// The condition in a WHEN clause of MERGE.
    MergeWhen,
    /// The WHEN condition of a trigger.
    TriggerWhen,
    /// The USING or WITH CHECK condition of a row security policy.
    Policy,
    /// The moment of FOR SYSTEM_TIME AS OF.
    PastMoment,
    /// Any other context. No constructs are restricted in it.
    Other,
}

/// The state of one query level during analysis.
#[derive(Debug, Default)]
pub(crate) struct QueryLevel {
    /// The range-table entries added so far.
    pub rtable: Vec<RangeTblEntry>,
    /// The names currently visible.
    pub scope: Scope,
    /// The CTEs defined at this query level.
    pub ctes: Vec<Cte>,
    /// Query nesting depth of each entry of `ctes`.
    pub cte_depths: Vec<usize>,
    /// The query's windows: first the named ones, then the anonymous ones from OVER (...) clauses.
    pub windows: Vec<WindowClause>,
    /// Whether an aggregate call that belongs to this query level has been found.
    pub has_aggs: bool,
    /// Whether a window function call has been found.
    pub has_window_funcs: bool,
    /// Whether a set-returning function has been found in the target list.
    pub has_target_srfs: bool,
    /// The clause that contains the expression being analyzed.
    pub expr_kind: Option<ParseExprKind>,
    /// What the statement does with all items of this level's FROM clause.
    pub from_use: RelationUse,
    /// The FROM items that a clause such as FOR UPDATE OF names.
    pub locked_names: Vec<Arc<str>>,
}

/// The state for analyzing one statement. Query levels form a stack: the last is the query being analyzed, and a
/// [`crate::query::Var`]'s `levels_up` counts from there.
pub struct Analyzer<'a> {
    pub(crate) catalog: CatalogView<'a>,
    pub(crate) env: &'a dyn Env,
    /// The schema search path, with `pg_catalog` at its effective position.
    pub(crate) search_path: &'a [Oid],
    pub(crate) params: Params,
    pub(crate) levels: Vec<QueryLevel>,
    /// The views being expanded, outermost first. Used to stop infinite recursion when a view references itself.
    pub(crate) expanding_views: Vec<Oid>,
    /// Whether a view that references itself is left unexpanded instead of causing an error. Set only if the query will
    /// not be executed.
    pub(crate) allows_view_cycles: bool,
    pub(crate) depth: NestingDepth,
    /// The [`QueryLevel::from_use`] of the next level, which is that of a view or a subquery in FROM.
    pub(crate) next_level_use: RelationUse,
    /// The old and new type of a composite type's field. Set if a stored row constructor needed a cast because the
    /// field's type has changed since it was stored.
    pub(crate) old_and_new_field_types: Option<[Oid; 2]>,
    /// An error that PostgreSQL raises only when it plans or runs the statement, so that it does not prevent a
    /// definition.
    pub(crate) execution_error: Option<redoubt_error::PgError>,
    pub(crate) past: crate::relations::past::PastTables,
}

/// Tracks the nesting depth of query levels, including those from views and CTEs. All later stages recurse over these
/// levels.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NestingDepth {
    /// Depth of the level being analyzed.
    pub current: usize,
    pub max_reached: usize,
}

impl NestingDepth {
    /// The maximum nesting depth of query levels. Planning a deeper query could overflow the session's stack.
    const MAX_QUERY_LEVELS: usize = 1200;

    /// Records that `levels` more query levels are nested inside the current one. Fails if that exceeds the maximum
    /// nesting depth.
    pub(crate) fn check_additional_levels(&mut self, levels: usize) -> PgResult<()> {
        self.max_reached = self.max_reached.max(self.current + levels);
        if self.current + levels > Self::MAX_QUERY_LEVELS {
            Err(redoubt_sql::stack_depth_error())
        } else {
            Ok(())
        }
    }
}
