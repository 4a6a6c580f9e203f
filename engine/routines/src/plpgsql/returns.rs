//! Function results: RETURN NEXT, RETURN QUERY, and the final return value.

use super::cast::column_type;
use super::expression::{Expression, ResultColumns, SqlFragment};
use super::machine::Machine;
use super::program::QuerySource;
use super::query::{DynamicSql, RowStream};
use crate::routine::ResultShape;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::StoreWriter;
use redoubt_functions::{Attribute, Datum, Oid, RecordValue, TupleDesc, types};
use redoubt_version::Behavior;
use std::sync::Arc;

impl<'s> Machine<'s> {
    /// Executes RETURN NEXT.
    pub fn return_next(&mut self, value: Option<&Expression>) -> PgResult<()> {
        let Some(value) = value else {
            let row = match (self.result_from_output_params()?, &self.function.result_shape) {
                (Datum::Null, ResultShape::Row { type_oid, desc }) => null_row(*type_oid, desc),
                (row, _) => row,
            };
            return self.result_rows().push([row]);
        };
        let (expression, value) = (value, self.evaluate(value)?);
        let function = self.function;
        let result = match &function.result_shape {
            ResultShape::Void => Datum::Void,
            ResultShape::Scalar(oid) => match &value.datum {
                // A record variable with a single column represents a row of the one-column result.
                Datum::Record(row)
                    if expression.is_single_identifier()
                        && matches!(&row.desc.attrs[..], [only] if only.type_oid == *oid) =>
                {
                    row.fields[0].clone()
                }
                _ => self.cast(value.datum, value.ty, (*oid, -1))?,
            },
            ResultShape::Row { type_oid, desc } => match value.datum {
                Datum::Record(record) => convert_row_by_position(
                    self,
                    &record,
                    *type_oid,
                    desc,
                    "wrong record type supplied in RETURN NEXT",
                )?,
                // NULL becomes a row of NULLs.
                Datum::Null => null_row(*type_oid, desc),
                _ => return Err(not_composite_error()),
            },
            ResultShape::CallerDefinedRow => match value.datum {
                Datum::Record(record) => {
                    self.convert_to_expected_columns(record, "wrong record type supplied in RETURN NEXT")?
                }
                _ => return Err(not_composite_error()),
            },
        };
        self.result_rows().push([result])
    }

    fn result_rows(&mut self) -> &mut StoreWriter {
        self.result_rows.get_or_insert_with(|| Box::new(StoreWriter::new(self.caller.tx.work_limits())))
    }

    /// Converts a row to the columns that the caller expects, if the caller has specified any.
    fn convert_to_expected_columns(&self, record: Arc<RecordValue>, message: &str) -> PgResult<Datum> {
        match &self.expected_columns {
            None => Ok(Datum::Record(record)),
            Some(desc) => convert_row_by_position(self, &record, types::RECORD, desc, message),
        }
    }

    /// Executes RETURN QUERY.
    pub fn return_query(&mut self, rows: &QuerySource) -> PgResult<()> {
        let (last, mut count) = match rows {
            QuerySource::Query(_) => (self.open_row_stream(rows, no_tuples_error)?, 0),
            QuerySource::Execute(query, using) => {
                let mut dynamic = self.parse_dynamic(query, using)?;
                let count = self.run_all_but_last_statement(&mut dynamic)?;
                (self.open_dynamic_stream(&dynamic, no_tuples_error)?, count)
            }
        };
        count += self.append_stream_to_result(last)?;
        self.row_count = count;
        self.set_found(count > 0);
        Ok(())
    }

    /// Runs all but the last statement of a RETURN QUERY EXECUTE, and removes them from `dynamic`. Returns how many
    /// rows they added to the function's result.
    fn run_all_but_last_statement(&mut self, dynamic: &mut DynamicSql) -> PgResult<u64> {
        let earlier = dynamic.statements.len().saturating_sub(1);
        let mut count = 0;
        for statement in Vec::from_iter(dynamic.statements.drain(..earlier)) {
            let Some(rows) = self.start_dynamic_statement(dynamic, &statement)? else {
                return Err(no_tuples_error(&statement.kind.command_tag(), &dynamic.origin));
            };
            count += self.append_stream_to_result(rows)?;
        }
        Ok(count)
    }

    /// Checks a query's columns against the function's result type. Returns that type and its columns, if they are
    /// known.
    fn checked_result_type(&self, given: &TupleDesc) -> PgResult<Option<(Oid, TupleDesc)>> {
        let message = "structure of query does not match function result type";
        let function = self.function;
        let wanted = match &function.result_shape {
            ResultShape::Row { type_oid, desc } => Some((*type_oid, desc.clone())),
            ResultShape::Scalar(oid) => Some((*oid, TupleDesc::new(vec![Attribute::new("value", *oid)]))),
            ResultShape::Void => None,
            ResultShape::CallerDefinedRow => self.expected_columns.clone().map(|desc| (types::RECORD, desc)),
        };
        if let Some((_, desc)) = &wanted {
            check_columns(self, given, desc, message)?;
        }
        Ok(wanted)
    }

