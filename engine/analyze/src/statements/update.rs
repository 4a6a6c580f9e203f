//! UPDATE, and the SET lists that ON CONFLICT DO UPDATE shares with it
//! (PostgreSQL's transformUpdateStmt and transformUpdateTargetList).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::target::TargetList;
use crate::names::scope::make_var;
use crate::query::{
    CallForm, CommandType, Expr, FromExpr, FromItem, Perms, Position, Query, RteKind, SubLink, SubLinkKind,
    TargetEntry,
};
use crate::statements::assign::{column_type, make_assignment_entry};
use crate::statements::partial_assignment::merge_assignments;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, types};
use redoubt_sql::tree as ast;
use redoubt_version::Behavior;

impl Analyzer<'_> {
    pub(crate) fn transform_update(&mut self, raw: &ast::Update) -> PgResult<Query> {
        if let Some(with) = &raw.with {
            self.transform_with_clause(with)?;
        }
        let (relation, target) = self.open_target_table(&raw.relation, Perms::UPDATE)?;
        let rt = target.rt_index;
        let items = self.transform_from_with_target(target, &raw.from)?;
        let quals = self.transform_where_or_current_of(raw.where_clause.as_ref(), &relation, rt)?;
        let returning = self.transform_returning(&raw.returning)?;
        let assignments = self.transform_update_targets(&raw.set, &relation, rt)?;
        let mut query = self.build_query_from_level(CommandType::Update, TargetList::default());
        query.jointree = FromExpr { items, quals };
        query.target_list = assignments;
        query.result_relation = Some(rt);
        query.returning = returning;
        Ok(query)
    }

    /// Analyzes the FROM list of UPDATE or the USING list of DELETE. The target table's columns are not visible in that
    /// list, only in the clauses that follow it.
    pub(crate) fn transform_from_with_target(
        &mut self,
        mut target: crate::names::scope::NamespaceItem,
        from: &[ast::TableRef],
    ) -> PgResult<Vec<FromItem>> {
        let rt = target.rt_index;
        (target.lateral_only, target.lateral_ok) = (true, false);
        self.current_level().scope.items.push(target);
        let mut items = vec![FromItem::Rte(rt)];
        items.extend(self.transform_from_clause(from)?);
        Ok(items)
    }

    /// Analyzes SET. The assignments are not yet merged or reordered.
    pub(crate) fn transform_update_targets(
        &mut self,
        set: &[ast::Assignment],
        relation: &Relation,
        rt: usize,
    ) -> PgResult<Vec<TargetEntry>> {
        let mut sources: Vec<(&ast::AssignTarget, Expr, usize)> = Vec::with_capacity(set.len());
        for item in set {
            match item {
                ast::Assignment::Single { target, value } => {
                    let (value, position) = self.transform_update_value(value)?;
                    sources.push((target, value, position));
                }
                ast::Assignment::Multiple { targets, source } => {
                    let values = self.transform_multi_assign_values(source, targets.len())?;
                    let pairs = targets.iter().zip(values);
                    sources.extend(pairs.map(|(target, (value, position))| (target, value, position)));
                }
            }
        }
        let mut assignments: Vec<TargetEntry> = Vec::with_capacity(sources.len());
        for (target, value, position) in sources {
            let mut column = self.resolve_target_column(relation, &target.column).map_err(|error| {
                let is_qualified =
                    !target.path.is_empty() && target.column.name == self.enclosing_level(0).rtable[rt].alias;
                match is_qualified && Behavior::QualifiedSetTargetHint.is_enabled() {
                    true => error.hint("SET target columns cannot be qualified with the relation name."),
                    false => error,
                }
            })?;
            let attribute = &relation.desc.attrs[column.attno as usize - 1];
            column.path = self.resolve_assignment_path(attribute, target, ParseExprKind::UpdateSource)?;
            let value = self.coerce_assigned_value(value, relation, &column, position)?;
            let old = make_var(rt, column.attno, column_type(attribute), 0, Position::default());
            let value = self.assign_part(Expr::Var(old), &column.path, value)?;
            let entry = &mut self.current_level().rtable[rt];
            let inserts = entry.required_perms.contains(Perms::INSERT);
            let updated = if inserts { &mut entry.also_updated } else { &mut entry.modified_columns };
            if !updated.contains(&column.attno) {
                updated.push(column.attno);
            }
            assignments.push(make_assignment_entry(&column, value));
        }
        Ok(assignments)
    }

    fn transform_update_value(&mut self, raw: &ast::Expr) -> PgResult<(Expr, usize)> {
        if let ast::Expr::Default { pos } = raw {
            return Ok((Expr::SetToDefault(self.default_column_type(types::UNKNOWN)?), *pos));
        }
        Ok((self.transform_expr(raw, ParseExprKind::UpdateSource)?, raw.location()))
    }

    /// Analyzes the right-hand side of `(a, b) = ROW(x, y)` (`transformMultiAssignRef`).
    fn transform_multi_assign_values(
        &mut self,
        source: &ast::Expr,
        column_count: usize,
    ) -> PgResult<Vec<(Expr, usize)>> {
        let position = source.location();
        let mismatch = || {
            let message = "number of columns does not match number of values";
            PgError::new(code::SYNTAX_ERROR, message).at(Some(position))
        };
        match source {
            ast::Expr::Row { fields, .. } => {
                let values = self.transform_expression_list(fields, ParseExprKind::UpdateSource, true)?;
                if values.len() == column_count { Ok(values) } else { Err(mismatch()) }
            }
            ast::Expr::SubLink(link) if matches!(link.kind, ast::SubLinkKind::Scalar) => {
                if column_count == 1 {
                    return Ok(vec![(self.transform_expr(source, ParseExprKind::UpdateSource)?, position)]);
                }
                self.transform_multi_assign_subquery(link, column_count, position)
            }
            _ => {
                let message =
                    "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
                Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position)))
            }
        }
    }

    /// Analyzes `(a, b) = (SELECT x, y ...)`: the subquery returns a row, and each column takes one field.
    fn transform_multi_assign_subquery(
        &mut self,
        link: &ast::SubLink,
        column_count: usize,
        position: usize,
    ) -> PgResult<Vec<(Expr, usize)>> {
        let before = self.current_level().expr_kind.replace(ParseExprKind::UpdateSource);
        let query = self.transform_sublink_query(&link.query);
        self.current_level().expr_kind = before;
        let mut query = crate::statements::setop::wrap_in_subquery(query?);
        let columns: Vec<Expr> = query.target_list.iter().map(|entry| entry.expr.clone()).collect();
        if columns.len() != column_count {
            let message = "number of columns does not match number of values";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(position)));
        }
        let ty = self.default_column_type(types::RECORD)?;
        query.target_list.truncate(1);
        query.target_list[0].expr = Expr::Row { fields: columns.clone(), ty, names: Vec::new() };
        query.target_list[0].name = "row".into();
        let link = SubLink {
            identity: Default::default(),
            kind: SubLinkKind::Expr,
            query,
            tests: Vec::new(),
            ty,
            assignment: Some(position),
        };
        let row = Expr::SubLink(Box::new(link));
        let field = |(index, column): (usize, &Expr)| {
            let arg = Box::new(row.clone());
            (
                Expr::FieldSelect {
                    name: format!("f{}", index + 1).into(),
                    arg,
                    field: index as i16 + 1,
                    ty: column.ty(),
                },
                position,
            )
        };
        Ok(columns.iter().enumerate().map(field).collect())
    }

    /// Rewrites assignments as PostgreSQL's rewriter does: one per column, in column order, with DEFAULT replaced.
    pub(crate) fn finish_assignments(
        &mut self,
        assignments: Vec<TargetEntry>,
        relation: &Relation,
    ) -> PgResult<Vec<TargetEntry>> {
        let mut assignments = merge_assignments(assignments, relation)?;
        assignments.sort_by_key(|entry| entry.target_attno);
        for assignment in &mut assignments {
            let attno = assignment.target_attno;
            let attribute = &relation.desc.attrs[attno as usize - 1];
            let defaults = matches!(assignment.expr, Expr::SetToDefault(_));
            if !defaults && (attribute.identity == b'a' || attribute.generated != 0) {
                return Err(non_default_update_error(attribute));
            }
            if defaults {
                let value = self.column_default(relation, attno)?;
                assignment.expr = value.unwrap_or_else(|| Self::null_for_column(attribute));
            }
        }
        // A generated column is computed when the row is stored.
        assignments.retain(|entry| relation.desc.attrs[entry.target_attno as usize - 1].generated == 0);
        Ok(assignments)
    }
}

