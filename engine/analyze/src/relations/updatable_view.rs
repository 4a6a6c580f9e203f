//! Automatically updatable views: redirects INSERT, UPDATE, DELETE and MERGE to the base table (PostgreSQL's
//! rewriteTargetView and view_query_is_auto_updatable).

use crate::analyzer::Analyzer;
use crate::clauses::returning::ReturningColumnMap;
use crate::names::scope::make_var;
use crate::query::{
    ColumnType, CommandType, Expr, FromItem, JoinKind, Perms, Position, Query, RangeTblEntry, RteKind,
    TargetEntry, ViewCheck,
};
use crate::relations::rule::EMPTY_EV_QUAL;
use crate::relations::view::set_check_as_owner;
use crate::rewrite::{add_qual, rule_event_code};
use crate::statements::assign::{TargetColumn, make_assignment_entry};
use crate::statements::partial_assignment::AssignmentPath;
use crate::visit;
use redoubt_catalog::{RelKind, Relation, TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::RelationUse;
use std::sync::Arc;

/// A view's columns and condition, expressed over its base relation.
struct ViewMapping {
    /// The view's base relation.
    base_relation: Arc<Relation>,
    base_rt: usize,
    /// The expression over the base relation for each of the view's columns.
    columns: Vec<Expr>,
    quals: Option<Expr>,
    /// The columns that the view's query reads.
    read_columns: Vec<i16>,
}

impl Analyzer<'_> {
    /// Replaces the view that a query modifies with its base relation, throughout the query. `cascades` is whether a
    /// view defined on top of this one has WITH CASCADED CHECK OPTION. Returns whether a cascaded check option applies
    /// to the views underneath this one.
    pub(crate) fn rewrite_target_view(
        &mut self,
        query: &mut Query,
        view: &Relation,
        cascades: bool,
    ) -> PgResult<bool> {
        let (command, actions) = (query.command, query.possible_commands());
        let step = self.with_rtable(query, |analyzer| analyzer.map_view_to_base(view, command, &actions))?;
        let rt = query
            .result_relation
            .replace(step.base_rt)
            .ok_or_else(|| PgError::internal("DML without a target"))?;
        step.remap_assignments(query, view)?;
        if actions.iter().any(|action| has_instead_trigger(view, *action)) {
            return Err(incomplete_instead_triggers_error(view));
        }
        step.remap_old_and_new(query, view);
        visit::rewrite_query(query, 0, &mut |node, depth| {
            substitute_view_column(node, depth, rt, &step.columns, row_type(view))
        });
        step.remap_on_conflict(query, view);
        set_base_relation_privileges(query, rt, &step);
        query.rtable[step.base_rt].security_quals = std::mem::take(&mut query.rtable[rt].security_quals);
        for item in query.jointree.items.iter_mut().filter(|item| **item == FromItem::Rte(rt)) {
            *item = FromItem::Rte(step.base_rt);
        }
        if let (CommandType::Merge, [FromItem::Join { right, .. }]) = (command, &mut query.jointree.items[..])
        {
            **right = FromItem::Rte(step.base_rt);
        }
        let option = view.option("check_option");
        let cascades = cascades || option.is_some_and(|word| word.eq_ignore_ascii_case("cascaded"));
        let Some(quals) = step.quals else { return Ok(cascades) };
        if (cascades || option.is_some()) && command != CommandType::Delete {
            // The checks of underlying views run first.
            query
                .view_check_options
                .insert(0, ViewCheck { view: view.name.clone(), condition: quals.clone() });
        }
        match command {
            CommandType::Insert => {}
            _ if is_security_barrier(view) => query.rtable[step.base_rt].security_quals.insert(0, quals),
            CommandType::Merge => match &mut query.jointree.items[..] {
                [FromItem::Join { kind: JoinKind::Inner | JoinKind::Left, quals: Some(on), .. }] => {
                    *on = Expr::And(vec![on.clone(), quals]);
                }
                // The outer join keeps all target rows, so the scan must filter out those that are not in the view.
                _ => query.rtable[step.base_rt].security_quals.insert(0, quals),
            },
            _ => add_qual(query, quals),
        }
        Ok(cascades)
    }

    /// Adds a view's base relation to the range table.
    fn map_view_to_base(
        &mut self,
        view: &Relation,
        command: CommandType,
        actions: &[CommandType],
    ) -> PgResult<ViewMapping> {
        let action =
            actions.iter().copied().find(|action| !has_instead_trigger(view, *action)).unwrap_or(command);
        let mut query = *self.load_view_query(view, RelationUse::Write)?;
        if let Some(reason) = not_updatable_reason(&query) {
            return Err(not_updatable_error(view, command, action).detail(reason));
        }
        set_check_as_owner(view, &mut query);
        let [FromItem::Rte(from)] = query.jointree.items.as_slice() else {
            unreachable!("a view that can be changed has one table")
        };
        let entry = &query.rtable[*from];
        let gone = || PgError::internal(format!("cache lookup failed for relation {}", entry.perms_relid));
        let base_relation = self.catalog.relation_by_oid(entry.perms_relid)?.ok_or_else(gone)?;
        let base_rt = self.add_relation(&base_relation, None, Perms::default())?.rt_index;
        let own = &mut self.current_level().rtable[base_rt];
        own.only = entry.only;
        own.in_from_clause = false;
        own.check_as_user = if is_security_invoker(view) { 0 } else { view.owner };
        let over = |mut expr: Expr| {
            change_var_rt(&mut expr, *from, base_rt);
            expr
        };
        let shown = query.target_list.iter().filter(|entry| !entry.junk);
        let columns = shown.map(|entry| over(entry.expr.clone())).collect();
        let (quals, read_columns) = (query.jointree.quals.clone().map(over), entry.selected_columns.clone());
        let step = ViewMapping { base_relation, base_rt, columns, quals, read_columns };
        if actions.iter().any(|action| *action != CommandType::Delete)
            && (1..=step.columns.len() as i16).all(|attno| step.base_column(attno).is_err())
        {
            let detail = "Views that have no updatable columns are not automatically updatable.";
            return Err(not_updatable_error(view, command, action).detail(detail));
        }
        Ok(step)
    }

    /// Applies the column defaults defined on a view. If a view column has no default, INSERT uses the default of the
    /// base relation's column.
    pub(crate) fn apply_view_defaults(
        &mut self,
        view: &Relation,
        mut assignments: Vec<TargetEntry>,
        values_rt: Option<usize>,
    ) -> PgResult<Vec<TargetEntry>> {
        for attno in view.defaults.iter().map(|default| default.attnum) {
            let Some(value) = self.column_default(view, attno)? else { continue };
            match assignments
                .iter_mut()
                .find(|entry| entry.target_attno == attno)
                .map(|entry| &mut entry.expr)
            {
                Some(given @ Expr::SetToDefault(_)) => *given = value,
                Some(Expr::Var(var)) if Some(var.rt) == values_rt => {
                    self.fill_values_defaults(view, attno, var.rt, var.attno as usize - 1, false)?;
                }
                Some(_) => {}
                None => {
                    let name = view.desc.attrs[attno as usize - 1].name.clone();
                    assignments.push(make_assignment_entry(
                        &TargetColumn { attno, name, position: 0, path: AssignmentPath::default() },
                        value,
                    ));
                }
            }
        }
        Ok(assignments)
    }

    /// Prepares a statement on a view for the view's INSTEAD OF triggers. The view's query supplies the rows, each as a
    /// whole-row value in a trailing junk column. A new range-table entry represents the rows that the triggers return.
    pub(crate) fn prepare_instead_triggers(&mut self, query: &mut Query, view: &Relation) -> PgResult<()> {
        let result = query.rtable.len();
        let rt =
            query.result_relation.replace(result).ok_or_else(|| PgError::internal("DML without a target"))?;
        query.rtable.push(RangeTblEntry { security_quals: Vec::new(), ..query.rtable[rt].clone() });
        self.expand_target_view(&mut query.rtable[rt], rt, view)?;
        query.returning.iter_mut().for_each(|entry| change_var_rt(&mut entry.expr, rt, result));
        query.view_check_options.iter_mut().for_each(|check| change_var_rt(&mut check.condition, rt, result));
        let columns = query.rtable[rt].columns.iter().zip(1..);
        let fields =
            columns.map(|(ty, attno)| Expr::Var(make_var(rt, attno, *ty, 0, Position::default()))).collect();
        let expr = match query.command {
            // The whole row is NULL where there is no match.
            CommandType::Merge => Expr::Var(make_var(rt, 0, row_type(view), 0, Position::default())),
            _ => Expr::Row { fields, ty: row_type(view), names: Vec::new() },
        };
        query.target_list.push(TargetEntry {
            expr,
            name: "wholerow".into(),
            junk: true,
            target_attno: 0,
            origin: (0, 0),
        });
        Ok(())
    }

    /// Expands the range-table entry of a view that a statement modifies into a subquery that reads the view. If
    /// security barrier views are defined on top of that view, their conditions are applied in enclosing subqueries.
    pub(crate) fn expand_target_view(
        &mut self,
        entry: &mut RangeTblEntry,
        rt: usize,
        view: &Relation,
    ) -> PgResult<()> {
        let mut query = *self.load_view_query(view, RelationUse::Read)?;
        set_check_as_owner(view, &mut query);
        entry.security_barrier = is_security_barrier(view);
        for mut condition in entry.security_quals.drain(..) {
            query = crate::statements::setop::wrap_in_subquery(query);
            query.rtable[0].security_barrier = std::mem::replace(&mut entry.security_barrier, true);
            change_var_rt(&mut condition, rt, 0);
            add_qual(&mut query, condition);
        }
        entry.kind = RteKind::Subquery(Box::new(query));
        Ok(())
    }

    /// Whether the relation supports the command for at least one of `columns`, by means of an underlying table, a rule
    /// or a trigger.
    fn supports_command(
        &mut self,
        relation: &Relation,
        command: CommandType,
        triggers: bool,
        columns: Vec<i16>,
    ) -> bool {
        let mut rules = relation.rules.iter().filter(|rule| rule.ev_type == rule_event_code(command));
        if matches!(relation.kind, RelKind::Table | RelKind::PartitionedTable)
            || rules.any(|rule| rule.is_instead && &*rule.ev_qual == EMPTY_EV_QUAL)
            || triggers && has_instead_trigger(relation, command)
        {
            return true;
        }
        let step = (relation.kind == RelKind::View)
            .then(|| self.in_new_level(|analyzer| analyzer.map_view_to_base(relation, command, &[command])));
        let Some(Ok(step)) = step else { return false };
        let known = columns.into_iter().filter(|attno| *attno as usize <= step.columns.len());
        let below: Vec<i16> = known.filter_map(|attno| step.base_column(attno).ok()).collect();
        (command == CommandType::Delete || !below.is_empty())
            && self.supports_command(&step.base_relation, command, triggers, below)
    }
}

