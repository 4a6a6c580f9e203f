//! Compiles row expressions and subscripts.

use super::Compiler;
use crate::program::{AssignmentTarget, MakeRow, PartialAssignOp, Step, SubscriptContainer, SubscriptOp};
use crate::slot::Slot;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use redoubt_functions::extension::TextSubscriptHandler;
use redoubt_functions::{Attribute, Datum, Oid, TupleDesc, types};

impl crate::builder::Builder<'_> {
    /// Returns the tuple descriptor of a row constructor's result.
    pub(crate) fn row_desc(
        &self,
        fields: &[Expr],
        names: &[std::sync::Arc<str>],
        ty: ColumnType,
    ) -> PgResult<TupleDesc> {
        if ty.type_oid != types::RECORD {
            return self.ctx.env.composite_desc(ty.type_oid);
        }
        let mut attrs = anonymous_record_desc(fields.iter().map(Expr::ty)).attrs.to_vec();
        for (attr, name) in attrs.iter_mut().zip(names) {
            (attr.name, attr.dropped) = (name.clone(), name.is_empty());
        }
        Ok(TupleDesc::new(attrs))
    }
}

impl Compiler<'_, '_> {
    pub(super) fn emit_row(
        &mut self,
        fields: &[Expr],
        names: &[std::sync::Arc<str>],
        ty: ColumnType,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        let (first_field, _) = self.emit_args(fields)?;
        let desc = self.builder.row_desc(fields, names, ty)?;
        let (field_count, type_oid) = (fields.len() as u32, ty.type_oid);
        self.emit_step(target, |out| {
            Step::MakeRow(Box::new(MakeRow {
                first_field_slot: first_field,
                field_count,
                type_oid,
                desc,
                out,
            }))
        })
    }

    /// Compiles a row comparison. The first unequal pair of fields decides the result, and later pairs are not
    /// evaluated.
    pub(super) fn emit_row_compare(
        &mut self,
        calls: &[Call],
        equalities: &[Call],
        op: RowCompareOp,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        let (out, mut ends) = (self.builder.new_slot(), Vec::with_capacity(calls.len()));
        for (call, equality) in calls.iter().zip(equalities) {
            let ((args, count), condition) = (self.emit_args(&call.args)?, self.builder.new_slot());
            let (function, site) = (self.implementation_or_error(equality)?, self.add_call_site(equality));
            self.steps.push(Step::Call { function, args, count, strict: true, out: condition, site });
            let differs = self.emit_jump(Step::JumpUnless { condition, to: 0 });
            let next = self.emit_jump(Step::Jump(0));
            self.patch_jumps(&[differs]);
            let (function, site) = (self.implementation_or_error(call)?, self.add_call_site(call));
            self.steps.push(Step::Call { function, args, count, strict: true, out, site });
            ends.push(self.emit_jump(Step::Jump(0)));
            self.patch_jumps(&[next]);
        }
        let or_equal = matches!(op, RowCompareOp::LessEqual | RowCompareOp::GreaterEqual);
        let from = self.builder.constant_slot(Datum::Bool(or_equal));
        self.steps.push(Step::Copy { from, to: out });
        self.patch_jumps(&ends);
        Ok(self.copy_to_target(out, target))
    }

    pub(super) fn emit_subscript(
        &mut self,
        arg: &Expr,
        indexes: &[(Option<Expr>, Option<Expr>)],
        slice: bool,
        ty: ColumnType,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        let container_type = arg.ty().type_oid;
        let extension = self.extension_subscript_fns(container_type)?;
        let container = self.emit_expr(arg, None)?;
        let indexes = self.emit_subscript_indexes(indexes)?;
        self.emit_step(target, |out| {
            Step::Subscript(Box::new(SubscriptOp {
                extension,
                container,
                container_type,
                result_type: ty.type_oid,
                indexes,
                slice,
                out,
            }))
        })
    }

    /// Returns the subscripting functions of an extension's type, or of a domain over such a type.
    fn extension_subscript_fns(&self, type_oid: Oid) -> PgResult<Option<TextSubscriptHandler>> {
        match self.builder.ctx.env.type_info(type_oid)? {
            Some(info) if info.basetype != 0 => self.extension_subscript_fns(info.basetype),
            info => Ok(info.and_then(|info| info.extension?.subscript_handler)),
        }
    }

