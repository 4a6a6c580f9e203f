//! `table FOR SYSTEM_TIME AS OF moment`: a table with the name and the columns that it had at a moment of the past.
//!
//! The moment is computed during analysis, because the columns depend on it. So the tree is valid for one run only.
//! See engine/commands/src/past/README.md.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::names::scope::NamespaceItem;
use crate::query::{ColumnType, Expr, Perms, RteKind};
use crate::{AnalyzeContext, visit};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, TupleDesc, types};
use redoubt_sql::tree as ast;
use std::any::Any;
use std::sync::Arc;

const MOMENT_IS_UNKNOWN: &str = "the moment of FOR SYSTEM_TIME AS OF cannot depend on a parameter here";

/// A table as it was at a moment of the past.
#[derive(Debug)]
pub struct PastTable {
    /// The moment, as a `timestamptz`.
    pub moment_us: i64,
    /// The connection to the moment, which the tables of one statement share. Only the layer that opens it knows its
    /// type.
    pub connection: Arc<dyn Any + Send + Sync>,
    /// If the moment is from before a major upgrade, the sorted OIDs of the built-in functions that it has.
    pub older_functions: Option<Vec<Oid>>,
    /// The table's OID. Today's catalogs may not have it, and say nothing about the rows.
    pub relid: Oid,
    /// The name of its schema.
    pub schema: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// Its owner.
    pub owner: Oid,
    /// Whether row security was enabled.
    pub has_row_security: bool,
    /// Whether row security also applied to the owner.
    pub forces_row_security: bool,
    /// The estimated number of rows, or 0 if it is unknown.
    pub estimated_rows: f64,
    /// Whether the statement leaves out the rows of child tables.
    pub only: bool,
    /// The columns that had not been dropped, each with the type that the statement sees.
    pub desc: TupleDesc,
    /// More about each column of `desc`.
    pub columns: Vec<PastColumn>,
}

/// A column of a [`PastTable`].
#[derive(Debug)]
pub struct PastColumn {
    /// The attribute number, which identifies the column in today's table.
    pub attnum: i16,
    /// The column's quoted name in remote queries, with a cast if it needs one.
    pub remote_sql: String,
    /// How a remote query compares the column with a value, if its type is not built in.
    pub equality: Option<PastEquality>,
    /// The error for a statement that reads the column, if its type has been dropped or changed.
    pub read_error: Option<PgError>,
}

/// The SQL of `column = value` for a type that is not built in. It may give NULL in place of false.
#[derive(Debug)]
pub struct PastEquality {
    /// The operator that the SQL stands for.
    pub operator: Oid,
    /// The text between the column and the value.
    pub before_value: String,
    /// The text after the value.
    pub after_value: String,
}

/// What the analyzer passes to `Env::open_past_table`.
pub struct PastTableRequest {
    /// The moment: a `timestamptz` expression without columns, parameters and subqueries.
    pub moment: Expr,
    /// The schema, if the statement names one.
    pub schema: Option<Arc<str>>,
    /// The table's name.
    pub name: Arc<str>,
    /// Whether the statement says ONLY.
    pub only: bool,
    /// The tables that the statement has already opened.
    pub earlier: Vec<Arc<PastTable>>,
}

/// What an analysis does with a table of the past.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PastAccess {
    /// It fails, because the tree is going to be stored.
    #[default]
    Refused,
    /// It stops without computing the moment, because the statement is only being checked.
    Deferred,
    /// It opens the table.
    Allowed,
}

/// The analyzer's state for the tables of the past.
#[derive(Default)]
pub(crate) struct PastTables {
    pub access: PastAccess,
    opened: Vec<Arc<PastTable>>,
    /// The error for the first column that the statement may not read. It explains any later error about types.
    pub read_error: Option<PgError>,
}

impl PastTable {
    /// Returns the columns that a `Var` with this attribute number reads. 0 is the whole row.
    pub fn columns_read_by(&self, attno: i16) -> &[PastColumn] {
        usize::try_from(attno - 1).map_or(&self.columns[..], |index| &self.columns[index..=index])
    }
}

/// Whether an analysis has failed only because it could not compute a moment. It may succeed with the values of the
/// statement's parameters.
pub fn is_moment_unknown_error(error: &PgError) -> bool {
    error.code() == code::FEATURE_NOT_SUPPORTED && error.message() == MOMENT_IS_UNKNOWN
}

/// If a statement's analysis stops at a moment whose parameters have no values, returns the parameter types that it has
/// inferred by then. They include those of that moment.
pub fn parameter_types_up_to_unknown_moment(
    statement: &ast::DmlStatement,
    context: AnalyzeContext<'_>,
) -> Option<Vec<Oid>> {
    let mut analyzer = context.into_analyzer();
    analyzer.past.access = PastAccess::Allowed;
    let error = analyzer.analyze_and_rewrite(statement).err()?;
    is_moment_unknown_error(&error).then(|| analyzer.params.types().to_vec())
}

/// Returns the error for the clause in a view, a policy or another stored definition.
pub fn past_in_definition_error() -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, "FOR SYSTEM_TIME AS OF is not allowed in a stored definition")
}

