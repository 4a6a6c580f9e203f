//! Name resolution: the namespace of each query level, and column lookup in it (PostgreSQL's
//! src/backend/parser/parse_relation.c).

use crate::analyzer::{Analyzer, ParseExprKind, QueryLevel};
use crate::query::{ColumnType, Expr, Perms, Position, RangeTblEntry, RteKind, Var};
use crate::visit;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree as ast;
use redoubt_version::is_built_in;
use std::sync::Arc;

/// The namespace of a query level.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// The namespace items that FROM has added so far.
    pub items: Vec<NamespaceItem>,
    /// Whether a LATERAL item is being analyzed, so that the FROM items to its left are visible.
    pub lateral_active: bool,
    /// The range-table index of the target of INSERT, UPDATE or DELETE.
    pub target_rt: Option<usize>,
    /// The names of the CTEs that come later in the WITH clause and are not yet analyzed. Used for an error hint.
    pub later_cte_names: Vec<Arc<str>>,
    /// CTEs of a WITH RECURSIVE that are already visible but not yet analyzed.
    pub pending_ctes: Vec<ast::Cte>,
    /// The stack of this level's WITH RECURSIVE queries that are being analyzed. Each query is referenced by the one
    /// before it.
    pub recursive_ctes: Vec<crate::clauses::cte::RecursiveCteState>,
    /// Whether this query level is the body of a WITH RECURSIVE query and is a UNION. If so, the UNION may have a
    /// recursive term.
    pub is_recursive_cte_body: bool,
    /// The enclosing construct that forbids a recursive reference here, if any.
    pub recursion_forbidden_by: Option<&'static str>,
    /// The unanalyzed window definitions. Once they are analyzed, each has the same index as its entry in the query
    /// level's `windows`.
    pub window_specs: Vec<ast::WindowSpec>,
    /// The unresolved GROUPING calls that belong to this query level.
    pub grouping_calls: Vec<crate::clauses::agg::GroupingCall>,
    /// The name that error messages use for the window frame being analyzed, such as `window ROWS`.
    pub frame_clause_name: &'static str,
    /// Whether this level holds a rule's OLD and NEW.
    pub has_rule_old_and_new: bool,
}

/// A name that a FROM item makes visible, with the columns that can be referenced through it. It may also stand for the
/// merged columns of a join.
#[derive(Clone, Debug)]
pub(crate) struct NamespaceItem {
    /// The alias, or the relation's name.
    pub name: Arc<str>,
    /// The item's index in the range table of its query level.
    pub rt_index: usize,
    /// The relation's OID if the relation has no alias, and otherwise 0. Only a relation without an alias can be
    /// referenced by a schema-qualified name.
    pub relid: Oid,
    /// The columns that the item makes visible.
    pub columns: NamespaceColumns,
    /// The type of a whole row: a composite type or RECORD.
    pub row_type: Oid,
    /// Whether the item's name can qualify columns.
    pub rel_visible: bool,
    /// Whether the item's columns can be referenced without qualification.
    pub cols_visible: bool,
    /// Whether the item is visible only to LATERAL items.
    pub lateral_only: bool,
    /// Whether LATERAL references are legal.
    pub lateral_ok: bool,
}

/// The source of a namespace item's columns.
#[derive(Clone, Debug)]
pub(crate) enum NamespaceColumns {
    /// The item's columns are those of its range-table entry.
    Entry,
    /// An explicit list of column names and expressions. Used for a join, whose columns are expressions over its
    /// inputs.
    Values(Arc<[(Arc<str>, Expr)]>),
}

/// The result of a column lookup.
#[derive(Clone, Copy, Debug)]
struct ColumnLookup {
    /// The number of query levels above the current one at which the column was found.
    levels_up: usize,
    /// The index of the column's namespace item in the scope of its query level.
    item_index: usize,
    column: ColumnNumber,
}

#[derive(Clone, Copy, Debug)]
enum ColumnNumber {
    /// A user column, by 0-based index.
    User(usize),
    /// A system column, by its negative attribute number.
    System(i16),
}