    fn emit_subscript_indexes(
        &mut self,
        indexes: &[(Option<Expr>, Option<Expr>)],
    ) -> PgResult<SubscriptSlots> {
        let mut slots = Vec::with_capacity(indexes.len());
        for (lower, upper) in indexes {
            let lower = lower.as_ref().map(|expr| self.emit_expr(expr, None)).transpose()?;
            let upper = upper.as_ref().map(|expr| self.emit_expr(expr, None)).transpose()?;
            slots.push((lower, upper));
        }
        Ok(slots.into())
    }

    pub(super) fn emit_partial_assignment(
        &mut self,
        store: &FieldOrElementAssignment,
        target: Option<Slot>,
    ) -> PgResult<Slot> {
        let old_value = self.emit_expr(&store.old, None)?;
        let type_oid = store.ty.type_oid;
        let part = match &store.part {
            AssignedPart::Field(field) => {
                let desc = self.builder.ctx.env.composite_desc(type_oid)?;
                AssignmentTarget::Field { field: *field, type_oid, desc }
            }
            AssignedPart::Subscript { indexes, slice } => {
                let info = self.builder.ctx.env.type_info(type_oid)?;
                let container = match info {
                    _ if type_oid == types::JSONB => SubscriptContainer::Jsonb,
                    Some(info) if info.is_array() => SubscriptContainer::Array(info.elem),
                    _ => self
                        .extension_subscript_fns(type_oid)?
                        .map_or(SubscriptContainer::FixedLength, SubscriptContainer::Extension),
                };
                AssignmentTarget::Subscript {
                    indexes: self.emit_subscript_indexes(indexes)?,
                    slice: *slice,
                    container,
                }
            }
        };
        let new_part = match is_nested_assignment(&store.new) {
            true => {
                // Fetch the old value of the field or element, which the nested assignment modifies.
                let was = self.builder.new_slot();
                self.steps.push(match &part {
                    AssignmentTarget::Field { field, desc, .. } => {
                        let column = &desc.attrs[*field as usize - 1];
                        Step::Field {
                            arg: old_value,
                            field: *field,
                            ty: (column.type_oid, column.typmod),
                            out: was,
                        }
                    }
                    AssignmentTarget::Subscript { indexes, slice, .. } => {
                        Step::Subscript(Box::new(SubscriptOp {
                            extension: None,
                            container: old_value,
                            container_type: type_oid,
                            result_type: store.new.ty().type_oid,
                            indexes: indexes.clone(),
                            slice: *slice,
                            out: was,
                        }))
                    }
                });
                self.case_test_slots.push(was);
                let new = self.emit_expr(&store.new, None);
                self.case_test_slots.pop();
                new?
            }
            false => self.emit_expr(&store.new, None)?,
        };
        self.emit_step(target, |out| {
            Step::Store(Box::new(PartialAssignOp { old_value, part, new_part, out }))
        })
    }
}

/// Slots of lower and upper subscripts.
type SubscriptSlots = Box<[(Option<Slot>, Option<Slot>)]>;

/// Whether the new value of a field or element is computed from its old value, as in a nested assignment.
fn is_nested_assignment(new: &Expr) -> bool {
    match new {
        Expr::Store(store) => matches!(store.old, Expr::CaseTest(_)) || is_nested_assignment(&store.old),
        Expr::Relabel { arg, .. } => is_nested_assignment(arg),
        _ => false,
    }
}

/// The descriptor of an anonymous record: columns f1, f2, ...
pub(crate) fn anonymous_record_desc(columns: impl Iterator<Item = ColumnType>) -> TupleDesc {
    let attrs: Vec<Attribute> = columns
        .enumerate()
        .map(|(index, ty)| {
            let mut attr = Attribute::new(format!("f{}", index + 1), ty.type_oid).with_typmod(ty.typmod);
            attr.collation = ty.collation;
            attr
        })
        .collect();
    TupleDesc::new(attrs)
}
