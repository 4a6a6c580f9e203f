//! Parameter types of a prepared statement, declared by the client or inferred from context (PostgreSQL's
//! src/backend/parser/parse_param.c).

use crate::routines::variables::{NameConflict, VariableNames};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use std::sync::Arc;

/// The types of `$1`, `$2`, ...
#[derive(Clone, Debug, Default)]
pub struct Params {
    types: Vec<Oid>,
    /// Whether types may still be inferred. If not, a parameter number beyond the list is an error.
    infers_types: bool,
    pub(crate) names: Option<Arc<VariableNames>>,
    pub(crate) values: ParamValues,
    /// The values of the current run. Only the moment of FOR SYSTEM_TIME AS OF reads them.
    bound_values: Option<Arc<[Option<Datum>]>>,
}

/// The parameter values available during analysis. They are used only to match the WHERE clause of an ON CONFLICT
/// target against a partial index.
#[derive(Clone, Debug, Default)]
pub(crate) enum ParamValues {
    /// The values are not known, so the query must be valid for any parameter values.
    #[default]
    Any,
    /// The query is only described and not planned, so no values are needed.
    DescribeOnly,
    Known(Arc<[Datum]>),
}

impl Params {
    /// Creates parameters whose types are fixed and will not be inferred.
    pub fn with_fixed_types(types: Vec<Oid>) -> Params {
        Params { types, infers_types: false, ..Params::default() }
    }

    /// Creates parameters with fixed types that can also be referenced by name.
    pub fn with_types_and_names(types: Vec<Oid>, names: Arc<VariableNames>) -> Params {
        Params { types, infers_types: false, names: Some(names), ..Params::default() }
    }

    /// Marks the analysis as needed only to describe the parameter and column types.
    pub fn for_describe_only(self) -> Params {
        Params { values: ParamValues::DescribeOnly, ..self }
    }

    /// Supplies the parameter values. The analyzed query is then valid only for these values.
    pub fn with_values(self, values: &[Datum]) -> Params {
        Params { values: ParamValues::Known(values.into()), ..self }
    }

    /// Supplies the values of the current run, for the moment of FOR SYSTEM_TIME AS OF. A query without that clause
    /// stays valid for other values. A parameter whose type is still to be inferred gets no value.
    pub fn with_bound_values(self, values: &[Datum]) -> Params {
        let typed = (values.iter().zip(&self.types))
            .map(|(value, oid)| (!matches!(*oid, 0 | types::UNKNOWN)).then(|| value.clone()));
        Params { bound_values: (!values.is_empty()).then(|| typed.collect()), ..self }
    }

    /// The value of `$number` in the current run, if it has been supplied.
    pub(crate) fn bound_value(&self, number: usize) -> Option<&Datum> {
        self.bound_values.as_ref()?.get(number - 1)?.as_ref()
    }

    pub(crate) fn is_for_describe_only(&self) -> bool {
        matches!(self.values, ParamValues::DescribeOnly)
    }

    /// Makes a name that matches both a column and a variable resolve to the column, instead of being reported as
    /// ambiguous. Used for queries inside utility statements. Earlier Redoubt releases did not substitute variables
    /// there, so such a name meant the column.
    pub fn prefer_columns_on_conflict(mut self) -> Params {
        if let Some(names) =
            self.names.as_mut().filter(|names| names.conflict_resolution == NameConflict::Error)
        {
            Arc::make_mut(names).conflict_resolution = NameConflict::UseColumn;
        }
        self
    }

    /// The parameters' names, if they have any.
    pub fn names(&self) -> Option<Arc<VariableNames>> {
        self.names.clone()
    }

    /// Creates the parameters of a Parse message. A type of 0 or `unknown` is inferred from context.
    pub fn with_inferred_types(types: Vec<Oid>) -> Params {
        Params { types, infers_types: true, ..Params::default() }
    }

    /// The collation of `$number`, or 0 to use its type's collation.
    pub(crate) fn collation(&self, number: usize) -> Oid {
        self.names.as_ref().and_then(|names| names.names.get(number - 1)).map_or(0, |name| name.collation)
    }

    /// Returns the parameter types, including those inferred during analysis.
    pub fn types(&self) -> &[Oid] {
        &self.types
    }

    /// Records a reference to `$number`, and returns the parameter's type as far as it is known yet.
    pub(crate) fn record_reference(&mut self, number: usize, position: usize) -> PgResult<Oid> {
        /// The highest allowed parameter number. It is above the protocol's limit of 65,535 because EXECUTE can pass
        /// more. A limit is needed because a reference to `$n` allocates memory for all lower numbers.
        const MAX_PARAMS: usize = 1 << 20;
        let missing = number == 0
            || number > MAX_PARAMS
            || (!self.infers_types && self.types.get(number - 1).is_none_or(|oid| *oid == 0));
        if missing {
            return Err(no_parameter_error(number, position));
        }
        if self.types.len() < number {
            self.types.resize(number, 0);
        }
        let entry = &mut self.types[number - 1];
        if *entry == 0 {
            *entry = types::UNKNOWN;
        }
        Ok(*entry)
    }

    /// Resets a CALL parameter declared as `void` to `unknown`, so that its type is inferred. JDBC declares output
    /// parameters as `void`.
    pub(crate) fn reset_void_to_unknown(&mut self, number: usize) {
        if self.infers_types
            && let Some(entry) = self.types.get_mut(number.wrapping_sub(1))
            && *entry == types::VOID
        {
            *entry = types::UNKNOWN;
        }
    }

    /// Rejects a reference to `$number` if that parameter holds a transition table. SQL may refer to such a table only
    /// by name, in FROM.
    pub(crate) fn check_not_transition_table(&self, number: usize, position: usize) -> PgResult<()> {
        let mut tables = self.names.iter().flat_map(|names| &names.transition_tables);
        if tables.any(|(_, own)| *own as usize == number) {
            Err(no_parameter_error(number, position))
        } else {
            Ok(())
        }
    }

    /// Whether parameter types may still be inferred.
    pub(crate) fn can_infer_types(&self) -> bool {
        self.infers_types
    }

    /// Records the type inferred for `$number`. Fails if it conflicts with an earlier inference.
    pub(crate) fn set_inferred_type(
        &mut self,
        number: usize,
        target: Oid,
        position: Option<usize>,
    ) -> PgResult<()> {
        let entry = &mut self.types[number - 1];
        if *entry == types::UNKNOWN {
            *entry = target;
        } else if *entry != target {
            let message = format!("inconsistent types deduced for parameter ${number}");
            return Err(PgError::new(code::AMBIGUOUS_PARAMETER, message).at(position));
        }
        Ok(())
    }

    /// Checks after analysis that every parameter has a type.
    pub(crate) fn check_all_resolved(&self) -> PgResult<()> {
        match self.types.iter().position(|oid| *oid == types::UNKNOWN) {
            Some(index) => Err(PgError::new(
                code::INDETERMINATE_DATATYPE,
                format!("could not determine data type of parameter ${}", index + 1),
            )),
            None => Ok(()),
        }
    }
}

fn no_parameter_error(number: usize, position: usize) -> PgError {
    PgError::new(code::UNDEFINED_PARAMETER, format!("there is no parameter ${number}")).at(Some(position))
}
