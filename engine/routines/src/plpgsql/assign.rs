//! Assignment to variables and to their fields and elements (PostgreSQL's `exec_assign_value` and `exec_move_row`).

use super::cast::{UNKNOWN_TYPE, column_type, not_a_row_error};
use super::expression::{ResultColumns, TypedValue};
use super::machine::Machine;
use super::program::{AssignmentPathStep, Slot, Target, VariableType};
use redoubt_analyze::query::ColumnType;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::TextSubscriptHandler;
use redoubt_functions::limits::reserve_elements;
use redoubt_functions::{
    ArrayValue, Datum, MAX_ARRAY_SIZE, Oid, RecordValue, TupleDesc, assign_element, assign_slice, types,
};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// A field selection or subscript in an assignment target, with its subscripts evaluated.
enum ResolvedTargetStep {
    Field(Arc<str>),
    Element(Vec<i32>),
    /// The subscripts of a `jsonb` or `hstore` value.
    Keys(Vec<TypedValue>),
    Slice(Vec<(Option<i32>, Option<i32>)>),
}

impl Machine<'_> {
    /// Assigns a value to a target, which is a variable or a part of one.
    pub fn assign(&mut self, target: &Target, value: TypedValue) -> PgResult<()> {
        if target.path.is_empty() {
            return self.set_variable(target.slot, value);
        }
        let ty = self.variable_type(target.slot);
        let is_array = matches!(self.values[target.slot], Datum::Array(_));
        let places = match &target.path[..] {
            [AssignmentPathStep::Subscript { slice: false, upper: Some(index), .. }] if is_array => {
                let subscript = self.evaluate_subscript(index)?;
                if let Some(element) = self.element_for_scalar(target.slot, ty, subscript, &value) {
                    element.set(value.datum);
                    return Ok(());
                }
                &[ResolvedTargetStep::Element(vec![subscript])][..]
            }
            [AssignmentPathStep::Field(name)] => &[ResolvedTargetStep::Field(name.clone())][..],
            path => &self.resolve_steps(path, target.slot)?[..],
        };
        // Move the old value out of the variable, so that a large array or row does not have to be copied.
        let old = std::mem::replace(&mut self.values[target.slot], Datum::Null);
        let name = &self.function.variables[target.slot].name;
        let (value, result) = match self.replace_field_or_element(old, ty, places, value, name) {
            Ok(new) => (new, Ok(())),
            Err((error, old)) => (old, Err(error)),
        };
        value.check_nesting()?;
        self.values[target.slot].set(value);
        result
    }

    /// Returns an existing element of the array variable of type `ty`, if `value` can replace it without a cast, a
    /// check or a copy of the array.
    #[inline]
    fn element_for_scalar(
        &mut self,
        slot: Slot,
        ty: ColumnType,
        subscript: i32,
        value: &TypedValue,
    ) -> Option<&mut Datum> {
        let Datum::Array(array) = &mut self.values[slot] else { return None };
        let is_plain = is_built_in(ty.type_oid)
            && ty.typmod < 0
            && value.ty.type_oid == array.elem_type
            && !matches!(value.datum, Datum::Record(_) | Datum::Array(_));
        let ([dimension], true) = (&array.dims[..], is_plain) else { return None };
        let at = usize::try_from(i64::from(subscript) - i64::from(dimension.lower_bound)).ok()?;
        Arc::get_mut(array)?.elems.get_mut(at)
    }

    /// Executes `x := array_append(x, element)` without copying the array. Returns false for any other assignment.
    pub fn append_in_place(
        &mut self,
        target: &Target,
        value: &super::expression::Expression,
    ) -> PgResult<bool> {
        let Datum::Array(array) = &self.values[target.slot] else { return Ok(false) };
        let ([dimension], []) = (&array.dims[..], &target.path[..]) else { return Ok(false) };
        if dimension.lower_bound.checked_add(dimension.len + 1).is_none() {
            return Ok(false);
        }
        let element_type = array.elem_type;
        let Some(element) = value.eval_appended_element(target.slot, self)? else { return Ok(false) };
        let element =
            self.cast(element.datum, element.ty, (element_type, self.variable_type(target.slot).typmod))?;
        let Datum::Array(array) = &mut self.values[target.slot] else {
            unreachable!("expressions assign nothing")
        };
        let array = Arc::make_mut(array);
        reserve_elements(&mut array.elems, 1)?;
        redoubt_functions::memory::check_memory_limit()?;
        array.elems.push(element);
        array.dims[0].len += 1;
        Ok(true)
    }

    /// Assigns a value to a whole variable, casting it if necessary.
    #[inline]
    pub fn set_variable(&mut self, slot: Slot, value: TypedValue) -> PgResult<()> {
        if let VariableType::Scalar(ty) = &self.function.variables[slot].ty
            && (ty.type_oid, ty.typmod) == (value.ty.type_oid, -1)
            && !value.datum.is_null()
        {
            value.datum.check_nesting()?;
            self.values[slot].set(value.datum);
            return Ok(());
        }
        self.set_variable_with_cast(slot, value)
    }

    fn set_variable_with_cast(&mut self, slot: Slot, value: TypedValue) -> PgResult<()> {
        let function = self.function;
        let variable = &function.variables[slot];
        let new = match &variable.ty {
            VariableType::CaseValue => value.datum,
            VariableType::Scalar(ty) => self.cast(value.datum, value.ty, (ty.type_oid, ty.typmod))?,
            VariableType::Record => match value.datum {
                Datum::Null | Datum::Record(_) => value.datum,
                _ => return Err(not_a_row_error()),
            },
            VariableType::Row(ty, desc) => match &value.datum {
                Datum::Null => Datum::Null,
                Datum::Record(record) if record.type_oid == ty.type_oid => value.datum,
                Datum::Record(record) => {
                    let desc = self.current_composite_columns(ty.type_oid, desc)?;
                    self.cast_row(record, ty.type_oid, &desc)?
                }
                Datum::Text(_) => self.cast(value.datum, value.ty, (ty.type_oid, -1))?,
                _ => return Err(not_a_row_error()),
            },
        };
        if variable.not_null && new.is_null() {
            let message =
                format!("null value cannot be assigned to variable \"{}\" declared NOT NULL", variable.name);
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
        }
        new.check_nesting()?;
        self.values[slot].set(new);
        Ok(())
    }

    fn subscript_handler(&mut self, ty: ColumnType) -> PgResult<Option<TextSubscriptHandler>> {
        if is_built_in(ty.type_oid) {
            return Ok(None);
        }
        Ok(self
            .cached_scope()?
            .catalog()
            .require_type_info(ty.type_oid)?
            .extension
            .and_then(|code| code.subscript_handler))
    }

    /// Returns the type of a variable, or of the nested field that `places` selects in it. Returns `None` unless every
    /// item of `places` names an existing field.
    fn type_at_path(&mut self, slot: Slot, places: &[ResolvedTargetStep]) -> Option<ColumnType> {
        let mut ty = self.variable_type(slot);
        for (depth, place) in places.iter().enumerate() {
            let ResolvedTargetStep::Field(name) = place else { return None };
            let desc = match self.record_columns(slot).filter(|_| depth == 0) {
                Some((_, desc)) => desc.clone(),
                None => self.row_of_nulls(ty.type_oid).ok()?.desc,
            };
            ty = column_type(&desc.attrs[desc.position(name)?]);
        }
        Some(ty)
    }

    /// Returns a `jsonb` or `hstore` value with the part at `keys` replaced.
    fn replace_at_key_path(
        &mut self,
        old: &Datum,
        ty: ColumnType,
        keys: &[TypedValue],
        value: TypedValue,
    ) -> PgResult<Datum> {
        let mut cast = |value: &TypedValue, target| self.cast(value.datum.clone(), value.ty, (target, -1));
        let new = cast(&value, if ty.type_oid == types::JSONB { types::JSONB } else { types::TEXT })?;
        let is_index = |key: &TypedValue| {
            ty.type_oid == types::JSONB && matches!(key.datum, Datum::Int2(_) | Datum::Int4(_))
        };
        let keys: Vec<Datum> = keys
            .iter()
            .map(|key| cast(key, if is_index(key) { types::INT4 } else { types::TEXT }))
            .collect::<PgResult<_>>()?;
        match (self.subscript_handler(ty)?, &keys[..]) {
            (None, _) => redoubt_exec::store_in_jsonb(old, keys.iter(), &new),
            (Some(subscript), [key]) => (subscript.assign)(old, key, &new),
            (Some(_), _) => {
                Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "hstore allows only one subscript"))
            }
        }
    }

    fn resolve_steps(
        &mut self,
        path: &[AssignmentPathStep],
        slot: Slot,
    ) -> PgResult<Vec<ResolvedTargetStep>> {
        let mut places = Vec::with_capacity(path.len());
        let mut steps = path.iter().peekable();
        while let Some(step) = steps.next() {
            let AssignmentPathStep::Subscript { .. } = step else {
                if let AssignmentPathStep::Field(name) = step {
                    places.push(ResolvedTargetStep::Field(name.clone()));
                }
                continue;
            };
            if let Some(ty) = self.type_at_path(slot, &places)
                && (ty.type_oid == types::JSONB || self.subscript_handler(ty)?.is_some())
            {
                let keys = std::iter::once(step).chain(steps).map(|step| match step {
                    AssignmentPathStep::Subscript { slice: false, upper: Some(key), .. } => {
                        self.evaluate(key)
                    }
                    _ => Err(PgError::new(
                        code::DATATYPE_MISMATCH,
                        "a value with keys has no slices or fields",
                    )),
                });
                places.push(ResolvedTargetStep::Keys(keys.collect::<PgResult<_>>()?));
                break;
            }
            let (mut bounds, mut is_slice) = (Vec::new(), false);
            let mut next = Some(step);
            while let Some(AssignmentPathStep::Subscript { slice, lower, upper }) = next {
                is_slice |= slice;
                let lower = lower.as_ref().map(|bound| self.evaluate_subscript(bound)).transpose()?;
                let upper = upper.as_ref().map(|bound| self.evaluate_subscript(bound)).transpose()?;
                bounds.push((*slice, lower, upper));
                next = steps.next_if(|step| matches!(step, AssignmentPathStep::Subscript { .. }));
            }
            places.push(match is_slice {
                false => ResolvedTargetStep::Element(
                    bounds.into_iter().filter_map(|(_, _, upper)| upper).collect(),
                ),
                // In a list that contains slices, a single subscript `n` means the slice `1:n`.
                true => ResolvedTargetStep::Slice(
                    bounds
                        .into_iter()
                        .map(|(slice, lower, upper)| if slice { (lower, upper) } else { (Some(1), upper) })
                        .collect(),
                ),
            });
        }
        Ok(places)
    }

    fn evaluate_subscript(&mut self, expression: &super::expression::Expression) -> PgResult<i32> {
        self.eval_integer(expression)?.ok_or_else(|| {
            PgError::new(code::NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null")
        })
    }

    /// Returns `old` with one field or element replaced by `value`. On failure, returns the error together with the
    /// unchanged old value.
    fn replace_field_or_element(
        &mut self,
        old: Datum,
        ty: ColumnType,
        places: &[ResolvedTargetStep],
        value: TypedValue,
        name: &str,
    ) -> Result<Datum, (PgError, Datum)> {
        let Some((place, rest)) = places.split_first() else {
            let cast = self.cast(value.datum, value.ty, (ty.type_oid, ty.typmod));
            return cast.map_err(|error| (error, old));
        };
        match place {
            ResolvedTargetStep::Keys(keys) => {
                self.replace_at_key_path(&old, ty, keys, value).map_err(|error| (error, old))
            }
            ResolvedTargetStep::Field(field)
                if matches!(&old, Datum::Record(row) if row.type_oid == ty.type_oid)
                    || !self.is_domain(ty) =>
            {
                self.replace_field(old, ty, field, rest, value, name)
            }
            // For a domain, modify the base value and cast it back, so that the constraints check the whole value.
            ResolvedTargetStep::Field(field) => {
                let new = self.domain_base_type(ty).and_then(|base| {
                    let row = self
                        .replace_field(old.clone(), base, field, rest, value, name)
                        .map_err(|(error, _)| error)?;
                    self.cast(row, base, (ty.type_oid, ty.typmod))
                });
                new.map_err(|error| (error, old))
            }
            ResolvedTargetStep::Element(subscripts)
                if rest.is_empty() && can_assign_in_place(&old, subscripts) && !self.is_domain(ty) =>
            {
                self.replace_element_in_place(old, ty, subscripts[0], value)
            }
            ResolvedTargetStep::Element(_) | ResolvedTargetStep::Slice(_) => {
                let new = self.replace_element(&old, ty, place, rest, value, name);
                new.map_err(|error| (error, old))
            }
        }
    }

    fn replace_field(
        &mut self,
        old: Datum,
        ty: ColumnType,
        field: &str,
        rest: &[ResolvedTargetStep],
        value: TypedValue,
        name: &str,
    ) -> Result<Datum, (PgError, Datum)> {
        let mut record = match old {
            Datum::Record(record) => record,
            Datum::Null if ty.type_oid == types::RECORD => {
                return Err((redoubt_analyze::unassigned_record_error(name), Datum::Null));
            }
            Datum::Null => match self.row_of_nulls(ty.type_oid) {
                Ok(record) => Arc::new(record),
                Err(error) => return Err((error, Datum::Null)),
            },
            other => return Err((not_a_row_error(), other)),
        };
        if let Err(error) = self.update_row_columns(&mut record) {
            return Err((error, Datum::Record(record)));
        }
        let Some(at) = record.desc.position(field) else {
            let message = format!("record \"{name}\" has no field \"{field}\"");
            let error = PgError::new(code::UNDEFINED_COLUMN, message);
            return Err((error, Datum::Record(record)));
        };
        let ty = column_type(&record.desc.attrs[at]);
        let part = record.fields[at].clone();
        match self.replace_field_or_element(part, ty, rest, value, field) {
            Ok(new) => {
                match Arc::get_mut(&mut record) {
                    Some(own) => own.fields[at] = new,
                    None => {
                        let mut copy = (*record).clone();
                        copy.fields[at] = new;
                        record = Arc::new(copy);
                    }
                }
                Ok(Datum::Record(record))
            }
            Err((error, _)) => Err((error, Datum::Record(record))),
        }
    }

    /// Updates a row value to its type's current columns. This also supplies the column names, which a row that was
    /// read from a table column lacks.
    fn update_row_columns(&mut self, row: &mut Arc<RecordValue>) -> PgResult<()> {
        if row.type_oid != types::RECORD && !self.has_trigger_table_columns(row) {
            // The type may have been dropped while the variable still holds a value of it.
            let now = self.catalog_lookup(|catalog| Ok(catalog.composite_desc(row.type_oid)))?;
            if let Ok(desc) = now
                && !crate::routine::have_same_columns(&row.desc, &desc)
            {
                *row = Arc::new(row.convert_to(&desc, &self.cached_scope()?.env())?);
            }
        }
        Ok(())
    }

    /// Returns a row of a composite type in which all fields are NULL.
    fn row_of_nulls(&mut self, type_oid: Oid) -> PgResult<RecordValue> {
        let scope = self.cached_scope()?;
        let shown = |scope: &redoubt_statement::scope::StatementScope<'_>| {
            scope.catalog().format_type(type_oid, None, &scope.search_path)
        };
        if scope.catalog().require_type_info(type_oid)?.typtype != 'c' {
            let message = format!("cannot assign to a field of a value of type {}", shown(&scope)?);
            return Err(PgError::new(code::DATATYPE_MISMATCH, message));
        }
        let desc = scope.catalog().composite_desc(type_oid)?;
        let fields = vec![Datum::Null; desc.len()].into();
        Ok(RecordValue { type_oid, desc, fields })
    }

    fn replace_element(
        &mut self,
        old: &Datum,
        ty: ColumnType,
        place: &ResolvedTargetStep,
        rest: &[ResolvedTargetStep],
        value: TypedValue,
        name: &str,
    ) -> PgResult<Datum> {
        let scope = self.cached_scope()?;
        let (base, typmod) = scope.catalog().base_type(ty.type_oid, ty.typmod)?;
        let info = scope.catalog().require_type_info(base)?;
        if base == types::JSONB
            || info.extension.is_some_and(|extension| extension.subscript_handler.is_some())
        {
            return Err(PgError::unsupported(format!("assigning to a part of a {} variable", info.name)));
        }
        if !info.is_array() {
            let shown = scope.catalog().format_type(ty.type_oid, None, &scope.search_path)?;
            let message = format!("cannot subscript type {shown} because it does not support subscripting");
            return Err(PgError::new(code::DATATYPE_MISMATCH, message).at(Some(0)));
        }
        let empty = || Arc::new(ArrayValue::empty(info.elem));
        let array = if let Datum::Array(array) = old { array.clone() } else { empty() };
        let element = ColumnType { type_oid: info.elem, typmod, collation: ty.collation };
        let new = match place {
            ResolvedTargetStep::Slice(bounds) => {
                let source = self.cast(value.datum, value.ty, (base, typmod))?;
                match source {
                    Datum::Array(source) => assign_slice(&array, bounds, &source)?,
                    // Assigning NULL to a slice stores nothing, but turns a NULL array into an empty one.
                    _ if old.is_null() => ArrayValue::empty(info.elem),
                    _ => return Ok(old.clone()),
                }
            }
            ResolvedTargetStep::Element(subscripts) => {
                let part = if rest.is_empty() { Datum::Null } else { array_element(&array, subscripts) };
                let part = self
                    .replace_field_or_element(part, element, rest, value, name)
                    .map_err(|(error, _)| error)?;
                assign_element(&array, subscripts, part)?
            }
            ResolvedTargetStep::Field(_) | ResolvedTargetStep::Keys(_) => {
                unreachable!("the caller has met fields and keys")
            }
        };
        // Cast back to the variable's type, so that a domain's constraints check the whole array.
        let whole = ColumnType { type_oid: base, typmod, collation: ty.collation };
        self.cast(Datum::Array(Arc::new(new)), whole, (ty.type_oid, ty.typmod))
    }

    /// Whether a type is a domain, whose constraints may reject a value.
    fn is_domain(&mut self, ty: ColumnType) -> bool {
        // Ignore a lookup failure here. The type is looked up again later, and the error is reported then.
        self.domain_base_type(ty).is_ok_and(|base| base.type_oid != ty.type_oid)
    }

    /// Returns the base type if `ty` is a domain, and otherwise `ty` itself. To set a variable to NULL, a NULL of this
    /// type is created and then cast to the variable's type.
    pub fn domain_base_type(&mut self, ty: ColumnType) -> PgResult<ColumnType> {
        if is_built_in(ty.type_oid) {
            return Ok(ty);
        }
        let (type_oid, typmod) = self.catalog_lookup(|catalog| catalog.base_type(ty.type_oid, ty.typmod))?;
        Ok(ColumnType { type_oid, typmod, ..ty })
    }

    /// Replaces an existing array element, or appends one, without copying the array.
    fn replace_element_in_place(
        &mut self,
        old: Datum,
        ty: ColumnType,
        subscript: i32,
        value: TypedValue,
    ) -> Result<Datum, (PgError, Datum)> {
        let Datum::Array(mut array) = old else { unreachable!("the caller has looked") };
        let part = match self.cast(value.datum, value.ty, (array.elem_type, ty.typmod)) {
            Ok(part) => part,
            Err(error) => return Err((error, Datum::Array(array))),
        };
        let own = Arc::get_mut(&mut array).expect("the caller has looked");
        let at = (subscript - own.dims[0].lower_bound) as usize;
        if at == own.elems.len() {
            if let Err(error) = reserve_elements(&mut own.elems, 1) {
                return Err((error, Datum::Array(array)));
            }
            own.elems.push(part);
            own.dims[0].len += 1;
        } else {
            own.elems[at] = part;
        }
        Ok(Datum::Array(array))
    }

    /// Assigns the columns of a row to the targets, or NULLs if there is no row (PostgreSQL's `exec_move_row`).
    pub fn assign_row(
        &mut self,
        targets: &[Target],
        row: Option<&[Datum]>,
        columns: &ResultColumns,
    ) -> PgResult<()> {
        self.check_column_count(targets, columns.len())?;
        if let [only] = targets
            && only.path.is_empty()
            && (self.function.variables[only.slot].ty.is_row()
                || self.domain_composite_base(self.variable_type(only.slot).type_oid)?.is_some())
        {
            return self.assign_whole_row(only.slot, row, columns);
        }
        for (at, target) in targets.iter().enumerate() {
            let value = match (row.and_then(|row| row.get(at)), columns.get(at)) {
                (Some(datum), Some((_, ty))) if !datum.is_null() => {
                    TypedValue { datum: datum.clone(), ty: *ty }
                }
                _ => TypedValue { datum: Datum::Null, ty: UNKNOWN_TYPE },
            };
            self.assign(target, value)?;
        }
        Ok(())
    }

    fn assign_whole_row(
        &mut self,
        slot: Slot,
        row: Option<&[Datum]>,
        columns: &ResultColumns,
    ) -> PgResult<()> {
        let function = self.function;
        let wanted = match &function.variables[slot].ty {
            VariableType::Row(ty, desc) => {
                Some((ty.type_oid, self.current_composite_columns(ty.type_oid, desc)?))
            }
            VariableType::Scalar(ty) => self.domain_composite_base(ty.type_oid)?,
            VariableType::Record | VariableType::CaseValue => None,
        };
        // All rows of a query share one tuple descriptor.
        let descs = &mut self.activation.row_descs;
        descs.resize(descs.len().max(slot + 1), None);
        descs[slot].take_if(|desc| !desc_matches_columns(desc, columns));
        let desc = descs[slot].get_or_insert_with(|| super::returns::columns_to_desc(columns)).clone();
        let fields = match row {
            Some(row) => Box::from(&row[..columns.len()]),
            None => vec![Datum::Null; columns.len()].into(),
        };
        let record = RecordValue { type_oid: types::RECORD, desc, fields };
        let Some((type_oid, desc)) = wanted else {
            record.fields.iter().try_for_each(Datum::check_nesting)?;
            self.values[slot] = Datum::Record(Arc::new(record));
            return Ok(());
        };
        let datum = match row {
            Some(_) if record.matches_tuple_desc(&desc) => {
                Datum::Record(Arc::new(RecordValue { type_oid, desc, fields: record.fields }))
            }
            Some(_) => self.cast_row(&record, type_oid, &desc)?,
            None => super::returns::null_row(type_oid, &desc),
        };
        self.set_variable(slot, TypedValue { datum, ty: ColumnType { type_oid, ..UNKNOWN_TYPE } })
    }

    /// Returns the current columns of a composite type. This call or another session may have altered the type since
    /// the function was compiled.
    pub fn current_composite_columns(&mut self, type_oid: Oid, compiled: &TupleDesc) -> PgResult<TupleDesc> {
        if type_oid == types::RECORD {
            return Ok(compiled.clone());
        }
        // The type may have been dropped while the variable still exists.
        self.catalog_lookup(|catalog| match catalog.type_info(type_oid)? {
            Some(_) => catalog.composite_desc(type_oid),
            None => Ok(compiled.clone()),
        })
    }
}

