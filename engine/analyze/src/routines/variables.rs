//! Named parameters: function arguments and the variables of procedural languages. Mirrors PostgreSQL's
//! `sql_fn_post_column_ref` and PL/pgSQL's `resolve_column_ref`.

use crate::analyzer::Analyzer;
use crate::names::scope::{NamespaceItem, SYSTEM_COLUMNS};
use crate::query::{ColumnType, Expr, RteKind};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, types};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// The names by which a routine's statements can refer to the parameters `$1`, `$2` and so on.
#[derive(Clone, Debug, Default)]
pub struct VariableNames {
    /// The name of each parameter, which is empty if it has none. If two parameters have the same name, the name refers
    /// to the later one.
    pub names: Vec<VariableName>,
    /// How to resolve a name that also matches a column.
    pub conflict_resolution: NameConflict,
    /// The transition tables that FROM can reference, each with its name and the number of the parameter that holds its
    /// rows as an array.
    pub transition_tables: Vec<(Arc<str>, u32)>,
}

/// How to resolve a name that matches both a variable and a column (`plpgsql.variable_conflict`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameConflict {
    /// Report the name as ambiguous.
    #[default]
    Error,
    /// Use the column.
    UseColumn,
    /// Use the variable.
    UseVariable,
}

/// The name of one parameter.
#[derive(Clone, Debug, Default)]
pub struct VariableName {
    /// The name that may qualify the variable's name: that of its function, its block, or the record that it is a field
    /// of.
    pub qualifier: Arc<str>,
    /// Whether the name can be used only with its qualifier, as is the case for a record's field.
    pub requires_qualifier: bool,
    /// The unqualified name.
    pub name: Arc<str>,
    /// For a variable of type `record`, its current fields.
    pub fields: RecordFields,
    /// The variable's collation, or 0 to use its type's collation.
    pub collation: redoubt_functions::Oid,
    /// The type modifier, if the variable was declared with one.
    pub typmod: Option<i32>,
}

impl VariableName {
    /// Builds an unnamed record variable that holds the system columns of the trigger row `row`, in the order of
    /// [`SYSTEM_COLUMNS`].
    pub fn system_columns_record(row: &str) -> VariableName {
        VariableName { qualifier: row.into(), requires_qualifier: true, ..VariableName::default() }
    }

    fn has_field(&self, name: &str) -> bool {
        matches!(&self.fields, RecordFields::Known(fields) if fields.iter().any(|(field, _)| **field == *name))
    }
}

/// The fields of a variable of type `record`.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum RecordFields {
    /// The variable is not of type `record`, so its type determines any fields.
    #[default]
    NotRecord,
    /// The record has not been assigned yet.
    Unassigned,
    /// The names and types of the record's fields.
    Known(Vec<(Arc<str>, ColumnType)>),
    /// The variable holds a row of a table, so error messages about it say "column" instead of "field".
    TableRow,
}

/// The function name of the pseudo-call by which a trigger's transition table is represented in FROM. No real function
/// can have this name.
const TRANSITION_TABLE_CALL_NAME: &str = "";

impl Expr {
    /// The parameter that holds the rows, if this call represents a transition table in FROM.
    pub fn transition_table_param(&self) -> Option<&Expr> {
        match self {
            Expr::Call(call) if call.returns_set && &*call.name == TRANSITION_TABLE_CALL_NAME => {
                call.args.first()
            }
            _ => None,
        }
    }

    /// If this call represents a transition table, adds the table's row count as a second argument for the planner.
    pub(crate) fn add_transition_row_count(&mut self, values: &[Datum]) {
        let Some(Expr::Param { number, .. }) = self.transition_table_param() else { return };
        let (Some(Datum::Table(table)), Expr::Call(call)) = (values.get(*number - 1), self) else { return };
        let ty = ColumnType { type_oid: types::INT8, typmod: -1, collation: 0 };
        call.args.push(Expr::Const { value: Datum::Int8(table.row_count() as i64), ty });
    }
}

