//! Converts composite values to the current definition of their type.
//!
//! A composite value has the fields that its type had when the value was created. In a variable, a cursor or a stored
//! definition it may outlive an ALTER TYPE, so code that reads or stores its fields as those of the type must convert
//! it first.

use crate::{Attribute, Datum, Env, Oid, RecordValue, TupleDesc, io, types};
use redoubt_error::PgResult;
use std::sync::Arc;

impl Datum {
    /// Converts all composite values within this datum to the current definitions of their types.
    ///
    /// # Errors
    /// Fails if a field cannot be converted.
    #[inline]
    pub fn convert_to_current_row_types(&mut self, env: &dyn Env) -> PgResult<()> {
        if matches!(self, Datum::Record(_) | Datum::Array(_) | Datum::Range(_) | Datum::Multirange(_))
            && self.has_outdated_composite(env)?
        {
            self.convert_nested_composites(env)?;
        }
        Ok(())
    }

    fn has_outdated_composite(&self, env: &dyn Env) -> PgResult<bool> {
        let parts = match self {
            Datum::Array(array) if crate::builtin_type(array.elem_type).is_none() => &array.elems[..],
            Datum::Record(row) if !matches!(row.type_oid, 0 | types::RECORD) => {
                if !row.matches_tuple_desc(&env.composite_desc(row.type_oid)?) {
                    return Ok(true);
                }
                &row.fields[..]
            }
            Datum::Range(range) | Datum::Multirange(range) => {
                let bounds = range.spans.iter().flat_map(|span| [span.lower.value(), span.upper.value()]);
                return bounds
                    .flatten()
                    .try_fold(false, |found, bound| Ok(found || bound.has_outdated_composite(env)?));
            }
            _ => &[],
        };
        parts.iter().try_fold(false, |found, part| Ok(found || part.has_outdated_composite(env)?))
    }

    #[cold]
    fn convert_nested_composites(&mut self, env: &dyn Env) -> PgResult<()> {
        let parts = match self {
            Datum::Array(array) => &mut Arc::make_mut(array).elems[..],
            Datum::Record(row) => {
                let row = Arc::make_mut(row);
                *row = row.convert_to(&env.composite_desc(row.type_oid)?, env)?;
                &mut row.fields[..]
            }
            Datum::Range(range) | Datum::Multirange(range) => {
                return Arc::make_mut(range)
                    .bounds_mut()
                    .try_for_each(|bound| bound.convert_to_current_row_types(env));
            }
            _ => &mut [],
        };
        parts.iter_mut().try_for_each(|part| part.convert_to_current_row_types(env))
    }

    /// Whether the datum could be a value of this type. Only the common built-in types are checked, and for any other
    /// type the result is true.
    #[inline]
    pub fn may_have_type(&self, type_oid: Oid) -> bool {
        let fits = match type_oid {
            types::BOOL => matches!(self, Datum::Bool(_)),
            types::INT2 => matches!(self, Datum::Int2(_)),
            types::INT4 => matches!(self, Datum::Int4(_)),
            types::INT8 => matches!(self, Datum::Int8(_)),
            types::OID | types::REGCLASS => matches!(self, Datum::Oid(_)),
            types::FLOAT4 => matches!(self, Datum::Float4(_)),
            types::FLOAT8 => matches!(self, Datum::Float8(_)),
            types::NUMERIC => matches!(self, Datum::Numeric(_)),
            types::TEXT | types::VARCHAR | types::BPCHAR | types::JSON => matches!(self, Datum::Text(_)),
            types::BYTEA => matches!(self, Datum::Bytea(_)),
            types::DATE => matches!(self, Datum::Date(_)),
            types::TIME => matches!(self, Datum::Time(_)),
            types::TIMESTAMP => matches!(self, Datum::Timestamp(_)),
            types::TIMESTAMPTZ => matches!(self, Datum::TimestampTz(_)),
            types::INTERVAL => matches!(self, Datum::Interval(_)),
            types::UUID => matches!(self, Datum::Uuid(_)),
            types::JSONB => matches!(self, Datum::Jsonb(_)),
            _ => true,
        };
        fits || self.is_null()
    }
}

impl RecordValue {
    /// Returns the field at `at`, if it exists and has this type and type modifier.
    #[inline]
    pub fn field_if_type_matches(&self, at: usize, (type_oid, typmod): (Oid, i32)) -> Option<&Datum> {
        let own = self.desc.attrs.get(at)?;
        let has_typmod = typmod < 0 || own.typmod == typmod || self.type_oid == types::RECORD;
        self.fields.get(at).filter(|_| own.type_oid == type_oid && has_typmod)
    }

    /// Returns a field as a value of this type and type modifier, converted through text if necessary. A field added
    /// after the row was created is NULL.
    ///
    /// # Errors
    /// Fails if the type's input function fails.
    #[inline]
    pub fn field_as_type(&self, at: usize, ty: (Oid, i32), env: &dyn Env) -> PgResult<Datum> {
        if let Some(field) = self.field_if_type_matches(at, ty) {
            return Ok(field.clone());
        }
        match self.fields.get(at).zip(self.desc.attrs.get(at)) {
            Some((field, own)) if !field.is_null() && !own.dropped => {
                io::input(ty.0, ty.1, &io::output_string(field, own.type_oid, env)?, env)
            }
            _ => Ok(Datum::Null),
        }
    }

    /// Whether the row's fields have the same types as the columns of `desc`.
    pub fn matches_tuple_desc(&self, desc: &TupleDesc) -> bool {
        let ty = |column: &Attribute| (!column.dropped).then_some((column.type_oid, column.typmod));
        Arc::ptr_eq(&self.desc.attrs, &desc.attrs)
            || self.desc.attrs.iter().map(ty).eq(desc.attrs.iter().map(ty))
    }

    /// Converts the row to another version of its type's columns.
    ///
    /// # Errors
    /// As [`RecordValue::field_as_type`].
    pub fn convert_to(&self, desc: &TupleDesc, env: &dyn Env) -> PgResult<RecordValue> {
        let fields = desc.attrs.iter().enumerate().map(|(at, column)| match column.dropped {
            true => Ok(Datum::Null),
            false => self.field_as_type(at, (column.type_oid, column.typmod), env),
        });
        Ok(RecordValue {
            type_oid: self.type_oid,
            desc: desc.clone(),
            fields: fields.collect::<PgResult<_>>()?,
        })
    }
}
