//! Rewrites stored trees of volume format 7 and earlier that rely on rules which PostgreSQL lacks. A rewritten tree
//! gives the same results as before, and prints as SQL that does so too.

use super::codec::{TreeKind, serialize_tree};
use super::range_table::UNNAMED_JOIN_ALIAS;
use super::{serialize_view, wrap_in_envelope};
use crate::analyzer::Analyzer;
use crate::expressions::params::Params;
use crate::query::{
    CallForm, ColumnType, Expr, FromItem, Position, Query, RangeFunction, RteKind, SetOperation,
};
use crate::relations::rule::RuleAction;
use crate::statements::statement::AnalyzeContext;
use crate::types::collate::{CODE_POINT_COLLATIONS, explicit_collation};
use crate::visit;
use redoubt_catalog::{CatalogView, join_expressions, split_expressions};
use redoubt_error::PgResult;
use redoubt_functions::collation::{DEFAULT_OID, INDETERMINATE_COLLATION_OID};
use redoubt_functions::{Datum, Oid, types};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// Returns the new text for a catalog column that holds one or more trees, or `None` if it needs no change.
///
/// # Errors
/// Fails if a tree cannot be read.
pub fn migrate_trees(text: &str, context: AnalyzeContext<'_>) -> PgResult<Option<Arc<str>>> {
    replace_trees(text, context, |analyzer, tree| analyzer.migrate_tree(tree))
}

/// Like [`migrate_trees`], for a column of expressions. `rewrite` may replace each node.
///
/// # Errors
/// Fails if a tree cannot be read.
pub fn rewrite_expressions(
    text: &str,
    context: AnalyzeContext<'_>,
    rewrite: &dyn Fn(&mut Expr),
) -> PgResult<Option<Arc<str>>> {
    replace_trees(text, context, |analyzer, tree| {
        let old: Expr = analyzer.read_stored(TreeKind::Expression, tree)?;
        let mut new = old.clone();
        visit::rewrite(&mut new, 0, &mut |node, _| {
            rewrite(node);
            true
        });
        (new != old).then(|| serialize_tree(TreeKind::Expression, &new, analyzer.catalog)).transpose()
    })
}

