//! INSERT (PostgreSQL's transformInsertStmt, and what its rewriter does for defaults, identity and
//! generated columns).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::from::AnalyzedFromItem;
use crate::clauses::target::TargetList;
use crate::names::scope::make_var;
use crate::query::{CommandType, Expr, FromExpr, FromItem, Perms, Position, Query, RteKind, TargetEntry};
use crate::statements::assign::{TargetColumn, column_type, make_assignment_entry};
use crate::statements::partial_assignment::AssignmentPath;
use crate::statements::select::values_length_error;
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// The analyzed source of an INSERT's rows.
struct InsertSource {
    /// One value per column, with its source position.
    values: Vec<(Expr, usize)>,
    /// The FROM item that the values refer to.
    from_item: Option<FromItem>,
}

impl Analyzer<'_> {
    pub(crate) fn transform_insert(&mut self, raw: &ast::Insert) -> PgResult<Query> {
        if let Some(with) = &raw.with {
            self.transform_with_clause(with)?;
        }
        let updates = raw.on_conflict.as_ref().is_some_and(|conflict| conflict.update.is_some());
        let perms = if updates { Perms::INSERT.union(Perms::UPDATE) } else { Perms::INSERT };
        let (relation, target) = self.open_target_table(&raw.relation, perms)?;
        let columns = self.resolve_insert_columns(&raw.columns, &relation)?;
        let source = self.transform_insert_source(raw, &relation, &columns)?;
        let mut assigned = Vec::with_capacity(columns.len());
        for (column, (value, _)) in columns.iter().zip(source.values) {
            let none = Self::null_for_column(&relation.desc.attrs[column.attno as usize - 1]);
            assigned.push(make_assignment_entry(column, self.assign_part(none, &column.path, value)?));
        }
        let entry = &mut self.current_level().rtable[target.rt_index];
        entry.modified_columns.extend(assigned.iter().map(|entry| entry.target_attno));
        // The remaining clauses see only the target table, not a rule's OLD and NEW.
        if self.levels[0].scope.has_rule_old_and_new && self.is_top_level() {
            self.levels[0].scope.items.clear();
        }
        let rt = target.rt_index;
        self.current_level().scope.items = vec![target];
        let on_conflict = match &raw.on_conflict {
            Some(conflict) => Some(self.transform_on_conflict(conflict, &relation, rt)?),
            None => None,
        };
        let returning = self.transform_returning(&raw.returning)?;
        let mut query = self.build_query_from_level(CommandType::Insert, TargetList::default());
        query.jointree = FromExpr { items: source.from_item.into_iter().collect(), quals: None };
        query.target_list = assigned;
        query.overriding_system = raw.overriding_system;
        query.result_relation = Some(rt);
        query.on_conflict = on_conflict;
        query.returning = returning;
        Ok(query)
    }

    /// Builds `INSERT INTO relation VALUES ($1, ...)`, whose parameters have exactly the columns' types.
    pub(crate) fn make_parameterized_insert(&mut self, relation: &Relation) -> PgResult<Query> {
        let target = self.add_relation(relation, None, Perms(0))?;
        let columns = self.resolve_insert_columns(&[], relation)?;
        let mut query = self.build_query_from_level(CommandType::Insert, TargetList::default());
        for column in &columns {
            let ty = column_type(&relation.desc.attrs[column.attno as usize - 1]);
            query
                .target_list
                .push(make_assignment_entry(column, Expr::Param { number: column.attno as usize, ty }));
        }
        query.result_relation = Some(target.rt_index);
        Ok(query)
    }

    /// Resolves the target column list, which defaults to all columns (`checkInsertTargets`).
    pub(crate) fn resolve_insert_columns(
        &mut self,
        raw: &[ast::AssignTarget],
        relation: &Relation,
    ) -> PgResult<Vec<TargetColumn>> {
        if raw.is_empty() {
            let all = relation.desc.attrs.iter().enumerate().filter(|(_, attribute)| !attribute.dropped);
            return Ok(all
                .map(|(index, attribute)| TargetColumn {
                    attno: (index + 1) as i16,
                    name: attribute.name.clone(),
                    position: 0,
                    path: AssignmentPath::default(),
                })
                .collect());
        }
        let mut columns: Vec<TargetColumn> = Vec::with_capacity(raw.len());
        for target in raw {
            let mut column = match relation.desc.position(&target.column.name) {
                Some(_) => self.resolve_target_column(relation, &target.column)?,
                // INSERT reports a system column like any other nonexistent column.
                None => {
                    let message = format!(
                        "column \"{}\" of relation \"{}\" does not exist",
                        target.column.name, relation.name
                    );
                    return Err(PgError::new(code::UNDEFINED_COLUMN, message).at(Some(target.column.pos)));
                }
            };
            // Several parts of a column may be assigned, but not together with the whole column.
            let clashes = |other: &TargetColumn| {
                other.attno == column.attno && (other.path.is_empty() || target.path.is_empty())
            };
            if columns.iter().any(clashes) {
                let message = format!("column \"{}\" specified more than once", column.name);
                return Err(PgError::new(code::DUPLICATE_COLUMN, message).at(Some(column.position)));
            }
            let attribute = &relation.desc.attrs[column.attno as usize - 1];
            column.path = self.resolve_assignment_path(attribute, target, ParseExprKind::InsertTarget)?;
            columns.push(column);
        }
        Ok(columns)
    }

    fn transform_insert_source(
        &mut self,
        raw: &ast::Insert,
        relation: &Relation,
        columns: &[TargetColumn],
    ) -> PgResult<InsertSource> {
        let Some(query) = &raw.source else {
            return Ok(InsertSource { values: Vec::new(), from_item: None });
        };
        let named = !raw.columns.is_empty();
        let plain = query.with.is_none()
            && query.order_by.is_empty()
            && query.limit.is_empty()
            && query.locking.is_empty();
        match &query.body {
            ast::QueryBody::Values { rows, .. } if plain && rows.len() == 1 => {
                let row = self.transform_expression_list(&rows[0], ParseExprKind::ValuesSingleRow, true)?;
                let values = self.transform_insert_row(row, relation, columns, named)?;
                Ok(InsertSource { values, from_item: None })
            }
            ast::QueryBody::Values { rows, .. } if plain => {
                self.transform_insert_values(rows, relation, columns, named)
            }
            _ => self.transform_insert_select(query, relation, columns, named),
        }
    }

    /// Checks the number of values in a row and casts them to the column types (`transformInsertRow`).
    pub(crate) fn transform_insert_row(
        &mut self,
        row: Vec<(Expr, usize)>,
        relation: &Relation,
        columns: &[TargetColumn],
        named: bool,
    ) -> PgResult<Vec<(Expr, usize)>> {
        if let Some((_, position)) = row.get(columns.len()) {
            let message = "INSERT has more expressions than target columns";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(*position)));
        }
        if named && row.len() < columns.len() {
            let message = "INSERT has more target columns than expressions";
            let error = PgError::new(code::SYNTAX_ERROR, message).at(Some(columns[row.len()].position));
            let parenthesised = match row.as_slice() {
                [(Expr::Row { fields, .. }, _)] => fields.len() == columns.len(),
                [(Expr::Var(column), _)] if column.type_oid == types::RECORD => {
                    self.row_constructor_field_count(column) == Some(columns.len())
                }
                _ => false,
            };
            return Err(if parenthesised {
                error.hint(
                    "The insertion source is a row expression containing the same number of columns expected \
                     by the INSERT. Did you accidentally use extra parentheses?",
                )
            } else {
                error
            });
        }
        let mut values = Vec::with_capacity(row.len());
        for ((value, position), column) in row.into_iter().zip(columns) {
            values.push((self.coerce_assigned_value(value, relation, column, position)?, position));
        }
        Ok(values)
    }

    /// If a subquery's output column is a row constructor, returns its number of fields.
    fn row_constructor_field_count(&mut self, column: &crate::query::Var) -> Option<usize> {
        let RteKind::Subquery(query) = &self.current_level().rtable[column.rt].kind else { return None };
        match &query.target_list.get(column.attno as usize - 1)?.expr {
            Expr::Row { fields, .. } => Some(fields.len()),
            _ => None,
        }
    }

    /// Turns a multi-row VALUES into a range-table entry whose values are already cast to the column types.
    fn transform_insert_values(
        &mut self,
        rows: &[Vec<ast::Expr>],
        relation: &Relation,
        columns: &[TargetColumn],
        named: bool,
    ) -> PgResult<InsertSource> {
        let mut lists: Vec<Vec<Expr>> = Vec::with_capacity(rows.len());
        let mut width = None;
        for raw in rows {
            let row = self.transform_expression_list(raw, ParseExprKind::Values, true)?;
            if *width.get_or_insert(row.len()) != row.len() {
                return Err(values_length_error(row.first().map_or(0, |(_, position)| *position)));
            }
            let values = self.transform_insert_row(row, relation, columns, named)?;
            lists.push(values.into_iter().map(|(value, _)| value).collect());
        }
        let used = &columns[..width.unwrap_or(0)];
        let attributes: Vec<&Attribute> =
            used.iter().map(|column| &relation.desc.attrs[column.attno as usize - 1]).collect();
        let types = used
            .iter()
            .zip(attributes)
            .map(|(column, attribute)| column.path.target_type().unwrap_or_else(|| column_type(attribute)))
            .collect();
        let names = (1..=used.len()).map(|n| format!("column{n}").into()).collect();
        let item =
            self.add_range_table_entry(RteKind::Values(lists), &Arc::from("*VALUES*"), names, types, None)?;
        let values = self.entry_vars(item.rt_index).into_iter().map(|value| (value, 0)).collect();
        Ok(InsertSource { values, from_item: Some(FromItem::Rte(item.rt_index)) })
    }

    /// Analyzes the query of INSERT ... SELECT, and adds it to the range table as a subquery.
    fn transform_insert_select(
        &mut self,
        query: &ast::Query,
        relation: &Relation,
        columns: &[TargetColumn],
        named: bool,
    ) -> PgResult<InsertSource> {
        let select = self.analyze_subquery(query, false)?;
        let shown: Vec<Expr> =
            select.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.expr.clone()).collect();
        let item = self.add_subquery(select, &Arc::from("*SELECT*"), None, false)?;
        let mut row = Vec::with_capacity(shown.len());
        for (index, value) in shown.into_iter().enumerate() {
            let position = crate::statements::setop::target_position(query, &value, index);
            // A literal or parameter of unknown type is copied out of the subquery, so that the target column
            // determines its type. Anything else becomes a reference to the subquery's column.
            let is_open = value.ty().type_oid == types::UNKNOWN
                && matches!(value, Expr::Const { .. } | Expr::Param { .. });
            let value = if is_open {
                value
            } else {
                Expr::Var(make_var(
                    item.rt_index,
                    (index + 1) as i16,
                    value.ty(),
                    0,
                    Position::from_offset(position),
                ))
            };
            row.push((value, position));
        }
        let values = self.transform_insert_row(row, relation, columns, named)?;
        Ok(InsertSource { values, from_item: Some(AnalyzedFromItem::from_namespace_item(item).item) })
    }

    /// Sorts the assignments into the table's column order, and adds defaults for unassigned columns
    /// (`rewriteTargetListIU`).
    pub(crate) fn expand_insert_targets(
        &mut self,
        assigned: Vec<TargetEntry>,
        relation: &Relation,
        overriding_system: Option<bool>,
        values_rt: Option<usize>,
    ) -> PgResult<Vec<TargetEntry>> {
        let mut row = Vec::with_capacity(relation.desc.len());
        for (index, attribute) in relation.desc.attrs.iter().enumerate() {
            if attribute.dropped {
                continue;
            }
            let attno = (index + 1) as i16;
            let given = assigned.iter().find(|entry| entry.target_attno == attno);
            let values_column = given.and_then(|entry| match (&entry.expr, values_rt) {
                (Expr::Var(var), Some(rt)) if var.rt == rt => Some(var.attno as usize - 1),
                _ => None,
            });
            let mut defaults = given.is_none_or(|entry| matches!(entry.expr, Expr::SetToDefault(_)));
            if !defaults && (attribute.identity != 0 || attribute.generated != 0) {
                defaults = match (attribute.identity, overriding_system) {
                    (b'a' | b'd', Some(false)) => true,
                    (b'd', _) | (b'a', Some(true)) => false,
                    _ => {
                        if !self.is_default_in_all_rows(values_rt, values_column) {
                            return Err(non_default_insert_error(attribute));
                        }
                        true
                    }
                };
            }
            // A generated column is computed when the row is stored.
            let value = if attribute.generated != 0 {
                None
            } else if defaults {
                self.column_default(relation, attno)?
            } else {
                given.map(|entry| entry.expr.clone())
            };
            if let (Some(rt), Some(column)) = (values_rt, values_column) {
                self.fill_values_defaults(relation, attno, rt, column, defaults)?;
            }
            if let Some(value) = value {
                let column = TargetColumn {
                    attno,
                    name: attribute.name.clone(),
                    position: 0,
                    path: AssignmentPath::default(),
                };
                row.push(make_assignment_entry(&column, value));
            }
        }
        Ok(row)
    }

    fn values_rows_mut(&mut self, rt: usize) -> &mut Vec<Vec<Expr>> {
        let RteKind::Values(rows) = &mut self.current_level().rtable[rt].kind else {
            unreachable!("it was added as a VALUES entry")
        };
        rows
    }

    /// Whether a column of VALUES is DEFAULT in every row.
    fn is_default_in_all_rows(&mut self, rt: Option<usize>, column: Option<usize>) -> bool {
        let (Some(rt), Some(column)) = (rt, column) else { return false };
        self.values_rows_mut(rt).iter().all(|row| matches!(row[column], Expr::SetToDefault(_)))
    }

    /// Replaces DEFAULT in a column of VALUES with the column's default (`rewriteValuesRTE`). If `unused` is set,
    /// DEFAULT becomes NULL instead.
    pub(crate) fn fill_values_defaults(
        &mut self,
        relation: &Relation,
        attno: i16,
        rt: usize,
        column: usize,
        unused: bool,
    ) -> PgResult<()> {
        let attribute = &relation.desc.attrs[attno as usize - 1];
        let is_default = |row: &Vec<Expr>| matches!(row[column], Expr::SetToDefault(_));
        if !self.values_rows_mut(rt).iter().any(is_default) {
            return Ok(());
        }
        let default = if unused { None } else { self.column_default(relation, attno)? };
        let default = default.unwrap_or_else(|| Self::null_for_column(attribute));
        for row in self.values_rows_mut(rt).iter_mut().filter(|row| is_default(row)) {
            row[column] = default.clone();
        }
        Ok(())
    }
}

fn non_default_insert_error(attribute: &Attribute) -> PgError {
    let name = &attribute.name;
    let error = PgError::new(
        code::GENERATED_ALWAYS,
        format!("cannot insert a non-DEFAULT value into column \"{name}\""),
    );
    if attribute.generated != 0 {
        return error.detail(format!("Column \"{name}\" is a generated column."));
    }
    error
        .detail(format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS."))
        .hint("Use OVERRIDING SYSTEM VALUE to override.")
}
