//! Deparsing of SQL-standard routine bodies.

use super::{DeparseContext, Printer};
use crate::{RoutineBody, VariableNames};
use redoubt_error::PgResult;

impl DeparseContext<'_> {
    /// Prints a routine body. Parameters are printed by name if `parameters` is given, and otherwise by number.
    ///
    /// # Errors
    /// Fails if a catalog lookup fails.
    pub fn deparse_routine_body(
        &self,
        body: &RoutineBody,
        routine_param_names: Option<&VariableNames>,
    ) -> PgResult<String> {
        let mut printer = Printer {
            routine_param_names,
            qualify_columns: true,
            is_one_line: !body.is_atomic,
            ..Printer::new(self.reborrow())
        };
        let [begin, before_return, after_each, end] =
            if body.is_atomic { ["BEGIN ATOMIC\n", " ", ";\n", "END"] } else { [""; 4] };
        printer.print_text(begin);
        printer.indent = body.is_atomic.into();
        for (query, is_return) in &body.statements {
            match query.target_list.as_slice() {
                [value] if *is_return => {
                    printer.print_text(&format!("{before_return}RETURN "));
                    printer.scopes.push(printer.build_scope(query));
                    printer.print_expr(&value.expr, true)?;
                    printer.scopes.pop();
                }
                _ => printer.print_query(query, None, false)?,
            }
            printer.print_text(after_each);
        }
        Ok(printer.out + end)
    }
}

impl Printer<'_> {
    pub(super) fn print_parameter(&mut self, number: usize) {
        let is_hidden = |routine: &str| {
            self.scopes
                .iter()
                .flat_map(|scope| &scope.entries)
                .any(|(name, _)| name.as_deref() == Some(routine))
        };
        let named = self
            .routine_param_names
            .and_then(|all| all.names.get(number - 1))
            .filter(|named| !named.name.is_empty() && !is_hidden(&named.qualifier));
        let Some(named) = named else { return self.print_text(&format!("${number}")) };
        if self.scopes.iter().any(|scope| !scope.entries.is_empty()) {
            self.print_ident(&named.qualifier);
            self.print_text(".");
        }
        self.print_ident(&named.name);
    }
}
