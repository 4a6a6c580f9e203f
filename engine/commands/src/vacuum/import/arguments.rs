//! The named arguments of the functions that import statistics.

use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{ArrayValue, CallContext, Datum, Oid, io, types};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use std::cell::Cell;
use std::sync::Arc;

/// The accepted argument names, each with its type.
type ArgumentSpecs = &'static [(&'static str, Oid)];

pub(super) struct Arguments<'a> {
    tx: Transaction<'a>,
    values: Vec<(&'static str, Datum)>,
    has_ignored_argument: Cell<bool>,
}

impl<'a> Arguments<'a> {
    pub(super) fn from_positional(env: &StatementEnv<'a>, known: ArgumentSpecs, args: &[Datum]) -> Self {
        let values = known.iter().map(|(name, _)| *name).zip(args.iter().cloned()).collect();
        Arguments { tx: env.tx, values, has_ignored_argument: Cell::new(false) }
    }

    pub(super) fn from_pairs(
        env: &StatementEnv<'a>,
        context: &CallContext<'_>,
        known: ArgumentSpecs,
        args: &[Datum],
    ) -> PgResult<Self> {
        let resolved = |oid: &Oid| if *oid == types::UNKNOWN { types::TEXT } else { *oid };
        let typed: Vec<(&Datum, Oid)> = match args {
            [Datum::Array(array)] if context.is_variadic_call => {
                array.elems.iter().map(|value| (value, array.elem_type)).collect()
            }
            _ => args.iter().zip(context.arg_types.iter().map(resolved)).collect(),
        };
        let (pairs, []) = typed.as_chunks() else {
            return Err(invalid_parameter_error("variadic arguments must be name/value pairs")
                .hint("Provide an even number of variadic arguments that can be divided into pairs."));
        };
        let mismatch = |what: String, found, wanted| -> PgResult<PgError> {
            let [found, wanted] =
                [found, wanted].map(|oid| env.catalog.format_type(oid, None, env.search_path));
            Ok(invalid_parameter_error(format!("{what} has type {}, expected type {}", found?, wanted?)))
        };
        let mut given = Self::from_positional(env, known, &[]);
        for (at, &[(name, name_type), (value, value_type)]) in pairs.iter().enumerate() {
            let place = format!("name at variadic position {}", 2 * at + 1);
            if name.is_null() {
                return Err(invalid_parameter_error(format!("{place} is null")));
            }
            if name_type != types::TEXT {
                return Err(mismatch(place, name_type, types::TEXT)?);
            }
            let name = name.as_str()?;
            let taken = match known.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
                // Ignore `version`, because statistics have the same meaning in all versions so far.
                _ if value.is_null() || name.eq_ignore_ascii_case("version") => None,
                None => given.ignore_with_warning(invalid_parameter_error(format!(
                    "unrecognized argument name: \"{name}\""
                ))),
                Some(&(name, wanted)) if wanted == value_type => Some((name, value.clone())),
                Some(&(_, wanted)) => {
                    given.ignore_with_warning(mismatch(format!("argument \"{name}\""), value_type, wanted)?)
                }
            };
            given.values.extend(taken);
        }
        Ok(given)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Datum> {
        self.values.iter().rfind(|(known, value)| *known == name && !value.is_null()).map(|(_, value)| value)
    }

    pub(super) fn required(&self, name: &str) -> PgResult<&Datum> {
        self.get(name).ok_or_else(|| invalid_parameter_error(format!("argument \"{name}\" must not be null")))
    }

    /// Whether the call passes every argument named by `one` and `other`, which must be specified together. Warns if it
    /// passes only one of the two.
    pub(super) fn has_both_paired_arguments(&self, one: Option<&str>, other: Option<&str>) -> bool {
        let (there, missing): (Vec<&str>, _) =
            one.into_iter().chain(other).partition(|name| self.get(name).is_some());
        if let ([there], [missing]) = (&there[..], &missing[..]) {
            self.ignore_with_warning::<()>(invalid_parameter_error(format!(
                "argument \"{missing}\" must be specified when argument \"{there}\" is specified"
            )));
        }
        missing.is_empty()
    }

    /// Converts an argument that is a number or an array of numbers to a `stanumbers` value.
    pub(super) fn to_stanumbers(&self, name: &str) -> Option<Datum> {
        let wrong =
            |how| self.ignore_with_warning(invalid_parameter_error(format!("argument \"{name}\" {how}")));
        let value = self.get(name)?;
        match value.as_array() {
            Ok(array) if array.dims.len() != 1 => wrong("must not be a multidimensional array"),
            Ok(array) if array.elems.iter().any(Datum::is_null) => {
                wrong("array must not contain null values")
            }
            Ok(array) => Some(array_datum(types::FLOAT4, array.elems.clone())),
            Err(_) => Some(array_datum(types::FLOAT4, vec![value.clone()])),
        }
    }

    /// Parses an argument's array text into a `stavalues` value. Each element is parsed separately, because it may
    /// itself be an array.
    pub(super) fn to_stavalues(
        &self,
        scope: &StatementScope<'_>,
        name: &str,
        type_oid: Oid,
        typmod: i32,
    ) -> PgResult<Option<Datum>> {
        let env = scope.env();
        let read = || {
            let texts = io::input(types::TEXT_ARRAY, -1, self.required(name)?.as_str()?, &env)?;
            let texts = texts.as_array()?;
            if texts.dims.len() != 1 {
                return Err(invalid_parameter_error(format!("\"{name}\" must be a one-dimensional array")));
            }
            let value = |text: &Datum| match text {
                Datum::Null => {
                    Err(invalid_parameter_error(format!("\"{name}\" array must not contain null values")))
                }
                text => io::input(type_oid, typmod, text.as_str()?, &env),
            };
            texts.elems.iter().map(value).collect::<PgResult<Vec<_>>>()
        };
        match read() {
            Err(error) if io::is_soft_error(&error) => Ok(self.ignore_with_warning(error)),
            values => Ok(Some(array_datum(type_oid, values?))),
        }
    }

    /// Warns that an argument is ignored, records that not all arguments were accepted, and returns `None`.
    pub(super) fn ignore_with_warning<T>(&self, reason: PgError) -> Option<T> {
        self.tx.notice(reason.with_severity(Severity::Warning));
        self.has_ignored_argument.set(true);
        None
    }

    pub(super) fn all_accepted_as_datum(&self) -> Datum {
        Datum::Bool(!self.has_ignored_argument.get())
    }
}

pub(super) fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

fn array_datum(type_oid: Oid, elements: Vec<Datum>) -> Datum {
    Datum::Array(Arc::new(ArrayValue::from_elems(type_oid, elements)))
}
