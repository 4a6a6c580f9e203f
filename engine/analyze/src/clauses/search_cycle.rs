//! The SEARCH and CYCLE clauses of a recursive query. The non-recursive and the recursive term are each wrapped in a
//! query that computes the columns that these clauses add. The planner then sees plain recursion.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::names::scope::make_var;
use crate::query::*;
use crate::statements::setop::wrap_in_subquery;
use crate::types::coerce::make_const;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, quote_identifier, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// The `pg_proc` OID of `array_cat`.
const ARRAY_CAT_OID: Oid = 383;
const INT8INC_OID: Oid = 1219;

/// A CTE before SEARCH and CYCLE were expanded, kept for deparsing.
#[derive(Clone, Debug, PartialEq)]
pub struct UnexpandedCte {
    /// The CTE without the columns that SEARCH and CYCLE add.
    pub(crate) plain: Cte,
    /// The SQL text of the SEARCH and CYCLE clauses, up to the name of CYCLE's mark column.
    pub(crate) clauses: String,
    /// The TO and DEFAULT values of the CYCLE clause, or `None` if they are true and false.
    pub(crate) marks: Option<(Expr, Expr)>,
    /// The name of the path column, from the USING part of the CYCLE clause.
    pub(crate) path: Option<Arc<str>>,
}

/// A column that SEARCH or CYCLE adds to a recursive CTE. Its expressions read the output of the non-recursive or the
/// recursive term. The recursive term's output ends with the parent row's SEARCH and CYCLE columns.
struct SearchCycleColumn {
    name: Arc<str>,
    initial_value: Expr,
    next_value: Expr,
}

