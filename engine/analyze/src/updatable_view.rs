//! Changing a view: INSERT, UPDATE and DELETE go to the table under it
//! (PostgreSQL's rewriteTargetView and view_query_is_auto_updatable).

use crate::analyzer::Analyzer;
use crate::assign::{Column, assignment};
use crate::query::{
    ColumnType, CommandType, Expr, FromItem, Perms, Position, Query, RteKind, TargetEntry, ViewCheck,
};
use crate::store::{Path, merge};
use crate::view::read_as_owner;
use crate::visit;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use std::sync::Arc;

/// The rule that makes a relation a view.
pub(crate) const RETURN_RULE: &str = "_RETURN";

/// The way from a view to the table under it, through other views.
pub(crate) struct ViewTarget {
    /// The table.
    pub base: Arc<Relation>,
    /// Its range-table index.
    pub base_rt: usize,
    /// The views, the one that the statement names first.
    steps: Vec<Step>,
    /// What the statement is.
    command: CommandType,
}

/// A view, over the relation that it selects from.
struct Step {
    view: Arc<Relation>,
    /// That relation's range-table index.
    rt: usize,
    /// The view's columns.
    columns: Vec<Expr>,
    quals: Option<Expr>,
    /// The columns that the view's query reads.
    read: Vec<i16>,
    /// New rows have to be the view's: it says WITH CHECK OPTION, or one above it does, CASCADED.
    checks: bool,
}