fn desc_matches_columns(desc: &TupleDesc, columns: &ResultColumns) -> bool {
    desc.len() == columns.len()
        && desc.attrs.iter().zip(columns.iter()).all(|(attribute, (name, ty))| {
            Arc::ptr_eq(&attribute.name, name) && column_type(attribute) == *ty
        })
}

/// Whether an element can be replaced or appended in place, which requires that the array is not shared.
fn can_assign_in_place(old: &Datum, subscripts: &[i32]) -> bool {
    let (Datum::Array(array), [subscript]) = (old, subscripts) else { return false };
    let [dimension] = array.dims[..] else { return false };
    let at = i64::from(*subscript) - i64::from(dimension.lower_bound);
    let room = (array.elems.len() as i64 + 1).min(MAX_ARRAY_SIZE as i64);
    Arc::strong_count(array) == 1 && Arc::weak_count(array) == 0 && (0..room).contains(&at)
}

/// Returns an array element, or NULL if the subscripts are out of range.
fn array_element(array: &ArrayValue, subscripts: &[i32]) -> Datum {
    if subscripts.len() != array.dims.len() {
        return Datum::Null;
    }
    let mut offset = 0usize;
    for (dimension, subscript) in array.dims.iter().zip(subscripts) {
        let at = i64::from(*subscript) - i64::from(dimension.lower_bound);
        if at < 0 || at >= i64::from(dimension.len) {
            return Datum::Null;
        }
        offset = offset * dimension.len as usize + at as usize;
    }
    array.elems.get(offset).cloned().unwrap_or(Datum::Null)
}
