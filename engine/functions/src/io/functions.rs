//! Input, output and send functions under their `pg_proc` symbols, for SQL that calls them directly.
//!
//! Receive functions take a protocol buffer, which SQL cannot construct. They exist only so that CREATE TYPE can name
//! them.

use crate::args::arg;
use crate::{CallContext, Datum, Oid, ScalarFn, io, types};
use redoubt_error::{PgError, PgResult};

/// Calls a type's input function. The arguments are the text and, for some types, the element type and the type
/// modifier.
fn input(type_oid: Oid, ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let typmod = if args.len() > 2 { arg::<i32>(args, 2)? } else { -1 };
    io::input(type_oid, typmod, arg(args, 0)?, ctx.env)
}

fn output(type_oid: Oid, ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    io::output_string(arg(args, 0)?, type_oid, ctx.env).map(Datum::text)
}

fn send(type_oid: Oid, ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let mut out = Vec::new();
    io::send(arg(args, 0)?, type_oid, ctx.env, &mut out)?;
    Ok(Datum::Bytea(out.into()))
}

/// The input function of arrays, rows and enums, which takes the element type or row type as its second argument.
fn input_with_type_oid(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let type_oid = arg::<crate::args::OidArg>(args, 1)?.0;
    let typmod = if args.len() > 2 { arg::<i32>(args, 2)? } else { -1 };
    io::input(type_oid, typmod, arg(args, 0)?, ctx.env)
}

/// `domain_in`. It is not strict, because a domain may reject NULL.
fn domain_input(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(crate::args::OidArg(domain)) = arg(args, 1)? else { return Ok(Datum::Null) };
    if ctx.env.type_info(domain)?.is_none_or(|info| info.typtype != 'd') {
        let message = format!("type {} is not a domain", ctx.env.type_name(domain, -1)?);
        return Err(PgError::new(redoubt_error::code::DATATYPE_MISMATCH, message));
    }
    match arg::<Option<&str>>(args, 0)? {
        Some(text) => io::input(domain, -1, text, ctx.env),
        None => io::domain_checked_null(domain, ctx.env),
    }
}

fn array_input(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let oid = arg::<crate::args::OidArg>(args, 1)?.0;
    let typmod = if args.len() > 2 { arg::<i32>(args, 2)? } else { -1 };
    let delim = ctx.env.type_info(oid)?.map_or(',', |info| info.delim);
    crate::array::io::input(&crate::array::io::ElementType { oid, delim }, typmod, arg(args, 0)?, ctx.env)
}

fn output_by_arg_type(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    output(ctx.arg_types.first().copied().unwrap_or(types::RECORD), ctx, args)
}

fn send_by_argument_type(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    send(ctx.arg_types.first().copied().unwrap_or(types::RECORD), ctx, args)
}

/// A stub for all receive functions. SQL cannot reach it, because they are strict and NULL is the only SQL value of
/// type `internal`.
fn receive(_: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Err(PgError::unsupported("calling a receive function"))
}

fn void_output(_: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    Ok(Datum::text(""))
}

