//! The columns of the joins in a finished query tree.
//!
//! A query tree has no references to joins. A column merged by USING is replaced by its value. That value is the column
//! of one side, possibly cast to the common type, or the COALESCE of both sides. This module reconstructs those values,
//! so that the deparser can recognize them.

use crate::expressions::ddl_expr::is_implicit_element_cast;
use crate::query::{CallForm, ColumnType, Expr, FromItem, JoinKind, Query};
use std::rc::Rc;
use std::sync::Arc;

/// The definition of a FROM item's column.
#[derive(Clone)]
pub(crate) enum FromItemColumn {
    /// A column of a range-table entry that is not a join.
    Column { rt: usize, attno: i16, ty: ColumnType },
    /// A column that USING or NATURAL has merged.
    Merged(Rc<MergedColumn>),
}

/// The two columns that a join merges, and their common type.
pub(crate) struct MergedColumn {
    kind: JoinKind,
    left: FromItemColumn,
    right: FromItemColumn,
    ty: ColumnType,
}

/// The names and values of a FROM item's columns, in order.
pub(crate) type JoinColumns = Vec<(Arc<str>, FromItemColumn)>;

/// How strictly an expression must match the definition of a column merged by JOIN ... USING.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MergedColumnMatchMode {
    /// The expression must be exactly what the analyzer produces when a query names the merged column.
    Exact,
    /// The expression may omit the cast to the common type, and for an inner join it may read the column of either
    /// side. Trees stored by earlier releases contain such expressions.
    Loose,
}

/// Whether one side's USING column already has the merged column's type and modifier, and so needs no cast.
pub(super) fn needs_no_cast(side: ColumnType, merged: ColumnType) -> bool {
    (side.type_oid, side.typmod) == (merged.type_oid, merged.typmod)
}

/// Whether an inner join takes a USING column from its right side. It does so if the left column needs a cast to the
/// common type and the right one does not.
pub(super) fn inner_join_uses_right_column(left: ColumnType, right: ColumnType, merged: ColumnType) -> bool {
    !needs_no_cast(left, merged) && needs_no_cast(right, merged)
}

/// The operand of an implicit cast, or `None` if `expr` is not one.
pub(crate) fn implicit_cast_operand(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Relabel { arg, explicit: false, .. } | Expr::CoerceViaIo { arg, explicit: false, .. } => {
            Some(arg)
        }
        Expr::ArrayCoerce { arg, element, .. } if is_implicit_element_cast(element) => Some(arg),
        Expr::Call(call) if call.form == CallForm::ImplicitCast => call.args.first(),
        _ => None,
    }
}

impl FromItemColumn {
    pub(crate) fn column_type(&self) -> ColumnType {
        match self {
            FromItemColumn::Column { ty, .. } => *ty,
            FromItemColumn::Merged(merged) => merged.ty,
        }
    }

    /// The range-table index and attribute number of the input column that supplies the value. For a merged column,
    /// this is the column of its primary side.
    pub(crate) fn source_column(&self) -> (usize, i16) {
        match self {
            FromItemColumn::Column { rt, attno, .. } => (*rt, *attno),
            FromItemColumn::Merged(merged) => merged.value_supplying_side().source_column(),
        }
    }

    /// Whether this value is the given column, or a USING column that is merged from it.
    pub(crate) fn includes_column(&self, column: (usize, i16)) -> bool {
        match self {
            FromItemColumn::Column { rt, attno, .. } => (*rt, *attno) == column,
            FromItemColumn::Merged(merged) => {
                merged.left.includes_column(column) || merged.right.includes_column(column)
            }
        }
    }

