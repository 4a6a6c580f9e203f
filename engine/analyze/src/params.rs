//! The parameters of a prepared statement: types declared by the client, or found out by use
//! (PostgreSQL's src/backend/parser/parse_param.c).

use crate::variables::{NameConflict, VariableNames};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types};
use std::sync::Arc;

/// The types of `$1`, `$2`, ...
#[derive(Clone, Debug, Default)]
pub struct Params {
    types: Vec<Oid>,
    /// Types may still be found out; otherwise a number beyond the list is an error.
    variable: bool,
    /// A parameter of CALL that is declared `void` keeps that type, and so is no argument.
    pub(crate) keeps_void: bool,
    pub(crate) names: Option<Arc<VariableNames>>,
    pub(crate) values: ParamValues,
}

/// What is known of the parameters' values. Only ON CONFLICT asks, to match its predicate with a partial index.
#[derive(Clone, Debug, Default)]
pub(crate) enum ParamValues {
    /// The query must be good for any.
    #[default]
    Any,
    /// The query is not going to be planned.
    Later,
    Known(Arc<[Datum]>),
}

impl Params {
    /// Exactly these parameters.
    pub fn fixed(types: Vec<Oid>) -> Params {
        Params { types, variable: false, ..Params::default() }
    }

    /// Exactly these parameters, which have names.
    pub fn named(types: Vec<Oid>, names: Arc<VariableNames>) -> Params {
        Params { types, variable: false, names: Some(names), ..Params::default() }
    }

    /// For an analysis that is only asked for the types of parameters and columns.
    pub fn only_described(self) -> Params {
        Params { values: ParamValues::Later, ..self }
    }

    /// For an analysis that is used with these values alone.
    pub fn with_values(self, values: &[Datum]) -> Params {
        Params { values: ParamValues::Known(values.into()), ..self }
    }

    /// A name that is both a column's and a variable's means the column, unless variables were asked to come first. It is
    /// for queries in utility statements, which saw no variables in earlier releases.
    pub fn preferring_columns(mut self) -> Params {
        if let Some(names) = self.names.as_mut().filter(|names| names.conflict == NameConflict::Error) {
            Arc::make_mut(names).conflict = NameConflict::UseColumn;
        }
        self
    }

    /// Their names, if they have any.
    pub fn names(&self) -> Option<Arc<VariableNames>> {
        self.names.clone()
    }

    /// Parameters of a Parse message: 0 or `unknown` means that use decides.
    pub fn variable(types: Vec<Oid>) -> Params {
        Params { types, variable: true, ..Params::default() }
    }

    /// The collation of `$number`; 0 for that of its type.
    pub(crate) fn collation(&self, number: usize) -> Oid {
        self.names.as_ref().and_then(|names| names.names.get(number - 1)).map_or(0, |name| name.collation)
    }

    /// The types after analysis.
    pub fn types(&self) -> &[Oid] {
        &self.types
    }

    /// A reference to `$number`; its type so far.
    pub(crate) fn refer(&mut self, number: usize, position: usize) -> PgResult<Oid> {
        /// EXECUTE can pass more than the protocol's 65,535. A number takes memory for all those below it.
        const MAX_PARAMS: usize = 1 << 20;
        let missing = number == 0
            || number > MAX_PARAMS
            || (!self.variable && self.types.get(number - 1).is_none_or(|oid| *oid == 0));
        if missing {
            return Err(no_parameter(number, position));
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

    /// In CALL, use decides the type of a parameter that is declared `void`, as JDBC declares outputs.
    pub(crate) fn open_if_void(&mut self, number: usize) {
        if self.variable
            && !self.keeps_void
            && let Some(entry) = self.types.get_mut(number.wrapping_sub(1))
            && *entry == types::VOID
        {
            *entry = types::UNKNOWN;
        }
    }

    /// Refuses `$number` if it holds a transition table, which SQL can only name in FROM.
    pub(crate) fn check_not_table(&self, number: usize, position: usize) -> PgResult<()> {
        let mut tables = self.names.iter().flat_map(|names| &names.tables);
        if tables.any(|(_, own)| *own as usize == number) {
            Err(no_parameter(number, position))
        } else {
            Ok(())
        }
    }

    /// Whether the parameter's type is still to be found out.
    pub(crate) fn is_open(&self) -> bool {
        self.variable
    }

    /// Use decides the type of `$number`.
    pub(crate) fn settle(&mut self, number: usize, target: Oid, position: Option<usize>) -> PgResult<()> {
        let entry = &mut self.types[number - 1];
        if *entry == types::UNKNOWN {
            *entry = target;
        } else if *entry != target {
            let message = format!("inconsistent types deduced for parameter ${number}");
            return Err(PgError::new(code::AMBIGUOUS_PARAMETER, message).at(position));
        }
        Ok(())
    }

    /// After analysis: every parameter that was referred to must have a type.
    pub(crate) fn check_settled(&self) -> PgResult<()> {
        match self.types.iter().position(|oid| *oid == types::UNKNOWN) {
            Some(index) => Err(PgError::new(
                code::INDETERMINATE_DATATYPE,
                format!("could not determine data type of parameter ${}", index + 1),
            )),
            None => Ok(()),
        }
    }
}

fn no_parameter(number: usize, position: usize) -> PgError {
    PgError::new(code::UNDEFINED_PARAMETER, format!("there is no parameter ${number}")).at(Some(position))
}