macro_rules! io_functions {
    ($($type:ident: $input:literal, $output:literal, $send:literal, $receive:literal;)*) => {
        /// The built-in type whose values a function reads or writes, by `pg_proc.prosrc`.
        pub fn type_of_io_function(symbol: &str) -> Option<Oid> {
            match symbol {
                $($input | $output | $send | $receive => Some(types::$type),)*
                _ => None,
            }
        }

        /// This module's functions by `pg_proc.prosrc`.
        pub(crate) static BUILTINS: &[(&str, ScalarFn)] = &[
            $(
                ($input, |ctx, args| input(types::$type, ctx, args)),
                ($output, |ctx, args| output(types::$type, ctx, args)),
                ($send, |ctx, args| send(types::$type, ctx, args)),
                ($receive, receive),
            )*
            ("aclitemin", |ctx, args| input(types::ACLITEM, ctx, args)),
            ("aclitemout", |ctx, args| output(types::ACLITEM, ctx, args)),
            ("array_in", array_input),
            ("array_out", output_by_arg_type),
            ("array_send", send_by_argument_type),
            ("anyarray_out", output_by_arg_type),
            ("anyarray_send", send_by_argument_type),
            ("anycompatiblearray_out", output_by_arg_type),
            ("anycompatiblearray_send", send_by_argument_type),
            ("enum_in", input_with_type_oid),
            ("enum_out", output_by_arg_type),
            ("enum_send", send_by_argument_type),
            ("anyenum_out", output_by_arg_type),
            ("range_in", input_with_type_oid),
            ("range_out", output_by_arg_type),
            ("range_send", send_by_argument_type),
            ("anyrange_out", output_by_arg_type),
            ("anyrange_in", |ctx, args| input(types::ANYRANGE, ctx, args)),
            ("anyarray_in", |ctx, args| input(types::ANYARRAY, ctx, args)),
            ("anycompatiblerange_out", output_by_arg_type),
            ("multirange_in", input_with_type_oid),
            ("multirange_out", output_by_arg_type),
            ("multirange_send", send_by_argument_type),
            ("anymultirange_out", output_by_arg_type),
            ("anycompatiblemultirange_out", output_by_arg_type),
            ("record_in", input_with_type_oid),
            ("record_out", output_by_arg_type),
            ("record_send", send_by_argument_type),
            ("void_out", void_output),
            ("void_in", |_, _| Ok(Datum::Void)),
            ("void_send", |_, _| Ok(Datum::Bytea([].into()))),
            ("domain_in", domain_input),
        ];
    };
}

