//! The interface through which functions access the session and the catalog.

use crate::collation::Collation;
use crate::locale::Locales;
use crate::text_search::{TsDictionary, TsMapping};
use crate::timezone::Zone;
use crate::{Datum, Oid, RangeType, Rows, TupleDesc, TypeRef};
use redoubt_error::{PgError, PgResult};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::sync::Arc;

/// The output half of the `DateStyle` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DateFormat {
    /// The `ISO` style, as in `1997-12-17`.
    Iso,
    /// The `SQL` style, as in `12/17/1997`.
    Sql,
    /// The `Postgres` style, as in `12-17-1997`.
    Postgres,
    /// The `German` style, as in `17.12.1997`.
    German,
}

/// The input half of the `DateStyle` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DateOrder {
    /// Year, month, day (`YMD`).
    Ymd,
    /// Day, month, year (`DMY`).
    Dmy,
    /// Month, day, year (`MDY`).
    Mdy,
}

/// The `IntervalStyle` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IntervalStyle {
    /// The `postgres` style, as in `1 year 2 mons`.
    Postgres,
    /// The `postgres_verbose` style, as in `@ 1 year 2 mons`.
    PostgresVerbose,
    /// The `sql_standard` style, as in `1-2`.
    SqlStandard,
    /// The `iso_8601` style, as in `P1Y2M`.
    Iso8601,
}

/// The `bytea_output` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ByteaOutput {
    /// The `hex` format: `\x` followed by two hexadecimal digits per byte.
    Hex,
    /// The `escape` format, which writes non-printable bytes as octal escapes.
    Escape,
}

/// The session settings that types and functions depend on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Settings {
    /// The output format that `DateStyle` selects.
    pub date_format: DateFormat,
    /// The order of year, month and day that `DateStyle` selects.
    pub date_order: DateOrder,
    /// The `IntervalStyle` setting.
    pub interval_style: IntervalStyle,
    /// The session's time zone (the `TimeZone` setting).
    #[serde(with = "crate::by_name::zone")]
    pub timezone: Arc<Zone>,
    /// The `extra_float_digits` setting, from -15 to 3.
    pub extra_float_digits: i32,
    /// The `bytea_output` setting.
    pub bytea_output: ByteaOutput,
    /// The settings `lc_time`, `lc_numeric` and `lc_monetary`.
    #[serde(default)]
    pub locales: Locales,
    /// The `array_nulls` setting.
    pub array_nulls: bool,
    /// The `standard_conforming_strings` setting.
    pub standard_strings: bool,
    /// The `quote_all_identifiers` setting.
    pub quote_all_identifiers: bool,
    /// The database's collation.
    pub collation: Collation,
    /// `client_encoding`, which also applies to text in binary formats.
    #[serde(with = "crate::by_name::encoding")]
    pub client_encoding: crate::Encoding,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            date_format: DateFormat::Iso,
            date_order: DateOrder::Mdy,
            interval_style: IntervalStyle::Postgres,
            timezone: Zone::utc(),
            extra_float_digits: 1,
            bytea_output: ByteaOutput::Hex,
            locales: Locales::default(),
            array_nulls: true,
            standard_strings: true,
            quote_all_identifiers: false,
            collation: Collation::C,
            client_encoding: crate::Encoding::UTF8,
        }
    }
}

/// The kind of catalog object that a `reg*` type refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegKind {
    /// `regproc`: a function by name alone.
    Proc,
    /// `regprocedure`: a function with its argument types.
    Procedure,
    /// `regoper`: an operator by name alone.
    Oper,
    /// `regoperator`: an operator with its argument types.
    Operator,
    /// `regclass`: a table or other relation.
    Class,
    /// `regtype`: a data type.
    Type,
    /// `regrole`: a role.
    Role,
    /// `regnamespace`: a schema.
    Namespace,
    /// `regconfig`: a text search configuration.
    Config,
    /// `regdictionary`: a text search dictionary.
    Dictionary,
    /// `regcollation`: a collation.
    Collation,
}

/// What a statement does with a relation, which determines its lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RelationUse {
    /// It reads rows.
    #[default]
    Read,
    /// It locks rows, with a clause such as FOR UPDATE.
    LockRows,
    /// It changes rows.
    Write,
}

/// The interface through which functions access the session and the catalog.
///
/// Higher-level crates implement it. Their own functions can reach the concrete session through [`Env::as_any`] if they
/// need more.
pub trait Env {
    /// Returns the current settings. This is cheap: it only increments a reference count.
    fn settings(&self) -> Arc<Settings>;

