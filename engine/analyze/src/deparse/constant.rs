//! Deparsing of constants (ruleutils.c's `get_const_expr`).

use super::Printer;
use crate::query::{ColumnType, Expr};
use crate::stored::{RangeBoundValue, StoredBound};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, io, types};

/// When to print a `::type` label after a constant.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TypeLabelMode {
    /// Never prints the type, because the constant is inside a cast that already names the type.
    Never,
    /// Prints the type only if the literal alone would be parsed as another type.
    IfNeeded,
    /// Always prints the type. Used where a bare number would be parsed as an output column number.
    Always,
}

impl Printer<'_> {
    pub(super) fn print_constant(
        &mut self,
        value: &Datum,
        ty: ColumnType,
        label: TypeLabelMode,
    ) -> PgResult<()> {
        if value.is_null() {
            self.print_text("NULL");
            if label != TypeLabelMode::Never {
                self.print_text("::");
                self.print_type_name(ty.type_oid, ty.typmod)?;
            }
            return self.print_constant_collation(ty, label);
        }
        let text = io::output_string(value, ty.type_oid, self.context.env)?;
        let mut needs_label = true;
        match ty.type_oid {
            // A minus sign would be parsed as a separate operator.
            types::INT4 if !text.starts_with('-') => {
                self.print_text(&text);
                needs_label = false;
            }
            types::NUMERIC
                if text.starts_with(|c: char| c.is_ascii_digit()) && text.contains(['e', 'E', '.']) =>
            {
                self.print_text(&text);
                needs_label = ty.typmod >= 0;
            }
            types::BOOL => {
                self.print_text(if text == "t" { "true" } else { "false" });
                needs_label = false;
            }
            types::INT4 | types::NUMERIC => {
                self.print_text(&format!("'{text}'"));
            }
            _ => {
                self.print_string_literal(&text);
                needs_label = ty.type_oid != types::UNKNOWN;
            }
        }
        if label == TypeLabelMode::Always || (needs_label && label != TypeLabelMode::Never) {
            self.print_text("::");
            self.print_type_name(ty.type_oid, ty.typmod)?;
        }
        self.print_constant_collation(ty, label)
    }

    pub(super) fn print_partition_bound(&mut self, bound: &StoredBound) -> PgResult<()> {
        let value = |p: &mut Self, value: &Expr| match value {
            Expr::Const { value, ty } => p.print_constant(value, *ty, TypeLabelMode::Never),
            other => p.print_expr(other, false),
        };
        let end = |p: &mut Self, end: &RangeBoundValue| {
            match end {
                RangeBoundValue::Min => p.print_text("MINVALUE"),
                RangeBoundValue::Max => p.print_text("MAXVALUE"),
                RangeBoundValue::Value(expr) => value(p, expr)?,
            }
            Ok(())
        };
        let text = match bound {
            StoredBound::Default => "DEFAULT".to_owned(),
            StoredBound::Hash(modulus, remainder) => {
                format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
            }
            StoredBound::List(values) => {
                format!("FOR VALUES IN ({})", self.capture_output(|p| p.print_list(values, value))?)
            }
            StoredBound::Range(from, to) => {
                let (from, to) = (
                    self.capture_output(|p| p.print_list(from, end))?,
                    self.capture_output(|p| p.print_list(to, end))?,
                );
                format!("FOR VALUES FROM ({from}) TO ({to})")
            }
        };
        self.print_text(&text);
        Ok(())
    }

    /// Prints COLLATE if the constant's collation differs from its type's.
    fn print_constant_collation(&mut self, ty: ColumnType, label: TypeLabelMode) -> PgResult<()> {
        if ty.collation == 0 || label == TypeLabelMode::Never {
            return Ok(());
        }
        let own = self.context.catalog.require_type_info(ty.type_oid)?.collation;
        if ty.collation != own {
            let name = self.collation_name(ty.collation)?;
            self.print_text(&format!(" COLLATE {name}"));
        }
        Ok(())
    }

    /// Prints a string literal, escaped according to the session's settings.
    pub(super) fn print_string_literal(&mut self, text: &str) {
        self.out.push('\'');
        let backslash = if self.context.env.settings().standard_strings { r"\" } else { r"\\" };
        self.out.push_str(&text.replace('\'', "''").replace('\\', backslash));
        self.out.push('\'');
    }
}