impl ViewMapping {
    fn remap_assignments(&self, query: &mut Query, view: &Relation) -> PgResult<()> {
        let action = query.command.error_verb();
        let merged = query.merge.iter_mut().flat_map(|step| &mut step.assigned);
        let on_conflict = query.on_conflict.iter_mut().flat_map(|conflict| &mut conflict.set);
        for entry in query.target_list.iter_mut().chain(on_conflict).chain(merged) {
            entry.target_attno = self.base_column(entry.target_attno).map_err(|why| {
                let message = format!("cannot {action} column \"{}\" of view \"{}\"", entry.name, view.name);
                PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(why)
            })?;
            entry.name = self.base_relation.desc.attrs[entry.target_attno as usize - 1].name.clone();
        }
        Ok(())
    }

    fn remap_old_and_new(&self, query: &mut Query, view: &Relation) {
        let redirection =
            ReturningColumnMap { columns: &self.columns, row_type: row_type(view), target_rt: self.base_rt };
        for entry in &mut query.returning {
            visit::rewrite(&mut entry.expr, 0, &mut |node, depth| {
                let Expr::Var(var) = *node else { return true };
                if var.levels_up == depth && query.rtable[var.rt].is_old_or_new() {
                    redirection.rewrite_old_new_reference(node, depth, var.rt);
                }
                false
            });
        }
    }

