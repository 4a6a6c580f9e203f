//! The `reg*` types: OIDs that read and print as the names of catalog objects.

use crate::args::{OidArg, builtins};
use crate::io::TypeIo;
use crate::{CallContext, Datum, Env, RegKind};
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_version::Behavior;

macro_rules! reg_io {
    ($($(#[$doc:meta])* $name:ident = $kind:ident;)*) => {$(
        $(#[$doc])*
        pub(crate) static $name: TypeIo = TypeIo {
            input: |text, _, env| input(RegKind::$kind, text, env).map(Datum::Oid),
            output: |datum, env, out| output(RegKind::$kind, datum, env, out),
            recv: |bytes, typmod, env| (crate::integer::OID_IO.recv)(bytes, typmod, env),
            send: |datum, env, out| (crate::integer::OID_IO.send)(datum, env, out),
        };
    )*};
}

reg_io! {
    /// I/O functions of `regproc`.
    REGPROC_IO = Proc;
    /// I/O functions of `regprocedure`.
    REGPROCEDURE_IO = Procedure;
    /// I/O functions of `regoper`.
    REGOPER_IO = Oper;
    /// I/O functions of `regoperator`.
    REGOPERATOR_IO = Operator;
    /// I/O functions of `regclass`.
    REGCLASS_IO = Class;
    /// I/O functions of `regtype`.
    REGTYPE_IO = Type;
    /// I/O functions of `regrole`.
    REGROLE_IO = Role;
    /// I/O functions of `regnamespace`.
    REGNAMESPACE_IO = Namespace;
    /// I/O functions of `regconfig`.
    REGCONFIG_IO = Config;
    /// I/O functions of `regdictionary`.
    REGDICTIONARY_IO = Dictionary;
    /// I/O functions of `regcollation`.
    REGCOLLATION_IO = Collation;
}

/// Returns the text form of OID zero: `0` for the operator types, and a hyphen for the others.
fn invalid_oid_text(kind: RegKind) -> &'static str {
    match kind {
        RegKind::Oper | RegKind::Operator => "0",
        _ => "-",
    }
}

/// Parses a `reg*` value. A number is taken as the OID itself, and anything else is looked up in the catalog.
fn input(kind: RegKind, text: &str, env: &dyn Env) -> PgResult<u32> {
    if text == invalid_oid_text(kind) {
        return Ok(0);
    }
    if text.starts_with(|c: char| c.is_ascii_digit()) && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return crate::integer::parse_oid(text);
    }
    let found = lookup_by_name(kind, text, env).map_err(|error| {
        let is_malformed = error.code() == code::SYNTAX_ERROR && !text.trim().is_empty();
        if is_malformed || error.code() == code::INVALID_PARAMETER_VALUE {
            error.into_hard_error()
        } else {
            error
        }
    });
    found?.ok_or_else(|| env.reg_not_found_error(kind, text))
}

fn lookup_by_name(kind: RegKind, text: &str, env: &dyn Env) -> PgResult<Option<u32>> {
    /// The number of copies of an object name to reserve memory for. The name is copied for the parser, and may be
    /// copied into an error, the server log and the message to the client.
    const NAME_COPIES_TO_RESERVE: usize = 8;
    crate::memory::check_allocation(NAME_COPIES_TO_RESERVE * text.len())?;
    env.reg_lookup(kind, text)
}

fn soft_input(kind: RegKind, text: &str, env: &dyn Env) -> PgResult<Option<u32>> {
    if !Behavior::SoftRegInput.is_enabled() {
        return lookup_by_name(kind, text, env);
    }
    match input(kind, text, env) {
        Err(error) if crate::io::is_soft_error(&error) => Ok(None),
        found => found.map(Some),
    }
}

/// The error for a name that refers to no existing object.
#[cold]
pub fn reg_not_found_error(kind: RegKind, text: &str) -> PgError {
    let (state, message): (SqlState, String) = match kind {
        RegKind::Proc | RegKind::Procedure => {
            (code::UNDEFINED_FUNCTION, format!("function \"{text}\" does not exist"))
        }
        RegKind::Oper | RegKind::Operator => {
            (code::UNDEFINED_FUNCTION, format!("operator does not exist: {text}"))
        }
        RegKind::Class => (code::UNDEFINED_TABLE, format!("relation \"{text}\" does not exist")),
        RegKind::Type => (code::UNDEFINED_OBJECT, format!("type \"{text}\" does not exist")),
        RegKind::Role => (code::UNDEFINED_OBJECT, format!("role \"{text}\" does not exist")),
        RegKind::Namespace => (code::INVALID_SCHEMA_NAME, format!("schema \"{text}\" does not exist")),
        RegKind::Config => {
            (code::UNDEFINED_OBJECT, format!("text search configuration \"{text}\" does not exist"))
        }
        RegKind::Dictionary => {
            (code::UNDEFINED_OBJECT, format!("text search dictionary \"{text}\" does not exist"))
        }
        RegKind::Collation => {
            (code::UNDEFINED_OBJECT, format!("collation \"{text}\" for encoding \"UTF8\" does not exist"))
        }
    };
    PgError::new(state, message)
}

fn output(kind: RegKind, datum: &Datum, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let oid = datum.as_oid()?;
    if oid == 0 {
        out.extend_from_slice(invalid_oid_text(kind).as_bytes());
        return Ok(());
    }
    match env.reg_name(kind, oid)? {
        Some(name) => out.extend_from_slice(name.as_bytes()),
        None => crate::integer::write_uint(u64::from(oid), out),
    }
    Ok(())
}

/// Implements the cast from `text` to `regclass`.
fn text_regclass(ctx: &CallContext<'_>, text: &str) -> PgResult<OidArg> {
    input(RegKind::Class, text, ctx.env).map(OidArg)
}

macro_rules! soft_lookups {
    ($($name:ident = $kind:ident;)*) => {$(
        /// Looks up an object by name, and returns NULL instead of an error if it does not exist.
        fn $name(ctx: &CallContext<'_>, text: &str) -> PgResult<Option<OidArg>> {
            soft_input(RegKind::$kind, text, ctx.env).map(|found| found.map(OidArg))
        }
    )*};
}

soft_lookups! {
    to_regproc = Proc;
    to_regprocedure = Procedure;
    to_regoper = Oper;
    to_regoperator = Operator;
    to_regclass = Class;
    to_regtype = Type;
    to_regrole = Role;
    to_regnamespace = Namespace;
    to_regcollation = Collation;
}

builtins! {
    "text_regclass" = text_regclass: (ctx, 1);
    "to_regproc" = to_regproc: (ctx, 1);
    "to_regprocedure" = to_regprocedure: (ctx, 1);
    "to_regoper" = to_regoper: (ctx, 1);
    "to_regoperator" = to_regoperator: (ctx, 1);
    "to_regclass" = to_regclass: (ctx, 1);
    "to_regtype" = to_regtype: (ctx, 1);
    "to_regrole" = to_regrole: (ctx, 1);
    "to_regnamespace" = to_regnamespace: (ctx, 1);
    "to_regcollation" = to_regcollation: (ctx, 1);
}
