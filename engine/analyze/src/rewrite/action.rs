//! Joins a rule's action to the triggering statement: the action receives the statement's tables and conditions, and
//! OLD and NEW become expressions over them.

use super::{add_qual, not_supported_error};
use crate::analyzer::Analyzer;
use crate::clauses::returning::ReturningColumnMap;
use crate::names::scope::{TABLEOID_ATTNO, make_var};
use crate::query::{
    ColumnType, CommandType, Expr, FromItem, Position, Query, RangeTblEntry, RteKind, TargetEntry,
};
use crate::relations::rule::{NEW_RT_INDEX, old_and_new_usage};
use crate::relations::updatable_view::{row_type, substitute_view_column};
use crate::statements::assign::column_type;
use crate::types::coerce::make_const;
use crate::visit;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, types};
use redoubt_version::Behavior;

/// The expressions that replace a rule's references to OLD and NEW when it fires for one statement.
pub(super) struct OldNewReplacements {
    /// Range-table index of the triggering statement's target table, whose columns replace references to OLD.
    target_rt_index: usize,
    new_values: Vec<Expr>,
    row_type: ColumnType,
}

impl OldNewReplacements {
    /// Returns a rule's condition with OLD and NEW replaced by expressions over the triggering statement's tables.
    pub(super) fn substitute_in_condition(&self, condition: &Expr) -> Expr {
        let mut condition = condition.clone();
        visit::rewrite(&mut condition, 0, &mut |node, depth| self.replace_reference(node, depth, 0));
        condition
    }

    /// Replaces `node` if it is a reference to a rule's OLD or NEW. The query being walked holds the tables of the
    /// statement that fired the rule. OLD and NEW are `above` query levels above that query.
    fn replace_reference(&self, node: &mut Expr, depth: usize, above: usize) -> bool {
        let Expr::Var(var) = node else { return true };
        if var.levels_up != depth + above {
            return true;
        }
        (var.levels_up, var.position) = (depth, Position::default());
        if var.rt == NEW_RT_INDEX && var.attno >= 0 {
            return substitute_view_column(node, depth, NEW_RT_INDEX, &self.new_values, self.row_type);
        }
        var.rt = self.target_rt_index;
        false
    }
}

