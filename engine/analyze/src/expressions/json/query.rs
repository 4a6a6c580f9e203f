//! JSON_EXISTS, JSON_QUERY, JSON_VALUE and JSON_TABLE.

use super::{JsonValueRole, bool_const, error_at, make_json_call, text_const};
use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::sort_group::contains_node;
use crate::names::scope::NamespaceItem;
use crate::properties::is_volatile;
use crate::query::{ColumnType, Expr};
use crate::types::coerce::{CoercionContext, make_const};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::sql_json::{self, JsonQueryArgs, PathClause, kind};
use redoubt_functions::types::{BOOL, BYTEA, INT4, JSON, JSONB, JSONPATH, RECORD, TEXT};
use redoubt_functions::{Datum, JsonPath};
use redoubt_sql::tree::{self as ast, JsonPathQueryKind};
use std::collections::HashSet;
use std::sync::Arc;

const MAX_COLUMNS: usize = 1664;

/// The state of a JSON_TABLE call while it is being analyzed.
#[derive(Default)]
struct JsonTableState {
    path_clauses: Vec<PathClause<Expr>>,
    column_names: Vec<Arc<str>>,
    column_types: Vec<ColumnType>,
    /// The names of all columns and paths.
    used_names: HashSet<Arc<str>>,
    unnamed_path_count: usize,
}

impl JsonTableState {
    fn register_names(&mut self, raw: &ast::JsonPathQuery) -> PgResult<()> {
        if let Some(name) = raw.name.as_ref().filter(|name| !self.used_names.insert(name.name.clone())) {
            let message = format!("duplicate JSON_TABLE column or path name: {}", name.name);
            return error_at(code::DUPLICATE_ALIAS, message, name.pos);
        }
        let JsonPathQueryKind::Rows(columns) = &raw.kind else { return Ok(()) };
        columns.iter().try_for_each(|column| self.register_names(column))
    }

    fn generate_path_name(&mut self) -> String {
        loop {
            let name = format!("json_table_path_{}", self.unnamed_path_count);
            self.unnamed_path_count += 1;
            if !self.used_names.contains(name.as_str()) {
                return name;
            }
        }
    }
}