fn replace_trees(
    text: &str,
    context: AnalyzeContext<'_>,
    replace: impl Fn(&mut Analyzer<'_>, &str) -> PgResult<Option<Arc<str>>>,
) -> PgResult<Option<Arc<str>>> {
    let params = Params::with_inferred_types(Vec::new());
    let mut analyzer = AnalyzeContext { params, ..context }.into_analyzer();
    analyzer.allows_view_cycles = true;
    let mut parts = split_expressions(text);
    for part in &mut parts {
        if let Some(new) = analyzer.in_new_level(|analyzer| replace(analyzer, part))? {
            *part = new;
        }
    }
    let new: Arc<str> = join_expressions(&parts).into();
    Ok((*new != *text).then_some(new))
}

/// Gives VALUE in a domain's check the collation of the base type, and adds COLLATE where it had another.
pub fn collate_domain_value(check: &mut Expr, of_base_type: Oid, context: AnalyzeContext<'_>) {
    context.into_analyzer().collate_value(check, of_base_type);
}

impl Analyzer<'_> {
    /// Returns whether the node has changed.
    fn collate_value(&self, node: &mut Expr, of_base_type: Oid) -> bool {
        if let Expr::Var(var) = node {
            let old = std::mem::replace(&mut var.collation, of_base_type);
            if old != of_base_type {
                add_collate(node, old);
            }
            return old != of_base_type;
        }
        // The added COLLATE must not override a collation that used to win over VALUE's.
        let mut inputs = Vec::new();
        visit::for_each_child_mut(node, &mut |child| inputs.push(child.clone()));
        let winner = match node {
            Expr::Row { .. } | Expr::RowCompare { .. } | Expr::Collate { .. } => 0,
            _ => self.common_collation(&inputs).unwrap_or(0),
        };
        let mut is_changed = false;
        visit::for_each_child_mut(node, &mut |child| {
            if self.collate_value(child, of_base_type) {
                is_changed = true;
                if ![0, INDETERMINATE_COLLATION_OID].contains(&winner) {
                    *child = child.clone().with_collation(winner);
                }
            }
        });
        is_changed
    }

    fn migrate_tree(&mut self, text: &str) -> PgResult<Option<Arc<str>>> {
        let catalog = self.catalog;
        if TreeKind::Expression.strip_header(text).is_some() {
            let mut expr: Expr = self.read_stored(TreeKind::Expression, text)?;
            // Reading has added a cast to any field of a row whose type has changed. Storing the tree keeps that cast.
            let has_new_cast = self.old_and_new_field_types.take().is_some();
            let old = expr.clone();
            visit::rewrite(&mut expr, 0, &mut |node, _| {
                if let Expr::SubLink(link) = node {
                    migrate_query(&mut link.query, catalog);
                }
                true
            });
            unify_collations(&mut expr);
            cast_concatenated_arrays(&mut expr, catalog);
            let is_changed = has_new_cast || expr != old;
            is_changed.then(|| serialize_tree(TreeKind::Expression, &expr, catalog)).transpose()
        } else if TreeKind::Query.strip_header(text).is_some() {
            let mut query: Query = self.read_stored(TreeKind::Query, text)?;
            match migrate_query(&mut query, catalog) {
                false => Ok(None),
                true if text.starts_with('(') => serialize_view(&query, catalog).map(Some),
                true => serialize_tree(TreeKind::Query, &query, catalog).map(Some),
            }
        } else if TreeKind::RuleActions.strip_header(text).is_some() {
            let mut actions: Vec<RuleAction> = self.read_stored(TreeKind::RuleActions, text)?;
            let mut is_changed = false;
            for action in &mut actions {
                if let RuleAction::Query(query) = action {
                    is_changed |= migrate_query(query, catalog);
                }
            }
            let tree = is_changed.then(|| serialize_tree(TreeKind::RuleActions, &actions, catalog));
            Ok(tree.transpose()?.map(|tree| wrap_in_envelope(&tree, &[])))
        } else {
            Ok(None)
        }
    }
}

/// Returns whether the query has changed.
fn migrate_query(query: &mut Query, catalog: CatalogView<'_>) -> bool {
    let old = query.clone();
    visit::for_each_query(query, 0, &mut |query, _| {
        for entry in &mut query.rtable {
            if let RteKind::Function { functions, .. } = &mut entry.kind {
                functions.iter_mut().for_each(|function| convert_unnested_fields(function, catalog));
            }
        }
        visit::rewrite_query(query, 0, &mut |node, _| {
            unify_collations(node);
            cast_concatenated_arrays(node, catalog);
            false
        });
        unify_set_operation_collations(query);
        replace_using_by_on(query);
    });
    *query != old
}

/// Casts a domain over an array to `text` where `||` joined it to a string. It used to count as a non-array.
fn cast_concatenated_arrays(node: &mut Expr, catalog: CatalogView<'_>) {
    const TEXTCAT: Oid = 1258;
    const TEXTCAT_OPERATOR: Oid = 654;
    const TEXTANYCAT: Oid = 2003;
    const ANYTEXTCAT: Oid = 2004;
    visit::for_each_child_mut(node, &mut |child| cast_concatenated_arrays(child, catalog));
    let Expr::Call(call) = node else { return };
    if !matches!(call.proc_oid, TEXTANYCAT | ANYTEXTCAT) {
        return;
    }
    for arg in &mut call.args {
        let base =
            catalog.base_type(arg.ty().type_oid, -1).and_then(|(base, _)| catalog.require_type_info(base));
        if base.is_ok_and(|base| base.is_array()) {
            let text = ColumnType { type_oid: types::TEXT, typmod: -1, collation: DEFAULT_OID };
            let ty = text.with_collation(arg.ty().collation);
            *arg = Expr::CoerceViaIo { arg: Box::new(arg.clone()), ty, explicit: true };
            call.proc_oid = TEXTCAT;
            call.arg_types = vec![types::TEXT; 2];
            if let CallForm::Operator { oid, .. } = &mut call.form {
                *oid = TEXTCAT_OPERATOR;
            }
        }
    }
}