/// If `value` is a column of the subquery in `(a, b) = (SELECT ...)`, returns that subquery and its number of columns.
pub(crate) fn as_multi_assign_subquery(value: &Expr) -> Option<(&Query, usize)> {
    match value {
        Expr::Relabel { arg, .. } | Expr::CoerceViaIo { arg, .. } | Expr::ArrayCoerce { arg, .. } => {
            as_multi_assign_subquery(arg)
        }
        Expr::Call(call) if call.form == CallForm::ImplicitCast => {
            as_multi_assign_subquery(call.args.first()?)
        }
        Expr::FieldSelect { arg, .. } => {
            let Expr::SubLink(link) = &**arg else { return None };
            let entry = link.query.rtable.first().filter(|entry| &*entry.alias == "*SELECT*")?;
            let RteKind::Subquery(select) = &entry.kind else { return None };
            Some((select, entry.columns.len()))
        }
        _ => None,
    }
}

fn non_default_update_error(attribute: &Attribute) -> PgError {
    let name = &attribute.name;
    let message = format!("column \"{name}\" can only be updated to DEFAULT");
    let detail = if attribute.generated != 0 {
        format!("Column \"{name}\" is a generated column.")
    } else {
        format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS.")
    };
    PgError::new(code::GENERATED_ALWAYS, message).detail(detail)
}