impl Analyzer<'_> {
    pub(super) fn transform_json_query(&mut self, raw: &ast::JsonQuery) -> PgResult<Expr> {
        let document = self.transform_json_value(&raw.document, JsonValueRole::Document(JSONB))?;
        let clause = self.transform_json_clause(&raw.path_query, 0)?;
        let ty = clause.null_of_result_type.ty();
        self.make_json_path_query_call(sql_json::QUERY_FN_NAME, raw, document, vec![clause], ty)
    }

    pub(crate) fn transform_json_table(
        &mut self,
        item: &ast::TableFunction,
        raw: &ast::JsonQuery,
    ) -> PgResult<NamespaceItem> {
        let mut table = JsonTableState::default();
        table.register_names(&raw.path_query)?;
        let value = self.with_lateral_visibility(true, ParseExprKind::FromFunction, |a| {
            let document = a.transform_json_value(&raw.document, JsonValueRole::Document(JSONB))?;
            a.transform_json_row_path(&raw.path_query, 0, &mut table)?;
            let (clauses, ty) = (std::mem::take(&mut table.path_clauses), a.default_column_type(RECORD)?);
            a.make_json_path_query_call(sql_json::TABLE_FN_NAME, raw, document, clauses, ty)
        })?;
        if table.column_names.len() > MAX_COLUMNS {
            let message = format!("functions in FROM can return at most {MAX_COLUMNS} columns");
            return error_at(code::TOO_MANY_COLUMNS, message, raw.path_query.pos);
        }
        self.add_table_func(item, sql_json::TABLE_FN_NAME, value, table.column_names, table.column_types)
    }

    fn make_json_path_query_call(
        &mut self,
        name: &str,
        raw: &ast::JsonQuery,
        document: Expr,
        clauses: Vec<PathClause<Expr>>,
        ty: ColumnType,
    ) -> PgResult<Expr> {
        let (mut passing_variables, mut variables) = (Vec::new(), Vec::new());
        for (value, name) in &raw.passing {
            let value = self.transform_json_value(value, JsonValueRole::PassingVariable)?;
            variables.push((name.as_str(), value.ty().type_oid));
            passing_variables.push([text_const(name.as_str()), value]);
        }
        let is_immutable =
            redoubt_functions::interrupts::all_interruptibly(&clauses, |clause| match &clause.path {
                Expr::Const { value: Datum::JsonPath(path), .. } => path.is_immutable(&variables),
                path => Ok(matches!(path, Expr::Const { .. })),
            })?;
        let count = make_const(Datum::Int4(clauses.len() as i32), INT4);
        make_json_call(
            name,
            JsonQueryArgs { document, clauses, passing_variables }.into_list(count),
            ty,
            is_immutable,
            raw.path_query.pos,
        )
    }

    /// Analyzes a row path of JSON_TABLE. The path's own columns come before the columns of its NESTED paths,
    /// regardless of the written order.
    fn transform_json_row_path(
        &mut self,
        raw: &ast::JsonPathQuery,
        depth: i32,
        table: &mut JsonTableState,
    ) -> PgResult<()> {
        let JsonPathQueryKind::Rows(columns) = &raw.kind else { return Ok(()) };
        let mut clause = self.transform_json_clause(raw, depth)?;
        if raw.name.is_none() {
            clause.name = text_const(&table.generate_path_name());
        }
        table.path_clauses.push(clause);
        if let Some(second) =
            columns.iter().filter(|column| matches!(column.kind, JsonPathQueryKind::Ordinality)).nth(1)
        {
            return error_at(code::SYNTAX_ERROR, "only one FOR ORDINALITY column is allowed", second.pos);
        }
        for column in columns.iter().filter(|column| !matches!(column.kind, JsonPathQueryKind::Rows(_))) {
            let clause = self.transform_json_clause(column, depth + 1)?;
            // A DEFAULT is computed once for each document.
            if is_volatile(&clause.on_empty[1]) || is_volatile(&clause.on_error[1]) {
                return Err(PgError::unsupported("a volatile DEFAULT in JSON_TABLE").at(Some(column.pos)));
            }
            table.column_names.extend(column.name.iter().map(|name| name.name.clone()));
            table.column_types.push(clause.null_of_result_type.ty());
            table.path_clauses.push(clause);
        }
        columns.iter().try_for_each(|nested| self.transform_json_row_path(nested, depth + 1, table))
    }

    fn transform_json_clause(&mut self, raw: &ast::JsonPathQuery, depth: i32) -> PgResult<PathClause<Expr>> {
        let (mut kind, default_type, default) = match raw.kind {
            JsonPathQueryKind::Exists => (kind::JSON_EXISTS, BOOL, "FALSE"),
            JsonPathQueryKind::Query => (kind::JSON_QUERY, JSONB, "NULL"),
            JsonPathQueryKind::Value => (kind::JSON_VALUE, TEXT, "NULL"),
            JsonPathQueryKind::Ordinality => (kind::FOR_ORDINALITY, INT4, "NULL"),
            JsonPathQueryKind::Rows(_) => (kind::ROW_PATH_KIND, JSONB, "EMPTY ARRAY"),
        };
        let ty = self.transform_json_returning(raw.returning.as_ref(), default_type)?;
        let base = self.type_info(self.catalog.base_type(ty.type_oid, -1)?.0)?;
        let is_json = matches!(base.oid, JSON | JSONB);
        if kind == kind::JSON_VALUE
            && raw.name.is_some()
            && (is_json || base.typtype == 'c' || base.category == 'A')
        {
            kind = kind::JSON_QUERY;
        }
        match raw.returning.as_ref().and_then(|returning| returning.format) {
            Some(format) if kind != kind::JSON_QUERY => {
                return error_at(
                    code::SYNTAX_ERROR,
                    format!("cannot specify FORMAT JSON in RETURNING clause of {kind}()"),
                    format.pos,
                );
            }
            Some(format) if !matches!(ty.type_oid, JSON | JSONB | BYTEA) && base.category != 'S' => {
                return error_at(
                    code::FEATURE_NOT_SUPPORTED,
                    "cannot use JSON format with non-string output types",
                    format.pos,
                );
            }
            _ if raw.omits_quotes && raw.is_wrapper_unconditional.is_some() => {
                return error_at(
                    code::SYNTAX_ERROR,
                    "SQL/JSON QUOTES behavior must not be specified when WITH WRAPPER is used",
                    raw.pos,
                );
            }
            _ => {}
        }
        for (event, behavior) in [("ON EMPTY", &raw.on_empty), ("ON ERROR", &raw.on_error)] {
            behavior
                .iter()
                .try_for_each(|behavior| check_json_behavior(behavior, event, kind, raw.name.as_ref()))?;
        }
        Ok(PathClause {
            kind: text_const(kind),
            name: make_const(raw.name.as_ref().map_or(Datum::Null, |name| Datum::text(name.as_str())), TEXT),
            nesting_depth: make_const(Datum::Int4(depth), INT4),
            path: self.transform_json_path(raw)?,
            null_of_result_type: Expr::Const { value: Datum::Null, ty },
            typmod: make_const(Datum::Int4(ty.typmod), INT4),
            is_wrapper_unconditional: make_const(
                raw.is_wrapper_unconditional.map_or(Datum::Null, Datum::Bool),
                BOOL,
            ),
            omits_quotes: bool_const(raw.omits_quotes || kind == kind::JSON_VALUE),
            on_empty: self.transform_json_behavior(raw.on_empty.as_ref(), default, ty)?,
            on_error: self.transform_json_behavior(raw.on_error.as_ref(), default, ty)?,
        })
    }

    fn transform_json_path(&mut self, raw: &ast::JsonPathQuery) -> PgResult<Expr> {
        let Some(path) = &raw.path else {
            let path = JsonPath::for_member(raw.name.as_ref().map_or("", ast::Ident::as_str));
            return Ok(make_const(Datum::JsonPath(path.into()), JSONPATH));
        };
        let (value, pos) = (self.transform_expr(path, self.expr_kind())?, path.location());
        let from = value.ty().type_oid;
        match self.coerce_to_target(value, JSONPATH, -1, CoercionContext::Explicit, false, Some(pos))? {
            Some(path) => Ok(path),
            None => {
                let message = format!(
                    "JSON path expression must be of type jsonpath, not of type {}",
                    self.type_name(from)?
                );
                error_at(code::DATATYPE_MISMATCH, message, pos)
            }
        }
    }

    fn transform_json_behavior(
        &mut self,
        raw: Option<&ast::JsonBehavior>,
        assumed: &str,
        ty: ColumnType,
    ) -> PgResult<[Expr; 2]> {
        let default = match raw.and_then(|raw| raw.default.as_ref()) {
            Some(default) => self.transform_json_default(default, ty)?,
            None => make_const(Datum::Null, BOOL),
        };
        Ok([text_const(raw.map_or(assumed, |raw| raw.keywords)), default])
    }

    /// Analyzes the DEFAULT expression of an SQL/JSON function. Conversion from `jsonb` and domain checks are deferred
    /// until the value is needed.
    fn transform_json_default(&mut self, raw: &ast::Expr, ty: ColumnType) -> PgResult<Expr> {
        let (value, pos) = (self.transform_expr(raw, self.expr_kind())?, raw.location());
        if let Some(flaw) = default_expr_error(&value) {
            return error_at(code::DATATYPE_MISMATCH, flaw, pos);
        }
        let from = value.ty();
        if ty.collation != 0 && ![0, ty.collation].contains(&from.collation) {
            let (own, wanted) = (self.collation_name(from.collation)?, self.collation_name(ty.collation)?);
            let error = PgError::new(
                code::COLLATION_MISMATCH,
                "collation of DEFAULT expression conflicts with RETURNING clause",
            );
            return Err(error.detail(format!("\"{own}\" versus \"{wanted}\"")).at(Some(pos)));
        }
        if from.type_oid == JSONB || matches!(value, Expr::Const { value: Datum::Null, .. }) {
            return Ok(value);
        }
        // An explicit cast would truncate a value that does not fit.
        let has_length = matches!(self.type_info(ty.type_oid)?.category, 'S' | 'V');
        let context = if has_length { CoercionContext::Assignment } else { CoercionContext::Explicit };
        match self.coerce_to_target(value, ty.type_oid, ty.typmod, context, true, Some(pos))? {
            Some(Expr::Relabel { arg, .. })
                if arg.ty().type_oid != JSONB
                    && arg.ty().type_oid != ty.type_oid
                    && self.catalog.base_type(ty.type_oid, -1)?.0 == arg.ty().type_oid =>
            {
                Ok(*arg)
            }
            Some(value) => Ok(value),
            None => {
                let (from, to) = (self.type_name(from.type_oid)?, self.type_name(ty.type_oid)?);
                let error = PgError::new(
                    code::CANNOT_COERCE,
                    format!("cannot cast behavior expression of type {from} to {to}"),
                );
                Err(error
                    .hint(format!("You will need to explicitly cast the expression to type {to}."))
                    .at(Some(pos)))
            }
        }
    }
}