/// The name, attribute number and type of each system column.
pub const SYSTEM_COLUMNS: [(&str, i16, Oid); 6] = [
    ("ctid", -1, types::TID),
    ("xmin", -2, types::XID),
    ("cmin", -3, types::CID),
    ("xmax", -4, types::XID),
    ("cmax", -5, types::CID),
    ("tableoid", TABLEOID_ATTNO, types::OID),
];
pub(crate) const TABLEOID_ATTNO: i16 = -6;

/// Returns the negative attribute number of the system column with this name, if there is one.
pub(crate) fn system_attno(name: &str) -> Option<i16> {
    SYSTEM_COLUMNS.iter().find(|(known, _, _)| *known == name).map(|(_, attno, _)| *attno)
}

/// The name of a system column.
pub(crate) fn system_column_name(attno: i16) -> &'static str {
    SYSTEM_COLUMNS.iter().find(|(_, known, _)| *known == attno).map_or("?", |(name, _, _)| name)
}

impl NamespaceItem {
    /// Creates a namespace item for a range-table entry, with its name and all its columns visible.
    pub fn for_entry(name: Arc<str>, rt_index: usize, row_type: Oid) -> NamespaceItem {
        NamespaceItem {
            name,
            rt_index,
            relid: 0,
            columns: NamespaceColumns::Entry,
            row_type,
            rel_visible: true,
            cols_visible: true,
            lateral_only: false,
            lateral_ok: true,
        }
    }
}

