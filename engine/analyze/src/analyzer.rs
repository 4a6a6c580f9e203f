//! The analyzer's state: its catalog and session access, and the stack of query levels.

use crate::join::legacy_rules::UsingRules;
use crate::params::Params;
use crate::query::{Cte, RangeTblEntry, WindowClause};
use crate::scope::Scope;
use redoubt_catalog::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::{Env, Oid};

/// The clause or context in which an expression appears. It decides which constructs are allowed, and is named in error
/// messages (as in PostgreSQL).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseExprKind {
    /// Output columns of SELECT.
    SelectTarget,
    /// INSERT's source expressions.
    InsertTarget,
    /// UPDATE's assigned expressions.
    UpdateSource,
    /// RETURNING.
    Returning,
    /// JOIN ... ON.
    JoinOn,
    /// JOIN ... USING.
    JoinUsing,
    /// A function in FROM.
    FromFunction,
    /// A subquery in FROM.
    FromSubselect,
    /// WHERE.
    Where,
    /// HAVING.
    Having,
    /// FILTER.
    Filter,
    /// PARTITION BY of a window.
    WindowPartition,
    /// ORDER BY of a window.
    WindowOrder,
    /// A frame's offset.
    WindowFrame,
    /// GROUP BY.
    GroupBy,
    /// ORDER BY.
    OrderBy,
    /// DISTINCT ON.
    DistinctOn,
    /// LIMIT.
    Limit,
    /// OFFSET.
    Offset,
    /// VALUES lists.
    Values,
    /// The only row of an INSERT ... VALUES, which is treated like a target list.
    SingleValues,
    /// CHECK constraints.
    CheckConstraint,
    /// DEFAULT expressions.
    ColumnDefault,
    /// Generated columns.
    GeneratedColumn,
    /// Index expressions.
    IndexExpression,
    /// Index predicates.
    IndexPredicate,
    /// ALTER TABLE ... USING.
    AlterTransform,
    /// PARTITION BY of a table.
    PartitionKey,
    /// FOR VALUES of a partition.
    PartitionBound,
    /// EXECUTE's parameters.
    ExecuteParameter,
    /// CALL's arguments.
    CallArgument,
    /// COPY ... WHERE.
    CopyWhere,
    /// A condition of MERGE's WHEN.
    MergeWhen,
    /// WHEN of a trigger.
    TriggerWhen,
    /// USING and WITH CHECK of a policy.
    Policy,
    /// Anything else: no restriction.
    Other,
}

/// The state of one query level during analysis.
#[derive(Debug, Default)]
pub(crate) struct QueryLevel {
    /// Range table so far.
    pub rtable: Vec<RangeTblEntry>,
    /// The names currently visible.
    pub scope: Scope,
    /// WITH queries of this level.
    pub ctes: Vec<Cte>,
    /// Query nesting depth of each entry of `ctes`.
    pub cte_depths: Vec<usize>,
    /// Named windows first, then the anonymous ones that OVER (...) adds.
    pub windows: Vec<WindowClause>,
    /// An aggregate of this level was seen.
    pub has_aggs: bool,
    /// A window function was seen.
    pub has_window_funcs: bool,
    /// A set-returning function was seen in the target list.
    pub has_target_srfs: bool,
    /// The clause that contains the expression being analyzed.
    pub expr_kind: Option<ParseExprKind>,
}

/// Analyzes one statement. Levels form a stack: the last is the query being analyzed, and a
/// [`crate::query::Var`]'s `levels_up` counts from there.
pub struct Analyzer<'a> {
    pub(crate) catalog: CatalogView<'a>,
    pub(crate) env: &'a dyn Env,
    /// The schema search path, with `pg_catalog` at its effective position.
    pub(crate) path: &'a [Oid],
    pub(crate) params: Params,
    pub(crate) levels: Vec<QueryLevel>,
    /// The views being expanded, outermost first. Used to stop infinite recursion when a view references itself.
    pub(crate) views: Vec<Oid>,
    /// Whether the query will not be executed, so that a view that references itself may be left unexpanded.
    pub(crate) allows_view_cycles: bool,
    pub(crate) depth: NestingDepth,
    /// The old and new type of a field whose type has changed, if a stored row constructor had to be cast because of
    /// it.
    pub(crate) retyped_field: Option<[Oid; 2]>,
    /// Which rules apply to the columns that USING merges.
    pub(crate) using_rules: UsingRules,
}

/// Tracks the nesting depth of query levels, including those from views and CTEs. All later stages recurse over these
/// levels.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NestingDepth {
    /// Depth of the level being analyzed.
    pub current: usize,
    pub deepest: usize,
}

impl NestingDepth {
    /// Maximum depth at which the planner fits in a session's stack.
    const MAX: usize = 1200;

    /// Records that `levels` more levels lie below the current one. Fails if that exceeds the maximum depth.
    pub(crate) fn check_additional(&mut self, levels: usize) -> PgResult<()> {
        self.deepest = self.deepest.max(self.current + levels);
        if self.current + levels > Self::MAX { Err(redoubt_sql::stack_depth_error()) } else { Ok(()) }
    }
}
