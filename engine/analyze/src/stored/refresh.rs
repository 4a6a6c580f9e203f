//! Updates deserialized expressions to match the current definitions of their functions and composite types.

use super::codec::{Reader, StoredFields, StoredNode, Writer};
use crate::analyzer::Analyzer;
use crate::properties::{FunctionProperties, Volatility};
use crate::query::{Call, CallForm, ColumnType, Expr};
use crate::statements::assign::column_type;
use crate::types::coerce::{CoercionContext, make_const};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, types};

impl Call {
    /// The indexes of the arguments that were supplied by defaults.
    fn defaulted_arg_indexes(&self) -> Vec<usize> {
        let CallForm::Named(written) = &self.form else { return Vec::new() };
        (0..self.args.len()).filter(|at| written.iter().all(|(index, _)| index != at)).collect()
    }

    /// Replaces the arguments that were supplied by defaults with typed NULLs. The default values are part of the
    /// function's definition, which may be replaced later.
    pub(crate) fn replace_default_args_with_nulls(&mut self) {
        for at in self.defaulted_arg_indexes() {
            self.args[at] = Expr::Const { value: Datum::Null, ty: self.args[at].ty() };
        }
    }
}

impl StoredNode for Call {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        if self.defaulted_arg_indexes().is_empty() {
            return StoredFields::write(self, writer);
        }
        let mut call = self.clone();
        call.replace_default_args_with_nulls();
        StoredFields::write(&call, writer)
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        let mut call = StoredFields::read(reader)?;
        reader.analyzer.refresh_call(&mut call).map(|()| call)
    }
}

/// Function properties are stored only for the sake of calls that have no row in `pg_proc`, and only the volatility is
/// written.
impl StoredNode for FunctionProperties {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        self.volatility.letter().write(writer)
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        char::read(reader).map(|letter| FunctionProperties::native(Volatility::from_letter(letter)))
    }
}

impl StoredNode for Expr {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        StoredFields::write(self, writer)
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        let mut expr = StoredFields::read(reader)?;
        reader.analyzer.refresh_expr_node(&mut expr).map(|()| expr)
    }
}

impl Analyzer<'_> {
    fn refresh_call(&mut self, call: &mut Call) -> PgResult<()> {
        // SQL/XML and SQL/JSON calls have no catalog entry.
        if call.proc_oid == 0 {
            call.function = crate::expressions::json::foldable_json_function(&call.name);
            return Ok(());
        }
        let proc = self.require_proc(call.proc_oid)?;
        let now = self.make_call(&proc, Vec::new());
        (call.function, call.name, call.strict, call.properties) =
            (now.function, now.name, now.strict, now.properties);
        let defaulted = call.defaulted_arg_indexes();
        if defaulted.is_empty() {
            return Ok(());
        }
        let defaults = self.parameter_defaults(&proc)?;
        for at in defaulted {
            let default = (at + defaults.len()).checked_sub(call.args.len()).and_then(|at| defaults.get(at));
            let default = default.ok_or_else(|| PgError::internal("not enough default arguments"))?;
            call.args[at] =
                self.cast_if_type_changed(default.clone(), ColumnType { typmod: -1, ..call.args[at].ty() })?;
        }
        Ok(())
    }

    fn refresh_expr_node(&mut self, expr: &mut Expr) -> PgResult<()> {
        if let Some(row) = crate::types::parent_row::child_row_of_parent_cast(expr)
            && self.row_type_descends_from(row.ty().type_oid, expr.ty().type_oid)?
        {
            *expr = self.convert_to_parent_row(row.clone(), expr.ty().type_oid)?;
        }
        match expr {
            Expr::Const { value, .. } => value.convert_to_current_row_types(self.env)?,
            Expr::Param { number, .. } => {
                self.params.record_reference(*number, 0)?;
            }
            Expr::Aggregate(call) => call.name = self.require_proc(call.proc_oid)?.proname.clone(),
            Expr::WindowFunc(call) => call.name = self.require_proc(call.proc_oid)?.proname.clone(),
            Expr::Row { fields, ty, .. } if ty.type_oid != types::RECORD => {
                let mut stored = std::mem::take(fields).into_iter();
                for column in self.catalog.composite_desc(ty.type_oid)?.attrs.iter() {
                    fields.push(match stored.next() {
                        _ if column.dropped => make_const(Datum::Null, types::INT4),
                        Some(field) if field.ty().type_oid == column.type_oid => field,
                        Some(field) => {
                            self.old_and_new_field_types = Some([field.ty().type_oid, column.type_oid]);
                            self.cast_if_type_changed(field, column_type(column))?
                        }
                        None => Expr::Const { value: Datum::Null, ty: column_type(column) },
                    });
                }
            }
            Expr::FieldSelect { name, arg, field, ty } if arg.ty().type_oid != types::RECORD => {
                let desc = self.catalog.composite_desc(arg.ty().type_oid)?;
                let column = usize::try_from(*field - 1).ok().and_then(|at| desc.attrs.get(at));
                let Some(column) = column.filter(|column| !column.dropped) else {
                    *expr = Expr::Const { value: Datum::Null, ty: *ty };
                    return Ok(());
                };
                *name = column.name.clone();
                if column.type_oid != ty.type_oid {
                    let expected = std::mem::replace(ty, column_type(column));
                    *expr = self.cast_if_type_changed(expr.clone(), expected)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Applies an assignment cast to a value in a stored expression if its type no longer matches `target`, because one
    /// of the two types has changed.
    fn cast_if_type_changed(&mut self, value: Expr, target: ColumnType) -> PgResult<Expr> {
        if value.ty().type_oid == target.type_oid {
            return Ok(value);
        }
        let cast = self.coerce_to_target(
            value.clone(),
            target.type_oid,
            target.typmod,
            CoercionContext::Assignment,
            false,
            None,
        )?;
        // Without a cast, evaluation may fail, but the definition can still be printed and dumped.
        Ok(cast.unwrap_or_else(|| Expr::CoerceViaIo { arg: Box::new(value), ty: target, explicit: true }))
    }
}
