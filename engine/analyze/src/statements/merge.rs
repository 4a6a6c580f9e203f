//! MERGE (PostgreSQL's transformMergeStmt and transform_MERGE_to_join).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::returning::make_row_presence_test;
use crate::clauses::target::TargetList;
use crate::names::scope::make_var;
use crate::query::{
    ColumnType, CommandType, Expr, FromExpr, FromItem, JoinKind, MatchKind, MergeCommand, MergeWhenClause,
    Perms, Position, Query, RteKind, TargetEntry,
};
use crate::statements::assign::make_assignment_entry;
use crate::statements::partial_assignment::merge_assignments;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::tree as ast;
use redoubt_version::Behavior;
use std::sync::Arc;

impl Query {
    /// The query's output columns: the target list of a SELECT, and otherwise the RETURNING list.
    pub fn output_columns(&self) -> &[TargetEntry] {
        match self.command {
            CommandType::Select => &self.target_list,
            _ => &self.returning,
        }
    }

    /// The commands that the query may apply to its target's rows.
    pub(crate) fn possible_commands(&self) -> Vec<CommandType> {
        match self.command {
            CommandType::Merge => self.merge.iter().filter_map(|step| step.command.as_command()).collect(),
            command => vec![command],
        }
    }
}

impl Analyzer<'_> {
    pub(crate) fn transform_merge(&mut self, raw: &ast::Merge) -> PgResult<Query> {
        if let Some(with) = &raw.with {
            if with.recursive {
                let message = "WITH RECURSIVE is not supported for MERGE statement";
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
            self.transform_with_clause(with)?;
        }
        let perms = required_privileges(&raw.whens)?;
        let kind = self.open_relation(&raw.relation.name, Some(redoubt_functions::RelationUse::Write))?.kind;
        if matches!(kind, RelKind::MatView | RelKind::Sequence | RelKind::ForeignTable)
            || kind == RelKind::View && !Behavior::ExtendedMerge.is_enabled()
        {
            let message =
                format!("cannot execute MERGE on relation \"{}\"", raw.relation.name.last_part().name);
            let detail = kind.unsupported_detail();
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(detail));
        }
        let (relation, target) = self.open_target_table(&raw.relation, perms)?;
        let rt = target.rt_index;
        let mut items = self.transform_from_clause(std::slice::from_ref(&raw.source))?;
        let source = items.pop().ok_or_else(|| PgError::internal("MERGE has a source"))?;
        if self.current_level().scope.items.iter().any(|item| item.rel_visible && item.name == target.name) {
            let message = format!("name \"{}\" specified more than once", target.name);
            return Err(PgError::new(code::DUPLICATE_ALIAS, message)
                .detail("The name is used both as MERGE target table and data source."));
        }
        self.current_level().scope.items.push(target.clone());
        let quals = self.transform_condition(Some(&raw.condition), ParseExprKind::JoinOn, "JOIN/ON")?;
        let all = self.current_level().scope.items.clone();
        let mut steps = Vec::with_capacity(raw.whens.len());
        for when in &raw.whens {
            // In a NOT MATCHED clause, the side that has no row is not visible.
            self.current_level().scope.items.retain(|item| match when.kind {
                MatchKind::Matched => true,
                MatchKind::NotMatchedBySource => item.rt_index == rt,
                MatchKind::NotMatchedByTarget => item.rt_index != rt,
            });
            steps.push(self.transform_merge_when_clause(when, &relation, rt)?);
            self.current_level().scope.items.clone_from(&all);
        }
        let returning = self.transform_merge_returning(&raw.returning)?;
        let join = self.add_range_table_entry(
            RteKind::Join,
            &Arc::from("unnamed_join"),
            Vec::new(),
            Vec::new(),
            None,
        )?;
        self.current_level().rtable[join.rt_index].in_from_clause = false;
        // Use an outer join only if some WHEN clause handles the unmatched rows.
        let has = |kind| steps.iter().any(|step| step.kind == kind);
        let kind = match (has(MatchKind::NotMatchedByTarget), has(MatchKind::NotMatchedBySource)) {
            (true, true) => JoinKind::Full,
            (true, false) => JoinKind::Left,
            (false, true) => JoinKind::Right,
            (false, false) => JoinKind::Inner,
        };
        let joined = FromItem::Join {
            kind,
            left: Box::new(source),
            right: Box::new(FromItem::Rte(rt)),
            quals,
            rt: join.rt_index,
            using: Vec::new(),
        };
        let mut query = self.build_query_from_level(CommandType::Merge, TargetList::default());
        query.jointree = FromExpr { items: vec![joined], quals: None };
        query.result_relation = Some(rt);
        query.returning = returning;
        query.merge = steps;
        Ok(query)
    }

    fn transform_merge_when_clause(
        &mut self,
        when: &ast::MergeWhen,
        relation: &Relation,
        rt: usize,
    ) -> PgResult<MergeWhenClause> {
        let condition =
            self.transform_condition(when.condition.as_ref(), ParseExprKind::MergeWhen, "WHEN")?;
        let mut overriding = None;
        let (command, assigned) = match &when.action {
            ast::MergeAction::Nothing => (MergeCommand::Nothing, Vec::new()),
            ast::MergeAction::Delete => (MergeCommand::Delete, Vec::new()),
            ast::MergeAction::Update { set } => {
                (MergeCommand::Update, self.transform_update_targets(set, relation, rt)?)
            }
            ast::MergeAction::Insert { columns, overriding_system, values: row } => {
                let named = !columns.is_empty();
                let columns = self.resolve_insert_columns(columns, relation)?;
                let mut assigned = Vec::with_capacity(columns.len());
                if let Some(row) = row {
                    let row = self.transform_expression_list(row, ParseExprKind::ValuesSingleRow, true)?;
                    let row = self.transform_insert_row(row, relation, &columns, named)?;
                    for (column, (value, _)) in columns.iter().zip(row) {
                        let none = Self::null_for_column(&relation.desc.attrs[column.attno as usize - 1]);
                        assigned.push(make_assignment_entry(
                            column,
                            self.assign_part(none, &column.path, value)?,
                        ));
                    }
                }
                let written = assigned.iter().map(|entry| entry.target_attno);
                self.current_level().rtable[rt].modified_columns.extend(written);
                overriding = *overriding_system;
                (MergeCommand::Insert, assigned)
            }
        };
        Ok(MergeWhenClause { kind: when.kind, condition, command, assigned, overriding_system: overriding })
    }

    /// Rewrites each WHEN clause of a MERGE to have one assignment per column, filling in the relation's defaults.
    pub(crate) fn expand_when_targets(
        &mut self,
        steps: &mut [MergeWhenClause],
        relation: &Relation,
    ) -> PgResult<()> {
        for step in steps {
            let written = merge_assignments(std::mem::take(&mut step.assigned), relation)?;
            step.assigned = match step.command {
                MergeCommand::Insert if relation.kind == RelKind::View => {
                    self.apply_view_defaults(relation, written, None)?
                }
                MergeCommand::Insert => {
                    self.expand_insert_targets(written, relation, step.overriding_system, None)?
                }
                _ => self.finish_assignments(written, relation)?,
            };
        }
        Ok(())
    }
}