impl Analyzer<'_> {
    pub(super) fn make_old_new_replacements(
        &mut self,
        statement: &Query,
        relation: &Relation,
    ) -> PgResult<OldNewReplacements> {
        let target_rt = statement.result_relation.ok_or_else(|| PgError::internal("DML without a target"))?;
        let mut new_values = Vec::with_capacity(relation.desc.len());
        for (attribute, attno) in relation.desc.attrs.iter().zip(1..) {
            let assigned = statement.target_list.iter().find(|entry| entry.target_attno == attno);
            new_values.push(match assigned.map(|entry| &entry.expr) {
                None if statement.command == CommandType::Update && !attribute.dropped => {
                    Expr::Var(make_var(target_rt, attno, column_type(attribute), 0, Position::default()))
                }
                None | Some(Expr::SetToDefault(_)) => Self::null_for_column(attribute),
                Some(value) => value.clone(),
            });
        }
        for default in &relation.defaults {
            let at = default.attnum as usize - 1;
            if relation.desc.attrs[at].generated == 0 {
                continue;
            }
            let value = self.analyze_stored_index_expr(&default.expression, relation)?;
            let mut value = self.cast_default(value, &relation.desc.attrs[at], 0)?;
            visit::rewrite(&mut value, 0, &mut |node, depth| match node {
                Expr::Var(var) if var.attno < 0 => {
                    *node = make_const(Datum::Oid(relation.oid), types::OID);
                    false
                }
                _ => substitute_view_column(node, depth, 0, &new_values, row_type(relation)),
            });
            new_values[at] = value;
        }
        Ok(OldNewReplacements { target_rt_index: target_rt, new_values, row_type: row_type(relation) })
    }

    pub(super) fn rewrite_rule_action(
        &mut self,
        mut action: Query,
        condition: Option<&Expr>,
        statement: &Query,
        relation: &Relation,
    ) -> PgResult<Query> {
        let mut statement = statement.clone();
        let reads_rows = old_and_new_usage(&action, condition).contains(&true);
        // INSERT ... SELECT joins inside its SELECT, below any grouping and limits.
        let source = insert_select_rt_index(&action);
        let depth = usize::from(source.is_some());
        let host = match source {
            None => &mut action,
            Some(rt) => match &mut action.rtable[rt].kind {
                RteKind::Subquery(select) => &mut **select,
                _ => unreachable!("the source is a subquery"),
            },
        };
        renumber_range_table(&mut statement, host);
        let returning = std::mem::take(&mut statement.returning);
        visit::shift_outer_levels(&mut statement, depth);
        let rows = self.make_old_new_replacements(&statement, relation)?;
        self.keep_target_if_referenced(
            &mut statement,
            rows.target_rt_index,
            host.rtable.len(),
            reads_rows,
            relation,
        )?;
        check_action_can_join_statement(host, &statement, depth)?;
        reject_new_refs_to_multi_assign_columns(host, &rows, depth + 1)?;
        visit::rewrite_query(host, 0, &mut |node, inner| rows.replace_reference(node, inner, depth + 1));
        mark_old_new_from_items_lateral(host);
        let entries = (host.rtable.len()..).zip(&statement.rtable);
        let versions = entries
            .filter(|(_, entry)| entry.is_old_or_new())
            .map(|(rt, entry)| (rt, entry.clone()))
            .collect();
        host.rtable.append(&mut statement.rtable);
        host.ctes.append(&mut statement.ctes);
        host.jointree.items.splice(..0, statement.jointree.items);
        host.has_target_srfs |= statement.has_target_srfs;
        let condition = condition.map(|condition| rows.substitute_in_condition(condition));
        condition.into_iter().chain(statement.jointree.quals).for_each(|qual| add_qual(host, qual));
        action.returning = rewrite_returning(returning, versions, &mut action, &rows, depth)?;
        Ok(action)
    }

    /// Keeps the target table of an UPDATE or DELETE in the join tree only if the rule or the statement's WHERE clause
    /// refers to the table's rows.
    fn keep_target_if_referenced(
        &mut self,
        statement: &mut Query,
        target: usize,
        offset: usize,
        reads_rows: bool,
        relation: &Relation,
    ) -> PgResult<()> {
        let is_target =
            |node: &Expr, depth| matches!(node, Expr::Var(var) if var.rt == target && var.levels_up == depth);
        let filters =
            statement.jointree.quals.as_ref().is_some_and(|quals| visit::any_node(quals, &mut { is_target }));
        let entry = &mut statement.rtable[target - offset];
        if statement.command == CommandType::Insert || !(reads_rows || filters) {
            entry.security_quals.clear();
            statement.jointree.items.retain(|item| *item != FromItem::Rte(target));
        } else if relation.kind == RelKind::View {
            self.expand_target_view(entry, target, relation)?;
        } else if relation.class.relrowsecurity && !entry.security_quals.is_empty() {
            return Err(PgError::unsupported(
                "a rule on a table with row security under a security barrier view",
            ));
        }
        Ok(())
    }

    /// Builds a query that performs NOTIFY.
    pub(super) fn make_notify_query(&mut self, channel: &str, payload: Option<String>) -> PgResult<Query> {
        const PG_NOTIFY_OID: Oid = 3036;
        let args = [channel, payload.as_deref().unwrap_or_default()]
            .map(|text| make_const(Datum::text(text), types::TEXT));
        let expr = Expr::Call(Box::new(self.make_call(&*self.require_proc(PG_NOTIFY_OID)?, args.into())));
        let mut query = Query::default();
        query.target_list.push(TargetEntry {
            expr,
            name: "pg_notify".into(),
            // NOTIFY has no result to send.
            junk: true,
            target_attno: 0,
            origin: (0, 0),
        });
        Ok(query)
    }
}

/// Range-table index of the SELECT in an INSERT ... SELECT that is not yet rewritten.
pub(crate) fn insert_select_rt_index(query: &Query) -> Option<usize> {
    match (query.command, query.jointree.items.as_slice()) {
        (CommandType::Insert, [FromItem::Rte(rt)])
            if matches!(query.rtable[*rt].kind, RteKind::Subquery(_)) =>
        {
            Some(*rt)
        }
        _ => None,
    }
}

/// Renumbers the range-table entries and CTEs of the triggering statement so that they follow those of `host`, the rule
/// action that receives them. Also replaces any unresolved DEFAULT with NULL, because a view's rules do not see the
/// defaults of its base table.
fn renumber_range_table(statement: &mut Query, host: &Query) {
    fn offset_rt_indexes_in_from_item(item: &mut FromItem, by: usize) {
        match item {
            FromItem::Rte(rt) => *rt += by,
            FromItem::Join { left, right, rt, .. } => {
                *rt += by;
                offset_rt_indexes_in_from_item(left, by);
                offset_rt_indexes_in_from_item(right, by);
            }
        }
    }
    let by = host.rtable.len();
    statement.jointree.items.iter_mut().for_each(|item| offset_rt_indexes_in_from_item(item, by));
    statement.result_relation = statement.result_relation.map(|rt| rt + by);
    visit::rewrite_query(statement, 0, &mut |node, depth| {
        match node {
            Expr::Var(var) if var.levels_up == depth => var.rt += by,
            Expr::SetToDefault(ty) if depth == 0 => *node = Expr::Const { value: Datum::Null, ty: *ty },
            _ => {}
        }
        true
    });
    visit::for_each_query(statement, 0, &mut |query, depth| {
        for entry in &mut query.rtable {
            if let RteKind::Cte { levels_up, index, .. } = &mut entry.kind
                && *levels_up == depth
            {
                *index += host.ctes.len();
            }
        }
    });
}