    fn remap_on_conflict(&self, query: &mut Query, view: &Relation) {
        let Some(conflict) = &mut query.on_conflict else { return };
        let columns_at = |rt| {
            let mut columns = self.columns.clone();
            columns.iter_mut().for_each(|column| change_var_rt(column, self.base_rt, rt));
            columns
        };
        let columns = columns_at(0);
        for expr in conflict.target.iter_mut().flat_map(|target| target.exprs()) {
            visit::rewrite(expr, 0, &mut |node, depth| {
                substitute_view_column(node, depth, 0, &columns, row_type(view))
            });
        }
        let Some(excluded) = conflict.excluded_rt else { return };
        let columns = columns_at(excluded);
        visit::rewrite_query(query, 0, &mut |node, depth| {
            substitute_view_column(node, depth, excluded, &columns, row_type(view))
        });
        let below = &query.rtable[self.base_rt];
        let (names, columns) = (below.column_names.clone(), below.columns.clone());
        (query.rtable[excluded].column_names, query.rtable[excluded].columns) = (names, columns);
    }

    /// The base relation's column that a view column maps to, or the reason why it is not updatable.
    fn base_column(&self, attno: i16) -> Result<i16, &'static str> {
        match &self.columns[attno as usize - 1] {
            Expr::Var(var) if var.attno > 0 => Ok(var.attno),
            Expr::Var(var) if var.attno < 0 => {
                Err("View columns that refer to system columns are not updatable.")
            }
            Expr::Var(_) => Err("View columns that return whole-row references are not updatable."),
            _ => Err("View columns that are not columns of their base relation are not updatable."),
        }
    }
}

