//! Deparsing of SQL/XML expressions.

use super::Printer;
use crate::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::xml::{ARGS_PER_XMLTABLE_COLUMN, identifier_to_name, name_to_identifier};
use redoubt_version::Behavior;
use std::sync::Arc;

impl Printer<'_> {
    /// Prints the call if it represents an SQL/XML construct. Returns whether it did.
    pub(super) fn try_print_xml_construct(&mut self, call: &Call, whole: &Expr) -> PgResult<bool> {
        let option = |flag| if const_bool(flag) == Some(true) { "DOCUMENT " } else { "CONTENT " };
        match (&*call.name, call.args.as_slice()) {
            ("xmlisdocument", [value]) => {
                self.print_text("(");
                self.print_operand(value, false, whole)?;
                self.print_text(" IS DOCUMENT)");
                return Ok(true);
            }
            (name, _) if name.starts_with("xml") => self.print_text(&(name.to_uppercase() + "(")),
            _ => return Ok(false),
        }
        match (&*call.name, call.args.as_slice()) {
            ("xmlelement", [name, attributes, rest @ ..]) => {
                self.print_xml_name(name)?;
                if !const_array_elements(attributes).is_empty() {
                    self.print_text(", XMLATTRIBUTES(");
                    self.print_xml_named_values(attributes, rest)?;
                    self.print_text(")");
                }
                rest[const_array_elements(attributes).len()..]
                    .iter()
                    .try_for_each(|content| self.print_delimited_expr(", ", content, ""))?;
            }
            ("xmlforest", [names, values @ ..]) => self.print_xml_named_values(names, values)?,
            ("xmlpi", [name, text @ ..]) => {
                self.print_xml_name(name)?;
                text.iter().try_for_each(|text| self.print_delimited_expr(", ", text, ""))?;
            }
            ("xmlparse", [text, kind, preserves]) => {
                let action = if const_bool(preserves) == Some(true) { "PRESERVE" } else { "STRIP" };
                self.print_delimited_expr(option(kind), text, &format!(" {action} WHITESPACE"))?;
            }
            ("xmlroot", [value, version, standalone @ ..]) => {
                self.print_delimited_expr("", value, ", VERSION ")?;
                match version {
                    Expr::Const { value: Datum::Null, .. } => self.print_text("NO VALUE"),
                    _ => self.print_expr(version, false)?,
                }
                self.print_text(match standalone.first().map(const_bool) {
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
                self.print_delimited_expr(option(kind), value, " AS ")?;
                self.print_type_name(const_datum(type_oid).as_oid()?, *typmod)?;
                if Behavior::XmlSerializeIndent.is_enabled() {
                    self.print_text(if indent.is_empty() { " NO INDENT" } else { " INDENT" });
                }
            }
            ("xmlexists", [path, document]) => self.print_xml_passing(path, document)?,
            ("xmltable", [path, document, prefixes, rest @ ..]) => {
                if !const_array_elements(prefixes).is_empty() {
                    self.print_text("XMLNAMESPACES (");
                    self.print_list(
                        &Vec::from_iter(const_array_elements(prefixes).iter().zip(rest)),
                        |p, (prefix, uri)| {
                            p.print_delimited_expr("", uri, " AS ")?;
                            prefix.as_str().map(|prefix| p.print_ident(prefix))
                        },
                    )?;
                    self.print_text("), ");
                }
                self.print_xml_passing(path, document)?;
                self.print_text(" COLUMNS ");
                self.print_list(xmltable_column_args(call), Self::print_xml_column)?;
            }
            (_, args) => self.print_list(args, |p, arg| p.print_expr(arg, true))?,
        }
        self.print_text(")");
        Ok(true)
    }

    fn print_xml_column(
        &mut self,
        [name, typed, not_null, has_path, path, default]: &[Expr; ARGS_PER_XMLTABLE_COLUMN],
    ) -> PgResult<()> {
        self.print_ident(const_datum(name).as_str()?);
        self.print_text(" ");
        if const_bool(not_null).is_some() {
            self.print_type_name(typed.ty().type_oid, typed.ty().typmod)?;
        }
        if !matches!(default, Expr::Const { value: Datum::Null, .. }) {
            // An explicit cast would truncate a value that does not fit.
            self.print_text(" DEFAULT (");
            self.print_expr(default, false)?;
            self.print_text(")");
        }
        if const_bool(has_path) == Some(true) {
            self.print_delimited_expr(" PATH (", path, ")")?;
        }
        self.print_text(
            const_bool(not_null).map_or("FOR ORDINALITY", |not_null| if not_null { " NOT NULL" } else { "" }),
        );
        Ok(())
    }

    fn print_xml_passing(&mut self, path: &Expr, document: &Expr) -> PgResult<()> {
        self.print_delimited_expr("(", path, ") PASSING ")?;
        self.print_delimited_expr("(", document, ")")
    }

    fn print_xml_name(&mut self, name: &Expr) -> PgResult<()> {
        self.print_text("NAME ");
        const_datum(name).as_str().map(|name| self.print_ident(&name_to_identifier(name)))
    }

    fn print_xml_named_values(&mut self, labels: &Expr, values: &[Expr]) -> PgResult<()> {
        self.print_list(
            &Vec::from_iter(const_array_elements(labels).iter().zip(values)),
            |p, (name, value)| {
                p.print_expr(value, true)?;
                let label = name_to_identifier(name.as_str()?);
                // A name taken from a column is escaped more fully than an explicit label would be.
                if identifier_to_name(&label, false) == name.as_str()? || !matches!(value, Expr::Var(_)) {
                    p.print_text(" AS ");
                    p.print_ident(&label);
                }
                Ok(())
            },
        )
    }

    fn print_delimited_expr(&mut self, before: &str, value: &Expr, after: &str) -> PgResult<()> {
        self.print_text(before);
        self.print_expr(value, true)?;
        self.print_text(after);
        Ok(())
    }
}

/// The column names declared in an XMLTABLE call.
pub(super) fn xmltable_column_names(call: &Call) -> PgResult<Vec<Arc<str>>> {
    xmltable_column_args(call).iter().map(|[name, ..]| const_datum(name).as_str().map(Arc::from)).collect()
}

fn xmltable_column_args(call: &Call) -> &[[Expr; ARGS_PER_XMLTABLE_COLUMN]] {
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
