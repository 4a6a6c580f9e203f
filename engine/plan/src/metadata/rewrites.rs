//! The planner's optional rewrites, and the statements in which each of them is safe.

/// What may happen to a statement's rows after its plan has returned them. A later variant demands more of the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowUse {
    /// The rows are only read.
    Read,
    /// WHERE CURRENT OF may ask a cursor for its table's row. The plan finds that row only if it has no join.
    Addressed,
    /// The rows are changed or locked. After a concurrent update, the row's new version is tested again. That recheck
    /// evaluates a filter in full, but gives a join only the one row that had matched the old version.
    Rechecked,
}

/// An optional transformation that does not change a query's result. Most have a setting `redoubt.enable_*`, whose
/// description explains it.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub enum Rewrite {
    AntiJoins,
    BooleanFolding,
    CrossTypeIndex,
    /// Joins a subquery that PostgreSQL keeps in a filter, because only another rewrite has made it a conjunct.
    DerivedSublinkJoins,
    DistinctLimit,
    EmptyRelations,
    FunctionInlining,
    GroupedSubqueries,
    HashedExists,
    JoinRemoval,
    DeferredDetoast,
    LargeArrays,
    LateralPullup,
    MinMax,
    OrRestrictions,
    OrderedAppend,
    ParameterizedSubqueries,
    PlaceholderVars,
    RangeBounds,
    RowFolding,
    RowListsToSubqueries,
    SublinkJoins,
    SubqueryPullup,
    SubqueryPushdown,
    ValuesPullup,
}

impl Rewrite {
    /// Returns the most demanding use of rows under which the rewrite keeps PostgreSQL's results. The generator
    /// `rechecks` tests these claims.
    fn safe_up_to(self) -> RowUse {
        match self {
            // These turn a filter into a join.
            Self::DerivedSublinkJoins | Self::GroupedSubqueries => RowUse::Read,
            // These drop the columns of a FROM item, which a recheck needs for its row mark. They add no join.
            Self::AntiJoins | Self::JoinRemoval => RowUse::Addressed,
            // A value that is fetched late would belong to the row's old version.
            Self::DeferredDetoast => RowUse::Addressed,
            // These replace an expression by an equal one, or add a condition that the others imply.
            Self::BooleanFolding
            | Self::HashedExists
            | Self::LargeArrays
            | Self::OrRestrictions
            | Self::RangeBounds
            | Self::RowFolding
            | Self::RowListsToSubqueries => RowUse::Rechecked,
            // PostgreSQL makes the same joins, so its recheck sees the same rows.
            Self::FunctionInlining
            | Self::LateralPullup
            | Self::PlaceholderVars
            | Self::SublinkJoins
            | Self::SubqueryPullup
            | Self::ValuesPullup => RowUse::Rechecked,
            // These choose how a FROM item finds its rows. A recheck takes the item's marked row, and still tests
            // every condition that involves another item.
            Self::CrossTypeIndex
            | Self::EmptyRelations
            | Self::OrderedAppend
            | Self::ParameterizedSubqueries
            | Self::SubqueryPushdown => RowUse::Rechecked,
            // These apply to a query level with aggregates or DISTINCT, whose rows cannot be locked or addressed.
            Self::DistinctLimit | Self::MinMax => RowUse::Rechecked,
        }
    }
}

/// Proof that a rewrite is enabled, and safe in the statement. Only [`RewriteSet::permit`] makes one, and the functions
/// that add FROM items to a query level require one.
#[derive(Clone, Copy, Debug)]
pub struct RewritePermit(());

/// The set of enabled rewrites.
#[derive(Clone, Copy, Debug)]
pub struct RewriteSet(u32);

impl RewriteSet {
    /// All rewrites, which is the default.
    pub const ALL: RewriteSet = RewriteSet(u32::MAX);

    /// Returns this set without one rewrite.
    #[must_use]
    pub fn without(self, rewrite: Rewrite) -> RewriteSet {
        RewriteSet(self.0 & !(1 << rewrite as u32))
    }

    /// Returns a permit if a rewrite is enabled, and safe for this use of the statement's rows.
    pub fn permit(self, rewrite: Rewrite, row_use: RowUse) -> Option<RewritePermit> {
        let is_enabled = self.0 & (1 << rewrite as u32) != 0;
        (is_enabled && row_use <= rewrite.safe_up_to()).then_some(RewritePermit(()))
    }
}
