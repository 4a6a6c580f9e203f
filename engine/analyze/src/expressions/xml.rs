//! SQL/XML constructs, represented as calls of functions that have no catalog entry. Names and keywords are passed as
//! constant arguments.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::sort_group::contains_node;
use crate::names::scope::NamespaceItem;
use crate::properties::is_volatile;
use crate::properties::{FunctionProperties, Volatility};
use crate::query::{Call, CallForm, ColumnType, Expr, RangeFunction, RteKind};
use crate::types::coerce::{CoercionContext, make_const};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types::{BOOL, INT4, OID, RECORD, TEXT, TEXT_ARRAY, XML};
use redoubt_functions::xml::{ARGS_PER_XMLTABLE_COLUMN, identifier_to_name};
use redoubt_functions::{ArrayValue, Datum, Oid};
use redoubt_sql::tree as ast;
use std::collections::HashSet;
use std::sync::Arc;

/// Maximum number of arguments. Compiled expressions store the argument count in 16 bits.
const MAX_XML_ARGS: usize = 10_000;

/// The name of the SQL/XML construct that a call represents, if any.
pub(crate) fn xml_construct_name(call: &ast::FuncCall) -> Option<&str> {
    Some(call.name.last_part().as_str())
        .filter(|name| call.sql_syntax && name.starts_with("xml") && *name != "xmlexists")
}

impl Expr {
    /// Whether this is the call that represents XMLTABLE or JSON_TABLE.
    pub fn is_table_func(&self) -> bool {
        matches!(self, Expr::Call(call) if call.is_sql_construct_named("xmltable") || call.is_sql_construct_named(redoubt_functions::sql_json::TABLE_FN_NAME))
    }
}