    /// If the function returns a domain over a composite type, checks a query's columns against that type's, and returns
    /// the type and its columns. Returns `None` if the query has one column of the domain itself.
    fn composite_under_result_domain(&mut self, given: &TupleDesc) -> PgResult<Option<(Oid, TupleDesc)>> {
        let ResultShape::Scalar(domain) = self.function.result_shape else { return Ok(None) };
        if redoubt_version::is_built_in(domain)
            || matches!(&given.attrs[..], [only] if only.type_oid == domain)
        {
            return Ok(None);
        }
        let scope = self.cached_scope()?;
        let base = scope.catalog().base_type(domain, -1)?.0;
        if scope.catalog().require_type_info(base)?.typtype != 'c' {
            return Ok(None);
        }
        let desc = scope.catalog().composite_desc(base)?;
        check_columns(self, given, &desc, "structure of query does not match function result type")?;
        Ok(Some((base, desc)))
    }

    /// Appends a statement's rows to the function's result, and returns their number.
    fn append_stream_to_result(&mut self, mut rows: RowStream<'s>) -> PgResult<u64> {
        let (function, given) = (self.function, columns_to_desc(&rows.columns()));
        let of_domain =
            self.composite_under_result_domain(&given).map_err(|error| rows.annotate_error(error))?;
        let domain_scope = of_domain.as_ref().map(|_| self.cached_scope()).transpose()?;
        let wanted = match of_domain {
            None => self.checked_result_type(&given).map_err(|error| rows.annotate_error(error))?,
            composite => composite,
        };
        let mut results = self
            .result_rows
            .take()
            .unwrap_or_else(|| Box::new(StoreWriter::new(self.caller.tx.work_limits())));
        let fetched = rows.fetch_all(self, &mut |row| {
            let result = match (&function.result_shape, &wanted) {
                (ResultShape::Scalar(_), _) if domain_scope.is_none() => row[0].clone(),
                (_, Some((type_oid, desc))) => {
                    let mut values = row.iter().cloned();
                    let field = |attribute: &Attribute| match attribute.dropped {
                        true => Datum::Null,
                        false => values.next().unwrap_or(Datum::Null),
                    };
                    let fields = desc.attrs.iter().map(field).collect();
                    Datum::Record(Arc::new(RecordValue { type_oid: *type_oid, desc: desc.clone(), fields }))
                }
                _ => Datum::Record(Arc::new(RecordValue {
                    type_oid: types::RECORD,
                    desc: given.clone(),
                    fields: row.into(),
                })),
            };
            if let (Some(scope), ResultShape::Scalar(domain)) = (&domain_scope, &function.result_shape) {
                redoubt_functions::Env::check_domain(&scope.env(), *domain, &result)?;
            }
            results.push([result])
        });
        self.result_rows = Some(results);
        let fetched = fetched?;
        rows.finish(self)?;
        Ok(fetched)
    }

    /// Builds the function's result from its output parameters.
    pub fn result_from_output_params(&mut self) -> PgResult<Datum> {
        let function = self.function;
        match &function.result_shape {
            // Several output parameters form a record. A function's only output parameter is itself the result, even if
            // it is a row.
            ResultShape::Row { type_oid, desc } if *type_oid == types::RECORD => {
                let fields = function.output_slots.iter().map(|slot| self.values[*slot].clone()).collect();
                Ok(Datum::Record(Arc::new(RecordValue { type_oid: *type_oid, desc: desc.clone(), fields })))
            }
            _ => Ok(function.output_slots.first().map_or(Datum::Void, |slot| self.values[*slot].clone())),
        }
    }

    /// Returns the result of a function that is not set-returning.
    pub fn final_result(&mut self, has_returned: bool) -> PgResult<Datum> {
        let function = self.function;
        if !function.output_slots.is_empty() {
            return self.result_from_output_params();
        }
        if let ResultShape::Void = function.result_shape {
            return Ok(Datum::Void);
        }
        let Some(value) = self.return_value.take().filter(|_| has_returned) else {
            (self.line, self.error_context_activity) = (0, "");
            let message = "control reached end of function without RETURN";
            return Err(PgError::new(code::S_R_E_FUNCTION_EXECUTED_NO_RETURN_STATEMENT, message));
        };
        (self.line, self.error_context_activity) =
            (0, "while casting return value to function's return type");
        match &function.result_shape {
            ResultShape::Void => Ok(Datum::Void),
            ResultShape::Scalar(oid) => self.cast(value.datum, value.ty, (*oid, -1)),
            ResultShape::Row { type_oid, desc } => match value.datum {
                Datum::Record(record) if record.type_oid == *type_oid && *type_oid != types::RECORD => {
                    Ok(Datum::Record(record))
                }
                Datum::Record(record) => {
                    let message = "returned record type does not match expected record type";
                    let desc = self.current_composite_columns(*type_oid, desc)?;
                    convert_row_by_position(self, &record, *type_oid, &desc, message)
                }
                Datum::Null => Ok(Datum::Null),
                _ => Err(not_composite_error()),
            },
            ResultShape::CallerDefinedRow => match value.datum {
                Datum::Record(record) => self.convert_to_expected_columns(
                    record,
                    "returned record type does not match expected record type",
                ),
                Datum::Null => Ok(Datum::Null),
                _ => Err(not_composite_error()),
            },
        }
    }
}

