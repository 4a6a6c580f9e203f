//! MERGE (PostgreSQL's transformMergeStmt and transform_MERGE_to_join).

use crate::analyzer::{Analyzer, Place};
use crate::assign::assignment;
use crate::query::{
    CommandType, Expr, FromExpr, FromItem, JoinKind, MergeCommand, MergeStep, Perms, Query, RteKind,
    TargetEntry,
};
use crate::store::merge as merge_assignments;
use crate::target::Targets;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree as ast;
use std::sync::Arc;

impl Query {
    /// What it returns. MERGE returns nothing: it keeps its clauses' values in the place of RETURNING.
    pub fn outputs(&self) -> &[TargetEntry] {
        match self.command {
            CommandType::Select => &self.target_list,
            CommandType::Merge => &[],
            _ => &self.returning,
        }
    }
}

impl Analyzer<'_> {
    pub(crate) fn merge(&mut self, raw: &ast::Merge) -> PgResult<Query> {
        if let Some(with) = &raw.with {
            if with.recursive {
                let message = "WITH RECURSIVE is not supported for MERGE statement";
                return Err(PgError::new(code::SYNTAX_ERROR, message));
            }
            self.with_clause(with)?;
        }
        let perms = permissions(&raw.whens)?;
        let kinds = match self.open_relation(&raw.relation.name)?.kind {
            'v' => Some("views"),
            'm' => Some("materialized views"),
            'S' => Some("sequences"),
            'f' => Some("foreign tables"),
            _ => None,
        };
        if let Some(kinds) = kinds {
            let message = format!("cannot execute MERGE on relation \"{}\"", raw.relation.name.last().name);
            let detail = format!("This operation is not supported for {kinds}.");
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message).detail(detail));
        }
        let (relation, target) = self.target_table(&raw.relation, perms)?;
        let rt = target.rt;
        let mut items = self.range_list(std::slice::from_ref(&raw.source))?;
        let source = items.pop().ok_or_else(|| PgError::internal("MERGE has a source"))?;
        if self.level().scope.items.iter().any(|item| item.rel_visible && item.name == target.name) {
            let message = format!("name \"{}\" specified more than once", target.name);
            return Err(PgError::new(code::DUPLICATE_ALIAS, message)
                .detail("The name is used both as MERGE target table and data source."));
        }
        self.level().scope.items.push(target.clone());
        let quals = self.condition(Some(&raw.condition), Place::JoinOn, "JOIN/ON")?;
        let mut values = Vec::new();
        let mut steps = Vec::with_capacity(raw.whens.len());
        for when in &raw.whens {
            // Where nothing has matched there is no row of the target to speak of.
            let item = self.level().scope.items.last_mut().expect("the target was pushed");
            (item.rel_visible, item.cols_visible) = (when.matched, when.matched);
            steps.push(self.merge_step(when, &relation, rt, &mut values)?);
        }
        let join = self.add_entry(RteKind::Join, &Arc::from("unnamed_join"), Vec::new(), Vec::new(), None)?;
        self.level().rtable[join.rt].in_from_clause = false;
        // Rows of the source that nothing matches come through only if something is to be done about them.
        let kind = if steps.iter().any(|step| !step.matched) { JoinKind::Left } else { JoinKind::Inner };
        let joined = FromItem::Join {
            kind,
            left: Box::new(source),
            right: Box::new(FromItem::Rte(rt)),
            quals,
            rt: join.rt,
            using: Vec::new(),
        };
        let mut query = self.finish_level(CommandType::Merge, Targets::default());
        query.jointree = FromExpr { items: vec![joined], quals: None };
        query.result_relation = Some(rt);
        query.returning = values;
        query.merge = steps;
        Ok(query)
    }

    fn merge_step(
        &mut self,
        when: &ast::MergeWhen,
        relation: &Relation,
        rt: usize,
        values: &mut Vec<TargetEntry>,
    ) -> PgResult<MergeStep> {
        let condition = self.condition(when.condition.as_ref(), Place::MergeWhen, "WHEN")?;
        let condition = condition.map(|condition| keep(values, 0, condition));
        let (command, assigned) = match &when.action {
            ast::MergeAction::Nothing => (MergeCommand::Nothing, Vec::new()),
            ast::MergeAction::Delete => (MergeCommand::Delete, Vec::new()),
            ast::MergeAction::Update { set } => {
                let written = self.update_targets(set, relation, rt)?;
                (MergeCommand::Update, self.finish_assignments(written, relation)?)
            }
            ast::MergeAction::Insert { columns, overriding_system, values: row } => {
                let named = !columns.is_empty();
                let columns = self.insert_columns(columns, relation)?;
                let mut assigned = Vec::with_capacity(columns.len());
                if let Some(row) = row {
                    let row = self.expression_row(row, Place::SingleValues, true)?;
                    let row = self.insert_row(row, relation, &columns, named)?;
                    for (column, (value, _)) in columns.iter().zip(row) {
                        let none = Self::null_of(&relation.desc.attrs[column.attno as usize - 1]);
                        assigned.push(assignment(column, self.store(none, &column.path, value)?));
                    }
                }
                let written = assigned.iter().map(|entry| entry.target_attno);
                self.level().rtable[rt].modified_columns.extend(written);
                let assigned = merge_assignments(assigned, relation)?;
                (MergeCommand::Insert, self.complete_row(assigned, relation, *overriding_system, None)?)
            }
        };
        let assigned = assigned
            .into_iter()
            .map(|entry| (entry.target_attno, keep(values, entry.target_attno, entry.expr)))
            .collect();
        Ok(MergeStep { matched: when.matched, condition, command, assigned })
    }
}

/// Puts an expression among those that the statement computes for a row; says where.
fn keep(values: &mut Vec<TargetEntry>, target_attno: i16, expr: Expr) -> usize {
    values.push(TargetEntry { expr, name: "".into(), junk: false, target_attno, origin: (0, 0) });
    values.len() - 1
}

/// The privileges that the actions take. Nothing can come after an action that is always taken.
fn permissions(whens: &[ast::MergeWhen]) -> PgResult<Perms> {
    let mut perms = Perms::default();
    let mut ended = [false; 2];
    for when in whens {
        let ended = &mut ended[usize::from(when.matched)];
        if *ended {
            let message = "unreachable WHEN clause specified after unconditional WHEN clause";
            return Err(PgError::new(code::SYNTAX_ERROR, message));
        }
        *ended = when.condition.is_none();
        perms = perms.with(match when.action {
            ast::MergeAction::Nothing => Perms::default(),
            ast::MergeAction::Update { .. } => Perms::UPDATE,
            ast::MergeAction::Delete => Perms::DELETE,
            ast::MergeAction::Insert { .. } => Perms::INSERT,
        });
    }
    // DO NOTHING alone must not open the table to everybody.
    Ok(if perms == Perms::default() { Perms::SELECT } else { perms })
}