fn check_action_can_join_statement(host: &Query, statement: &Query, depth: usize) -> PgResult<()> {
    if host.set_operation.is_some()
        && (!statement.jointree.items.is_empty() || statement.jointree.quals.is_some())
    {
        return Err(not_supported_error("conditional UNION/INTERSECT/EXCEPT statements are not implemented"));
    }
    for cte in &statement.ctes {
        if host.ctes.iter().any(|own| own.name == cte.name) {
            let name = &cte.name;
            return Err(not_supported_error(format!(
                "WITH query name \"{name}\" appears in both a rule action and the query being rewritten"
            )));
        }
        if depth > 0 && cte.query.command != CommandType::Select {
            let kind = Behavior::SpacedInsertSelect.select_if_enabled("INSERT ... SELECT", "INSERT...SELECT");
            return Err(not_supported_error(format!(
                "{kind} rule actions are not supported for queries having data-modifying statements in WITH"
            )));
        }
    }
    Ok(())
}

fn reject_new_refs_to_multi_assign_columns(
    host: &Query,
    rows: &OldNewReplacements,
    above: usize,
) -> PgResult<()> {
    let reads_part = visit::any_node_in_query(host, &mut |node, depth| match node {
        Expr::Var(var) if var.levels_up == depth + above && var.rt == NEW_RT_INDEX && var.attno > 0 => {
            crate::statements::update::as_multi_assign_subquery(&rows.new_values[var.attno as usize - 1])
                .is_some()
        }
        _ => false,
    });
    let message = "NEW variables in ON UPDATE rules cannot reference columns that are part of a multiple assignment in the \
                   subject UPDATE command";
    if reads_part { Err(not_supported_error(message)) } else { Ok(()) }
}

/// Marks as LATERAL the FROM items of a rule action that referred to OLD or NEW. After substitution, those references
/// point to other FROM items of the same query.
fn mark_old_new_from_items_lateral(host: &mut Query) {
    let beside = |above| move |node: &Expr, depth: usize| matches!(node, Expr::Var(var) if var.levels_up == depth + above);
    for entry in &mut host.rtable {
        entry.lateral |= match &entry.kind {
            RteKind::Subquery(inner) => visit::any_node_in_query(inner, &mut beside(1)),
            RteKind::Function { functions, .. } => {
                functions.iter().any(|function| visit::any_node(&function.call, &mut beside(0)))
            }
            RteKind::Values(rows) => {
                rows.iter().flatten().any(|value| visit::any_node(value, &mut beside(0)))
            }
            _ => false,
        };
    }
}

/// Rewrites the RETURNING list of a statement that fires a rule. The new values come from the RETURNING list of the
/// rule's action, which has one for each column of the rule's relation. `versions` are the range-table entries for the
/// statement's OLD and NEW. They are redirected to the action's target.
fn rewrite_returning(
    mut returning: Vec<TargetEntry>,
    versions: Vec<(usize, RangeTblEntry)>,
    action: &mut Query,
    rows: &OldNewReplacements,
    depth: usize,
) -> PgResult<Vec<TargetEntry>> {
    let Some(target_rt) = action.result_relation.filter(|_| !action.returning.is_empty()) else {
        return Ok(Vec::new());
    };
    let columns: Vec<Expr> = action.returning.iter().map(|entry| entry.expr.clone()).collect();
    let redirection = ReturningColumnMap { columns: &columns, row_type: rows.row_type, target_rt };
    let first = action.rtable.len();
    action.rtable.extend(versions.iter().map(|(_, entry)| entry.clone()));
    let moved = |rt| versions.iter().position(|(of, _)| *of == rt).map(|at| first + at);
    let mut is_lost = |node: &Expr, inner: usize| match node {
        Expr::Var(var) if var.levels_up == inner && moved(var.rt).is_some() && var.attno < 0 => {
            var.attno != TABLEOID_ATTNO
        }
        Expr::Var(var)
            if var.levels_up == inner && (var.rt == rows.target_rt_index || moved(var.rt).is_some()) =>
        {
            var.attno < 0
                || var.attno as usize > columns.len()
                || var.attno == 0 && columns.len() < rows.new_values.len()
        }
        Expr::Var(var) => var.levels_up == inner && depth > 0,
        _ => false,
    };
    for entry in &mut returning {
        if visit::any_node(&entry.expr, &mut is_lost) {
            return Err(PgError::unsupported("RETURNING a column that the rule does not return"));
        }
        visit::rewrite(&mut entry.expr, 0, &mut |node, inner| {
            if let Expr::Var(var) = *node
                && let Some(row) = moved(var.rt).filter(|_| var.levels_up == inner)
            {
                redirection.rewrite_old_new_reference(node, inner, row);
                return false;
            }
            substitute_view_column(node, inner, rows.target_rt_index, &columns, rows.row_type)
        });
    }
    Ok(returning)
}