pub(super) fn not_composite_error() -> PgError {
    let message = "cannot return non-composite value from function returning composite type";
    PgError::new(code::DATATYPE_MISMATCH, message)
}

pub(super) fn null_row(type_oid: Oid, desc: &TupleDesc) -> Datum {
    let fields = vec![Datum::Null; desc.len()].into();
    Datum::Record(Arc::new(RecordValue { type_oid, desc: desc.clone(), fields }))
}

/// Converts a query's columns to a tuple descriptor.
pub(super) fn columns_to_desc(columns: &ResultColumns) -> TupleDesc {
    let attribute = |(name, ty): &(Arc<str>, redoubt_analyze::query::ColumnType)| Attribute {
        typmod: ty.typmod,
        collation: ty.collation,
        ..Attribute::new(name.clone(), ty.type_oid)
    };
    TupleDesc::new(columns.iter().map(attribute).collect::<Vec<_>>())
}

/// Converts a row to another descriptor, whose columns must have the same types (PostgreSQL's
/// `convert_tuples_by_position`).
pub(super) fn convert_row_by_position(
    machine: &Machine<'_>,
    record: &RecordValue,
    type_oid: Oid,
    desc: &TupleDesc,
    message: &str,
) -> PgResult<Datum> {
    check_columns(machine, &record.desc, desc, message)?;
    let live = record.desc.attrs.iter().zip(record.fields.iter()).filter(|(attribute, _)| !attribute.dropped);
    let mut values = live.map(|(_, value)| value.clone());
    let field = |attribute: &Attribute| match attribute.dropped {
        true => Datum::Null,
        false => values.next().unwrap_or(Datum::Null),
    };
    let fields = desc.attrs.iter().map(field).collect();
    Ok(Datum::Record(Arc::new(RecordValue { type_oid, desc: desc.clone(), fields })))
}

fn check_columns(
    machine: &Machine<'_>,
    given: &TupleDesc,
    wanted: &TupleDesc,
    message: &str,
) -> PgResult<()> {
    let ty = |column: &Attribute| (column.dropped, column.type_oid, column.typmod);
    if given.attrs.iter().map(ty).eq(wanted.attrs.iter().map(ty)) {
        return Ok(());
    }
    let wrong = |detail: String| Err(PgError::new(code::DATATYPE_MISMATCH, message).detail(detail));
    let live = |desc: &TupleDesc| {
        desc.attrs.iter().filter(|attribute| !attribute.dropped).map(column_type).collect::<Vec<_>>()
    };
    let mut names =
        wanted.attrs.iter().filter(|attribute| !attribute.dropped).map(|attribute| &attribute.name);
    let (given, wanted) = (live(given), live(wanted));
    for (at, (given, wanted)) in given.iter().zip(&wanted).enumerate() {
        let typmod_fits = wanted.typmod < 0 || given.typmod == wanted.typmod;
        if given.type_oid != wanted.type_oid || !typmod_fits {
            let scope = redoubt_statement::scope::StatementScope::current(machine.caller.tx)?;
            let shown = |ty: &redoubt_analyze::query::ColumnType| {
                scope.catalog().format_type(ty.type_oid, Some(ty.typmod), &scope.search_path)
            };
            let column = match names.nth(at).filter(|_| Behavior::ReturnMismatchNamesColumn.is_enabled()) {
                Some(name) => format!("\"{name}\" (position {})", at + 1),
                None => (at + 1).to_string(),
            };
            let is_untyped = given.type_oid == types::TEXT
                && machine.return_untyped_field_mask.unbounded_shr(at as u32) & 1 == 1;
            return wrong(format!(
                "Returned type {} does not match expected type {} in column {column}.",
                if is_untyped { "unknown".to_string() } else { shown(given)? },
                shown(wanted)?,
            ));
        }
    }
    if given.len() != wanted.len() {
        return wrong(format!(
            "Number of returned columns ({}) does not match expected column count ({}).",
            given.len(),
            wanted.len()
        ));
    }
    Ok(())
}

fn no_tuples_error(tag: &str, origin: &SqlFragment) -> PgError {
    let error = PgError::new(code::SYNTAX_ERROR, format!("{tag} query does not return tuples"));
    if origin.text.trim().is_empty() { error } else { origin.annotate_error(error) }
}
