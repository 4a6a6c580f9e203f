//! Output columns: expressions, `*`, and the names columns get
//! (PostgreSQL's src/backend/parser/parse_target.c).

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::returning::ReturningRelation;
use crate::query::{Expr, Position, RteKind, SubLinkKind, TargetEntry};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// The most columns that a result can have.
const MAX_COLUMNS: usize = 1664;

/// The default name of an output column.
const DEFAULT_COLUMN_NAME: &str = "?column?";

/// A target list, with the source position of each entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct TargetList {
    pub entries: Vec<TargetEntry>,
    /// Byte offsets, parallel to `entries`.
    pub positions: Vec<usize>,
}

impl TargetList {
    pub fn push(&mut self, name: Arc<str>, expr: Expr, junk: bool, position: usize) -> usize {
        self.entries.push(TargetEntry { expr, name, junk, target_attno: 0, origin: (0, 0) });
        self.positions.push(position);
        self.entries.len() - 1
    }
}

impl Analyzer<'_> {
    /// Analyzes output columns (`transformTargetList`).
    pub(crate) fn transform_target_list(
        &mut self,
        raw: &[ast::Target],
        expr_kind: ParseExprKind,
    ) -> PgResult<TargetList> {
        let mut targets = TargetList::default();
        for target in raw {
            match &target.expr {
                ast::Expr::Column(column) if column.star => {
                    let columns = self.expand_star(column)?;
                    columns.into_iter().for_each(|(name, value)| {
                        targets.push(name, value, false, column.pos);
                    });
                }
                ast::Expr::Indirection { arg, path } if ends_in_star(path) => {
                    for (name, value) in self.expand_composite_star(arg, path, expr_kind)? {
                        targets.push(name, value, false, target.expr.location());
                    }
                }
                expr => {
                    let value = self.transform_expr(expr, expr_kind)?;
                    let name = match &target.alias {
                        Some(alias) => alias.name.clone(),
                        None => default_column_name(expr, &value),
                    };
                    targets.push(name, value, false, expr.location());
                }
            }
        }
        if targets.entries.len() > MAX_COLUMNS {
            let message = format!("target lists can have at most {MAX_COLUMNS} entries");
            return Err(PgError::new(code::TOO_MANY_COLUMNS, message));
        }
        Ok(targets)
    }

    /// The columns of `*`, `t.*` or `s.t.*` (`ExpandColumnRefStar`).
    pub(crate) fn expand_star(&mut self, column: &ast::ColumnRef) -> PgResult<Vec<(Arc<str>, Expr)>> {
        match self.resolve_star_qualifiers(column) {
            Ok(Some((up, item))) => return Ok(self.expand_item(up, item, column.pos)),
            Ok(None) => {}
            Err(error) => match self.resolve_variable_star(column)? {
                Some(value) => return self.expand_composite_value(value),
                None => return Err(error),
            },
        }
        let items = &self.current_level().scope.items;
        let visible: Vec<usize> = (0..items.len()).filter(|index| items[*index].cols_visible).collect();
        if visible.is_empty() {
            let message = "SELECT * with no tables specified is not valid";
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(column.pos)));
        }
        Ok(visible.into_iter().flat_map(|item| self.expand_item(0, item, column.pos)).collect())
    }

    /// Expands `t.*` into the fields of a row constructor.
    pub(crate) fn expand_row_star(&mut self, column: &ast::ColumnRef) -> PgResult<Vec<Expr>> {
        Ok(self.expand_star(column)?.into_iter().map(|(_, value)| value).collect())
    }

    /// The fields of `(composite).*` (`ExpandIndirectionStar`, `ExpandRowReference`).
    pub(crate) fn expand_composite_star(
        &mut self,
        arg: &ast::Expr,
        path: &[ast::Indirection],
        expr_kind: ParseExprKind,
    ) -> PgResult<Vec<(Arc<str>, Expr)>> {
        let before = &path[..path.len() - 1];
        let value = if before.is_empty() {
            self.transform_expr(arg, expr_kind)?
        } else {
            let inner = ast::Expr::Indirection { arg: Box::new(arg.clone()), path: before.to_vec() };
            self.transform_expr(&inner, expr_kind)?
        };
        // The whole row of a FROM item expands directly to its columns.
        if let Expr::Var(var) = &value
            && var.attno == 0
        {
            let scope = &self.enclosing_level(var.levels_up).scope;
            let (up, rt) = (var.levels_up, var.rt);
            if let Some(item) = scope.items.iter().position(|item| item.rt_index == rt) {
                return Ok(self.expand_item(up, item, arg.location()));
            }
        }
        self.expand_composite_value(value)
    }

    /// Expands a composite value into its fields. Used for values other than a whole-row reference to a FROM item.
    fn expand_composite_value(&mut self, value: Expr) -> PgResult<Vec<(Arc<str>, Expr)>> {
        let ty = value.ty();
        if ty.type_oid == types::RECORD {
            let Some(fields) = self.record_fields(&value)? else {
                let message = "record type has not been registered";
                return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
            };
            if let Expr::Row { fields: values, .. } = value {
                return Ok(fields.into_iter().map(|(name, _)| name).zip(values).collect());
            }
            return Ok(fields
                .into_iter()
                .enumerate()
                .map(|(index, (name, ty))| {
                    let arg = Box::new(value.clone());
                    (name.clone(), Expr::FieldSelect { name, arg, field: index as i16 + 1, ty })
                })
                .collect());
        }
        if !self.is_composite(ty.type_oid)? {
            let message = format!("type {} is not composite", self.type_name(ty.type_oid)?);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
        let desc = self.row_type_desc(ty.type_oid)?;
        let mut fields = Vec::with_capacity(desc.len());
        for attribute in desc.attrs.iter().filter(|attribute| !attribute.dropped) {
            let field = self.select_field(value.clone(), &attribute.name)?;
            let field = field.ok_or_else(|| PgError::internal("a composite type lost a field"))?;
            fields.push((attribute.name.clone(), field));
        }
        Ok(fields)
    }

    /// Analyzes a list of expressions, expanding `*` and accepting DEFAULT if allowed (`transformExpressionList`). Each
    /// result is paired with its source position.
    pub(crate) fn transform_expression_list(
        &mut self,
        raw: &[ast::Expr],
        expr_kind: ParseExprKind,
        allow_default: bool,
    ) -> PgResult<Vec<(Expr, usize)>> {
        let mut row = Vec::with_capacity(raw.len());
        for expr in raw {
            match expr {
                ast::Expr::Column(column) if column.star => {
                    row.extend(self.expand_row_star(column)?.into_iter().map(|value| (value, column.pos)));
                }
                ast::Expr::Indirection { arg, path } if ends_in_star(path) => {
                    let fields = self.expand_composite_star(arg, path, expr_kind)?;
                    row.extend(fields.into_iter().map(|(_, value)| (value, expr.location())));
                }
                ast::Expr::Default { pos } if allow_default => {
                    row.push((Expr::SetToDefault(self.default_column_type(types::UNKNOWN)?), *pos));
                }
                expr => row.push((self.transform_expr(expr, expr_kind)?, expr.location())),
            }
        }
        Ok(row)
    }

    /// Resolves output columns whose type is still unknown to text (`resolveTargetListUnknowns`).
    pub(crate) fn resolve_unknown_targets(&mut self, targets: &mut TargetList) -> PgResult<()> {
        for (entry, position) in targets.entries.iter_mut().zip(&targets.positions) {
            if entry.expr.ty().type_oid == types::UNKNOWN {
                entry.expr = self.resolve_unknown_to_text(entry.expr.clone(), Some(*position))?;
            }
        }
        Ok(())
    }

    /// Records which output columns are plain table columns (`markTargetListOrigins`).
    pub(crate) fn mark_column_origins(&self, targets: &mut TargetList) {
        for entry in &mut targets.entries {
            if let Expr::Var(var) = &entry.expr {
                entry.origin = self.column_origin(var.rt, var.attno, var.levels_up);
            }
        }
    }

    fn column_origin(&self, rt: usize, attno: i16, up: usize) -> (Oid, i16) {
        let entry = &self.enclosing_level(up).rtable[rt];
        let of_query = |query: &crate::query::Query| {
            let mut shown = query.target_list.iter().filter(|entry| !entry.junk);
            attno.checked_sub(1).and_then(|index| shown.nth(index as usize)).map_or((0, 0), |e| e.origin)
        };
        match &entry.kind {
            RteKind::Relation { relid, .. } => (*relid, attno),
            RteKind::Returned(ReturningRelation::Old | ReturningRelation::New) => self
                .enclosing_level(up)
                .scope
                .target_rt
                .map_or((0, 0), |target| self.column_origin(target, attno, up)),
            // A view's column has the view as its origin, regardless of the underlying table.
            RteKind::Subquery(_) if entry.perms_relid != 0 => (entry.perms_relid, attno),
            RteKind::Subquery(query) if attno > 0 => of_query(query),
            RteKind::Cte { levels_up, index, self_reference: false, .. } if attno > 0 => {
                match self.enclosing_level(up + levels_up).ctes.get(*index) {
                    Some(cte) => of_query(&cte.query),
                    None => (0, 0),
                }
            }
            _ => (0, 0),
        }
    }

    /// Resolves `row.f` as the function call `f(row)`. Returns `None` if there is no such function.
    pub(crate) fn try_call_on_row(
        &mut self,
        name: &Arc<str>,
        row: Expr,
        position: usize,
    ) -> PgResult<Option<Expr>> {
        let Expr::Var(var) = &row else { return Ok(None) };
        let relation = self.enclosing_level(var.levels_up).rtable[var.rt].alias.clone();
        let ident = |name: Arc<str>| ast::Ident { name, pos: position };
        let whole = ast::ColumnRef { parts: vec![ident(relation)], star: true, pos: position };
        let mut call = ast::FuncCall::in_pg_catalog(name, vec![ast::Expr::Column(whole)], position);
        call.name = ast::ObjectName { parts: vec![ident(name.clone())] };
        call.sql_syntax = false;
        match self.transform_func_call(&call) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.code() == code::UNDEFINED_FUNCTION => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Whether an indirection path ends in `.*`.
fn ends_in_star(path: &[ast::Indirection]) -> bool {
    matches!(path.last(), Some(ast::Indirection::Star))
}

/// The name of an output column without AS (`FigureColname`).
pub(crate) fn default_column_name(raw: &ast::Expr, value: &Expr) -> Arc<str> {
    match derive_column_name(raw, value) {
        Some((name, _)) => name,
        None => DEFAULT_COLUMN_NAME.into(),
    }
}

/// The name of an index column computed by an expression, if the expression suggests one (`FigureIndexColname`).
pub fn index_column_name(raw: &ast::Expr, value: &Expr) -> Option<Arc<str>> {
    derive_column_name(raw, value).map(|(name, _)| name)
}

/// Derives an output column name from an expression. The returned flag is true for a strong name, such as that of a
/// column or function. It is false for a fallback name, which an enclosing expression may override.
fn derive_column_name(raw: &ast::Expr, value: &Expr) -> Option<(Arc<str>, bool)> {
    let strong = |name: &str| Some((Arc::from(name), true));
    match raw {
        ast::Expr::Stored(stored) => stored.column_name.as_deref().and_then(strong),
        ast::Expr::Column(column) => column.parts.last().map(|part| (part.name.clone(), true)),
        ast::Expr::Indirection { arg, path } => {
            let field = path.iter().rev().find_map(|step| match step {
                ast::Indirection::Field(name) => Some(name.name.clone()),
                _ => None,
            });
            field.map(|name| (name, true)).or_else(|| derive_column_name(arg, value))
        }
        ast::Expr::Call(call)
            if crate::expressions::xml::xml_construct_name(call) == Some("xmlisdocument") =>
        {
            None
        }
        ast::Expr::Call(call) => Some((call.name.last_part().name.clone(), true)),
        ast::Expr::Json(json) => json.name.as_ref().and_then(|name| strong(name.as_str())),
        ast::Expr::NullIf { .. } => strong("nullif"),
        ast::Expr::Cast { arg, type_name, .. } => match derive_column_name(arg, value) {
            Some((name, true)) => Some((name, true)),
            _ => Some((type_name.name.last_part().name.clone(), false)),
        },
        ast::Expr::Collate { arg, .. } => derive_column_name(arg, value),
        ast::Expr::Grouping { .. } => strong("grouping"),
        ast::Expr::SubLink(link) => match link.kind {
            ast::SubLinkKind::Exists => strong("exists"),
            ast::SubLinkKind::Array => strong("array"),
            ast::SubLinkKind::Scalar => subquery_column_name(value).map(|name| (name, true)),
            _ => None,
        },
        ast::Expr::Case(case) => {
            let otherwise = case.otherwise.as_ref().and_then(|otherwise| {
                let value = if let Expr::Case { otherwise, .. } = value { otherwise } else { value };
                derive_column_name(otherwise, value)
            });
            match otherwise {
                Some((name, true)) => Some((name, true)),
                _ => Some(("case".into(), false)),
            }
        }
        ast::Expr::Array { .. } => strong("array"),
        ast::Expr::Row { .. } => strong("row"),
        ast::Expr::Coalesce { .. } => strong("coalesce"),
        ast::Expr::MinMax { greatest: true, .. } => strong("greatest"),
        ast::Expr::MinMax { greatest: false, .. } => strong("least"),
        ast::Expr::SqlValue { function, .. } => strong(match function {
            ast::SqlValue::MergeAction => "merge_action",
            ast::SqlValue::CurrentDate => "current_date",
            ast::SqlValue::CurrentTime => "current_time",
            ast::SqlValue::CurrentTimestamp => "current_timestamp",
            ast::SqlValue::LocalTime => "localtime",
            ast::SqlValue::LocalTimestamp => "localtimestamp",
            ast::SqlValue::CurrentRole => "current_role",
            ast::SqlValue::CurrentUser => "current_user",
            ast::SqlValue::User => "user",
            ast::SqlValue::SessionUser => "session_user",
            ast::SqlValue::CurrentCatalog => "current_catalog",
            ast::SqlValue::CurrentSchema => "current_schema",
        }),
        _ => None,
    }
}

/// Returns the name of a scalar subquery's output column, ignoring any casts around the subquery.
fn subquery_column_name(value: &Expr) -> Option<Arc<str>> {
    match value {
        Expr::SubLink(link) if link.kind == SubLinkKind::Expr => {
            link.query.target_list.iter().find(|entry| !entry.junk).map(|entry| entry.name.clone())
        }
        Expr::Relabel { arg, .. }
        | Expr::CoerceViaIo { arg, .. }
        | Expr::ArrayCoerce { arg, .. }
        | Expr::Collate { arg, .. }
        | Expr::FieldSelect { arg, .. }
        | Expr::Subscript { arg, .. } => subquery_column_name(arg),
        Expr::Call(call) => call.args.first().and_then(subquery_column_name),
        _ => None,
    }
}

/// Source position of the first node in `expr` that satisfies `test`.
pub(crate) fn first_matching_position(expr: &Expr, test: &dyn Fn(&Expr, usize) -> bool) -> Option<usize> {
    let mut found: Option<Position> = None;
    crate::visit::visit(expr, 0, &mut |node, depth| {
        if found.is_none() && test(node, depth) {
            found = Some(match node {
                Expr::Var(var) => var.position,
                Expr::Aggregate(aggregate) => {
                    aggregate.position.map_or(Position::default(), Position::from_offset)
                }
                Expr::WindowFunc(function) => {
                    function.position.map_or(Position::default(), Position::from_offset)
                }
                Expr::Call(call) => call.position.map_or(Position::default(), Position::from_offset),
                _ => Position::default(),
            });
        }
        found.is_none()
    });
    found.and_then(Position::offset)
}