impl Analyzer<'_> {
    /// Returns the names and types of the columns that a CTE's SEARCH and CYCLE clauses add.
    pub(crate) fn search_cycle_columns(&mut self, raw: &ast::Cte) -> PgResult<Vec<(Arc<str>, ColumnType)>> {
        let mut added = Vec::new();
        if let Some(search) = &raw.search {
            let type_oid = if search.breadth_first { types::RECORD } else { types::RECORD_ARRAY };
            added.push((search.sequence_column.name.clone(), self.default_column_type(type_oid)?));
        }
        if let Some(cycle) = &raw.cycle {
            added.push((cycle.mark_column.name.clone(), self.transform_cycle_mark_values(cycle)?.0.ty()));
            added.push((cycle.path_column.name.clone(), self.default_column_type(types::RECORD_ARRAY)?));
        }
        Ok(added)
    }

    /// Appends the SEARCH and CYCLE columns to the range-table entry of a CTE's reference to itself. The columns have
    /// no names yet, so that `*` and joins omit them.
    pub(crate) fn reserve_search_cycle_columns(&mut self, rt: usize) {
        let types = Vec::from_iter(self.search_cycle_columns_of_entry(0, rt).iter().map(|(_, ty)| *ty));
        let entry = &mut self.current_level().rtable[rt];
        entry.columns.extend(types);
        entry.column_names.resize(entry.columns.len(), "".into());
    }

    /// Returns the index of the SEARCH or CYCLE column with this name, if the namespace item is a CTE's reference to
    /// itself.
    pub(crate) fn find_search_cycle_column(&self, up: usize, item: usize, name: &str) -> Option<usize> {
        let level = self.enclosing_level(up);
        let rt = level.scope.items[item].rt_index;
        let from_end = self
            .search_cycle_columns_of_entry(up, rt)
            .iter()
            .rev()
            .position(|(added, _)| **added == *name)?;
        Some(level.rtable[rt].columns.len() - 1 - from_end)
    }

    fn search_cycle_columns_of_entry(&self, up: usize, rt: usize) -> &[(Arc<str>, ColumnType)] {
        match self.enclosing_level(up).rtable[rt].kind {
            RteKind::Cte { self_reference: true, levels_up, .. } => self
                .enclosing_level(up + levels_up)
                .scope
                .recursive_ctes
                .last()
                .map_or(&[], |recursion| &recursion.added_columns),
            _ => &[],
        }
    }

    pub(crate) fn expand_search_and_cycle(&mut self, raw: &ast::Cte, cte: &mut Cte) -> PgResult<()> {
        if raw.search.is_none() && raw.cycle.is_none() {
            return Ok(());
        }
        let terms = union_term_indexes(cte, raw.pos)?;
        let mut written = UnexpandedCte {
            plain: cte.clone(),
            clauses: format_search_cycle_clauses(raw),
            marks: None,
            path: None,
        };
        let (mut added, mut goes_on) = (Vec::new(), None);
        if let Some(search) = &raw.search {
            let fields = resolve_search_cycle_columns(cte, &search.columns, "search", search.pos)?;
            let (name, at) = (search.sequence_column.name.clone(), cte.columns.len());
            added.push(if search.breadth_first {
                self.make_breadth_first_column(name, fields, at)?
            } else {
                self.make_path_column(name, fields, at)?
            });
        }
        if let Some(cycle) = &raw.cycle {
            let (mark, default) = self.transform_cycle_mark_values(cycle)?;
            if [&mark, &default] != [&bool_const(true), &bool_const(false)] {
                written.marks = Some((mark.clone(), default.clone()));
            }
            written.path = Some(cycle.path_column.name.clone());
            let fields = resolve_search_cycle_columns(cte, &cycle.columns, "cycle", cycle.pos)?;
            let (at, ty, pos) = (cte.columns.len() + added.len(), mark.ty(), cycle.pos);
            let path = self.make_path_column(cycle.path_column.name.clone(), fields.clone(), at + 1)?;
            let visited = make_term_column_var(at + 1, path.initial_value.ty());
            let seen = self.make_scalar_array_op(
                &pg_catalog_operator_name("="),
                true,
                make_row(fields),
                visited,
                pos,
                (pos, pos),
            )?;
            goes_on = Some(self.make_implicit_operator_call(
                &ast::OpName::unqualified("<>"),
                make_term_column_var(at, ty),
                mark.clone(),
                pos,
                (pos, pos),
            )?);
            let next_value =
                Expr::Case { arg: None, whens: vec![(seen, mark)], otherwise: Box::new(default.clone()), ty };
            added.extend([
                SearchCycleColumn {
                    name: cycle.mark_column.name.clone(),
                    initial_value: default,
                    next_value,
                },
                path,
            ]);
        }
        check_search_cycle_names(raw, cte)?;
        for query in [&mut cte.query, &mut written.plain.query] {
            name_search_cycle_columns(&mut query.rtable[terms[1]], &added);
        }
        add_columns_to_term(&mut cte.query.rtable[terms[0]], &added, None, None)?;
        add_columns_to_term(&mut cte.query.rtable[terms[1]], &added, Some(&cte.name), goes_on)?;
        for SearchCycleColumn { name, initial_value, .. } in added {
            let (at, ty) = (cte.columns.len(), initial_value.ty());
            if let Some(SetOperation::Node { all, columns, keys, .. }) = &mut cte.query.set_operation {
                columns.push(ty);
                keys.extend((!*all).then(|| self.make_set_op_group_key(ty, at, raw.pos)).transpose()?);
            }
            cte.query.target_list.push(make_target_entry(&name, make_entry_column_var(terms[0], at, ty)));
            cte.column_names.push(name);
            cte.columns.push(ty);
        }
        cte.written = Some(Box::new(written));
        Ok(())
    }

    /// Builds the column that SEARCH BREADTH FIRST adds at column index `at`. Its value is `ROW(depth, fields)`.
    fn make_breadth_first_column(
        &self,
        name: Arc<str>,
        fields: Vec<Expr>,
        at: usize,
    ) -> PgResult<SearchCycleColumn> {
        let number = |value| make_const(Datum::Int8(value), types::INT8);
        let with = |depth| make_row([depth].into_iter().chain(fields.clone()).collect());
        let initial_value = with(number(0));
        let depth = Expr::FieldSelect {
            name: "*DEPTH*".into(),
            arg: Box::new(make_term_column_var(at, initial_value.ty())),
            field: 1,
            ty: number(0).ty(),
        };
        Ok(SearchCycleColumn {
            name,
            initial_value,
            next_value: with(self.make_call_returning_first_arg_type(INT8INC_OID, vec![depth])?),
        })
    }

    /// Builds the path column that SEARCH or CYCLE adds at column index `at`: an array with `ROW(fields)` for each row
    /// visited.
    fn make_path_column(
        &mut self,
        name: Arc<str>,
        fields: Vec<Expr>,
        at: usize,
    ) -> PgResult<SearchCycleColumn> {
        let ty = self.default_column_type(types::RECORD_ARRAY)?;
        let initial_value = Expr::Array {
            elements: vec![make_row(fields)],
            element_type: types::RECORD,
            multidim: false,
            ty,
        };
        let next_value = self.make_call_returning_first_arg_type(
            ARRAY_CAT_OID,
            vec![make_term_column_var(at, ty), initial_value.clone()],
        )?;
        Ok(SearchCycleColumn { name, initial_value, next_value })
    }

    /// Builds a call whose result has the type of its first argument.
    fn make_call_returning_first_arg_type(&self, function: Oid, args: Vec<Expr>) -> PgResult<Expr> {
        let (ty, arg_types) = (args[0].ty(), args.iter().map(|arg| arg.ty().type_oid).collect());
        Ok(Expr::Call(Box::new(Call {
            ty,
            arg_types,
            ..self.make_call(&*self.require_proc(function)?, args)
        })))
    }

    /// Analyzes CYCLE's TO and DEFAULT values and coerces them to a common type.
    fn transform_cycle_mark_values(&mut self, cycle: &ast::CteCycle) -> PgResult<(Expr, Expr)> {
        let Some((mark, default)) = &cycle.mark_values else {
            return Ok((bool_const(true), bool_const(false)));
        };
        let (mark_at, default_at) = (mark.location(), default.location());
        let (mark, default) = (
            self.transform_expr(mark, ParseExprKind::Other)?,
            self.transform_expr(default, ParseExprKind::Other)?,
        );
        let common = self.select_common_type(&[(&mark, mark_at), (&default, default_at)], "CYCLE")?;
        if self.catalog.sort_operators(common)?.equal == 0 {
            let message =
                format!("could not identify an equality operator for type {}", self.type_name(common)?);
            return Err(PgError::new(code::UNDEFINED_FUNCTION, message));
        }
        Ok((
            self.coerce_to_common_type(mark, common, "CYCLE/SET/TO", mark_at)?,
            self.coerce_to_common_type(default, common, "CYCLE/SET/DEFAULT", default_at)?,
        ))
    }
}