impl Analyzer<'_> {
    pub(crate) fn transform_xml_construct(&mut self, call: &ast::FuncCall) -> PgResult<Expr> {
        let raw = &call.args[..];
        let name = || make_const(Datum::text(identifier_to_name(literal_text(&raw[0]), false)), TEXT);
        let (args, result) = match call.name.last_part().as_str() {
            "xmlelement" => {
                let mut args =
                    [vec![name()], self.transform_xml_named_values(xmlforest_args(&raw[1]), "attribute")?]
                        .concat();
                for content in &raw[2..] {
                    args.push(self.transform_xml_value(content)?);
                }
                (args, XML)
            }
            "xmlforest" => (self.transform_xml_named_values(raw, "element")?, XML),
            "xmlpi" => ([vec![name()], self.transform_xml_args(&raw[1..], &[TEXT], "XMLPI")?].concat(), XML),
            "xmlconcat" => (self.transform_xml_args(raw, &[XML], "XMLCONCAT")?, XML),
            "xmlparse" => (self.transform_xml_args(raw, &[TEXT, BOOL, BOOL], "XMLPARSE")?, XML),
            "xmlroot" => (self.transform_xml_args(raw, &[XML, TEXT, BOOL], "XMLROOT")?, XML),
            "xmlserialize" => return self.transform_xml_serialize(call),
            _ => (self.transform_xml_args(raw, &[XML], "IS DOCUMENT")?, BOOL),
        };
        self.make_xml_call(call, args, result)
    }

    pub(crate) fn transform_xml_table(
        &mut self,
        raw: &ast::TableFunction,
        call: &ast::FuncCall,
    ) -> PgResult<NamespaceItem> {
        let (mut names, mut columns) = (Vec::new(), Vec::new());
        let args = self.with_lateral_visibility(true, ParseExprKind::FromFunction, |a| {
            let mut args = a.transform_xml_args(&call.args[..2], &[TEXT, XML], "XMLTABLE")?;
            let namespaces = xmlforest_args(&call.args[2]);
            let prefixes =
                namespaces.iter().flat_map(|arg| &arg.name).map(|name| (name.name.clone(), name.pos));
            args.push(make_name_array(collect_unique_names(prefixes, |name| {
                format!("namespace name \"{name}\" is not unique")
            })?));
            args.extend(a.transform_xml_args(namespaces, &[TEXT], "XMLTABLE")?);
            for column in call.args[3..].chunks(ARGS_PER_XMLTABLE_COLUMN) {
                let ty = a.resolve_xml_target_type(&column[1])?;
                args.extend([
                    make_const(Datum::text(literal_text(&column[0])), TEXT),
                    Expr::Const { value: Datum::Null, ty },
                ]);
                args.extend(a.transform_xml_args(&column[2..5], &[BOOL, BOOL, TEXT], "XMLTABLE")?);
                args.push(a.transform_xml_default(&column[5].value, ty)?);
                names.push((literal_text(&column[0]).into(), column[0].value.location()));
                columns.push(ty);
            }
            Ok(args)
        })?;
        let names = collect_unique_names(names, |name| format!("column name \"{name}\" is not unique"))?;
        let value = self.make_xml_call(call, args, RECORD)?;
        self.add_table_func(raw, "xmltable", value, names, columns)
    }

    /// Adds XMLTABLE or JSON_TABLE to the range table.
    pub(crate) fn add_table_func(
        &mut self,
        raw: &ast::TableFunction,
        form: &str,
        value: Expr,
        names: Vec<Arc<str>>,
        columns: Vec<ColumnType>,
    ) -> PgResult<NamespaceItem> {
        if let Some(given) =
            raw.alias.as_ref().map(|alias| alias.columns.len()).filter(|given| *given > names.len())
        {
            let message = format!(
                "{} function has {} columns available but {given} columns specified",
                form.to_uppercase(),
                names.len()
            );
            return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message));
        }
        let lateral = raw.lateral
            || contains_node(
                &value,
                &|node: &Expr, depth| matches!(node, Expr::Var(var) if var.levels_up == depth),
            );
        let functions = vec![RangeFunction { call: value, columns: columns.clone(), converts_fields: false }];
        let kind = RteKind::Function { functions, with_ordinality: false };
        let mut item =
            self.add_range_table_entry(kind, &Arc::from(form), names, columns, raw.alias.as_ref())?;
        item.row_type = RECORD;
        self.current_level().rtable[item.rt_index].lateral = lateral;
        Ok(item)
    }

    /// Analyzes the DEFAULT of an XMLTABLE column, which is evaluated once per document.
    fn transform_xml_default(&mut self, raw: &ast::Expr, ty: ColumnType) -> PgResult<Expr> {
        let value = self.transform_expr(raw, self.expr_kind())?;
        if matches!(value, Expr::Const { value: Datum::Null, .. }) {
            return Ok(Expr::Const { value: Datum::Null, ty });
        }
        if is_volatile(&value) {
            return Err(PgError::unsupported("a volatile DEFAULT in XMLTABLE").at(Some(raw.location())));
        }
        let value = self.coerce_to_specific_type(value, ty.type_oid, "XMLTABLE", raw.location())?;
        let fitted = self.coerce_to_target(
            value.clone(),
            ty.type_oid,
            ty.typmod,
            CoercionContext::Assignment,
            false,
            None,
        )?;
        Ok(fitted.unwrap_or(value))
    }

    fn transform_xml_serialize(&mut self, call: &ast::FuncCall) -> PgResult<Expr> {
        let mut args = self.transform_xml_args(&call.args[..2], &[XML, BOOL], "XMLSERIALIZE")?;
        let ty = self.resolve_xml_target_type(&call.args[2])?;
        args.extend([make_const(Datum::Oid(ty.type_oid), OID), make_const(Datum::Int4(ty.typmod), INT4)]);
        // An extra argument represents INDENT.
        args.extend(call.args.get(3).map(|_| make_const(Datum::Bool(true), BOOL)));
        let text = self.make_xml_call(call, args, TEXT)?;
        let message = format!("cannot cast XMLSERIALIZE result to {}", self.type_name(ty.type_oid)?);
        self.coerce_to_target(text, ty.type_oid, ty.typmod, CoercionContext::Implicit, false, None)?
            .ok_or_else(|| PgError::new(code::CANNOT_COERCE, message).at(Some(call.pos)))
    }

    fn resolve_xml_target_type(&mut self, raw: &ast::FuncArg) -> PgResult<ColumnType> {
        let ast::Expr::Cast { type_name, .. } = &raw.value else {
            return Err(PgError::internal("a type is missing"));
        };
        let (oid, typmod) = self.resolve_type_name(type_name)?;
        Ok(ColumnType { typmod, ..self.default_column_type(oid)? })
    }

    /// Analyzes the `value AS name` arguments of an XML function. The result is an array of all the names, followed by
    /// the values.
    fn transform_xml_named_values(&mut self, raw: &[ast::FuncArg], what: &str) -> PgResult<Vec<Expr>> {
        let (mut names, mut args) = (Vec::new(), Vec::new());
        for arg in raw {
            let (value, position) = (self.transform_xml_value(arg)?, arg.value.location());
            let name = match (&arg.name, &arg.value) {
                (Some(label), _) => identifier_to_name(label.as_str(), false),
                (None, ast::Expr::Column(_)) => {
                    identifier_to_name(&crate::clauses::target::default_column_name(&arg.value, &value), true)
                }
                _ => {
                    let message = format!("unnamed XML {what} value must be a column reference");
                    return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(position)));
                }
            };
            names.push((name.into(), position));
            args.push(value);
        }
        let names = match what {
            "attribute" => collect_unique_names(names, |name| {
                format!("XML attribute name \"{name}\" appears more than once")
            })?,
            _ => names.into_iter().map(|(name, _)| name).collect(),
        };
        args.insert(0, make_name_array(names));
        Ok(args)
    }

    fn transform_xml_value(&mut self, raw: &ast::FuncArg) -> PgResult<Expr> {
        match self.transform_expr(&raw.value, self.expr_kind())? {
            value @ Expr::Const { .. } => Ok(value),
            value => self.resolve_unknown_to_text(value, Some(raw.value.location())),
        }
    }

    /// Analyzes arguments and coerces them to `types`, which is cycled as needed.
    fn transform_xml_args(&mut self, raw: &[ast::FuncArg], types: &[Oid], form: &str) -> PgResult<Vec<Expr>> {
        let each = raw.iter().zip(types.iter().cycle()).map(|(arg, target)| {
            let value = self.transform_expr(&arg.value, self.expr_kind())?;
            self.coerce_to_specific_type(value, *target, form, arg.value.location())
        });
        each.collect()
    }

    fn make_xml_call(&self, call: &ast::FuncCall, args: Vec<Expr>, result: Oid) -> PgResult<Expr> {
        let name = call.name.last_part().name.clone();
        if args.len() > MAX_XML_ARGS {
            return Err(PgError::new(
                code::TOO_MANY_ARGUMENTS,
                format!("cannot pass more than {MAX_XML_ARGS} arguments to {name}"),
            ));
        }
        Ok(Expr::Call(Box::new(Call {
            proc_oid: 0,
            function: None,
            strict: matches!(&*name, "xmlparse" | "xmlserialize" | "xmlisdocument"),
            name,
            properties: FunctionProperties::native(Volatility::Immutable),
            returns_set: result == RECORD,
            variadic: false,
            arg_types: args.iter().map(|arg| arg.ty().type_oid).collect(),
            args,
            ty: self.default_column_type(result)?,
            input_collation: 0,
            form: CallForm::SqlSyntax,
            position: Some(call.pos),
        })))
    }
}

fn literal_text(arg: &ast::FuncArg) -> &str {
    if let ast::Expr::Literal { value: ast::Literal::String(word), .. } = &arg.value { word } else { "" }
}

fn xmlforest_args(arg: &ast::FuncArg) -> &[ast::FuncArg] {
    if let ast::Expr::Call(call) = &arg.value { &call.args } else { &[] }
}

fn collect_unique_names(
    names: impl IntoIterator<Item = (Arc<str>, usize)>,
    message: fn(&str) -> String,
) -> PgResult<Vec<Arc<str>>> {
    let mut seen = HashSet::new();
    let each = names.into_iter().map(|(name, position)| match seen.insert(name.clone()) {
        true => Ok(name),
        false => Err(PgError::new(code::SYNTAX_ERROR, message(&name)).at(Some(position))),
    });
    each.collect()
}

fn make_name_array(names: Vec<Arc<str>>) -> Expr {
    make_const(
        Datum::Array(ArrayValue::from_elems(TEXT, names.into_iter().map(Datum::Text).collect()).into()),
        TEXT_ARRAY,
    )
}
