//! WITH (PostgreSQL's src/backend/parser/parse_cte.c).

use crate::analyzer::Analyzer;
use crate::names::scope::NamespaceItem;
use crate::query::{ColumnType, CommandType, Cte, Query, RteKind, SetOperation, TargetEntry};
use crate::visit;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_sql::tree as ast;
use redoubt_version::Behavior;
use std::sync::Arc;

/// The state of a possibly recursive CTE during its analysis.
#[derive(Debug)]
pub(crate) struct RecursiveCteState {
    name: Arc<str>,
    /// The column aliases.
    aliases: Vec<ast::Ident>,
    /// The names and types of the CTE's output columns. They are known once the non-recursive term has been analyzed.
    columns: Option<(Vec<Arc<str>>, Vec<ColumnType>)>,
    /// The reason why the CTE's query may not refer to itself, for example that the query is not a UNION.
    recursion_error: Option<&'static str>,
    /// A clause on the UNION that recursive queries do not support, with its source position.
    unsupported_clause: Option<(&'static str, Option<usize>)>,
    /// Whether the analyzer is currently inside a WITH clause that is nested in this CTE's query.
    in_nested_with: bool,
    /// Number of self-references seen.
    self_reference_count: usize,
    position: usize,
    /// The columns added by SEARCH and CYCLE.
    pub(crate) added_columns: Vec<(Arc<str>, ColumnType)>,
}

/// The result of looking up a CTE by name.
pub(crate) enum CteLookup {
    /// A CTE that is already analyzed, with its index among the CTEs of its query level.
    Analyzed(usize),
    /// The CTE currently being analyzed.
    BeingAnalyzed,
    /// A CTE that comes later in the WITH RECURSIVE clause and is not analyzed yet. Holds its index among the
    /// unanalyzed CTEs.
    NotYetAnalyzed(usize),
    /// A CTE that is still being analyzed and references the current one, so the two are mutually recursive. Holds its
    /// source position.
    MutuallyRecursive(usize),
}

impl Analyzer<'_> {
    /// Analyzes a WITH clause. Each CTE becomes visible to the ones that follow it.
    pub(crate) fn transform_with_clause(&mut self, with: &ast::With) -> PgResult<()> {
        let mut names = std::collections::HashSet::new();
        for cte in &with.ctes {
            if !names.insert(&cte.name.name) {
                let message = format!("WITH query name \"{}\" specified more than once", cte.name.name);
                return Err(PgError::new(code::DUPLICATE_ALIAS, message).at(Some(cte.pos)));
            }
        }
        if with.recursive {
            self.current_level().scope.pending_ctes = with.ctes.clone();
            while !self.current_level().scope.pending_ctes.is_empty() {
                self.analyze_pending_cte(0)?;
            }
            return Ok(());
        }
        self.current_level().scope.later_cte_names =
            with.ctes.iter().rev().map(|cte| cte.name.name.clone()).collect();
        for cte in &with.ctes {
            let analyzed = self.analyze_cte(cte, false)?;
            self.current_level().ctes.push(analyzed);
            self.current_level().scope.later_cte_names.pop();
        }
        Ok(())
    }

    /// Analyzes one pending CTE of a WITH RECURSIVE. Any CTEs that it references are analyzed first.
    fn analyze_pending_cte(&mut self, index: usize) -> PgResult<()> {
        let cte = self.current_level().scope.pending_ctes.remove(index);
        let mut analyzed = self.analyze_cte(&cte, true)?;
        let index = self.current_level().ctes.len();
        // Self-references were created before the CTE's index was known, so patch them now.
        visit::for_each_query(&mut analyzed.query, 1, &mut |query, depth| {
            for entry in &mut query.rtable {
                if let RteKind::Cte { levels_up, index: own, self_reference: true, .. } = &mut entry.kind
                    && *levels_up == depth
                {
                    *own = index;
                }
            }
        });
        self.current_level().ctes.push(analyzed);
        Ok(())
    }

