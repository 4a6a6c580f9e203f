//! Casts of values whose types are only known at run time, such as query results that are assigned to variables
//! (PostgreSQL's `exec_cast_value`).

use super::activation::{CastKey, needs_no_snapshot};
use super::machine::Machine;
use redoubt_analyze::query::ColumnType;
use redoubt_analyze::{AnalyzeContext, ExpressionTableInfo, Params, analyze_column_conversion};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Datum, Env, Oid, RecordValue, TupleDesc, io, types};
use redoubt_plan::{RowProgram, compile_row_program};
use redoubt_statement::plan_cache::PlanConditions;
use redoubt_statement::scope::StatementScope;
use rustc_hash::FxHashMap;
use std::cell::RefCell;
use std::sync::Arc;

/// The type given to a NULL that is used in place of a missing value.
pub(super) const UNKNOWN_TYPE: ColumnType = ColumnType { type_oid: types::UNKNOWN, typmod: -1, collation: 0 };

/// The session's cache of compiled casts, keyed by the source and target types and type modifiers.
#[derive(Default)]
pub(crate) struct CastCache(RefCell<FxHashMap<CastKey, Arc<CompiledCast>>>);

struct CompiledCast {
    /// The conditions under which the compiled cast remains valid. `None` if other sessions were changing the catalogs
    /// during compilation. The cast is then used only once.
    validity_conditions: Option<PlanConditions>,
    /// The compiled cast. `None` if the value must be converted through its text form.
    program: Option<Arc<RowProgram>>,
    needs_no_snapshot: bool,
}