impl Analyzer<'_> {
    /// Adds a trigger's transition table to FROM. It is analyzed and estimated like an `unnest` call, but executed by a
    /// dedicated scan.
    pub(crate) fn add_transition_table(&mut self, rows: &ast::TableFunction) -> PgResult<NamespaceItem> {
        // Hide the variable names, so that the table's parameter can be referenced by number like any other.
        let names = self.params.names.take();
        let item = self.transform_range_function(rows);
        self.params.names = names;
        let item = item?;
        if let RteKind::Function { functions, .. } = &mut self.current_level().rtable[item.rt_index].kind
            && let Expr::Call(call) = &mut functions[0].call
        {
            call.name = TRANSITION_TABLE_CALL_NAME.into();
        }
        Ok(item)
    }

    /// If `name` is a trigger's transition table, returns an `unnest` call for FROM that yields the rows from the
    /// parameter holding them.
    pub(crate) fn transition_table_function(
        &self,
        name: &ast::Ident,
        alias: Option<&ast::Alias>,
    ) -> Option<ast::TableFunction> {
        let names = self.params.names()?;
        let number = names
            .transition_tables
            .iter()
            .find(|(known, _)| *known == name.name)
            .map(|(_, number)| *number)?;
        let pos = name.pos;
        let call = ast::FuncCall::in_pg_catalog("unnest", vec![ast::Expr::Param { number, pos }], pos);
        let alias = alias.cloned().unwrap_or_else(|| ast::Alias { name: name.clone(), columns: Vec::new() });
        Some(ast::TableFunction {
            lateral: false,
            calls: vec![(ast::Expr::Call(Box::new(call)), Vec::new())],
            rows_from: false,
            ordinality: false,
            alias: Some(alias),
            columns: Vec::new(),
            pos,
        })
    }

    /// Resolves a column reference that may also name a variable.
    pub(crate) fn resolve_column_or_variable(
        &mut self,
        column: &ast::ColumnRef,
        variables: &VariableNames,
    ) -> PgResult<Expr> {
        if variables.conflict_resolution == NameConflict::UseVariable
            && let Ok(Some(value)) = self.resolve_variable(column, variables)
        {
            return Ok(value);
        }
        let as_column = self.resolve_table_column(column);
        let value = match self.resolve_variable(column, variables) {
            Ok(Some(value)) => value,
            // An error in resolving the variable matters only if the name is not a column.
            Err(error) if as_column.as_ref().is_err_and(is_undefined_error) => return Err(error),
            _ => return as_column,
        };
        match as_column {
            Ok(column) if variables.conflict_resolution == NameConflict::UseColumn => Ok(column),
            Ok(_) => {
                let shown: Vec<&str> = column.parts.iter().map(|part| part.as_str()).collect();
                let message = format!("column reference \"{}\" is ambiguous", shown.join("."));
                Err(PgError::new(code::AMBIGUOUS_COLUMN, message)
                    .detail("It could refer to either a PL/pgSQL variable or a table column.")
                    .at(Some(column.pos)))
            }
            Err(error) if is_undefined_error(&error) => Ok(value),
            Err(error) => Err(error),
        }
    }

    fn resolve_variable(
        &mut self,
        column: &ast::ColumnRef,
        variables: &VariableNames,
    ) -> PgResult<Option<Expr>> {
        // `name.*` outside of a list of columns is the whole row.
        let parts: Vec<&str> = column.parts.iter().map(|part| part.as_str()).collect();
        let find = |qualifier: Option<&str>, name: &str| {
            variables.names.iter().rposition(|variable| {
                *variable.name == *name
                    && match qualifier {
                        None => !variable.requires_qualifier,
                        Some(qualifier) => *variable.qualifier == *qualifier,
                    }
            })
        };
        let (at, field) = match parts.as_slice() {
            [name] => (find(None, name), None),
            [first, second] => match (find(Some(first), second), find(None, first)) {
                (Some(at), Some(row)) if row > at && variables.names[row].has_field(second) => {
                    (Some(row), Some(*second))
                }
                (Some(at), _) => (Some(at), None),
                (None, row) => (row, Some(*second)),
            },
            [first, second, third] => (find(Some(first), second), Some(*third)),
            _ => (None, None),
        };
        let Some(at) = at else { return Ok(None) };
        let type_oid = self.params.record_reference(at + 1, column.pos)?;
        let value = Expr::Param {
            number: at + 1,
            ty: ColumnType {
                typmod: variables.names[at].typmod.unwrap_or(-1),
                ..self.default_column_type(type_oid)?.with_collation(variables.names[at].collation)
            },
        };
        let Some(field) = field else { return Ok(Some(value)) };
        let found = self.select_field(value, field)?;
        let variable = &variables.names[at];
        let is_system_row = |other: &VariableName| {
            other.requires_qualifier && other.name.is_empty() && other.qualifier == variable.name
        };
        if found.is_none()
            && let Some((name, attno, type_oid)) =
                SYSTEM_COLUMNS.into_iter().find(|(name, ..)| *name == field)
            && let Some(at) = variables.names.iter().position(is_system_row)
        {
            let arg = Box::new(Expr::Param {
                number: at + 1,
                ty: self.default_column_type(redoubt_functions::types::RECORD)?,
            });
            return Ok(Some(Expr::FieldSelect {
                name: name.into(),
                arg,
                field: -attno,
                ty: self.default_column_type(type_oid)?,
            }));
        }
        match &variable.fields {
            RecordFields::Known(_) if found.is_none() => {
                let message = format!("record \"{}\" has no field \"{field}\"", variable.name);
                Err(PgError::new(code::UNDEFINED_COLUMN, message))
            }
            RecordFields::Unassigned => Err(unassigned_record_error(&variable.name)),
            RecordFields::TableRow if found.is_none() => {
                let message = format!("column {}.{field} does not exist", variable.name);
                Err(PgError::new(code::UNDEFINED_COLUMN, message).at(Some(column.pos)))
            }
            _ => Ok(found),
        }
    }

    /// The variable that `name.*` refers to, if there is one.
    pub(crate) fn resolve_variable_star(&mut self, column: &ast::ColumnRef) -> PgResult<Option<Expr>> {
        let Some(variables) = self.params.names() else { return Ok(None) };
        self.resolve_variable(column, &variables)
    }
}

/// The error for accessing a field of a record that has not been assigned.
pub fn unassigned_record_error(record: &str) -> PgError {
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("record \"{record}\" is not assigned yet"))
        .detail("The tuple structure of a not-yet-assigned record is indeterminate.")
}

/// Whether the error reports a missing column or table.
fn is_undefined_error(error: &PgError) -> bool {
    [code::UNDEFINED_COLUMN, code::UNDEFINED_TABLE].contains(&error.code())
}