impl Analyzer<'_> {
    /// The query level being analyzed.
    pub(crate) fn current_level(&mut self) -> &mut QueryLevel {
        self.levels.last_mut().expect("analysis happens at some level")
    }

    /// The query level `up` levels above the current one.
    pub(crate) fn enclosing_level(&self, up: usize) -> &QueryLevel {
        &self.levels[self.levels.len() - 1 - up]
    }

    fn enclosing_level_mut(&mut self, up: usize) -> &mut QueryLevel {
        let index = self.levels.len() - 1 - up;
        &mut self.levels[index]
    }

    /// Resolves a column reference to an expression (`transformColumnRef`). `name.*` resolves to the whole row.
    pub(crate) fn resolve_column(&mut self, column: &ast::ColumnRef) -> PgResult<Expr> {
        match self.params.names() {
            None => self.resolve_table_column(column),
            Some(names) => self.resolve_column_or_variable(column, &names),
        }
    }

    pub(crate) fn resolve_table_column(&mut self, column: &ast::ColumnRef) -> PgResult<Expr> {
        let without_columns = match self.expr_kind() {
            ParseExprKind::ColumnDefault => Some("DEFAULT"),
            ParseExprKind::PartitionBound => Some("partition bound"),
            _ => None,
        };
        if let Some(what) = without_columns {
            let message = format!("cannot use column reference in {what} expression");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(column.pos)));
        }
        if column.star {
            return match self.resolve_star_qualifiers(column)? {
                Some((up, item)) => self.make_whole_row_ref(up, item, column.pos),
                None => {
                    Err(PgError::new(code::SYNTAX_ERROR, "row expansion via \"*\" is not supported here")
                        .at(Some(column.pos)))
                }
            };
        }
        if let [name] = column.parts.as_slice() {
            return self.resolve_unqualified_column(&name.name, column.pos);
        }
        let (last, qualifiers) = column.parts.split_last().expect("a column reference has parts");
        let (levels_up, item_index) = self.resolve_qualifiers(qualifiers, column)?;
        let name = &last.name;
        let relation = self.enclosing_level(levels_up).scope.items[item_index].name.clone();
        if let Some(found) = self.find_column_in_item(levels_up, item_index, name, column.pos)? {
            return self.make_column_expr(found, column.pos);
        }
        if let Some(at) = self.find_search_cycle_column(levels_up, item_index, name) {
            return self.make_column_expr(
                ColumnLookup { levels_up, item_index, column: ColumnNumber::User(at) },
                column.pos,
            );
        }
        // `t.f` may be the function f applied to the row.
        let row = self.make_whole_row_ref(levels_up, item_index, column.pos)?;
        match self.try_call_on_row(name, row, column.pos)? {
            Some(value) => Ok(value),
            None => Err(self.missing_column_error(Some(&relation), name, column.pos)),
        }
    }

    fn resolve_unqualified_column(&mut self, name: &str, position: usize) -> PgResult<Expr> {
        if let Some(found) = self.find_unqualified_column(name, position, false)? {
            return self.make_column_expr(found, position);
        }
        // An unqualified name may also be that of a table: the whole row.
        if let Some((up, item)) = self.find_namespace_item(None, name, position)? {
            return self.make_whole_row_ref(up, item, position);
        }
        Err(self.missing_column_error(None, name, position))
    }

    /// Whether an unqualified name is a column of this query level's FROM clause. GROUP BY prefers such a column to an
    /// output column of the same name.
    pub(crate) fn is_column_in_from_clause(&self, name: &str, position: usize) -> PgResult<bool> {
        Ok(self.find_unqualified_column(name, position, true)?.is_some())
    }

    /// Looks up an unqualified column name, innermost level first (`colNameToVar`).
    fn find_unqualified_column(
        &self,
        name: &str,
        position: usize,
        local_only: bool,
    ) -> PgResult<Option<ColumnLookup>> {
        let levels = if local_only { 1 } else { self.levels.len() };
        for levels_up in 0..levels {
            let scope = &self.enclosing_level(levels_up).scope;
            let mut result = None;
            for (index, item) in scope.items.iter().enumerate() {
                if !item.cols_visible || (item.lateral_only && !scope.lateral_active) {
                    continue;
                }
                let Some(found) = self.find_column_in_item(levels_up, index, name, position)? else {
                    continue;
                };
                if result.is_some() {
                    return Err(ambiguous_column_error(name, position));
                }
                self.check_lateral_reference(levels_up, item, position)?;
                result = Some(found);
            }
            if result.is_some() {
                return Ok(result);
            }
            for (index, item) in scope.items.iter().enumerate() {
                if (!item.lateral_only || scope.lateral_active)
                    && let Some(column) = self.find_search_cycle_column(levels_up, index, name)
                {
                    self.check_lateral_reference(levels_up, item, position)?;
                    return Ok(Some(ColumnLookup {
                        levels_up,
                        item_index: index,
                        column: ColumnNumber::User(column),
                    }));
                }
            }
        }
        Ok(None)
    }

    /// Looks up a column in one namespace item (`scanNSItemForColumn`).
    fn find_column_in_item(
        &self,
        levels_up: usize,
        index: usize,
        name: &str,
        position: usize,
    ) -> PgResult<Option<ColumnLookup>> {
        let level = self.enclosing_level(levels_up);
        let item = &level.scope.items[index];
        let entry = &level.rtable[item.rt_index];
        let mut matches = match &item.columns {
            NamespaceColumns::Entry => {
                entry.column_names.iter().enumerate().filter(|(_, c)| &***c == name).collect()
            }
            NamespaceColumns::Values(values) => {
                let names = values.iter().map(|(column, _)| column).enumerate();
                names.filter(|(_, column)| &***column == name).collect::<Vec<_>>()
            }
        };
        if matches.len() > 1 {
            return Err(ambiguous_column_error(name, position));
        }
        if let Some((column, _)) = matches.pop() {
            return Ok(Some(ColumnLookup {
                levels_up,
                item_index: index,
                column: ColumnNumber::User(column),
            }));
        }
        let table =
            level.scope.target_rt.filter(|_| entry.is_old_or_new()).map_or(entry, |rt| &level.rtable[rt]);
        let has_system_columns = matches!(table.kind, RteKind::Relation { relkind, .. } if !matches!(relkind, RelKind::CompositeType | RelKind::View));
        let Some(attno) = system_attno(name) else { return Ok(None) };
        if let RteKind::Past(_) = table.kind {
            // The name must not go on to mean the column of a present table.
            let feature = format!("system column \"{name}\" with FOR SYSTEM_TIME AS OF");
            return Err(PgError::unsupported(feature).at(Some(position)));
        }
        if !has_system_columns {
            return Ok(None);
        }
        if attno != TABLEOID_ATTNO {
            let refuse = |message: String| {
                Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message).at(Some(position)))
            };
            match level.expr_kind {
                Some(ParseExprKind::CheckConstraint) => {
                    return refuse(format!(
                        "system column \"{name}\" reference in check constraint is invalid"
                    ));
                }
                Some(ParseExprKind::MergeWhen) if levels_up == 0 => {
                    return refuse(format!("cannot use system column \"{name}\" in MERGE WHEN condition"));
                }
                Some(ParseExprKind::GeneratedColumn) => {
                    return refuse(format!(
                        "cannot use system column \"{name}\" in column generation expression"
                    ));
                }
                _ => {}
            }
        }
        Ok(Some(ColumnLookup { levels_up, item_index: index, column: ColumnNumber::System(attno) }))
    }

    /// Resolves the qualifiers `t`, `s.t` or `db.s.t` to a namespace item.
    fn resolve_qualifiers(
        &mut self,
        qualifiers: &[ast::Ident],
        column: &ast::ColumnRef,
    ) -> PgResult<(usize, usize)> {
        let (schema, relation) = match qualifiers {
            [relation] => (None, relation),
            [schema, relation] => (Some(schema), relation),
            [database, schema, relation] => {
                if !self.is_current_database(&database.name)? {
                    let message =
                        format!("cross-database references are not implemented: {}", dotted_name(column));
                    return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).at(Some(column.pos)));
                }
                (Some(schema), relation)
            }
            _ => {
                let message =
                    format!("improper qualified name (too many dotted names): {}", dotted_name(column));
                return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(column.pos)));
            }
        };
        let found = self.find_namespace_item(schema.map(|s| &*s.name), &relation.name, column.pos)?;
        match found {
            Some(found) => Ok(found),
            None => Err(self.missing_entry_error(schema.map(|s| &*s.name), &relation.name, column.pos)?),
        }
    }

    /// Resolves the qualifiers before `.*` to a namespace item. Returns `None` for a bare star.
    pub(crate) fn resolve_star_qualifiers(
        &mut self,
        column: &ast::ColumnRef,
    ) -> PgResult<Option<(usize, usize)>> {
        if column.parts.is_empty() {
            return Ok(None);
        }
        self.resolve_qualifiers(&column.parts, column).map(Some)
    }

    /// Whether this is the name of the session's database.
    pub(crate) fn is_current_database(&self, name: &str) -> PgResult<bool> {
        let current = self.catalog.database_by_oid(self.catalog.database())?;
        Ok(current.is_some_and(|database| &*database.datname == name))
    }

    /// Finds the namespace item with this name, searching from the innermost query level outward
    /// (`refnameNamespaceItem`).
    pub(crate) fn find_namespace_item(
        &self,
        schema: Option<&str>,
        name: &str,
        position: usize,
    ) -> PgResult<Option<(usize, usize)>> {
        let namespace = schema.map(|schema| self.lookup_namespace(schema)).transpose()?.flatten();
        let relid = namespace.map(|oid| self.catalog.relation_oid(oid, name)).transpose()?.flatten();
        for up in 0..self.levels.len() {
            let QueryLevel { scope, rtable, .. } = self.enclosing_level(up);
            let mut result = None;
            for (index, item) in scope.items.iter().enumerate() {
                if !item.rel_visible || (item.lateral_only && !scope.lateral_active) {
                    continue;
                }
                let is_named = match (schema, rtable.get(item.rt_index).map(|entry| &entry.kind)) {
                    (None, _) => &*item.name == name,
                    (Some(schema), Some(RteKind::Past(table))) => {
                        item.relid != 0 && (&*table.schema, &*table.name) == (schema, name)
                    }
                    (Some(_), _) => Some(item.relid) == relid,
                };
                if !is_named {
                    continue;
                }
                if result.is_some() {
                    let named = relid.map_or_else(|| format!("\"{name}\""), |relid| relid.to_string());
                    let message = format!("table reference {named} is ambiguous");
                    return Err(PgError::new(code::AMBIGUOUS_ALIAS, message).at(Some(position)));
                }
                self.check_lateral_reference(up, item, position)?;
                result = Some((up, index));
            }
            if result.is_some() {
                return Ok(result);
            }
        }
        Ok(None)
    }

    /// Rejects a LATERAL reference across a join type that cannot support it.
    fn check_lateral_reference(&self, up: usize, item: &NamespaceItem, position: usize) -> PgResult<()> {
        if !item.lateral_only || item.lateral_ok {
            return Ok(());
        }
        let name = &item.name;
        let message = format!("invalid reference to FROM-clause entry for table \"{name}\"");
        let error = PgError::new(code::INVALID_COLUMN_REFERENCE, message).at(Some(position));
        Err(if self.enclosing_level(up).scope.target_rt == Some(item.rt_index) {
            error.hint(unreachable_table_hint(name))
        } else {
            error.detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference.")
        })
    }

    fn make_column_expr(&mut self, found: ColumnLookup, position: usize) -> PgResult<Expr> {
        let ColumnLookup { levels_up, item_index, column } = found;
        let level = self.enclosing_level(levels_up);
        let rt = level.scope.items[item_index].rt_index;
        let (attno, ty) = match column {
            ColumnNumber::System(attno) => (attno, system_column_type(attno)),
            ColumnNumber::User(index) => {
                if let NamespaceColumns::Values(values) = &level.scope.items[item_index].columns {
                    let value = values[index].1.clone();
                    return Ok(self.increment_outer_expr_levels_up(value, levels_up, position));
                }
                ((index + 1) as i16, level.rtable[rt].columns[index])
            }
        };
        self.mark_column_read(levels_up, rt, attno);
        Ok(Expr::Var(make_var(rt, attno, ty, levels_up, Position::from_offset(position))))
    }

    /// Adjusts an expression that belongs to the query `up` levels above so that it can be used in the current query,
    /// by raising its `levels_up`. Also marks its columns as read.
    pub(crate) fn increment_outer_expr_levels_up(
        &mut self,
        mut value: Expr,
        up: usize,
        position: usize,
    ) -> Expr {
        let mut seen = Vec::new();
        visit::rewrite(&mut value, 0, &mut |node, depth| {
            if let Expr::Var(var) = node
                && var.levels_up >= depth
            {
                var.levels_up += up;
                var.position = Position::from_offset(position);
                seen.push((var.levels_up - depth, var.rt, var.attno));
            }
            true
        });
        for (up, rt, attno) in seen {
            self.mark_column_read(up, rt, attno);
        }
        value
    }

    /// Builds a whole-row reference to a namespace item (`transformWholeRowRef`).
    pub(crate) fn make_whole_row_ref(&mut self, up: usize, item: usize, position: usize) -> PgResult<Expr> {
        let found = self.enclosing_level(up).scope.items[item].clone();
        if let NamespaceColumns::Values(values) = &found.columns {
            let (names, values): (Vec<_>, Vec<Expr>) = values.iter().cloned().unzip();
            let fields = values
                .into_iter()
                .map(|value| self.increment_outer_expr_levels_up(value, up, position))
                .collect();
            return Ok(Expr::Row { fields, ty: self.default_column_type(types::RECORD)?, names });
        }
        let entry = &self.enclosing_level(up).rtable[found.rt_index];
        // For a function that returns a scalar, the whole-row reference is that scalar.
        if let RteKind::Function { functions, with_ordinality: false } = &entry.kind
            && functions.len() == 1
            && found.row_type == 0
        {
            let ty = entry.columns[0];
            return Ok(Expr::Var(make_var(found.rt_index, 1, ty, up, Position::from_offset(position))));
        }
        if found.row_type == 0 {
            let message = format!("relation \"{}\" does not have a composite type", found.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
        self.mark_column_read(up, found.rt_index, 0);
        let ty = ColumnType { type_oid: found.row_type, typmod: -1, collation: 0 };
        Ok(Expr::Var(make_var(found.rt_index, 0, ty, up, Position::from_offset(position))))
    }

    /// Returns the names and expressions of a namespace item's columns, as `*` expands them (`expandNSItemVars`).
    pub(crate) fn expand_item(&mut self, up: usize, item: usize, position: usize) -> Vec<(Arc<str>, Expr)> {
        let found = self.enclosing_level(up).scope.items[item].clone();
        if let NamespaceColumns::Values(values) = &found.columns {
            let values = values.to_vec();
            return values
                .into_iter()
                .map(|(name, value)| (name, self.increment_outer_expr_levels_up(value, up, position)))
                .collect();
        }
        let entry = &self.enclosing_level(up).rtable[found.rt_index];
        let columns: Vec<(Arc<str>, Expr)> = live_columns(entry)
            .map(|(index, name, ty)| {
                let var =
                    make_var(found.rt_index, (index + 1) as i16, ty, up, Position::from_offset(position));
                (name.clone(), Expr::Var(var))
            })
            .collect();
        for (_, value) in &columns {
            if let Expr::Var(var) = value {
                self.mark_column_read(up, var.rt, var.attno);
            }
        }
        columns
    }

    /// Records that a column is read, for privilege checks (`markVarForSelectPriv`).
    pub(crate) fn mark_column_read(&mut self, up: usize, rt: usize, attno: i16) {
        self.check_past_column_readable(up, rt, attno);
        let level = self.enclosing_level_mut(up);
        let rt = match level.rtable[rt].kind {
            // Reading `excluded`, OLD or NEW requires SELECT privilege on the target.
            RteKind::Excluded | RteKind::Returned(_) => level.scope.target_rt.unwrap_or(rt),
            _ => rt,
        };
        let entry = &mut level.rtable[rt];
        if entry.perms_relid != 0 {
            entry.required_perms = entry.required_perms.union(Perms::SELECT);
        }
        // A stored query depends on the fields that it takes from a function.
        let has_fields = matches!(&entry.kind, RteKind::Function { functions, .. } if functions.iter().any(|one| !is_built_in(one.call.ty().type_oid)));
        if (entry.perms_relid != 0 || has_fields) && !entry.selected_columns.contains(&attno) {
            entry.selected_columns.push(attno);
        }
    }
}

/// Returns the index, name and type of each column of a range-table entry, skipping dropped columns.
pub(crate) fn live_columns(entry: &RangeTblEntry) -> impl Iterator<Item = (usize, &Arc<str>, ColumnType)> {
    let columns = entry.column_names.iter().zip(&entry.columns).enumerate();
    columns.filter(|(_, (name, _))| !name.is_empty()).map(|(index, (name, ty))| (index, name, *ty))
}

/// Builds a column reference.
pub(crate) fn make_var(rt: usize, attno: i16, ty: ColumnType, levels_up: usize, position: Position) -> Var {
    Var { rt, attno, type_oid: ty.type_oid, typmod: ty.typmod, collation: ty.collation, levels_up, position }
}

pub(crate) fn system_column_type(attno: i16) -> ColumnType {
    let found = SYSTEM_COLUMNS.iter().find(|(_, known, _)| *known == attno);
    let (_, _, type_oid) = found.expect("a system column's number");
    ColumnType { type_oid: *type_oid, typmod: -1, collation: 0 }
}

/// The error hint for a table that exists in the query but cannot be referenced here.
pub(crate) fn unreachable_table_hint(name: &str) -> String {
    format!(
        "There is an entry for table \"{name}\", but it cannot be referenced from this part of the query."
    )
}

fn ambiguous_column_error(name: &str, position: usize) -> PgError {
    PgError::new(code::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
        .at(Some(position))
}

fn dotted_name(column: &ast::ColumnRef) -> String {
    let mut parts: Vec<&str> = column.parts.iter().map(ast::Ident::as_str).collect();
    if column.star {
        parts.push("*");
    }
    parts.join(".")
}
