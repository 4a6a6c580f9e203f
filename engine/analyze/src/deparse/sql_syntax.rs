//! Deparsing of calls written in special SQL syntax, such as EXTRACT (ruleutils.c's `get_func_sql_syntax`).

use super::Printer;
use crate::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, types};
use redoubt_version::Behavior;

impl Printer<'_> {
    fn print_at_time_zone(&mut self, time: &Expr, zone: Option<&Expr>, whole: &Expr) -> PgResult<()> {
        self.print_text("(");
        self.print_operand(time, false, whole)?;
        match zone {
            Some(zone) => {
                self.print_text(" AT TIME ZONE ");
                self.print_operand(zone, false, whole)?;
            }
            None => self.print_text(" AT LOCAL"),
        }
        self.print_text(")");
        Ok(())
    }

    fn print_extract(&mut self, field: &str, source: &Expr) -> PgResult<()> {
        self.print_text("EXTRACT(");
        let is_word = field.chars().all(|letter| letter.is_ascii_alphabetic());
        if is_word && !Behavior::RevisedDeparsing.is_enabled() {
            self.print_text(field)
        } else {
            self.print_ident(field)
        }
        self.print_text(" FROM ");
        self.print_expr(source, false)?;
        self.print_text(")");
        Ok(())
    }

    /// Prints the call in its special SQL syntax. Returns false if there is none for this function and these arguments.
    pub(super) fn try_print_sql_syntax_call(&mut self, call: &Call, whole: &Expr) -> PgResult<bool> {
        match (&*call.name, call.args.as_slice()) {
            ("timezone", [zone @ .., time]) => self.print_at_time_zone(time, zone.first(), whole)?,
            ("system_user", []) => self.print_text("SYSTEM_USER"),
            ("overlaps", [a, b, c, d]) => {
                self.print_text("((");
                self.print_list(&[a, b], |p, arg| p.print_expr(arg, false))?;
                self.print_text(") OVERLAPS (");
                self.print_list(&[c, d], |p, arg| p.print_expr(arg, false))?;
                self.print_text("))");
            }
            ("extract", [Expr::Const { value: Datum::Text(field), .. }, source]) => {
                self.print_extract(field, source)?
            }
            ("is_normalized", [arg, form @ ..]) => {
                self.print_text("(");
                self.print_expr(arg, false)?;
                self.print_text(" IS");
                if let [Expr::Const { value: Datum::Text(form), .. }] = form {
                    self.print_text(&format!(" {form}"));
                }
                self.print_text(" NORMALIZED)");
            }
            ("normalize", [arg, form @ ..]) => {
                self.print_text("NORMALIZE(");
                self.print_expr(arg, false)?;
                if let [Expr::Const { value: Datum::Text(form), .. }] = form {
                    self.print_text(&format!(", {form}"));
                }
                self.print_text(")");
            }
            ("pg_collation_for", [arg]) => {
                self.print_text("COLLATION FOR (");
                self.print_expr(arg, false)?;
                self.print_text(")");
            }
            ("overlay", [text, new, from, length @ ..]) => {
                let args = [(text, " PLACING "), (new, " FROM "), (from, "")];
                self.print_keyword_arguments("OVERLAY(", &args, length)?;
            }
            ("position", [within, what]) => {
                self.print_text("POSITION((");
                self.print_expr(what, false)?;
                self.print_text(") IN (");
                self.print_expr(within, false)?;
                self.print_text("))");
            }
            ("substring", [text, pattern, escape])
                if call.args[1..].iter().all(|arg| arg.ty().type_oid == types::TEXT) =>
            {
                self.print_keyword_arguments(
                    "SUBSTRING(",
                    &[(text, " SIMILAR "), (pattern, " ESCAPE "), (escape, "")],
                    &[],
                )?;
            }
            ("substring", [text, from, length @ ..]) if from.ty().type_oid != types::TEXT => {
                self.print_keyword_arguments("SUBSTRING(", &[(text, " FROM "), (from, "")], length)?;
            }
            ("btrim" | "ltrim" | "rtrim", [text, chars @ ..]) => {
                let side = match &*call.name {
                    "btrim" => "BOTH",
                    "ltrim" => "LEADING",
                    _ => "TRAILING",
                };
                self.print_text(&format!("TRIM({side}"));
                if let [chars] = chars {
                    self.print_text(" ");
                    self.print_expr(chars, false)?;
                }
                self.print_text(" FROM ");
                self.print_expr(text, false)?;
                self.print_text(")");
            }
            _ => return self.try_print_xml_construct(call, whole),
        }
        Ok(true)
    }

    /// Prints the arguments of a call in special SQL syntax, each followed by its keyword. Ends with `FOR length` if a
    /// length is given.
    fn print_keyword_arguments(
        &mut self,
        start: &str,
        args: &[(&Expr, &str)],
        length: &[Expr],
    ) -> PgResult<()> {
        self.print_text(start);
        for (arg, word) in args {
            self.print_expr(arg, false)?;
            self.print_text(word);
        }
        if let [length] = length {
            self.print_text(" FOR ");
            self.print_expr(length, false)?;
        }
        self.print_text(")");
        Ok(())
    }
}
