//! Analysis of RETURNING. OLD, NEW and `merge_action()` are range-table entries that are not part of any FROM clause.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::names::scope::{TABLEOID_ATTNO, make_var, system_column_type};
use crate::query::{ColumnType, Expr, Position, Query, RangeTblEntry, RteKind, TargetEntry};
use crate::relations::updatable_view::{change_var_rt, substitute_view_column};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, types};
use redoubt_sql::tree as ast;
use redoubt_version::Behavior;
use std::sync::Arc;

/// The pseudo-relations that RETURNING can read in addition to the statement's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturningRelation {
    /// The target row before the change. For an inserted row, all columns are NULL, including `tableoid`.
    Old,
    /// The target row after the change. For a deleted row, all columns are NULL.
    New,
    /// A one-column relation that holds the value of `merge_action()`.
    MergeAction,
}

/// Wraps `value` so that it is NULL when range-table entry `rt` has no row. The entry belongs to the query `levels_up`
/// levels above the current one.
pub fn null_unless_row_present(rt: usize, levels_up: usize, value: Expr) -> Expr {
    let ty = value.ty();
    let otherwise = Box::new(Expr::Const { value: Datum::Null, ty });
    Expr::Case { arg: None, whens: vec![(make_row_presence_test(rt, levels_up), value)], otherwise, ty }
}

/// Builds a test for whether a table's range-table entry has a row. It checks `tableoid`, which is not NULL even if all
/// of the row's columns are.
pub(crate) fn make_row_presence_test(rt: usize, levels_up: usize) -> Expr {
    let table =
        make_var(rt, TABLEOID_ATTNO, system_column_type(TABLEOID_ATTNO), levels_up, Position::default());
    Expr::IsNull { arg: Box::new(Expr::Var(table)), negated: true, row: false }
}

impl ReturningRelation {
    /// The default name, used unless the statement gives an alias.
    pub(crate) fn name(self) -> &'static str {
        match self {
            ReturningRelation::Old => "old",
            ReturningRelation::New => "new",
            ReturningRelation::MergeAction => "merge_action",
        }
    }
}

impl RangeTblEntry {
    /// Whether this entry is the OLD or NEW row of a RETURNING clause.
    pub fn is_old_or_new(&self) -> bool {
        matches!(self.kind, RteKind::Returned(ReturningRelation::Old | ReturningRelation::New))
    }
}