    /// Whether a stored definition is being analyzed again from its SQL. It may then contain what an earlier release
    /// accepted and PostgreSQL rejects.
    fn is_recreating_definition(&self) -> bool {
        false
    }

    /// The start time of the transaction, in microseconds since 2000-01-01 UTC.
    fn transaction_timestamp_us(&self) -> i64;

    /// The time at which the statement was received, in microseconds since 2000-01-01 UTC.
    fn statement_timestamp_us(&self) -> i64;

    /// The wall clock now, microseconds since 2000-01-01 UTC.
    fn clock_timestamp_us(&self) -> i64 {
        crate::datetime::timestamp::now_us()
    }

    /// Looks up a type. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn type_info(&self, oid: Oid) -> PgResult<Option<TypeRef>> {
        Ok(crate::builtin_type(oid).map(TypeRef::Builtin))
    }

    /// Looks up a collation. OID 0 means the database's collation.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read, and with `XX000` if no catalog is available.
    fn collation(&self, oid: Oid) -> PgResult<Collation> {
        Collation::resolve_without_catalog(oid, self.settings().collation)
    }

    /// Returns the version of the database's text search parser, stemmers and `unaccent`.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read, and with `XX000` if no catalog is available.
    fn text_search_version(&self) -> PgResult<crate::text_search::TextSearchVersion> {
        Err(PgError::internal("text search was used outside of a session"))
    }

    /// Whether `source` values can be used as `target` values without conversion.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn is_binary_coercible(&self, source: Oid, target: Oid) -> PgResult<bool> {
        Ok(source == target)
    }

    /// Returns the columns of a composite type.
    ///
    /// # Errors
    /// `42809` if the type is not composite. Also fails if the catalog cannot be read.
    fn composite_desc(&self, type_oid: Oid) -> PgResult<TupleDesc>;

    /// Looks up a range type in `pg_range`, by its own OID or that of its multirange type. Returns `None` for any other
    /// type.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn range_type(&self, oid: Oid) -> PgResult<Option<RangeType>> {
        Ok(crate::builtin_range(oid))
    }

    /// Returns the member of an enum type that has this label.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn enum_by_label(&self, type_oid: Oid, label: &str) -> PgResult<Option<crate::EnumValue>>;

    /// Returns the label of an enum member, given the OID of its `pg_enum` row.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn enum_label(&self, member: Oid) -> PgResult<Option<Arc<str>>>;

    /// Returns all members of an enum type in sort order.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn enum_members(&self, type_oid: Oid) -> PgResult<Vec<crate::EnumValue>>;

    /// Checks a value (already of the base type and typmod) against a domain's constraints.
    ///
    /// # Errors
    /// `23502` or `23514` when one fails.
    fn check_domain(&self, domain: Oid, value: &Datum) -> PgResult<()>;

    /// Resolves the text form of a `reg*` value other than a number or `-`. Returns `Ok(None)` for a missing object, in
    /// the cases where PostgreSQL's `to_reg*` functions return NULL.
    ///
    /// # Errors
    /// Fails for invalid syntax or an ambiguous name, with PostgreSQL's messages.
    fn reg_lookup(&self, kind: RegKind, text: &str) -> PgResult<Option<Oid>>;

    /// Returns the error for a name that [`Env::reg_lookup`] did not find.
    fn reg_not_found_error(&self, kind: RegKind, text: &str) -> PgError {
        crate::reg_not_found_error(kind, text)
    }

    /// Returns the text form of a `reg*` value, quoted and qualified as needed under the search path, or `None` if the
    /// object does not exist.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn reg_name(&self, kind: RegKind, oid: Oid) -> PgResult<Option<String>>;

    /// Returns the SQL name of a type with its modifier, as `format_type` prints it.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn type_name(&self, oid: Oid, typmod: i32) -> PgResult<String>;

    /// `format_type(oid, typmod)`. Like [`Env::type_name`], but distinguishes an unspecified modifier (`None`) from an
    /// explicitly absent one (`Some(-1)`), which matters for `bpchar` and `bit`.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn format_type(&self, oid: Oid, typmod: Option<i32>) -> PgResult<String> {
        match crate::builtin_type_name(oid, typmod)? {
            Some(name) => Ok(name),
            None => self.type_name(oid, typmod.unwrap_or(-1)),
        }
    }

    /// Checks that the current role may look up objects in a schema that a statement names. `path` is the search path
    /// with which the name is being resolved. Stored definitions (views, defaults) are resolved with a path of their
    /// own, and their names are not subject to the current role's privileges.
    ///
    /// # Errors
    /// `42501` if the role lacks the privilege.
    fn check_schema_usage(&self, schema: Oid, path: &[Oid]) -> PgResult<()> {
        let _ = (schema, path);
        Ok(())
    }

    /// Locks a relation that analysis has come to. `is_in_view` says that only a view's query names it. Returns whether
    /// the catalogs have changed meanwhile, so that its name must be looked up again.
    ///
    /// # Errors
    /// Fails if the lock cannot be acquired.
    fn lock_relation(&self, relation: Oid, usage: RelationUse, is_in_view: bool) -> PgResult<bool> {
        let _ = (relation, usage, is_in_view);
        Ok(false)
    }

    /// Waits for a transaction that may be changing the columns of a relation whose row type analysis is about to read.
    ///
    /// # Errors
    /// Fails if the wait is interrupted.
    fn wait_for_row_type(&self, relation: Oid) -> PgResult<()> {
        let _ = relation;
        Ok(())
    }

    /// The value of a configuration parameter of type real or integer.
    ///
    /// # Errors
    /// `XX000` where there is no session, or no such parameter.
    fn real_parameter(&self, name: &str) -> PgResult<f64> {
        Err(PgError::internal(format!("parameter {name} was read outside a session")))
    }

    /// The value of a configuration parameter of type string or enum.
    ///
    /// # Errors
    /// As [`Env::real_parameter`].
    fn text_parameter(&self, name: &str) -> PgResult<Arc<str>> {
        Err(PgError::internal(format!("parameter {name} was read outside a session")))
    }

    /// Runs one SELECT on behalf of the function being called, and returns its column types and its rows.
    ///
    /// # Errors
    /// Fails if the query fails, and with `XX000` if there is no session.
    fn run_select(&self, context: &CallContext<'_>, text: &str) -> PgResult<(Vec<Oid>, Vec<Vec<Datum>>)> {
        let _ = (context, text);
        Err(PgError::internal("a query was run outside a session"))
    }

    /// Returns the current statement's cache, if there is one. See [`crate::extension::cached_for_statement`].
    fn statement_cache(&self) -> Option<&crate::extension::StatementCache> {
        None
    }

    /// Returns the quoted name of an installed extension's schema.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn extension_schema(&self, _extension: &str) -> PgResult<Option<String>> {
        Ok(None)
    }

    /// Returns the statistics summary that a type's [`crate::extension::AnalyzeFn`] computed for a column, if the user
    /// may read all of the column's values. With `inherited`, a summary that covers the table's children is preferred.
    ///
    /// # Errors
    /// `42703` when there is no such column.
    fn column_statistics_summary(
        &self,
        _table: Oid,
        _column: &str,
        _inherited: bool,
    ) -> PgResult<Option<Vec<f32>>> {
        Ok(None)
    }

    /// Returns the GiST key that covers all of a column's values, if the user may read them. The key comes from an
    /// index on the column whose `consistent` function is named in `symbols`. If `inherited` is set and the table has
    /// children, returns `None`.
    ///
    /// # Errors
    /// `42703` when there is no such column.
    fn column_gist_key(
        &self,
        _table: Oid,
        _column: &str,
        _inherited: bool,
        _symbols: &[&str],
    ) -> PgResult<Option<Vec<u8>>> {
        Ok(None)
    }

    /// Returns a text search configuration's dictionaries for each token type.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read, and with `XX000` if no catalog is available.
    fn ts_mapping(&self, config: Oid) -> PgResult<Arc<TsMapping>> {
        Err(PgError::internal(format!("text search configuration {config} was used outside of a session")))
    }

    /// Looks up a text search dictionary by OID.
    ///
    /// # Errors
    /// As [`Env::ts_mapping`].
    fn ts_dictionary(&self, oid: Oid) -> PgResult<Arc<TsDictionary>> {
        Err(PgError::internal(format!("text search dictionary {oid} was used outside of a session")))
    }

    /// Calls `draw` with the session's random number generator (`random`, `setseed`).
    fn with_rng(&self, draw: &mut dyn FnMut(&mut crate::random::Prng));

    /// Fails if a cancel is pending for the session. Long loops call it periodically.
    ///
    /// # Errors
    /// `57014` or a similar interrupt error.
    fn check_interrupts(&self) -> PgResult<()> {
        Ok(())
    }

    /// Sends a notice or warning to the client.
    fn send_notice(&self, report: PgError);

    /// Whether an analyzed expression is immutable once its SQL function calls are inlined. The expression is passed as
    /// `Any` because this crate cannot name its type.
    ///
    /// # Errors
    /// Fails if a function body cannot be analyzed.
    fn is_immutable_when_inlined(&self, _expr: &dyn Any) -> PgResult<bool> {
        Ok(false)
    }

    /// Describes a table as of a moment of the past. The request and the result are the analyzer's `PastTableRequest`
    /// and `PastTable`, which this crate cannot name.
    ///
    /// # Errors
    /// Fails if the user may not read the past, the moment is not in the archive, or the table did not exist.
    fn open_past_table(&self, _request: &dyn Any) -> PgResult<Arc<dyn Any + Send + Sync>> {
        Err(PgError::unsupported("FOR SYSTEM_TIME AS OF outside a session"))
    }

    /// Whether the statement applies a row that a subscription has received. It then fires no rules.
    fn applies_replicated_row(&self) -> bool {
        false
    }

    /// Returns the function of a user-defined type's cast to `json`, with its OID.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    fn json_cast(&self, _type_oid: Oid) -> PgResult<Option<(crate::ScalarFn, Oid)>> {
        Ok(None)
    }

    /// Returns `self` as `Any`, so that SQL functions in the crate that implements this trait can downcast to their
    /// concrete environment.
    fn as_any(&self) -> &dyn Any;

    /// Calls a function that needs more access to the session than [`Env::as_any`] gives. Such functions are defined in
    /// the crate that implements this trait. `function` is a function pointer whose type only that crate can name.
    ///
    /// # Errors
    /// Fails if the function fails, and with `XX000` if there is no session.
    fn call_session_function(
        &self,
        function: &dyn Any,
        context: &CallContext<'_>,
        args: &[Datum],
    ) -> PgResult<Datum> {
        let _ = (function, context, args);
        Err(PgError::internal("a function of the session was called outside of one"))
    }

    /// Like [`Env::call_session_function`], for set-returning functions.
    ///
    /// # Errors
    /// As [`Env::call_session_function`].
    fn call_session_srf(
        &self,
        function: &dyn Any,
        context: &CallContext<'_>,
        args: &[Datum],
    ) -> PgResult<Rows> {
        let _ = (function, context, args);
        Err(PgError::internal("a function of the session was called outside of one"))
    }
}

