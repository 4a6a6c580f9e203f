//! Deparsing of calls written in special SQL syntax, such as EXTRACT (ruleutils.c's `get_func_sql_syntax`).

use super::Printer;
use crate::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, types};
use redoubt_version::Behavior;

impl Printer<'_> {
    fn at_time_zone(&mut self, time: &Expr, zone: Option<&Expr>, whole: &Expr) -> PgResult<()> {
        self.text("(");
        self.operand(time, false, whole)?;
        match zone {
            Some(zone) => {
                self.text(" AT TIME ZONE ");
                self.operand(zone, false, whole)?;
            }
            None => self.text(" AT LOCAL"),
        }
        self.text(")");
        Ok(())
    }

    fn extract(&mut self, field: &str, source: &Expr) -> PgResult<()> {
        self.text("EXTRACT(");
        let is_word = field.chars().all(|letter| letter.is_ascii_alphabetic());
        if is_word && !Behavior::RevisedDeparsing.is_on() {
            self.text(field)
        } else {
            self.ident(field)
        }
        self.text(" FROM ");
        self.expr(source, false)?;
        self.text(")");
        Ok(())
    }

    /// Prints the call in its special SQL syntax. Returns false if there is none for this function and these arguments.
    pub(super) fn sql_syntax_call(&mut self, call: &Call, whole: &Expr) -> PgResult<bool> {
        match (&*call.name, call.args.as_slice()) {
            ("timezone", [zone @ .., time]) => self.at_time_zone(time, zone.first(), whole)?,
            ("system_user", []) => self.text("SYSTEM_USER"),
            ("overlaps", [a, b, c, d]) => {
                self.text("((");
                self.list(&[a, b], |p, arg| p.expr(arg, false))?;
                self.text(") OVERLAPS (");
                self.list(&[c, d], |p, arg| p.expr(arg, false))?;
                self.text("))");
            }
            ("extract", [Expr::Const { value: Datum::Text(field), .. }, source]) => {
                self.extract(field, source)?
            }
            ("is_normalized", [arg, form @ ..]) => {
                self.text("(");
                self.expr(arg, false)?;
                self.text(" IS");
                if let [Expr::Const { value: Datum::Text(form), .. }] = form {
                    self.text(&format!(" {form}"));
                }
                self.text(" NORMALIZED)");
            }
            ("normalize", [arg, form @ ..]) => {
                self.text("NORMALIZE(");
                self.expr(arg, false)?;
                if let [Expr::Const { value: Datum::Text(form), .. }] = form {
                    self.text(&format!(", {form}"));
                }
                self.text(")");
            }
            ("pg_collation_for", [arg]) => {
                self.text("COLLATION FOR (");
                self.expr(arg, false)?;
                self.text(")");
            }
            ("overlay", [text, new, from, length @ ..]) => {
                let args = [(text, " PLACING "), (new, " FROM "), (from, "")];
                self.keyword_arguments("OVERLAY(", &args, length)?;
            }
            ("position", [within, what]) => {
                self.text("POSITION((");
                self.expr(what, false)?;
                self.text(") IN (");
                self.expr(within, false)?;
                self.text("))");
            }
            ("substring", [text, pattern, escape])
                if call.args[1..].iter().all(|arg| arg.ty().type_oid == types::TEXT) =>
            {
                self.keyword_arguments(
                    "SUBSTRING(",
                    &[(text, " SIMILAR "), (pattern, " ESCAPE "), (escape, "")],
                    &[],
                )?;
            }
            ("substring", [text, from, length @ ..]) if from.ty().type_oid != types::TEXT => {
                self.keyword_arguments("SUBSTRING(", &[(text, " FROM "), (from, "")], length)?;
            }
            ("btrim" | "ltrim" | "rtrim", [text, chars @ ..]) => {
                let side = match &*call.name {
                    "btrim" => "BOTH",
                    "ltrim" => "LEADING",
                    _ => "TRAILING",
                };
                self.text(&format!("TRIM({side}"));
                if let [chars] = chars {
                    self.text(" ");
                    self.expr(chars, false)?;
                }
                self.text(" FROM ");
                self.expr(text, false)?;
                self.text(")");
            }
            _ => return self.xml_construct(call, whole),
        }
        Ok(true)
    }

    /// Prints arguments separated by keywords, followed by an optional FOR length.
    fn keyword_arguments(&mut self, start: &str, args: &[(&Expr, &str)], length: &[Expr]) -> PgResult<()> {
        self.text(start);
        for (arg, word) in args {
            self.expr(arg, false)?;
            self.text(word);
        }
        if let [length] = length {
            self.text(" FOR ");
            self.expr(length, false)?;
        }
        self.text(")");
        Ok(())
    }
}
