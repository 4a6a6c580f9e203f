//! Deparsing of SQL/XML expressions.

use super::Printer;
use crate::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::xml::{TABLE_COLUMN_ARGS, identifier_to_name, name_to_identifier};
use redoubt_version::Behavior;
use std::sync::Arc;

impl Printer<'_> {
    /// Prints the call if it represents an SQL/XML construct. Returns whether it did.
    pub(super) fn xml_construct(&mut self, call: &Call, whole: &Expr) -> PgResult<bool> {
        let option = |flag| if const_bool(flag) == Some(true) { "DOCUMENT " } else { "CONTENT " };
        match (&*call.name, call.args.as_slice()) {
            ("xmlisdocument", [value]) => {
                self.text("(");
                self.operand(value, false, whole)?;
                self.text(" IS DOCUMENT)");
                return Ok(true);
            }
            (name, _) if name.starts_with("xml") => self.text(&(name.to_uppercase() + "(")),
            _ => return Ok(false),
        }
        match (&*call.name, call.args.as_slice()) {
            ("xmlelement", [name, attributes, rest @ ..]) => {
                self.xml_name(name)?;
                if !const_array_elements(attributes).is_empty() {
                    self.text(", XMLATTRIBUTES(");
                    self.xml_named_values(attributes, rest)?;
                    self.text(")");
                }
                rest[const_array_elements(attributes).len()..]
                    .iter()
                    .try_for_each(|content| self.delimited_expr(", ", content, ""))?;
            }
            ("xmlforest", [names, values @ ..]) => self.xml_named_values(names, values)?,
            ("xmlpi", [name, text @ ..]) => {
                self.xml_name(name)?;
                text.iter().try_for_each(|text| self.delimited_expr(", ", text, ""))?;
            }
            ("xmlparse", [text, kind, preserves]) => {
                let action = if const_bool(preserves) == Some(true) { "PRESERVE" } else { "STRIP" };
                self.delimited_expr(option(kind), text, &format!(" {action} WHITESPACE"))?;
            }
            ("xmlroot", [value, version, standalone @ ..]) => {
                self.delimited_expr("", value, ", VERSION ")?;
                match version {
                    Expr::Const { value: Datum::Null, .. } => self.text("NO VALUE"),
                    _ => self.expr(version, false)?,
                }
                self.text(match standalone.first().map(const_bool) {
                    None => "",
                    Some(None) => ", STANDALONE NO VALUE",
                    Some(Some(true)) => ", STANDALONE YES",
                    Some(Some(false)) => ", STANDALONE NO",
                });
            }
            (
                "xmlserialize",
                [value, kind, type_oid, Expr::Const { value: Datum::Int4(typmod), .. }, indent @ ..],
            ) => {
                self.delimited_expr(option(kind), value, " AS ")?;
                self.type_name(const_datum(type_oid).as_oid()?, *typmod)?;
                if Behavior::XmlSerializeIndent.is_on() {
                    self.text(if indent.is_empty() { " NO INDENT" } else { " INDENT" });
                }
            }
            ("xmlexists", [path, document]) => self.xml_passing(path, document)?,
            ("xmltable", [path, document, prefixes, rest @ ..]) => {
                if !const_array_elements(prefixes).is_empty() {
                    self.text("XMLNAMESPACES (");
                    self.list(
                        &Vec::from_iter(const_array_elements(prefixes).iter().zip(rest)),
                        |p, (prefix, uri)| {
                            p.delimited_expr("", uri, " AS ")?;
                            prefix.as_str().map(|prefix| p.ident(prefix))
                        },
                    )?;
                    self.text("), ");
                }
                self.xml_passing(path, document)?;
                self.text(" COLUMNS ");
                self.list(column_args(call), Self::xml_column)?;
            }
            (_, args) => self.list(args, |p, arg| p.expr(arg, true))?,
        }
        self.text(")");
        Ok(true)
    }

    fn xml_column(
        &mut self,
        [name, typed, not_null, has_path, path, default]: &[Expr; TABLE_COLUMN_ARGS],
    ) -> PgResult<()> {
        self.ident(const_datum(name).as_str()?);
        self.text(" ");
        if const_bool(not_null).is_some() {
            self.type_name(typed.ty().type_oid, typed.ty().typmod)?;
        }
        if !matches!(default, Expr::Const { value: Datum::Null, .. }) {
            // An explicit cast would truncate a value that does not fit.
            self.text(" DEFAULT (");
            self.expr(default, false)?;
            self.text(")");
        }
        if const_bool(has_path) == Some(true) {
            self.delimited_expr(" PATH (", path, ")")?;
        }
        self.text(
            const_bool(not_null).map_or("FOR ORDINALITY", |not_null| if not_null { " NOT NULL" } else { "" }),
        );
        Ok(())
    }

    fn xml_passing(&mut self, path: &Expr, document: &Expr) -> PgResult<()> {
        self.delimited_expr("(", path, ") PASSING ")?;
        self.delimited_expr("(", document, ")")
    }

    fn xml_name(&mut self, name: &Expr) -> PgResult<()> {
        self.text("NAME ");
        const_datum(name).as_str().map(|name| self.ident(&name_to_identifier(name)))
    }

    fn xml_named_values(&mut self, labels: &Expr, values: &[Expr]) -> PgResult<()> {
        self.list(&Vec::from_iter(const_array_elements(labels).iter().zip(values)), |p, (name, value)| {
            p.expr(value, true)?;
            let label = name_to_identifier(name.as_str()?);
            // A name taken from a column is escaped more fully than an explicit label would be.
            if identifier_to_name(&label, false) == name.as_str()? || !matches!(value, Expr::Var(_)) {
                p.text(" AS ");
                p.ident(&label);
            }
            Ok(())
        })
    }

    fn delimited_expr(&mut self, before: &str, value: &Expr, after: &str) -> PgResult<()> {
        self.text(before);
        self.expr(value, true)?;
        self.text(after);
        Ok(())
    }
}

/// The column names declared in an XMLTABLE call.
pub(super) fn column_names(call: &Call) -> PgResult<Vec<Arc<str>>> {
    column_args(call).iter().map(|[name, ..]| const_datum(name).as_str().map(Arc::from)).collect()
}

fn column_args(call: &Call) -> &[[Expr; TABLE_COLUMN_ARGS]] {
    call.args[3 + const_array_elements(&call.args[2]).len()..].as_chunks().0
}

pub(super) fn const_datum(constant: &Expr) -> &Datum {
    if let Expr::Const { value, .. } = constant { value } else { &Datum::Null }
}

pub(super) fn const_bool(flag: &Expr) -> Option<bool> {
    if let Datum::Bool(value) = const_datum(flag) { Some(*value) } else { None }
}

fn const_array_elements(array: &Expr) -> &[Datum] {
    if let Datum::Array(array) = const_datum(array) { &array.elems } else { &[] }
}