/// Returns the error for the clause after a name that is not a permanent table's. `kind` is a plural.
pub fn past_of_wrong_kind_error(name: &str, kind: &str) -> PgError {
    PgError::new(
        code::FEATURE_NOT_SUPPORTED,
        format!("FOR SYSTEM_TIME AS OF cannot be applied to \"{name}\""),
    )
    .detail(format!("This operation is not supported for {kind}."))
}

impl Analyzer<'_> {
    /// Adds a table of the past to the range table.
    pub(crate) fn transform_past_relation(&mut self, raw: &ast::PastRelation) -> PgResult<NamespaceItem> {
        let (name, alias) = (&raw.relation.name, raw.relation.alias.as_ref());
        if self.past.access == PastAccess::Refused {
            return Err(past_in_definition_error().at(Some(raw.pos)));
        }
        let at_name = |error: PgError| match error.fields().position {
            None => error.at(Some(name.pos())),
            Some(_) => error,
        };
        self.check_may_have_past(name).map_err(at_name)?;
        let Some(moment) = self.transform_moment(&raw.moment)? else {
            if !self.params.is_for_describe_only() {
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, MOMENT_IS_UNKNOWN).at(Some(raw.pos)));
            }
            return self.transform_range_relation(&raw.relation);
        };
        let request = PastTableRequest {
            moment,
            schema: name.schema().map(|schema| schema.name.clone()),
            name: name.last_part().name.clone(),
            only: !raw.relation.inherit,
            earlier: self.past.opened.clone(),
        };
        let table = self.env.open_past_table(&request).map_err(at_name)?;
        let table: Arc<PastTable> = table.downcast().map_err(|_| PgError::internal("not a past table"))?;
        self.past.opened.push(table.clone());
        let (names, columns) = (table.desc.attrs.iter())
            .map(|column| {
                let (type_oid, typmod, collation) = (column.type_oid, column.typmod, column.collation);
                (column.name.clone(), ColumnType { type_oid, typmod, collation })
            })
            .unzip();
        let mut item =
            self.add_range_table_entry(RteKind::Past(table.clone()), &table.name, names, columns, alias)?;
        item.relid = if alias.is_none() { table.relid } else { 0 };
        let entry = &mut self.current_level().rtable[item.rt_index];
        (entry.required_perms, entry.perms_relid) = (Perms::SELECT, table.relid);
        Ok(item)
    }

    /// Refuses a name that means a WITH query, a transition table or a temporary table. It must not quietly mean the
    /// permanent table that those hide.
    fn check_may_have_past(&self, name: &ast::ObjectName) -> PgResult<()> {
        let last = name.last_part();
        self.catalog.check_database_qualifier(name.parts.iter().map(ast::Ident::as_str), true)?;
        let is_temporary = match name.schema() {
            Some(schema) => schema.as_str() == "pg_temp" || schema.as_str().starts_with("pg_temp_"),
            None if self.lookup_cte(&last.name).is_some() => {
                return Err(past_of_wrong_kind_error(&last.name, "WITH queries"));
            }
            None if self.transition_table_function(last, None).is_some() => {
                return Err(past_of_wrong_kind_error(&last.name, "transition tables"));
            }
            None => self.find_relation(name)?.is_some_and(|today| today.persistence.is_temporary()),
        };
        if is_temporary { Err(past_of_wrong_kind_error(&last.name, "temporary tables")) } else { Ok(()) }
    }

    /// Analyzes a moment and replaces its parameters with their values. Returns `None` if it cannot be computed yet.
    fn transform_moment(&mut self, raw: &ast::Expr) -> PgResult<Option<Expr>> {
        // No column is visible, not even of an outer query.
        let levels = std::mem::take(&mut self.levels);
        let moment = self.in_new_level(|analyzer| {
            let moment = analyzer.transform_expr(raw, ParseExprKind::PastMoment)?;
            analyzer.coerce_to_specific_type(moment, types::TIMESTAMPTZ, "AS OF", raw.location())
        });
        self.levels = levels;
        let mut moment = moment.map_err(|error| match error.code() {
            code::UNDEFINED_COLUMN | code::UNDEFINED_TABLE => {
                error.hint("The moment of FOR SYSTEM_TIME AS OF cannot refer to a column.")
            }
            _ => error,
        })?;
        let mut is_known = self.past.access == PastAccess::Allowed;
        visit::rewrite(&mut moment, 0, &mut |node, _| {
            if let Expr::Param { number, ty } = *node {
                match self.params.bound_value(number) {
                    Some(value) => *node = Expr::Const { value: value.clone(), ty },
                    None => is_known = false,
                }
            }
            true
        });
        Ok(is_known.then_some(moment))
    }

    /// Notes that the statement reads a column of a range-table entry, which fails if its type is gone.
    pub(crate) fn check_past_column_readable(&mut self, up: usize, rt: usize, attno: i16) {
        if let RteKind::Past(table) = &self.enclosing_level(up).rtable[rt].kind
            && self.past.read_error.is_none()
        {
            self.past.read_error =
                table.columns_read_by(attno).iter().find_map(|column| column.read_error.clone());
        }
    }
}