/// Sets the privileges that a view's owner needs on its base relation. These are the privileges that the statement
/// needs on the view, plus read access to the columns that the view reads.
fn set_base_relation_privileges(query: &mut Query, view_rt: usize, step: &ViewMapping) {
    let view = &query.rtable[view_rt];
    let changed = [&view.modified_columns, &view.also_updated]
        .map(|columns| columns.iter().filter_map(|attno| step.base_column(*attno).ok()).collect());
    let required = view.required_perms;
    let below = &mut query.rtable[step.base_rt];
    below.required_perms = required;
    below.selected_columns = step.read_columns.clone();
    [below.modified_columns, below.also_updated] = changed;
}

/// Replaces a reference to a view's column or whole row with its defining expression.
pub(crate) fn substitute_view_column(
    node: &mut Expr,
    depth: usize,
    rt: usize,
    columns: &[Expr],
    row_type: ColumnType,
) -> bool {
    let Expr::Var(var) = node else { return true };
    if var.rt != rt || var.levels_up != depth {
        return true;
    }
    let position = var.position;
    // Views have no system columns.
    let mut value = match usize::try_from(var.attno - 1) {
        Ok(at) => columns[at].clone(),
        Err(_) => Expr::Row { fields: columns.to_vec(), ty: row_type, names: Vec::new() },
    };
    visit::rewrite(&mut value, 0, &mut |inner, inner_depth| {
        match inner {
            _ if inner_depth > 0 => return false,
            Expr::Var(var) => (var.levels_up, var.position) = (var.levels_up + depth, position),
            Expr::SubLink(link) => visit::shift_outer_levels(&mut link.query, depth),
            _ => {}
        }
        true
    });
    *node = value;
    false
}

/// Redirects column references from one range-table entry to another. Their source positions are cleared, because those
/// point into the view's text and not the statement's.
pub(crate) fn change_var_rt(expr: &mut Expr, from: usize, to: usize) {
    visit::rewrite(expr, 0, &mut |node, depth| {
        if let Expr::Var(var) = node
            && var.rt == from
            && var.levels_up == depth
        {
            var.rt = to;
            var.position = Position::default();
        }
        true
    });
}

/// Returns three flags: whether a relation, or one of its columns, supports UPDATE, INSERT and DELETE. If `triggers` is
/// set, an INSTEAD OF trigger counts as support.
pub fn supported_dml_commands(
    relation: &Relation,
    column: Option<i16>,
    triggers: bool,
    context: crate::statements::statement::AnalyzeContext<'_>,
) -> [bool; 3] {
    let columns = column.map_or(1..=relation.desc.len() as i16, |attno| attno..=attno);
    let mut analyzer = context.into_analyzer();
    [CommandType::Update, CommandType::Insert, CommandType::Delete]
        .map(|command| analyzer.supports_command(relation, command, triggers, columns.clone().collect()))
}

