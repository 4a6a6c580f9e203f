//! The `tablefunc` extension: pivot tables, tree traversal, and normally distributed random numbers.
//!
//! Values are passed from the queries to the result as text, and row names and categories are compared as text.

mod connectby;

use crate::Extension;
use crate::calls::{build_record, build_rows, invalid_parameter_error, syntax_error};
use crate::definition::ExtensionDefinition;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::arg;
use redoubt_functions::random::Prng;
use redoubt_functions::{CallContext, Datum, Oid, Rows, TupleDesc, io, types};
use rustc_hash::FxHashMap;

pub(crate) const EXTENSION: Extension = Extension {
    name: "tablefunc",
    version: "1.0",
    comment: "pivot tables and walks through trees",
    trusted: true,
    define_objects,
};

type TextRow = Vec<Option<String>>;

fn define_objects(x: &mut ExtensionDefinition) {
    x.set_returning_function("normal_rand(int4, float8, float8) setof float8", normal_rand).volatile();
    x.set_returning_function("crosstab(text) setof record", crosstab).stable();
    x.set_returning_function("crosstab(text, int4) setof record", crosstab).stable();
    x.set_returning_function("crosstab(text, text) setof record", crosstab_by_category).stable();
    let mut columns = String::from("row_name text, category_1 text");
    for count in 2..=4 {
        columns += &format!(", category_{count} text");
        x.composite_type(format!("tablefunc_crosstab_{count}"), &columns);
        x.set_returning_function(
            &format!("crosstab{count}(text) setof tablefunc_crosstab_{count}"),
            crosstab,
        )
        .stable();
    }
    for more in ["int4", "int4, text", "text, int4", "text, int4, text"] {
        x.set_returning_function(
            &format!("connectby(text, text, text, text, {more}) setof record"),
            connectby::connectby,
        )
        .stable();
    }
}

/// Generates normally distributed numbers with the Box-Muller transform.
fn normal_rand(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let (count, mean, deviation): (i32, f64, f64) = (arg(args, 0)?, arg(args, 1)?, arg(args, 2)?);
    if count < 0 {
        return Err(invalid_parameter_error("number of rows cannot be negative"));
    }
    let mut random = Prng::from_entropy();
    Ok(Box::new((0..count).map(move |_| {
        let (radius, angle) =
            ((-2.0 * (1.0 - random.next_f64()).ln()).sqrt(), std::f64::consts::TAU * random.next_f64());
        Ok(Datum::Float8(mean + deviation * radius * angle.cos()))
    })))
}

/// Runs a query, and returns its column types and its rows as text.
fn query_as_text(ctx: &CallContext<'_>, query: &str) -> PgResult<(Vec<Oid>, Vec<TextRow>)> {
    let (types, rows) = ctx.env.run_select(ctx, query)?;
    let text = |(value, oid): (&Datum, &Oid)| {
        (!value.is_null()).then(|| io::output_string(value, *oid, ctx.env)).transpose()
    };
    let rows =
        rows.into_iter().map(|row| row.iter().zip(&types).map(text).collect()).collect::<PgResult<_>>()?;
    Ok((types, rows))
}

fn result_columns(ctx: &CallContext<'_>) -> PgResult<TupleDesc> {
    match ctx.result_desc {
        Some(desc) => Ok(desc.clone()),
        None if ctx.result_type != types::RECORD => ctx.env.composite_desc(ctx.result_type),
        None => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "function returning record called in context that cannot accept type record",
        )),
    }
}

/// Builds a result row from text values. Missing columns are NULL, and extra values are ignored.
fn result_row<'t>(
    ctx: &CallContext<'_>,
    desc: &TupleDesc,
    texts: impl IntoIterator<Item = &'t Option<String>>,
) -> PgResult<Datum> {
    let fields =
        desc.attrs.iter().zip(texts.into_iter().chain(std::iter::repeat(&None))).map(|(column, text)| {
            match text {
                Some(text) => io::input(column.type_oid, column.typmod, text, ctx.env),
                None => io::domain_checked_null(column.type_oid, ctx.env),
            }
        });
    Ok(build_record(ctx.result_type, desc, fields.collect::<PgResult<_>>()?))
}