/// Returns the range-table indexes of a recursive CTE's non-recursive and recursive terms.
fn union_term_indexes(cte: &Cte, position: usize) -> PgResult<[usize; 2]> {
    let (true, Some(SetOperation::Node { left, right, .. })) = (cte.recursive, &cte.query.set_operation)
    else {
        return Err(PgError::new(code::SYNTAX_ERROR, "WITH query is not recursive").at(Some(position)));
    };
    let leaf = |term: &SetOperation, side| match term {
        SetOperation::Leaf(rt) => Ok(*rt),
        SetOperation::Node { .. } => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("with a SEARCH or CYCLE clause, the {side} side of the UNION must be a SELECT"),
        )),
    };
    Ok([leaf(left, "left")?, leaf(right, "right")?])
}

fn is_self_reference(entry: &RangeTblEntry) -> bool {
    matches!(entry.kind, RteKind::Cte { self_reference: true, levels_up: 2, .. })
}

fn name_search_cycle_columns(term: &mut RangeTblEntry, added: &[SearchCycleColumn]) {
    if let RteKind::Subquery(query) = &mut term.kind
        && let Some(reference) = query.rtable.iter_mut().find(|entry| is_self_reference(entry))
    {
        reference.column_names.truncate(term.columns.len());
        reference.column_names.extend(added.iter().map(|column| column.name.clone()));
    }
}

/// Wraps one term of a recursive CTE in a query that adds the SEARCH and CYCLE columns. For the recursive term,
/// `recursive` holds the CTE's name. For the non-recursive term, it is `None`.
fn add_columns_to_term(
    entry: &mut RangeTblEntry,
    added: &[SearchCycleColumn],
    recursive: Option<&str>,
    condition: Option<Expr>,
) -> PgResult<()> {
    let RteKind::Subquery(term) = &mut entry.kind else {
        unreachable!("leaves of set operations are subqueries")
    };
    if let Some(name) = recursive {
        let Some(rt) = term.rtable.iter().position(is_self_reference) else {
            let message = format!(
                "with a SEARCH or CYCLE clause, the recursive reference to WITH query \"{name}\" must be at the top \
                 level of its right-hand SELECT"
            );
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        };
        for (at, SearchCycleColumn { name, initial_value, .. }) in (entry.columns.len()..).zip(added) {
            term.target_list.push(make_target_entry(name, make_entry_column_var(rt, at, initial_value.ty())));
        }
    }
    **term = wrap_in_subquery((**term).clone());
    term.target_list.truncate(entry.columns.len());
    term.jointree.quals = condition;
    for SearchCycleColumn { name, initial_value: first, next_value } in added {
        term.target_list.push(make_target_entry(
            name,
            if recursive.is_some() { next_value.clone() } else { first.clone() },
        ));
        entry.column_names.push(name.clone());
        entry.columns.push(first.ty());
    }
    Ok(())
}