    fn analyze_cte(&mut self, cte: &ast::Cte, recursive: bool) -> PgResult<Cte> {
        let mut references = 0;
        let mut expected = None;
        let deepest = std::mem::replace(&mut self.depth.max_reached, self.depth.current);
        let query = if recursive {
            let added_columns = self.search_cycle_columns(cte)?;
            self.current_level().scope.recursive_ctes.push(RecursiveCteState {
                added_columns,
                name: cte.name.name.clone(),
                aliases: cte.columns.clone(),
                columns: None,
                recursion_error: recursion_form_error(&cte.query),
                unsupported_clause: find_unsupported_clause(&cte.query),
                in_nested_with: false,
                self_reference_count: 0,
                position: cte.pos,
            });
            let query = self.analyze_cte_body(cte, true);
            let recursion = self.current_level().scope.recursive_ctes.pop().expect("it was pushed above");
            references = recursion.self_reference_count;
            expected = recursion.columns;
            query?
        } else {
            self.analyze_cte_body(cte, false)?
        };
        let levels = self.depth.max_reached - self.depth.current;
        self.current_level().cte_depths.push(levels);
        self.depth.max_reached = self.depth.max_reached.max(deepest);
        let is_recursive = references > 0;
        if query.command != CommandType::Select && !self.is_top_level() {
            let message = "WITH clause containing a data-modifying statement must be at the top level";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(cte.pos)));
        }
        let output: &[TargetEntry] =
            if query.command == CommandType::Select { &query.target_list } else { &query.returning };
        let (mut names, columns): (Vec<Arc<str>>, Vec<ColumnType>) =
            output.iter().filter(|e| !e.junk).map(|e| (e.name.clone(), e.expr.ty())).unzip();
        if cte.columns.len() > names.len() {
            return Err(too_many_aliases_error(&cte.name.name, names.len(), cte.columns.len(), cte.pos));
        }
        for (name, alias) in names.iter_mut().zip(&cte.columns) {
            *name = alias.name.clone();
        }
        if let Some((_, expected)) = expected.filter(|_| is_recursive) {
            self.check_recursive_types(cte, &expected, &columns)?;
        }
        let mut analyzed = Cte {
            has_column_list: !cte.columns.is_empty(),
            name: cte.name.name.clone(),
            query: Box::new(query),
            recursive: is_recursive,
            materialized: cte.materialized,
            references: 0,
            column_names: names,
            columns,
            written: None,
        };
        self.expand_search_and_cycle(cte, &mut analyzed)?;
        Ok(analyzed)
    }

    fn analyze_cte_body(&mut self, cte: &ast::Cte, recursive: bool) -> PgResult<Query> {
        let is_union = recursive && top_level_union(&cte.query).is_some();
        self.in_new_level(|analyzer| {
            analyzer.current_level().scope.is_recursive_cte_body = is_union;
            match &cte.query {
                ast::DmlStatement::Select(query) => {
                    if let Some(with) = &query.with {
                        analyzer.set_in_nested_with(recursive);
                        analyzer.transform_with_clause(with)?;
                        analyzer.set_in_nested_with(false);
                    }
                    analyzer.transform_query_body(query, true, recursive)
                }
                ast::DmlStatement::Insert(insert) => analyzer.transform_insert(insert),
                ast::DmlStatement::Update(update) => analyzer.transform_update(update),
                ast::DmlStatement::Delete(delete) => analyzer.transform_delete(delete),
                ast::DmlStatement::Stored(_) => unreachable!("the grammar makes no stored statements"),
                ast::DmlStatement::Merge(merge) if Behavior::ExtendedMerge.is_enabled() => {
                    analyzer.transform_merge(merge)
                }
                ast::DmlStatement::Merge(_) => {
                    let message = "MERGE not supported in WITH query";
                    Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(cte.pos)))
                }
            }
        })
    }

    /// Records whether the analyzer is currently inside a WITH clause that is nested in the body of a possibly
    /// recursive CTE.
    fn set_in_nested_with(&mut self, in_with: bool) {
        let above = self.levels.len() - 2;
        if let Some(recursion) = self.levels[above].scope.recursive_ctes.last_mut() {
            recursion.in_nested_with = in_with;
        }
    }

    /// Derives a recursive query's columns from its non-recursive term (`determineRecursiveColTypes`).
    pub(crate) fn set_recursive_columns(
        &mut self,
        raw: &ast::Query,
        tree: &SetOperation,
        columns: &[(ColumnType, usize)],
    ) -> PgResult<()> {
        let mut first = tree;
        while let SetOperation::Node { left, .. } = first {
            first = left;
        }
        let SetOperation::Leaf(rt) = first else { unreachable!("the leftmost input is a leaf") };
        let mut names = self.current_level().rtable[*rt].column_names.clone();
        let mut types = Vec::with_capacity(columns.len());
        for (ty, _) in columns {
            let unknown = ty.type_oid == types::UNKNOWN;
            types.push(if unknown { self.default_column_type(types::TEXT)? } else { *ty });
        }
        let up = self.levels.len() - 2;
        let recursion = self.levels[up].scope.recursive_ctes.last_mut().expect("its level is the one above");
        if recursion.aliases.len() > names.len() {
            let (name, given) = (recursion.name.clone(), recursion.aliases.len());
            return Err(
                too_many_aliases_error(&name, names.len(), given, recursion.position).at(Some(raw.pos))
            );
        }
        for (name, alias) in names.iter_mut().zip(&recursion.aliases) {
            *name = alias.name.clone();
        }
        recursion.columns = Some((names, types));
        Ok(())
    }

    /// Checks that the recursive term has not changed the column types.
    fn check_recursive_types(
        &self,
        cte: &ast::Cte,
        expected: &[ColumnType],
        columns: &[ColumnType],
    ) -> PgResult<()> {
        for (index, (before, after)) in expected.iter().zip(columns).enumerate() {
            if before.type_oid != after.type_oid || before.typmod != after.typmod {
                let message = format!(
                    "recursive query \"{}\" column {} has type {} in non-recursive term but type {} overall",
                    cte.name.name,
                    index + 1,
                    self.env.type_name(before.type_oid, before.typmod)?,
                    self.env.type_name(after.type_oid, after.typmod)?
                );
                let position = non_recursive_target_position(&cte.query, index).unwrap_or(cte.pos);
                return Err(PgError::new(code::DATATYPE_MISMATCH, message)
                    .hint("Cast the output of the non-recursive term to the correct type.")
                    .at(Some(position)));
            }
            if before.collation != after.collation
                && !self.is_equivalent_to_default_collation(before.collation, after.collation)?
            {
                let message = format!(
                    "recursive query \"{}\" column {} has collation \"{}\" in non-recursive term but collation \"{}\" overall",
                    cte.name.name,
                    index + 1,
                    self.collation_name(before.collation)?,
                    self.collation_name(after.collation)?
                );
                return Err(PgError::new(code::COLLATION_MISMATCH, message)
                    .hint("Use the COLLATE clause to set the collation of the non-recursive term.")
                    .at(non_recursive_target_position(&cte.query, index)));
            }
        }
        Ok(())
    }

    /// Whether `before` is the default collation and `after` has the same sort order. A recursive term is allowed to
    /// change a column's collation in this way, because views created by Redoubt's first release depend on that.
    fn is_equivalent_to_default_collation(&self, before: u32, after: u32) -> PgResult<bool> {
        use redoubt_functions::collation::{DEFAULT_OID, ordering_collator};
        Ok(before == DEFAULT_OID
            && ordering_collator(self.env, before)? == ordering_collator(self.env, after)?)
    }

    /// Finds a visible CTE by name, and returns how many levels up it is defined.
    pub(crate) fn find_cte_level(&self, name: &str) -> Option<usize> {
        self.lookup_cte(name).map(|(up, _)| up)
    }

    pub(crate) fn lookup_cte(&self, name: &str) -> Option<(usize, CteLookup)> {
        for up in 0..self.levels.len() {
            let level = self.enclosing_level(up);
            if let Some(index) = level.ctes.iter().position(|cte| &*cte.name == name) {
                return Some((up, CteLookup::Analyzed(index)));
            }
            let pending = level.scope.pending_ctes.iter().position(|cte| &*cte.name.name == name);
            if let Some(pending) = pending {
                return Some((up, CteLookup::NotYetAnalyzed(pending)));
            }
            if let Some((last, others)) = level.scope.recursive_ctes.split_last() {
                if &*last.name == name {
                    return Some((up, CteLookup::BeingAnalyzed));
                }
                if let Some(other) = others.iter().find(|recursion| &*recursion.name == name) {
                    return Some((up, CteLookup::MutuallyRecursive(other.position)));
                }
            }
        }
        None
    }

    /// Adds a FROM item that refers to a WITH query. Returns `None` if no visible WITH query has this name.
    pub(crate) fn add_cte_reference(
        &mut self,
        name: &ast::Ident,
        alias: Option<&ast::Alias>,
    ) -> PgResult<Option<NamespaceItem>> {
        let Some((up, found)) = self.lookup_cte(&name.name) else { return Ok(None) };
        let at = self.levels.len() - 1 - up;
        let (index, names, columns, self_reference) = match found {
            CteLookup::Analyzed(index) => {
                self.depth
                    .check_additional_levels(self.levels[at].cte_depths.get(index).copied().unwrap_or(0))?;
                let cte = &mut self.levels[at].ctes[index];
                if cte.query.command != CommandType::Select && cte.query.returning.is_empty() {
                    let message = format!("WITH query \"{}\" does not have a RETURNING clause", cte.name);
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(name.pos)));
                }
                cte.references += 1;
                (index, cte.column_names.clone(), cte.columns.clone(), false)
            }
            CteLookup::NotYetAnalyzed(index) => {
                // Analyze the CTE at its own level, from which inner levels are not visible.
                let inner = self.levels.split_off(at + 1);
                let result = self.analyze_pending_cte(index);
                self.levels.extend(inner);
                result?;
                return self.add_cte_reference(name, alias);
            }
            CteLookup::MutuallyRecursive(position) => {
                let message = "mutual recursion between WITH items is not implemented";
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(position)));
            }
            CteLookup::BeingAnalyzed => {
                let (names, columns) = self.resolve_recursive_reference(at, name)?;
                (self.levels[at].ctes.len(), names, columns, true)
            }
        };
        let kind = RteKind::Cte {
            name: name.name.clone(),
            levels_up: up,
            index,
            self_reference,
            outer_references: Vec::new(),
        };
        let item = self.add_range_table_entry(kind, &name.name, names, columns, alias)?;
        if self_reference {
            self.reserve_search_cycle_columns(item.rt_index);
        }
        Ok(Some(item))
    }

    /// Resolves a CTE's reference to itself, and checks that it appears where recursion is supported
    /// (`checkWellFormedRecursion`).
    fn resolve_recursive_reference(
        &mut self,
        at: usize,
        name: &ast::Ident,
    ) -> PgResult<(Vec<Arc<str>>, Vec<ColumnType>)> {
        let blocked = self.levels[at + 1..].iter().rev().find_map(|level| level.scope.recursion_forbidden_by);
        let recursion = self.levels[at].scope.recursive_ctes.last_mut().expect("it was found there");
        let refuse =
            |message: String, at: usize| Err(PgError::new(code::INVALID_RECURSION, message).at(Some(at)));
        if let Some(wrong) = recursion.recursion_error {
            return refuse(format!("recursive query \"{}\" {wrong}", recursion.name), recursion.position);
        }
        let reference = format!("recursive reference to query \"{}\" must not appear", recursion.name);
        if recursion.in_nested_with {
            return refuse(format!("{reference} within a subquery"), name.pos);
        }
        if let Some((clause, position)) = recursion.unsupported_clause {
            let message = format!("{clause} in a recursive query is not implemented");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(position));
        }
        if let Some(construct) = blocked {
            return refuse(format!("{reference} within {construct}"), name.pos);
        }
        let Some(columns) = recursion.columns.clone() else {
            return refuse(format!("{reference} within its non-recursive term"), name.pos);
        };
        if recursion.self_reference_count > 0 {
            return refuse(format!("{reference} more than once"), name.pos);
        }
        recursion.self_reference_count += 1;
        Ok(columns)
    }

    /// Forbids recursive CTE references in an operand of INTERSECT ALL or EXCEPT ALL, and in the right operand of
    /// EXCEPT.
    pub(crate) fn forbid_recursion_in_operand(&mut self, operation: &ast::SetOperation, right: bool) {
        let blocked = match operation.op {
            ast::SetOperator::Intersect if operation.all => Some("INTERSECT"),
            ast::SetOperator::Except if operation.all || right => Some("EXCEPT"),
            _ => None,
        };
        let scope = &mut self.current_level().scope;
        scope.recursion_forbidden_by = scope.recursion_forbidden_by.or(blocked);
    }
}