fn invalid_return_type_error(detail: impl Into<String>) -> PgError {
    PgError::new(code::DATATYPE_MISMATCH, "invalid return type").detail(detail)
}

/// Returns the implementation of a C symbol of `$libdir/tablefunc`. Users name these symbols when they declare a
/// `crosstab` function with their own result columns.
pub(crate) fn implementation_for_symbol(
    symbol: &str,
) -> Option<redoubt_functions::extension::ExtensionSymbol> {
    let function: redoubt_functions::SrfFn = match symbol {
        "crosstab" => crosstab,
        "crosstab_hash" => crosstab_by_category,
        _ => return None,
    };
    Some(redoubt_functions::extension::ExtensionSymbol::SetReturning(function))
}

fn invalid_source_query_error(detail: &str) -> PgError {
    invalid_parameter_error("invalid source data SQL statement").detail(detail)
}

/// Implements `crosstab` without a category query. Values fill the columns from left to right, regardless of their
/// category.
fn crosstab(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let (desc, (types, source)) = (result_columns(ctx)?, query_as_text(ctx, arg(args, 0)?)?);
    match (&types[..], &desc.attrs[..]) {
        _ if source.is_empty() => {}
        ([name, _, _], [first, _, ..]) if first.type_oid != *name => {
            return Err(invalid_return_type_error(
                "SQL rowid datatype does not match return rowid datatype.",
            ));
        }
        ([_, _, value], [_, rest @ ..])
            if !rest.is_empty() && rest.iter().all(|column| column.type_oid == *value) => {}
        ([_, _, _], _) => return Err(syntax_error("return and sql tuple descriptions are incompatible")),
        _ => {
            return Err(invalid_source_query_error(
                "The provided SQL must return 3 columns: rowid, category, and values.",
            ));
        }
    }
    let groups = source.chunk_by(|a, b| a[0] == b[0]);
    build_rows(groups.map(|group| {
        result_row(ctx, &desc, [&group[0][0]].into_iter().chain(group.iter().map(|row| &row[2])))
    }))
}

/// Runs the category query, and returns each category's position among the value columns.
fn query_categories(ctx: &CallContext<'_>, query: &str) -> PgResult<FxHashMap<Option<String>, usize>> {
    let mut positions = FxHashMap::default();
    for (at, row) in query_as_text(ctx, query)?.1.into_iter().enumerate() {
        let [name] = row.try_into().map_err(|_| no_categories_error())?;
        if name.is_none() {
            return Err(syntax_error("provided \"categories\" SQL must not return NULL values"));
        }
        if positions.insert(name, at).is_some() {
            return Err(PgError::new(code::DUPLICATE_OBJECT, "duplicate category name"));
        }
    }
    Ok(positions)
}

fn no_categories_error() -> PgError {
    syntax_error("provided \"categories\" SQL must return 1 column of at least one row")
}

fn crosstab_by_category(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let (desc, categories) = (result_columns(ctx)?, query_categories(ctx, arg(args, 1)?)?);
    let (types, source) = query_as_text(ctx, arg(args, 0)?)?;
    // The row's name and any extra columns come before the category and the value.
    let leading = types.len().saturating_sub(2);
    match (desc.len(), leading + categories.len()) {
        _ if source.is_empty() => {}
        _ if categories.is_empty() => return Err(no_categories_error()),
        _ if leading == 0 => {
            return Err(invalid_source_query_error(
                "The provided SQL must return 3  columns; rowid, category, and values.",
            ));
        }
        (asked, made) if asked != made => {
            let detail =
                format!("Query-specified return tuple has {asked} columns but crosstab returns {made}.");
            return Err(syntax_error("invalid return type").detail(detail));
        }
        _ => {}
    }
    build_rows(source.chunk_by(|a, b| a[0] == b[0]).map(|group| {
        let mut values = vec![&None; categories.len()];
        for row in group {
            if let Some(at) = categories.get(&row[leading]) {
                values[*at] = &row[leading + 1];
            }
        }
        result_row(ctx, &desc, group[0][..leading].iter().chain(values))
    }))
}