/// The context of one function call, like PostgreSQL's `FunctionCallInfo`.
#[derive(Clone, Copy)]
pub struct CallContext<'a> {
    /// The function's access to the session and the catalog.
    pub env: &'a dyn Env,
    /// The collation the call runs under, 0 for none.
    pub collation: Oid,
    /// The types of the actual arguments. It may be empty if the caller does not know them, but only for functions
    /// without polymorphic arguments.
    pub arg_types: &'a [Oid],
    /// The resolved result type, or 0.
    pub result_type: Oid,
    /// The columns of a column definition list, for functions in FROM that return `record`.
    pub result_desc: Option<&'a TupleDesc>,
    /// Whether the call was written with the VARIADIC keyword, so that the last argument is an array.
    pub is_variadic_call: bool,
    /// `pg_proc.oid` of the function that is called, or 0.
    pub function_oid: Oid,
}

impl<'a> CallContext<'a> {
    /// Creates a context without argument or result types, for functions that do not need them.
    pub fn new(env: &'a dyn Env) -> Self {
        CallContext {
            env,
            collation: 0,
            arg_types: &[],
            result_type: 0,
            result_desc: None,
            is_variadic_call: false,
            function_oid: 0,
        }
    }

    /// Returns this context with the call's actual argument and result types filled in.
    pub fn with_types(mut self, arg_types: &'a [Oid], result_type: Oid) -> Self {
        self.arg_types = arg_types;
        self.result_type = result_type;
        self
    }

    /// The type of the argument at `index`.
    ///
    /// # Errors
    /// `XX000` when the caller did not pass argument types.
    pub fn arg_type(&self, index: usize) -> PgResult<Oid> {
        match self.arg_types.get(index) {
            Some(&oid) if oid != 0 => Ok(oid),
            _ => Err(PgError::internal("could not determine input data type")),
        }
    }
}