impl MergeCommand {
    /// The equivalent statement type, or `None` for DO NOTHING.
    pub fn as_command(self) -> Option<CommandType> {
        match self {
            MergeCommand::Nothing => None,
            MergeCommand::Insert => Some(CommandType::Insert),
            MergeCommand::Update => Some(CommandType::Update),
            MergeCommand::Delete => Some(CommandType::Delete),
        }
    }
}

/// Completes a MERGE after views have been rewritten to the final target relation. A DEFAULT that a view left
/// unresolved becomes NULL. If there is a WHEN NOT MATCHED BY SOURCE clause, the first junk column indicates whether
/// there is a source row.
pub(crate) fn finish_merge(query: &mut Query) {
    for step in &mut query.merge {
        step.assigned.retain(|entry| !matches!(entry.expr, Expr::SetToDefault(_)));
    }
    if let [FromItem::Join { kind: JoinKind::Right | JoinKind::Full, left, .. }] = &query.jointree.items[..] {
        let expr = make_has_row_test(left, query);
        query.target_list.push(TargetEntry {
            expr,
            name: "source".into(),
            junk: true,
            target_attno: 0,
            origin: (0, 0),
        });
    }
}

/// Builds a test for whether a FROM item contributed a row, even an all-NULL one, to an outer join.
fn make_has_row_test(item: &FromItem, query: &Query) -> Expr {
    match item {
        FromItem::Join { kind: JoinKind::Full, left, right, .. } => {
            Expr::Or(vec![make_has_row_test(left, query), make_has_row_test(right, query)])
        }
        FromItem::Join { kind: JoinKind::Right, right, .. } => make_has_row_test(right, query),
        FromItem::Join { left, .. } => make_has_row_test(left, query),
        FromItem::Rte(rt) if matches!(query.rtable[*rt].kind, RteKind::Relation { .. }) => {
            make_row_presence_test(*rt, 0)
        }
        FromItem::Rte(rt) => {
            let ty = ColumnType { type_oid: types::RECORD, typmod: -1, collation: 0 };
            let row = Expr::Var(make_var(*rt, 0, ty, 0, Position::default()));
            Expr::IsNull { arg: Box::new(row), negated: true, row: false }
        }
    }
}

/// Returns the privileges that the actions of a MERGE require. Also rejects a WHEN clause that follows an unconditional
/// one.
fn required_privileges(whens: &[ast::MergeWhen]) -> PgResult<Perms> {
    let mut perms = Perms::default();
    let mut ended = [false; 3];
    for when in whens {
        let ended = &mut ended[when.kind as usize];
        if *ended {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        *ended = when.condition.is_none();
        perms = perms.union(match when.action {
            ast::MergeAction::Nothing => Perms::default(),
            ast::MergeAction::Update { .. } => Perms::UPDATE,
            ast::MergeAction::Delete => Perms::DELETE,
            ast::MergeAction::Insert { .. } => Perms::INSERT,
        });
    }
    // Require SELECT if all actions are DO NOTHING, so that the table is not accessible to everyone.
    Ok(if perms == Perms::default() { Perms::SELECT } else { perms })
}