/// Adds COLLATE wherever `"C"`, `"POSIX"` and `ucs_basic` meet. They sort alike, and used to count as one collation.
fn unify_collations(node: &mut Expr) {
    unify_collations_if_used(node, true);
}

/// `is_used` is false if a COLLATE elsewhere overrides the collation of the node's result.
fn unify_collations_if_used(node: &mut Expr, is_used: bool) {
    const TEXTCAT: Oid = 1258;
    let only_passes_collation = match &*node {
        Expr::Call(call) => call.proc_oid == TEXTCAT,
        other => matches!(other, Expr::Coalesce { .. } | Expr::Array { .. } | Expr::Relabel { .. }),
    };
    let needs_none =
        only_passes_collation && !is_used || matches!(node, Expr::Collate { .. } | Expr::IsNull { .. });
    // The fields of a row, and the operand and results of a CASE, do not share one collation.
    let combines_all = only_passes_collation || matches!(node, Expr::Call(_) | Expr::MinMax { .. });
    let is_overridden = combines_all && !explicit_input_collations(node).is_empty();
    visit::for_each_child_mut(node, &mut |child| {
        unify_collations_if_used(child, !(needs_none || is_overridden))
    });
    let explicit = explicit_input_collations(node);
    if !are_mixed(&explicit) && (needs_none || combines_all && !explicit.is_empty()) {
        return;
    }
    match node {
        Expr::Row { .. } => {}
        Expr::SubLink(link) => {
            for test in &mut link.tests {
                let collations = Vec::from_iter(test.call.args.iter().map(|arg| arg.ty().collation));
                if are_mixed(&collations) && !matches!(test.left, Expr::Collate { .. }) {
                    add_collate(&mut test.left, collations[0]);
                    add_collate(&mut test.call.args[0], collations[0]);
                }
            }
        }
        _ => {
            let mut collations = vec![node.ty().collation];
            visit::for_each_child_mut(node, &mut |child| collations.push(child.ty().collation));
            collations.retain(|oid| ![0, DEFAULT_OID].contains(oid));
            if are_mixed(&collations) && !matches!(node, Expr::Collate { .. }) {
                visit::for_each_child_mut(node, &mut |child| {
                    if are_mixed(&[collations[0], child.ty().collation]) {
                        add_collate(child, collations[0]);
                    }
                });
            }
        }
    }
}

fn explicit_input_collations(node: &mut Expr) -> Vec<Oid> {
    let mut collations = Vec::new();
    visit::for_each_child_mut(node, &mut |child| {
        collations.extend(explicit_collation(child).map(|(oid, _)| oid))
    });
    collations
}

/// Makes a level's joins print with ON if the condition of a USING has received a COLLATE. All of them change, because
/// one may name a column that another merges. The columns of a join with an alias would change, so it prevents this.
fn replace_using_by_on(query: &mut Query) {
    fn clear_using(item: &mut FromItem) {
        if let FromItem::Join { left, right, using, .. } = item {
            using.clear();
            clear_using(left);
            clear_using(right);
        }
    }
    let has_alias = query
        .rtable
        .iter()
        .any(|entry| matches!(entry.kind, RteKind::Join) && &*entry.alias != UNNAMED_JOIN_ALIAS);
    if !has_alias && query.jointree.items.iter().any(has_collated_using) {
        query.jointree.items.iter_mut().for_each(clear_using);
    }
}

fn has_collated_using(item: &FromItem) -> bool {
    let FromItem::Join { left, right, using, quals, .. } = item else { return false };
    let has_collate =
        |quals: &Expr| visit::any_node(quals, &mut |node, _| matches!(node, Expr::Collate { .. }));
    !using.is_empty() && quals.as_ref().is_some_and(has_collate)
        || has_collated_using(left)
        || has_collated_using(right)
}