impl Analyzer<'_> {
    pub(crate) fn transform_returning(&mut self, raw: &ast::Returning) -> PgResult<Vec<TargetEntry>> {
        let Some(first) = raw.targets.first() else { return Ok(Vec::new()) };
        let visible = self.current_level().scope.items.len();
        if Behavior::ReturningOldAndNew.is_enabled() {
            self.add_old_and_new(&raw.aliases)?;
        }
        let mut targets = self.transform_target_list(&raw.targets, ParseExprKind::Returning)?;
        if targets.entries.is_empty() {
            let message = "RETURNING must have at least one column";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(first.expr.location())));
        }
        self.mark_column_origins(&mut targets);
        self.resolve_unknown_targets(&mut targets)?;
        self.current_level().scope.items.truncate(visible);
        Ok(targets.entries)
    }

    /// Analyzes the RETURNING clause of a MERGE, in which `merge_action()` is available.
    pub(crate) fn transform_merge_returning(&mut self, raw: &ast::Returning) -> PgResult<Vec<TargetEntry>> {
        if !raw.targets.is_empty() {
            let (name, ty) =
                (Arc::from(ReturningRelation::MergeAction.name()), self.default_column_type(types::TEXT)?);
            let kind = RteKind::Returned(ReturningRelation::MergeAction);
            let rt = self.add_range_table_entry(kind, &name, vec![name.clone()], vec![ty], None)?.rt_index;
            self.current_level().rtable[rt].in_from_clause = false;
        }
        self.transform_returning(raw)
    }

    pub(crate) fn transform_merge_action(&self, position: usize) -> PgResult<Expr> {
        for (up, level) in self.levels.iter().rev().enumerate() {
            if let Some(rt) = find_returning_entry(&level.rtable, ReturningRelation::MergeAction) {
                return Ok(Expr::Var(make_var(
                    rt,
                    1,
                    level.rtable[rt].columns[0],
                    up,
                    Position::from_offset(position),
                )));
            }
        }
        let message = "MERGE_ACTION() can only be used in the RETURNING list of a MERGE command";
        Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(position)))
    }

    /// Adds the range-table entries for OLD and NEW in RETURNING. If the statement already has a table named `old` or
    /// `new`, that name keeps referring to the table.
    fn add_old_and_new(&mut self, aliases: &[ast::ReturningAlias]) -> PgResult<()> {
        for ast::ReturningAlias { is_old, name: ast::Ident { name, .. }, pos } in aliases {
            let row = if *is_old { ReturningRelation::Old } else { ReturningRelation::New };
            if find_returning_entry(&self.current_level().rtable, row).is_some() {
                let message = format!("{} cannot be specified multiple times", row.name().to_uppercase());
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(*pos)));
            }
            if self.has_item_named(name) {
                let message = format!("table name \"{name}\" specified more than once");
                return Err(PgError::new(code::DUPLICATE_ALIAS, message).at(Some(*pos)));
            }
            self.add_returning_entry(row, name)?;
        }
        for row in [ReturningRelation::Old, ReturningRelation::New] {
            let is_rules = self.levels[0].scope.has_rule_old_and_new
                && self.is_top_level()
                && !self.levels[0].scope.items.is_empty();
            if find_returning_entry(&self.current_level().rtable, row).is_none()
                && !is_rules
                && !self.has_item_named(row.name())
            {
                self.add_returning_entry(row, &row.name().into())?;
            }
        }
        Ok(())
    }

    fn has_item_named(&self, name: &str) -> bool {
        self.enclosing_level(0).scope.items.iter().any(|item| item.rel_visible && &*item.name == name)
    }

    fn add_returning_entry(&mut self, row: ReturningRelation, name: &Arc<str>) -> PgResult<()> {
        let level = self.enclosing_level(0);
        let target = level.scope.items.iter().find(|item| level.scope.target_rt == Some(item.rt_index));
        let target = target.ok_or_else(|| PgError::internal("RETURNING without a target"))?;
        let (row_type, entry) = (target.row_type, &level.rtable[target.rt_index]);
        let (names, columns) = (entry.column_names.clone(), entry.columns.clone());
        let mut item = self.add_range_table_entry(RteKind::Returned(row), name, names, columns, None)?;
        (item.row_type, item.cols_visible) = (row_type, false);
        self.current_level().rtable[item.rt_index].in_from_clause = false;
        self.current_level().scope.items.push(item);
        Ok(())
    }
}

pub(crate) fn find_returning_entry(rtable: &[RangeTblEntry], what: ReturningRelation) -> Option<usize> {
    rtable.iter().position(|entry| entry.kind == RteKind::Returned(what))
}

/// Updates the columns of RETURNING's OLD and NEW entries to match the relation that the query currently modifies.
pub(crate) fn sync_old_and_new_columns(query: &mut Query) {
    let Some(target) = query.result_relation else { return };
    for rt in 0..query.rtable.len() {
        if query.rtable[rt].is_old_or_new() {
            query.rtable[rt].column_names = query.rtable[target].column_names.clone();
            query.rtable[rt].columns = query.rtable[target].columns.clone();
        }
    }
}

/// Maps a relation's columns to expressions over another table. It is used when a view or a rule has redirected a
/// statement from that relation to the table.
pub(crate) struct ReturningColumnMap<'a> {
    pub columns: &'a [Expr],
    pub row_type: ColumnType,
    pub target_rt: usize,
}

impl ReturningColumnMap<'_> {
    /// Rewrites a RETURNING reference to OLD or NEW after a view or rule has changed the statement's target. The
    /// reference then reads the OLD or NEW entry of the new target, whose range-table index is `row`.
    pub(crate) fn rewrite_old_new_reference(&self, node: &mut Expr, depth: usize, row: usize) {
        let Expr::Var(var) = node else { return };
        var.rt = row;
        if var.attno < 0 {
            return;
        }
        let mut columns = self.columns.to_vec();
        columns.iter_mut().for_each(|column| change_var_rt(column, self.target_rt, row));
        substitute_view_column(node, depth, row, &columns, self.row_type);
        if !matches!(node, Expr::Var(var) if var.rt == row) {
            *node = null_unless_row_present(row, depth, node.clone());
        }
    }
}