/// Whether a view has `security_invoker`, so that the user's privileges apply instead of the owner's.
pub(crate) fn is_security_invoker(view: &Relation) -> bool {
    view.boolean_option("security_invoker") == Some(true)
}

fn is_security_barrier(view: &Relation) -> bool {
    view.boolean_option("security_barrier") == Some(true)
}

pub(crate) fn row_type(relation: &Relation) -> ColumnType {
    ColumnType { type_oid: relation.class.reltype, typmod: -1, collation: 0 }
}

pub(crate) fn has_instead_trigger(view: &Relation, command: CommandType) -> bool {
    let event = match command {
        CommandType::Insert => TriggerEvent::Insert,
        CommandType::Update => TriggerEvent::Update,
        _ => TriggerEvent::Delete,
    };
    view.triggers
        .iter()
        .any(|trigger| trigger.timing() == TriggerTiming::InsteadOf && trigger.fires_on(event))
}

/// The reason why a view is not automatically updatable, if any.
pub fn not_updatable_reason(query: &Query) -> Option<&'static str> {
    let single = matches!(query.jointree.items.as_slice(), [FromItem::Rte(rt)]
    if match &query.rtable[*rt].kind {
        RteKind::Relation { relkind, .. } => matches!(relkind, RelKind::Table | RelKind::PartitionedTable | RelKind::ForeignTable),
        RteKind::Subquery(_) => query.rtable[*rt].perms_relid != 0,
        _ => false,
    });
    if single && query.rtable.iter().any(|entry| entry.sample.is_some()) {
        Some("Views containing TABLESAMPLE are not automatically updatable.")
    } else if query.distinct.is_some() {
        Some("Views containing DISTINCT are not automatically updatable.")
    } else if !query.group_by.is_empty() || query.grouping_sets.is_some() {
        Some("Views containing GROUP BY are not automatically updatable.")
    } else if query.having.is_some() {
        Some("Views containing HAVING are not automatically updatable.")
    } else if query.set_operation.is_some() {
        Some("Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable.")
    } else if !query.ctes.is_empty() {
        Some("Views containing WITH are not automatically updatable.")
    } else if query.limit_count.is_some() || query.limit_offset.is_some() {
        Some("Views containing LIMIT or OFFSET are not automatically updatable.")
    } else if query.has_aggs {
        Some("Views that return aggregate functions are not automatically updatable.")
    } else if !query.windows.is_empty() {
        Some("Views that return window functions are not automatically updatable.")
    } else if query.has_target_srfs {
        Some("Views that return set-returning functions are not automatically updatable.")
    } else if !single {
        Some("Views that do not select from a single table or view are not automatically updatable.")
    } else {
        None
    }
}

fn incomplete_instead_triggers_error(view: &Relation) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, format!("cannot merge into view \"{}\"", view.name))
        .detail("MERGE is not supported for views with INSTEAD OF triggers for some actions but not all.")
        .hint(
            "To enable merging into the view, either provide a full set of INSTEAD OF triggers or drop the existing \
             INSTEAD OF triggers.",
        )
}

pub(crate) fn not_updatable_error(view: &Relation, command: CommandType, action: CommandType) -> PgError {
    let (doing, enabling, event) = match action {
        CommandType::Insert => ("insert into", "inserting into", "INSERT"),
        CommandType::Update => ("update", "updating", "UPDATE"),
        _ => ("delete from", "deleting from", "DELETE"),
    };
    let message = format!("cannot {doing} view \"{}\"", view.name);
    let error = PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    if command == CommandType::Merge {
        return error.hint(format!(
            "To enable {enabling} the view using MERGE, provide an INSTEAD OF {event} trigger."
        ));
    }
    error.hint(format!(
        "To enable {enabling} the view, provide an INSTEAD OF {event} trigger or an unconditional ON {event} DO \
         INSTEAD rule."
    ))
}