impl Machine<'_> {
    /// Casts a value from one type to another, using the rules for assignment.
    #[inline]
    pub fn cast(&mut self, value: Datum, from: ColumnType, to: (Oid, i32)) -> PgResult<Datum> {
        if from.type_oid == to.0 && (to.1 < 0 || to.1 == from.typmod) {
            return Ok(value);
        }
        self.cast_to_other_type(value, from, to)
    }

    #[inline(never)]
    fn cast_to_other_type(&mut self, value: Datum, from: ColumnType, to: (Oid, i32)) -> PgResult<Datum> {
        if value.is_null() && from.type_oid == types::UNKNOWN {
            // Cast the NULL from the base type, because only a domain can reject it.
            let base = self.domain_base_type(ColumnType { type_oid: to.0, typmod: to.1, collation: 0 })?;
            return self.cast(value, base, to);
        }
        if let Datum::Record(record) = &value
            && let Some(desc) = composite_columns(&*self.cached_scope()?, to.0)?
        {
            return self.cast_row(record, to.0, &desc);
        }
        if let Datum::Record(record) = &value
            && let Some((base, desc)) = self.domain_composite_base(to.0)?
            && from.type_oid != base
        {
            let row = self.cast_row(record, base, &desc)?;
            return self.cast(row, ColumnType { type_oid: base, typmod: -1, collation: 0 }, to);
        }
        let number = self.activation.cast_program_index(((from.type_oid, from.typmod), to));
        if !self.is_program_verified(number)? {
            return self.revalidate_and_cast(number, value, from, to);
        }
        self.non_variable_input_slots(number)[0].set(value);
        let output = self.run_verified_program(number)?;
        Ok(self.take_output(output).datum)
    }

    #[inline(never)]
    fn revalidate_and_cast(
        &mut self,
        number: usize,
        value: Datum,
        from: ColumnType,
        to: (Oid, i32),
    ) -> PgResult<Datum> {
        let (casts, key) = (&self.caller.routines.casts.0, ((from.type_oid, from.typmod), to));
        let known = casts.borrow().get(&key).cloned();
        let may_be_marked = known.as_ref().is_none_or(|cast| cast.needs_no_snapshot);
        let scope = if may_be_marked { self.up_to_date_scope()? } else { self.cached_scope()? };
        let cast = match known
            .filter(|cast| cast.validity_conditions.as_ref().is_some_and(|made| made.are_unchanged(&scope)))
        {
            Some(cast) => cast,
            None => {
                let cast = Arc::new(self.compile_cast(&scope, from, to)?);
                casts.borrow_mut().insert(key, cast.clone());
                cast
            }
        };
        let Some(program) = &cast.program else {
            let env = scope.env();
            return match value {
                Datum::Null => io::domain_checked_null(to.0, &env),
                _ => io::input(to.0, to.1, &io::output_text(&value, from.type_oid, &env)?, &env),
            };
        };
        self.link_program(
            number,
            program,
            ColumnType { type_oid: to.0, typmod: to.1, collation: 0 },
            std::iter::empty(),
        );
        if may_be_marked && cast.needs_no_snapshot && cast.validity_conditions.is_some() {
            self.mark_program_verified(number, &scope, std::iter::empty());
        }
        self.non_variable_input_slots(number)[0].set(value);
        Ok(self.run_linked_program(number, &scope)?.datum)
    }

    /// If the type is a domain over a composite type, returns that composite type and its columns.
    pub fn domain_composite_base(&mut self, type_oid: Oid) -> PgResult<Option<(Oid, TupleDesc)>> {
        let base = self.domain_base_type(ColumnType { type_oid, typmod: -1, collation: 0 })?.type_oid;
        if base == type_oid {
            return Ok(None);
        }
        Ok(composite_columns(&*self.cached_scope()?, base)?.map(|desc| (base, desc)))
    }

    fn compile_cast(
        &self,
        scope: &StatementScope<'_>,
        from: ColumnType,
        to: (Oid, i32),
    ) -> PgResult<CompiledCast> {
        let recording = scope.catalog().start_recording();
        let attribute = Attribute::new("value", from.type_oid);
        let attribute = Attribute { typmod: from.typmod, collation: from.collation, ..attribute };
        let desc = TupleDesc::new(vec![attribute]);
        let table = ExpressionTableInfo { name: "value".into(), relid: 0, desc: desc.clone(), row_type: 0 };
        let env = scope.env();
        let params = Params::with_fixed_types(Vec::new());
        let context =
            AnalyzeContext { catalog: scope.catalog(), env: &env, search_path: &scope.search_path, params };
        let expr = analyze_column_conversion(None, 1, to, &table, context)?;
        let settings = self.caller.tx.planner_settings();
        let is_self_contained = expr.as_ref().is_some_and(needs_no_snapshot);
        let program = match expr {
            None => None,
            Some(expr) => Some(self.caller.tx.with_planner(scope, &settings, |planner| {
                compile_row_program(&[expr], &desc, planner).map(Arc::new)
            })?),
        };
        Ok(CompiledCast {
            validity_conditions: PlanConditions::from_recording(scope, recording),
            program,
            needs_no_snapshot: is_self_contained,
        })
    }

    /// Converts a row to a different row type, matching columns by position (PostgreSQL's `exec_move_row`). Missing
    /// columns become NULL, and extra columns are dropped.
    pub fn cast_row(&mut self, record: &RecordValue, type_oid: Oid, desc: &TupleDesc) -> PgResult<Datum> {
        let mut given = record.desc.attrs.iter().zip(record.fields.iter()).filter(|(attr, _)| !attr.dropped);
        let mut fields = Vec::with_capacity(desc.len());
        for attribute in desc.attrs.iter() {
            if attribute.dropped {
                fields.push(Datum::Null);
                continue;
            }
            let (value, from) = match given.next() {
                Some((from, value)) => (value.clone(), column_type(from)),
                None => (Datum::Null, UNKNOWN_TYPE),
            };
            fields.push(self.cast(value, from, (attribute.type_oid, attribute.typmod))?);
        }
        let record = RecordValue { type_oid, desc: desc.clone(), fields: fields.into() };
        Ok(Datum::Record(Arc::new(record)))
    }

    /// Converts a value to text with its output function, for RAISE and EXECUTE.
    pub fn value_to_text(&mut self, value: &Datum, type_oid: Oid) -> PgResult<String> {
        let scope = self.cached_scope()?;
        io::output_string(value, type_oid, &scope.env())
    }

    /// Evaluates an expression as an integer. Returns `None` for NULL.
    pub fn eval_integer(&mut self, expression: &super::expression::Expression) -> PgResult<Option<i32>> {
        let value = if self.is_program_verified(expression.program_index)? {
            let (output, ty) = self
                .run_verified_program(expression.program_index)
                .map_err(|error| expression.annotate_program_error(error))?;
            if let (Datum::Int4(value), types::INT4) = (&self.values[output], ty.type_oid) {
                return Ok(Some(*value));
            }
            self.take_output((output, ty))
        } else {
            self.evaluate_slow_path(expression)?
        };
        match self.cast(value.datum, value.ty, (types::INT4, -1))? {
            Datum::Int4(value) => Ok(Some(value)),
            _ => Ok(None),
        }
    }

    /// Evaluates an expression as a condition. NULL counts as false.
    pub fn eval_condition(&mut self, expression: &super::expression::Expression) -> PgResult<bool> {
        let value = if self.is_program_verified(expression.program_index)? {
            let (output, ty) = self
                .run_verified_program(expression.program_index)
                .map_err(|error| expression.annotate_program_error(error))?;
            if ty.type_oid == types::BOOL {
                return Ok(matches!(self.values[output], Datum::Bool(true)));
            }
            self.take_output((output, ty))
        } else {
            self.evaluate_slow_path(expression)?
        };
        Ok(matches!(self.cast(value.datum, value.ty, (types::BOOL, -1))?, Datum::Bool(true)))
    }
}

/// Returns the columns of a composite type, or `None` for any other type.
fn composite_columns(scope: &StatementScope<'_>, type_oid: Oid) -> PgResult<Option<TupleDesc>> {
    if type_oid == types::RECORD || scope.catalog().require_type_info(type_oid)?.typtype != 'c' {
        return Ok(None);
    }
    scope.env().composite_desc(type_oid).map(Some)
}

pub(super) fn column_type(attribute: &Attribute) -> ColumnType {
    ColumnType { type_oid: attribute.type_oid, typmod: attribute.typmod, collation: attribute.collation }
}

/// Returns the error for assigning a non-composite value to a record variable.
pub(super) fn not_a_row_error() -> PgError {
    PgError::new(code::DATATYPE_MISMATCH, "cannot assign non-composite value to a record variable")
}