impl Analyzer<'_> {
    /// Finds the table under a view, and adds it and the views on the way to the range table.
    pub(crate) fn view_target(&mut self, view: &Arc<Relation>, command: CommandType) -> PgResult<ViewTarget> {
        let mut steps = Vec::new();
        let (mut relation, mut cascades) = (view.clone(), false);
        loop {
            let (step, below) = self.view_step(relation, command, &mut cascades)?;
            let base_rt = step.rt;
            steps.push(step);
            if below.kind != 'v' {
                return Ok(ViewTarget { base: below, base_rt, steps, command });
            }
            relation = below;
        }
    }

    fn view_step(
        &mut self,
        view: Arc<Relation>,
        command: CommandType,
        cascades: &mut bool,
    ) -> PgResult<(Step, Arc<Relation>)> {
        check_mechanics(&view)?;
        let mut query = self.view_query(&view)?;
        if let Some(reason) = not_updatable(&query) {
            return Err(cannot(&view, command).detail(reason));
        }
        read_as_owner(&view, &mut query);
        let [FromItem::Rte(from)] = query.jointree.items.as_slice() else {
            unreachable!("a view that can be changed has one table")
        };
        let entry = &query.rtable[*from];
        let gone = || PgError::internal(format!("cache lookup failed for relation {}", entry.perms_relid));
        let below = self.catalog.relation_by_oid(entry.perms_relid)?.ok_or_else(gone)?;
        self.refuse_unbuilt(&below, 0)?;
        let rt = self.add_relation(&below, None, Perms::default())?.rt;
        let own = &mut self.level().rtable[rt];
        own.only = entry.only;
        own.in_from_clause = false;
        own.check_as_user = if is_invoker(&view) { 0 } else { view.owner };
        let over = |mut expr: Expr| {
            renumber(&mut expr, *from, rt);
            expr
        };
        let shown = query.target_list.iter().filter(|entry| !entry.junk);
        let columns = shown.map(|entry| over(entry.expr.clone())).collect();
        let option = view.option("check_option");
        *cascades |= option == Some("cascaded");
        let checks = *cascades || option.is_some();
        let (quals, read) = (query.jointree.quals.clone().map(over), entry.selected_columns.clone());
        Ok((Step { view, rt, columns, quals, read, checks }, below))
    }

    /// The assignments to a view's columns as assignments to the table's. `values_rt` is INSERT's list of VALUES.
    pub(crate) fn base_assignments(
        &mut self,
        target: &ViewTarget,
        mut assignments: Vec<TargetEntry>,
        command: CommandType,
        values_rt: Option<usize>,
    ) -> PgResult<Vec<TargetEntry>> {
        for step in &target.steps {
            self.view_defaults(&step.view, &mut assignments, command, values_rt)?;
            for entry in &mut assignments {
                entry.target_attno = step.below(entry.target_attno).map_err(|why| {
                    let action = if target.command == CommandType::Insert { "insert into" } else { "update" };
                    let column = &step.view.desc.attrs[entry.target_attno as usize - 1].name;
                    let message =
                        format!("cannot {action} column \"{column}\" of view \"{}\"", step.view.name);
                    PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(why)
                })?;
            }
        }
        for entry in &mut assignments {
            entry.name = target.base.desc.attrs[entry.target_attno as usize - 1].name.clone();
        }
        merge(assignments, &target.base)
    }

    /// A view's columns can have defaults of their own. Where they have none, INSERT leaves the matter to what is under
    /// the view, and UPDATE does not (`rewriteTargetListIU`).
    fn view_defaults(
        &mut self,
        view: &Relation,
        assignments: &mut Vec<TargetEntry>,
        command: CommandType,
        values_rt: Option<usize>,
    ) -> PgResult<()> {
        for entry in assignments.iter_mut() {
            let attno = entry.target_attno;
            let has_default = view.default_of(attno).is_some();
            match &entry.expr {
                Expr::SetToDefault(_) if has_default || command == CommandType::Update => {
                    let default = self.column_default(view, attno)?;
                    let none = || Self::null_of(&view.desc.attrs[attno as usize - 1]);
                    entry.expr = default.unwrap_or_else(none);
                }
                Expr::Var(var) if has_default && Some(var.rt) == values_rt => {
                    self.fill_defaults(view, attno, var.rt, var.attno as usize - 1, false)?;
                }
                _ => {}
            }
        }
        if command != CommandType::Insert {
            return Ok(());
        }
        for default in &view.defaults {
            let attno = default.attnum;
            if assignments.iter().any(|entry| entry.target_attno == attno) {
                continue;
            }
            if let Some(value) = self.column_default(view, attno)? {
                let name = view.desc.attrs[attno as usize - 1].name.clone();
                assignments
                    .push(assignment(&Column { attno, name, position: 0, path: Path::default() }, value));
            }
        }
        Ok(())
    }

    /// Puts the table in the view's place throughout a finished query.
    pub(crate) fn replace_view(&self, query: &mut Query, view_rt: usize, target: ViewTarget) {
        let mut rt = view_rt;
        for step in target.steps {
            let row_type = ColumnType { type_oid: step.view.class.reltype, typmod: -1, collation: 0 };
            visit::rewrite_query(query, 0, &mut |node, depth| put(node, depth, rt, &step.columns, row_type));
            if let Some(excluded) = query.on_conflict.as_ref().and_then(|conflict| conflict.excluded_rt) {
                let mut columns = step.columns.clone();
                columns.iter_mut().for_each(|column| renumber(column, step.rt, excluded));
                visit::rewrite_query(query, 0, &mut |node, depth| {
                    put(node, depth, excluded, &columns, row_type)
                });
                let below = &query.rtable[step.rt];
                let (names, columns) = (below.column_names.clone(), below.columns.clone());
                (query.rtable[excluded].column_names, query.rtable[excluded].columns) = (names, columns);
            }
            move_privileges(query, rt, &step);
            for item in &mut query.jointree.items {
                if matches!(item, FromItem::Rte(item) if *item == rt) {
                    *item = FromItem::Rte(step.rt);
                }
            }
            rt = step.rt;
            let Some(quals) = step.quals else { continue };
            if step.checks && query.command != CommandType::Delete {
                // The views below check first.
                query
                    .view_checks
                    .insert(0, ViewCheck { view: step.view.name.clone(), condition: quals.clone() });
            }
            if query.command == CommandType::Insert {
                continue;
            }
            if step.view.boolean_option("security_barrier") == Some(true) {
                query.rtable[target.base_rt].security_quals.insert(0, quals);
            } else {
                query.jointree.quals = Some(match query.jointree.quals.take() {
                    None => quals,
                    Some(own) => Expr::And(vec![own, quals]),
                });
            }
        }
        query.result_relation = Some(rt);
    }
}