fn default_expr_error(value: &Expr) -> Option<&'static str> {
    let mut top = value;
    while let Expr::Relabel { arg, .. }
    | Expr::CoerceViaIo { arg, .. }
    | Expr::ArrayCoerce { arg, .. }
    | Expr::Collate { arg, .. } = top
    {
        top = arg;
    }
    if !matches!(top, Expr::Const { .. } | Expr::Call(_)) {
        Some("can only specify a constant, non-aggregate function, or operator expression for DEFAULT")
    } else if contains_node(value, &|node, depth| matches!(node, Expr::Var(var) if var.levels_up == depth)) {
        Some("DEFAULT expression must not contain column references")
    } else if contains_node(value, &|node, depth| {
        depth == 0 && matches!(node, Expr::Call(call) if call.returns_set)
    }) {
        Some("DEFAULT expression must not return a set")
    } else {
        None
    }
}

fn check_json_behavior(
    raw: &ast::JsonBehavior,
    event: &str,
    kind: &str,
    column: Option<&ast::Ident>,
) -> PgResult<()> {
    let (allowed, last, columns): (&[&str], _, _) = match kind {
        kind::JSON_EXISTS => (&["ERROR", "TRUE", "FALSE"], "UNKNOWN", "EXISTS"),
        kind::JSON_QUERY => (&["ERROR", "NULL", "EMPTY ARRAY", "EMPTY OBJECT"], "DEFAULT", "formatted"),
        kind::JSON_VALUE => (&["ERROR", "NULL"], "DEFAULT", "scalar"),
        _ => (&["ERROR"], "EMPTY ARRAY", ""),
    };
    if raw.keywords == last || allowed.contains(&raw.keywords) {
        return Ok(());
    }
    let last = last.replace("DEFAULT", "DEFAULT expression");
    let only = format!("Only {}, or {last} is allowed in {event} for", allowed.join(", "));
    let (for_column, detail) = match column {
        _ if kind == kind::ROW_PATH_KIND => (
            String::new(),
            "Only EMPTY [ ARRAY ] or ERROR is allowed in the top-level ON ERROR clause.".into(),
        ),
        Some(name) => (format!(" for column \"{}\"", name.name), format!("{only} {columns} columns.")),
        None => (String::new(), format!("{only} {kind}().")),
    };
    Err(PgError::new(code::SYNTAX_ERROR, format!("invalid {event} behavior{for_column}"))
        .detail(detail)
        .at(Some(raw.pos)))
}
