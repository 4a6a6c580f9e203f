//! `xpath`, XMLEXISTS and XMLTABLE.

use super::parse::parse_document;
use super::values::escape_text;
use super::xpath::{Evaluator, Value, syntax};
use crate::args::{IntoDatum, arg, builtins};
use crate::memory::push_value_checked;
use crate::set_returning::SrfTable;
use crate::{ArrayValue, Attribute, CallContext, Datum, Env, RecordValue, Rows, io, types};
use redoubt_error::{PgError, PgResult, code};
use std::collections::HashMap;

/// The number of function arguments that describe one XMLTABLE column: its name, a NULL of its type, whether it is NOT
/// NULL (NULL means FOR ORDINALITY), whether it has a path, the path, and the default. Before the columns come the row
/// path, the document, an array of namespace prefixes, and a URI for each prefix.
pub const ARGS_PER_XMLTABLE_COLUMN: usize = 6;

fn parse_xpath(text: &str, if_empty: &str) -> PgResult<syntax::Expr> {
    if text.is_empty() { Err(PgError::new(code::DATA_EXCEPTION, if_empty)) } else { syntax::parse(text) }
}

fn require_non_null<'a>(value: &'a Datum, if_null: &str) -> PgResult<&'a str> {
    if value.is_null() { Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, if_null)) } else { value.as_str() }
}

fn evaluate_xpath_args<'a>(env: &dyn Env, args: &'a [Datum]) -> PgResult<(Value, Evaluator<'a>)> {
    let mut namespaces = HashMap::new();
    if let Some(Datum::Array(pairs)) = args.get(2)
        && !pairs.elems.is_empty()
    {
        if pairs.ndim() != 2 || pairs.dims[1].len != 2 {
            return Err(PgError::new(code::DATA_EXCEPTION, "invalid array for XML namespace mapping")
                .detail("The array must be two-dimensional with length of the second axis equal to 2."));
        }
        let part = |value| require_non_null(value, "neither namespace name nor URI may be null");
        for [name, uri] in pairs.elems.as_chunks().0 {
            namespaces.insert(part(name)?, part(uri)?);
        }
    }
    let path = parse_xpath(arg(args, 0)?, "empty XPath expression")?;
    let evaluator = Evaluator { document: parse_document(arg(args, 1)?, env)?, namespaces };
    Ok((evaluator.evaluate(&path, 0.into())?, evaluator))
}

fn xpath(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let ((value, evaluator), mut found) = (evaluate_xpath_args(ctx.env, args)?, Vec::new());
    let mut keep = |text: String| push_value_checked(&mut found, text.into_datum()?);
    match value {
        Value::Nodes(items) => items.iter().try_for_each(|item| keep(evaluator.document.to_xml(*item)))?,
        Value::Number(number) => keep(io::output_string(&Datum::Float8(number), types::FLOAT8, ctx.env)?)?,
        other => keep(escape_text(&evaluator.to_xpath_string(&other)))?,
    }
    ArrayValue::from_elems(types::XML, found).into_datum()
}

fn exists(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::Bool(!matches!(evaluate_xpath_args(ctx.env, args)?.0, Value::Nodes(items) if items.is_empty())))
}

fn xml_table(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let (Some(desc), [rows, Datum::Text(text), Datum::Array(prefixes), rest @ ..]) = (ctx.result_desc, args)
    else {
        return Ok(Box::new(std::iter::empty()));
    };
    let mut evaluator = Evaluator { document: parse_document(text, ctx.env)?, namespaces: HashMap::new() };
    for (prefix, uri) in prefixes.elems.iter().zip(rest) {
        evaluator
            .namespaces
            .insert(prefix.as_str()?, require_non_null(uri, "namespace URI must not be null")?);
    }
    let rows = parse_xpath(
        require_non_null(rows, "row filter expression must not be null")?,
        "row path filter must not be empty string",
    )?;
    let mut columns = Vec::new();
    for [name, _, not_null, _, text, default] in
        rest.get(prefixes.elems.len()..).unwrap_or(&[]).as_chunks::<ARGS_PER_XMLTABLE_COLUMN>().0
    {
        let name = name.as_str()?;
        let text = require_non_null(text, "column filter expression must not be null")
            .map_err(|error| error.detail(format!("Filter for column \"{name}\" is null.")))?;
        let path =
            (!not_null.is_null()).then(|| parse_xpath(text, "column path filter must not be empty string"));
        columns.push((name, matches!(not_null, Datum::Bool(true)), path.transpose()?, default));
    }
    let mut found = Vec::new();
    let items =
        if let Value::Nodes(items) = evaluator.evaluate(&rows, 0.into())? { items } else { Vec::new() };
    for (item, number) in items.into_iter().zip(1..) {
        let fields =
            columns.iter().zip(desc.attrs.iter()).map(|((name, not_null, path, default), attribute)| {
                let Some(path) = path else { return Ok(Datum::Int4(number)) };
                match column_text(&evaluator, evaluator.evaluate(path, item)?, attribute, ctx.env)? {
                    Some(text) => io::input(attribute.type_oid, attribute.typmod, &text, ctx.env),
                    None if *not_null && default.is_null() => Err(PgError::new(
                        code::NULL_VALUE_NOT_ALLOWED,
                        format!("null is not allowed in column \"{name}\""),
                    )),
                    None => Ok(Datum::clone(default)),
                }
            });
        let row = RecordValue {
            type_oid: types::RECORD,
            desc: desc.clone(),
            fields: fields.collect::<PgResult<_>>()?,
        };
        push_value_checked(&mut found, Datum::Record(row.into()))?;
    }
    Ok(Box::new(found.into_iter().map(Ok)))
}

/// Converts an XPath result to the text that is passed to a column's input function.
fn column_text(
    evaluator: &Evaluator<'_>,
    value: Value,
    column: &Attribute,
    env: &dyn Env,
) -> PgResult<Option<String>> {
    let is_xml = column.type_oid == types::XML;
    Ok(Some(match value {
        Value::Nodes(items) if items.is_empty() => return Ok(None),
        Value::Nodes(items) if is_xml => {
            let mut all = String::new();
            items
                .iter()
                .try_for_each(|item| crate::limits::push_text(&mut all, &evaluator.document.to_xml(*item)))?;
            all
        }
        Value::Nodes(items) if items.len() > 1 => {
            return Err(PgError::new(
                code::CARDINALITY_VIOLATION,
                "more than one value returned by column XPath expression",
            ));
        }
        Value::Text(text) if is_xml => escape_text(&text),
        Value::Bool(value) if env.type_info(column.type_oid)?.is_some_and(|info| info.category == 'N') => {
            u8::from(value).to_string()
        }
        other => evaluator.to_xpath_string(&other),
    }))
}

builtins! {
    "xmlexists" = exists;
    "xpath" = xpath;
    "xpath_exists" = exists;
}

pub(crate) static SET_RETURNING: SrfTable = &[("xmltable", xml_table)];