/// Resolves the column list of a SEARCH or CYCLE clause.
fn resolve_search_cycle_columns(
    cte: &Cte,
    names: &[ast::Ident],
    clause: &str,
    position: usize,
) -> PgResult<Vec<Expr>> {
    let find = |(index, name): (usize, &ast::Ident)| {
        let refuse = |code, why| {
            Err(PgError::new(code, format!("{clause} column \"{}\" {why}", name.name)).at(Some(position)))
        };
        match cte.column_names.iter().position(|known| *known == name.name) {
            None => refuse(code::SYNTAX_ERROR, "not in WITH query column list"),
            Some(_) if names[..index].contains(name) => {
                refuse(code::DUPLICATE_COLUMN, "specified more than once")
            }
            Some(at) => Ok(make_term_column_var(at, cte.columns[at])),
        }
    };
    names.iter().enumerate().map(find).collect()
}

/// Checks that the names of the SEARCH and CYCLE columns differ from each other and from the CTE's columns.
fn check_search_cycle_names(raw: &ast::Cte, cte: &Cte) -> PgResult<()> {
    let search =
        raw.search.iter().map(|search| ("search sequence", &search.sequence_column.name, search.pos));
    let cycle = raw.cycle.iter().flat_map(|cycle| {
        [
            ("cycle mark", &cycle.mark_column.name, cycle.pos),
            ("cycle path", &cycle.path_column.name, cycle.pos),
        ]
    });
    let names: Vec<_> = search.chain(cycle).collect();
    for (at, (what, name, position)) in names.iter().enumerate() {
        let message = match names[at + 1..].iter().find(|other| other.1 == *name) {
            _ if cte.column_names.contains(name) => {
                format!("{what} column name \"{name}\" already used in WITH query column list")
            }
            Some((other, ..)) => format!("{what} column name and {other} column name are the same"),
            None => continue,
        };
        return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(*position)));
    }
    Ok(())
}

fn format_search_cycle_clauses(raw: &ast::Cte) -> String {
    let list = |names: &[ast::Ident]| {
        names.iter().map(|name| quote_identifier(&name.name).to_string()).collect::<Vec<_>>().join(", ")
    };
    let search = raw.search.iter().map(|search| {
        let order = if search.breadth_first { "BREADTH" } else { "DEPTH" };
        format!(
            " SEARCH {order} FIRST BY {} SET {}",
            list(&search.columns),
            quote_identifier(&search.sequence_column.name)
        )
    });
    let cycle = raw.cycle.iter().map(|cycle| {
        format!(" CYCLE {} SET {}", list(&cycle.columns), quote_identifier(&cycle.mark_column.name))
    });
    search.chain(cycle).collect()
}

fn pg_catalog_operator_name(symbol: &str) -> ast::OpName {
    let mut name = ast::OpName::unqualified(symbol);
    name.schema.push(ast::Ident { name: "pg_catalog".into(), pos: 0 });
    name
}

fn bool_const(value: bool) -> Expr {
    make_const(Datum::Bool(value), types::BOOL)
}

fn make_row(fields: Vec<Expr>) -> Expr {
    Expr::Row {
        fields,
        ty: ColumnType { type_oid: types::RECORD, typmod: -1, collation: 0 },
        names: Vec::new(),
    }
}

fn make_term_column_var(at: usize, ty: ColumnType) -> Expr {
    make_entry_column_var(0, at, ty)
}

fn make_entry_column_var(rt: usize, at: usize, ty: ColumnType) -> Expr {
    Expr::Var(make_var(rt, at as i16 + 1, ty, 0, Position::default()))
}

fn make_target_entry(name: &Arc<str>, expr: Expr) -> TargetEntry {
    TargetEntry { expr, name: name.clone(), junk: false, target_attno: 0, origin: (0, 0) }
}