impl ViewTarget {
    /// Makes an expression over the view, whose range-table index is `rt`, one over the table.
    pub(crate) fn over_base(&self, expr: &mut Expr, mut rt: usize) {
        for step in &self.steps {
            let row_type = ColumnType { type_oid: step.view.class.reltype, typmod: -1, collation: 0 };
            visit::rewrite(expr, 0, &mut |node, depth| put(node, depth, rt, &step.columns, row_type));
            rt = step.rt;
        }
    }
}

impl Step {
    /// Which column of what is under the view one of its columns is; or why it is none.
    fn below(&self, attno: i16) -> Result<i16, &'static str> {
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

/// The view's owner needs on what is under it what the statement needs on the view, and may read what the view reads.
fn move_privileges(query: &mut Query, view_rt: usize, step: &Step) {
    let view = &query.rtable[view_rt];
    let changed = view.modified_columns.iter().filter_map(|attno| step.below(*attno).ok()).collect();
    let required = view.required_perms;
    let below = &mut query.rtable[step.rt];
    below.required_perms = required;
    below.selected_columns = step.read.clone();
    below.modified_columns = changed;
}

/// If a node is a column of a view, or its whole row, puts in what that is.
fn put(node: &mut Expr, depth: usize, rt: usize, columns: &[Expr], row_type: ColumnType) -> bool {
    let Expr::Var(var) = node else { return true };
    if var.rt != rt || var.levels_up != depth {
        return true;
    }
    let position = var.position;
    // Views have no system columns.
    let mut value = match usize::try_from(var.attno - 1) {
        Ok(at) => columns[at].clone(),
        Err(_) => Expr::Row { fields: columns.to_vec(), ty: row_type },
    };
    visit::rewrite(&mut value, 0, &mut |inner, inner_depth| {
        if let Expr::Var(var) = inner
            && var.levels_up == inner_depth
        {
            var.levels_up += depth;
            var.position = position;
        }
        true
    });
    *node = value;
    false
}

/// Gives references to one entry of the range table another number. Where they stood was in the view's text, which
/// means nothing in the statement's.
pub(crate) fn renumber(expr: &mut Expr, from: usize, to: usize) {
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

/// If rows of a view can be changed through it: which of its columns can be assigned to.
pub fn assignable_columns(
    view: &Arc<Relation>,
    context: crate::statement::AnalyzeContext<'_>,
) -> Option<Vec<bool>> {
    let target =
        context.analyzer().in_level(|analyzer| analyzer.view_target(view, CommandType::Update)).ok()?;
    let reaches = |attno: i16| target.steps.iter().try_fold(attno, |attno, step| step.below(attno)).is_ok();
    Some((1..=view.desc.len() as i16).map(reaches).collect())
}

/// Whether the user's privileges count under a view, not its owner's.
pub(crate) fn is_invoker(view: &Relation) -> bool {
    view.boolean_option("security_invoker") == Some(true)
}

/// Ways of changing a view that are not built.
fn check_mechanics(view: &Relation) -> PgResult<()> {
    if view.rules.iter().any(|rule| &*rule.rulename != RETURN_RULE && rule.ev_enabled != 'D') {
        return Err(PgError::unsupported("a rewrite rule"));
    }
    if !view.triggers.is_empty() {
        return Err(PgError::unsupported("a trigger on a view"));
    }
    Ok(())
}

/// Why a view cannot be changed, if so.
pub fn not_updatable(query: &Query) -> Option<&'static str> {
    let single = matches!(query.jointree.items.as_slice(), [FromItem::Rte(rt)]
    if match &query.rtable[*rt].kind {
        RteKind::Relation { relkind, .. } => matches!(relkind, 'r' | 'p' | 'f'),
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

fn cannot(view: &Relation, command: CommandType) -> PgError {
    let (doing, enabling, event) = match command {
        CommandType::Insert => ("insert into", "inserting into", "INSERT"),
        CommandType::Update => ("update", "updating", "UPDATE"),
        _ => ("delete from", "deleting from", "DELETE"),
    };
    let message = format!("cannot {doing} view \"{}\"", view.name);
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).hint(format!(
        "To enable {enabling} the view, provide an INSTEAD OF {event} trigger or an unconditional ON {event} DO \
         INSTEAD rule."
    ))
}