    /// Whether `expr` computes this join column. `levels` is the number of subquery levels between the join's query and
    /// `expr`.
    pub(crate) fn matches(&self, expr: &Expr, levels: usize, agreement: MergedColumnMatchMode) -> bool {
        let merged = match self {
            FromItemColumn::Column { rt, attno, .. } => {
                return matches!(expr, Expr::Var(var) if (var.rt, var.attno, var.levels_up) == (*rt, *attno, levels));
            }
            FromItemColumn::Merged(merged) => merged,
        };
        let is_side = |side, expr| merged.matches_side(side, expr, levels, agreement);
        match (merged.kind, expr) {
            (JoinKind::Full, Expr::Coalesce { args, .. }) => {
                matches!(args.as_slice(), [left, right] if is_side(&merged.left, left) && is_side(&merged.right, right))
            }
            (JoinKind::Full, _) => false,
            (JoinKind::Inner, _) if agreement == MergedColumnMatchMode::Loose => {
                is_side(&merged.left, expr) || is_side(&merged.right, expr)
            }
            _ => is_side(merged.value_supplying_side(), expr),
        }
    }
}

impl MergedColumn {
    /// The join side that supplies the merged column's value. In a full join, the other side supplies it where this one
    /// is NULL.
    fn value_supplying_side(&self) -> &FromItemColumn {
        match self.kind {
            JoinKind::Inner
                if inner_join_uses_right_column(
                    self.left.column_type(),
                    self.right.column_type(),
                    self.ty,
                ) =>
            {
                &self.right
            }
            JoinKind::Right => &self.right,
            JoinKind::Inner | JoinKind::Left | JoinKind::Full => &self.left,
        }
    }

    /// Whether `expr` is the value of `side`, one of the two merged columns, with a cast to the common type if one is
    /// necessary.
    fn matches_side(
        &self,
        side: &FromItemColumn,
        expr: &Expr,
        levels: usize,
        agreement: MergedColumnMatchMode,
    ) -> bool {
        if needs_no_cast(side.column_type(), self.ty) {
            return side.matches(expr, levels, agreement);
        }
        let Some(mut operand) = implicit_cast_operand(expr).filter(|_| needs_no_cast(expr.ty(), self.ty))
        else {
            return agreement == MergedColumnMatchMode::Loose && side.matches(expr, levels, agreement);
        };
        // A cast from a domain can take two steps.
        while operand.ty().type_oid != side.column_type().type_oid
            && let Some(inner) = implicit_cast_operand(operand)
        {
            operand = inner;
        }
        side.matches(operand, levels, agreement)
    }
}

/// Returns the columns of a FROM item. For a join, the columns merged by USING come first, and all columns take their
/// names from the join's inputs.
pub(crate) fn join_columns(item: &FromItem, query: &Query) -> JoinColumns {
    match item {
        FromItem::Rte(rt) => {
            let column = |(index, name, ty): (usize, &Arc<str>, ColumnType)| {
                let attno = i16::try_from(index + 1).unwrap_or(i16::MAX);
                (name.clone(), FromItemColumn::Column { rt: *rt, attno, ty })
            };
            crate::names::scope::live_columns(&query.rtable[*rt]).map(column).collect()
        }
        FromItem::Join { kind, left, right, using, rt, .. } => {
            let (mut left, mut right) = (aliased_columns(left, query), aliased_columns(right, query));
            let mut columns = Vec::with_capacity(left.len() + right.len());
            for (name, ty) in using.iter().zip(&query.rtable[*rt].columns) {
                let (Some(left), Some(right)) =
                    (remove_column(&mut left, name), remove_column(&mut right, name))
                else {
                    continue;
                };
                let merged = MergedColumn { kind: *kind, left, right, ty: *ty };
                columns.push((name.clone(), FromItemColumn::Merged(Rc::new(merged))));
            }
            columns.append(&mut left);
            columns.append(&mut right);
            columns
        }
    }
}

/// The columns of a FROM item, under the names that its alias gives them.
pub(crate) fn aliased_columns(item: &FromItem, query: &Query) -> JoinColumns {
    let mut columns = join_columns(item, query);
    if let FromItem::Join { rt, .. } = item {
        for ((name, _), alias) in columns.iter_mut().zip(&query.rtable[*rt].column_names) {
            *name = alias.clone();
        }
    }
    columns
}

fn remove_column(columns: &mut JoinColumns, name: &Arc<str>) -> Option<FromItemColumn> {
    let index = columns.iter().position(|(column, _)| column == name)?;
    Some(columns.remove(index).1)
}