/// Whether a migrated query has a USING whose columns have different collations, which a restored copy cannot compare.
/// The views that it reads do not count.
pub fn has_using_of_mixed_collations(mut query: Query) -> bool {
    let mut is_found = false;
    visit::for_each_query(&mut query, 0, &mut |level, _| {
        is_found |= level.jointree.items.iter().any(has_collated_using);
        level.rtable.retain(|entry| entry.perms_relid == 0);
    });
    is_found
}

fn unify_set_operation_collations(query: &mut Query) {
    let Some(SetOperation::Node { columns, .. }) = query.set_operation.clone() else { return };
    for entry in &mut query.rtable {
        // With COLLATE, an output column would no longer match the keys of GROUP BY.
        if let RteKind::Subquery(leaf) = &mut entry.kind
            && leaf.group_by.is_empty()
            && leaf.set_operation.is_none()
        {
            for (target, column) in leaf.target_list.iter_mut().zip(&columns) {
                if are_mixed(&[column.collation, target.expr.ty().collation]) {
                    add_collate(&mut target.expr, column.collation);
                }
            }
        }
    }
}

fn are_mixed(collations: &[Oid]) -> bool {
    collations.iter().all(|oid| CODE_POINT_COLLATIONS.contains(oid))
        && collations.iter().any(|oid| *oid != collations[0])
}

fn add_collate(expr: &mut Expr, collation: Oid) {
    *expr = Expr::Collate { arg: Box::new(expr.clone()), collation, position: Position::default() };
}

/// Preserves how `unnest` treated records that did not match its column definition list: it converted fields through
/// text, dropped surplus ones, and took missing ones as NULL. Rows that the call spells out are rewritten to match. Any
/// others are converted during execution.
fn convert_unnested_fields(function: &mut RangeFunction, catalog: CatalogView<'_>) {
    let Expr::Call(call) = &mut function.call else { return };
    let [array] = &mut call.args[..] else { return };
    if !call.returns_set
        || !is_built_in(call.proc_oid)
        || array.ty().type_oid != types::RECORD_ARRAY
        || call.ty.type_oid != types::RECORD
    {
        return;
    }
    let Expr::Array { elements, .. } = array else {
        function.converts_fields = true;
        return;
    };
    for element in elements {
        match element {
            Expr::Row { fields, names, ty }
                if ty.type_oid == types::RECORD
                    && can_print_conversions(fields, &function.columns, catalog) =>
            {
                if fields.len() != function.columns.len() {
                    *names = (1..=function.columns.len()).map(|number| format!("f{number}").into()).collect();
                }
                let mut old = std::mem::take(fields).into_iter();
                fields.extend(
                    function.columns.iter().map(|column| convert_field(old.next(), *column, catalog)),
                );
            }
            _ => function.converts_fields = true,
        }
    }
}

/// Whether the conversions of a row's fields print as casts with the same results. For a few types, the cast to text
/// differs from the output function: `true::text` is `true`, not `t`.
fn can_print_conversions(fields: &[Expr], columns: &[ColumnType], catalog: CatalogView<'_>) -> bool {
    fields.iter().zip(columns).all(|(field, column)| {
        let source = field.ty().type_oid;
        matches!(catalog.is_binary_coercible(source, column.type_oid), Ok(true))
            || !matches!(catalog.base_type(source, -1), Ok((types::BOOL | types::BPCHAR | types::INET, _)))
    })
}

fn convert_field(field: Option<Expr>, column: ColumnType, catalog: CatalogView<'_>) -> Expr {
    let ty = ColumnType { typmod: -1, ..column };
    let Some(field) = field else { return Expr::Const { value: Datum::Null, ty } };
    if matches!(catalog.is_binary_coercible(field.ty().type_oid, ty.type_oid), Ok(true)) {
        return field;
    }
    let through_text = |arg: Expr, ty: ColumnType| match arg.ty().type_oid == ty.type_oid {
        true => arg,
        false => Expr::CoerceViaIo { arg: Box::new(arg), ty, explicit: true },
    };
    let text = ColumnType { type_oid: types::TEXT, typmod: -1, collation: DEFAULT_OID };
    through_text(through_text(field, text), ty)
}