io_functions! {
    BOOL: "boolin", "boolout", "boolsend", "boolrecv";
    BYTEA: "byteain", "byteaout", "byteasend", "bytearecv";
    CHAR: "charin", "charout", "charsend", "charrecv";
    NAME: "namein", "nameout", "namesend", "namerecv";
    INT8: "int8in", "int8out", "int8send", "int8recv";
    INT2: "int2in", "int2out", "int2send", "int2recv";
    INT2VECTOR: "int2vectorin", "int2vectorout", "int2vectorsend", "int2vectorrecv";
    INT4: "int4in", "int4out", "int4send", "int4recv";
    REGPROC: "regprocin", "regprocout", "regprocsend", "regprocrecv";
    TEXT: "textin", "textout", "textsend", "textrecv";
    OID: "oidin", "oidout", "oidsend", "oidrecv";
    TID: "tidin", "tidout", "tidsend", "tidrecv";
    XID: "xidin", "xidout", "xidsend", "xidrecv";
    CID: "cidin", "cidout", "cidsend", "cidrecv";
    OIDVECTOR: "oidvectorin", "oidvectorout", "oidvectorsend", "oidvectorrecv";
    XML: "xml_in", "xml_out", "xml_send", "xml_recv";
    PG_MCV_LIST: "pg_mcv_list_in", "pg_mcv_list_out", "pg_mcv_list_send", "pg_mcv_list_recv";
    JSON: "json_in", "json_out", "json_send", "json_recv";
    FLOAT4: "float4in", "float4out", "float4send", "float4recv";
    FLOAT8: "float8in", "float8out", "float8send", "float8recv";
    UNKNOWN: "unknownin", "unknownout", "unknownsend", "unknownrecv";
    BPCHAR: "bpcharin", "bpcharout", "bpcharsend", "bpcharrecv";
    VARCHAR: "varcharin", "varcharout", "varcharsend", "varcharrecv";
    DATE: "date_in", "date_out", "date_send", "date_recv";
    TIME: "time_in", "time_out", "time_send", "time_recv";
    TIMESTAMP: "timestamp_in", "timestamp_out", "timestamp_send", "timestamp_recv";
    TIMESTAMPTZ: "timestamptz_in", "timestamptz_out", "timestamptz_send", "timestamptz_recv";
    INTERVAL: "interval_in", "interval_out", "interval_send", "interval_recv";
    TIMETZ: "timetz_in", "timetz_out", "timetz_send", "timetz_recv";
    MONEY: "cash_in", "cash_out", "cash_send", "cash_recv";
    MACADDR: "macaddr_in", "macaddr_out", "macaddr_send", "macaddr_recv";
    MACADDR8: "macaddr8_in", "macaddr8_out", "macaddr8_send", "macaddr8_recv";
    INET: "inet_in", "inet_out", "inet_send", "inet_recv";
    CIDR: "cidr_in", "cidr_out", "cidr_send", "cidr_recv";
    BIT: "bit_in", "bit_out", "bit_send", "bit_recv";
    VARBIT: "varbit_in", "varbit_out", "varbit_send", "varbit_recv";
    NUMERIC: "numeric_in", "numeric_out", "numeric_send", "numeric_recv";
    REGPROCEDURE: "regprocedurein", "regprocedureout", "regproceduresend", "regprocedurerecv";
    REGOPER: "regoperin", "regoperout", "regopersend", "regoperrecv";
    REGOPERATOR: "regoperatorin", "regoperatorout", "regoperatorsend", "regoperatorrecv";
    REGCLASS: "regclassin", "regclassout", "regclasssend", "regclassrecv";
    REGTYPE: "regtypein", "regtypeout", "regtypesend", "regtyperecv";
    CSTRING: "cstring_in", "cstring_out", "cstring_send", "cstring_recv";
    UUID: "uuid_in", "uuid_out", "uuid_send", "uuid_recv";
    PG_LSN: "pg_lsn_in", "pg_lsn_out", "pg_lsn_send", "pg_lsn_recv";
    REGCONFIG: "regconfigin", "regconfigout", "regconfigsend", "regconfigrecv";
    REGDICTIONARY: "regdictionaryin", "regdictionaryout", "regdictionarysend", "regdictionaryrecv";
    TSVECTOR: "tsvectorin", "tsvectorout", "tsvectorsend", "tsvectorrecv";
    TSQUERY: "tsqueryin", "tsqueryout", "tsquerysend", "tsqueryrecv";
    POINT: "point_in", "point_out", "point_send", "point_recv";
    LSEG: "lseg_in", "lseg_out", "lseg_send", "lseg_recv";
    LINE: "line_in", "line_out", "line_send", "line_recv";
    BOX: "box_in", "box_out", "box_send", "box_recv";
    PATH: "path_in", "path_out", "path_send", "path_recv";
    POLYGON: "poly_in", "poly_out", "poly_send", "poly_recv";
    CIRCLE: "circle_in", "circle_out", "circle_send", "circle_recv";
    JSONPATH: "jsonpath_in", "jsonpath_out", "jsonpath_send", "jsonpath_recv";
    JSONB: "jsonb_in", "jsonb_out", "jsonb_send", "jsonb_recv";
    REGNAMESPACE: "regnamespacein", "regnamespaceout", "regnamespacesend", "regnamespacerecv";
    REGROLE: "regrolein", "regroleout", "regrolesend", "regrolerecv";
    REGCOLLATION: "regcollationin", "regcollationout", "regcollationsend", "regcollationrecv";
    XID8: "xid8in", "xid8out", "xid8send", "xid8recv";
    PG_SNAPSHOT: "pg_snapshot_in", "pg_snapshot_out", "pg_snapshot_send", "pg_snapshot_recv";
    PG_NODE_TREE: "pg_node_tree_in", "pg_node_tree_out", "pg_node_tree_send", "pg_node_tree_recv";
    PG_NDISTINCT: "pg_ndistinct_in", "pg_ndistinct_out", "pg_ndistinct_send", "pg_ndistinct_recv";
    PG_DEPENDENCIES: "pg_dependencies_in", "pg_dependencies_out", "pg_dependencies_send", "pg_dependencies_recv";
}