/// Returns the top-level set operation of a CTE's query, if it is a UNION.
fn top_level_union(query: &ast::DmlStatement) -> Option<&ast::SetOperation> {
    let ast::DmlStatement::Select(query) = query else { return None };
    match &query.body {
        ast::QueryBody::SetOp(operation) if operation.op == ast::SetOperator::Union => Some(operation),
        _ => None,
    }
}

/// Source position of an output column of the non-recursive term.
fn non_recursive_target_position(query: &ast::DmlStatement, index: usize) -> Option<usize> {
    match &top_level_union(query)?.left.body {
        ast::QueryBody::Select(select) => select.targets.get(index).map(|target| target.expr.location()),
        ast::QueryBody::Values { rows, .. } => rows.first()?.get(index).map(ast::Expr::location),
        ast::QueryBody::SetOp(_) => None,
    }
}

/// The reason why a CTE's query does not have a form that allows it to refer to itself, or `None` if it does.
fn recursion_form_error(query: &ast::DmlStatement) -> Option<&'static str> {
    match query {
        ast::DmlStatement::Select(_) if top_level_union(query).is_some() => None,
        ast::DmlStatement::Select(_) => {
            Some("does not have the form non-recursive-term UNION [ALL] recursive-term")
        }
        _ => Some("must not contain data-modifying statements"),
    }
}

/// Finds a clause on a UNION that neither Redoubt nor PostgreSQL supports in a recursive query.
fn find_unsupported_clause(query: &ast::DmlStatement) -> Option<(&'static str, Option<usize>)> {
    let ast::DmlStatement::Select(query) = query else { return None };
    if let Some(sort) = query.order_by.first() {
        Some(("ORDER BY", Some(sort.expr.location())))
    } else if let Some(offset) = &query.limit.offset {
        Some(("OFFSET", Some(offset.location())))
    } else if let Some(count) = &query.limit.count {
        Some(("LIMIT", Some(count.location())))
    } else {
        query.locking.first().map(|_| ("FOR UPDATE/SHARE", None))
    }
}

fn too_many_aliases_error(name: &str, available: usize, given: usize, position: usize) -> PgError {
    let message =
        format!("WITH query \"{name}\" has {available} columns available but {given} columns specified");
    PgError::new(code::INVALID_COLUMN_REFERENCE, message).at(Some(position))
}
