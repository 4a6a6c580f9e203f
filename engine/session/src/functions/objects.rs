//! Functions that apply to objects of any kind: object identities, event trigger data, and the contents of
//! publications.

use super::{
    FunctionTable, SrfTable, make_row, rows_from_vec, session_functions, session_srfs, text_or_null,
};
use redoubt_catalog::ddl::ObjectIdentity;
use redoubt_catalog::ddl::{ObjectAddress, class};
use redoubt_catalog::mcv_list::McvList;
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::PgProc;
use redoubt_commands::ddl::event_trigger::{
    EVENT_COMMAND_END, EVENT_SQL_DROP, EVENT_TABLE_REWRITE, text_array,
};
use redoubt_commands::postgres_fdw::{self, RemoteConnections};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_functions::{ArrayValue, io, types};
use redoubt_functions::{Attribute, CallContext, Rows, TupleDesc};
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_identify_object": pg_identify_object;
    "pg_identify_object_as_address": identify_as_address;
    "pg_get_object_address": pg_get_object_address;
    "pg_event_trigger_table_rewrite_oid": |env, context, _| Ok(event_trigger_rows(env, context, EVENT_TABLE_REWRITE)?[0][0].clone());
    "pg_event_trigger_table_rewrite_reason": |env, context, _| Ok(event_trigger_rows(env, context, EVENT_TABLE_REWRITE)?[0][1].clone());
    "postgresql_fdw_validator": postgresql_fdw_validator;
    "file_fdw:file_fdw_validator(text[],oid)": |env, _, args| {
        redoubt_commands::copy::validate_file_options(env.tx, &text_elements(&args[0])?, args[1].as_oid()?).map(|()| Datum::Void)
    };
    "postgres_fdw:postgres_fdw_validator(text[],oid)": |env, _, args| {
        postgres_fdw::validate_options(env.tx, &text_elements(&args[0])?, args[1].as_oid()?).map(|()| Datum::Void)
    };
    "postgres_fdw:postgres_fdw_disconnect(text)": |env, _, args| {
        RemoteConnections::for_transaction(env.tx).disconnect(env.scope, Some(args[0].as_str()?)).map(Datum::Bool)
    };
    "postgres_fdw:postgres_fdw_disconnect_all()": |env, _, _| RemoteConnections::for_transaction(env.tx).disconnect(env.scope, None).map(Datum::Bool);
    "test_fdw_handler": |_, _, _| Err(PgError::unsupported("test_fdw_handler"));
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "pg_event_trigger_dropped_objects": |env, context, _| output_rows(env, context, event_trigger_rows(env, context, EVENT_SQL_DROP)?);
    "pg_event_trigger_ddl_commands": |env, context, _| output_rows(env, context, event_trigger_rows(env, context, EVENT_COMMAND_END)?);
    "postgres_fdw:postgres_fdw_get_connections()": |env, context, _| {
        let all = RemoteConnections::for_transaction(env.tx).connection_rows(env.scope, false)?.into_iter();
        output_rows(env, context, all.map(|[server, _, is_valid, ..]| vec![server, is_valid]).collect())
    };
    "postgres_fdw:postgres_fdw_get_connections(bool)": |env, context, args| {
        output_rows(env, context, RemoteConnections::for_transaction(env.tx).connection_rows(env.scope, args[0].as_bool()?)?.into_iter().map(Vec::from).collect())
    };
    "pg_get_publication_tables": super::publications::published_tables;
    "pg_stats_ext_mcvlist_items": pg_mcv_list_items;
};

/// Returns the tuple descriptor of the called function's output parameters.
pub(super) fn output_tuple_desc(env: &StatementEnv<'_>, context: &CallContext<'_>) -> PgResult<TupleDesc> {
    let function: PgProc = env.catalog.row_by_oid(context.function_oid)?;
    let all = function.proargnames.into_iter().flatten().zip(function.proallargtypes.into_iter().flatten());
    Ok(TupleDesc::new(
        all.skip(function.proargtypes.len()).map(|(name, oid)| Attribute::new(name, oid)).collect::<Vec<_>>(),
    ))
}

pub(super) fn output_rows(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    rows: Vec<Vec<Datum>>,
) -> PgResult<Rows> {
    let desc = output_tuple_desc(env, context)?;
    Ok(rows_from_vec(rows.into_iter().map(|fields| make_row(&desc, fields)).collect()))
}

pub(super) fn text_elements(array: &Datum) -> PgResult<Vec<&str>> {
    let null = || PgError::new(code::INVALID_PARAMETER_VALUE, "name or argument lists may not contain nulls");
    let Datum::Array(array) = array else { return Err(PgError::internal("a list of texts is an array")) };
    array.elems.iter().map(|text| if text.is_null() { Err(null()) } else { text.as_str() }).collect()
}

/// Returns an object's type, and its identity if the object exists.
fn object_type_and_identity(
    env: &StatementEnv<'_>,
    args: &[Datum],
) -> PgResult<(Datum, Option<ObjectIdentity>)> {
    let whole = ObjectAddress::new(args[0].as_oid()?, args[1].as_oid()?);
    if let Some(found) = env.catalog.identify_object(ObjectAddress { sub_id: args[2].as_int4()?, ..whole })? {
        return Ok((Datum::text(&*found.kind), Some(found)));
    }
    let column = env.catalog.identify_object(whole)?.map(|table| table.kind + " column");
    Ok((Datum::text(column.as_deref().unwrap_or(ObjectIdentity::generic_type_name(whole.class)?)), None))
}

fn pg_identify_object(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (kind, found) = object_type_and_identity(env, args)?;
    let (schema, name, text) =
        found.map(|found| (found.schema, found.name, Some(found.text))).unwrap_or_default();
    let quoted = |name: Option<String>| text_or_null(name.as_deref().map(quote_identifier));
    Ok(make_row(
        &output_tuple_desc(env, context)?,
        vec![kind, quoted(schema), quoted(name), text_or_null(text)],
    ))
}

fn identify_as_address(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (kind, found) = object_type_and_identity(env, args)?;
    let (names, args) = found.map_or((Datum::Null, Datum::Null), |found| {
        (text_array(&found.object_names), text_array(&found.args))
    });
    Ok(make_row(&output_tuple_desc(env, context)?, vec![kind, names, args]))
}

fn pg_get_object_address(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let found = redoubt_commands::ddl::object_address(
        env.scope,
        args[0].as_str()?,
        &text_elements(&args[1])?,
        &text_elements(&args[2])?,
    )?;
    Ok(make_row(
        &output_tuple_desc(env, context)?,
        vec![Datum::Oid(found.class), Datum::Oid(found.object), Datum::Int4(found.sub_id)],
    ))
}

fn event_trigger_rows(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    wanted: &str,
) -> PgResult<Vec<Vec<Datum>>> {
    match &*env.tx.state.triggers.current_ddl_event.borrow() {
        Some((event, rows)) if *event == wanted => return Ok(rows.clone()),
        Some(_) if wanted == EVENT_COMMAND_END => return Ok(Vec::new()),
        _ => {}
    }
    let name = env.catalog.row_by_oid::<PgProc>(context.function_oid)?.proname;
    let which = if wanted == EVENT_COMMAND_END { "an".to_string() } else { format!("a {wanted}") };
    let message = format!("{name}() can only be called in {which} event trigger function");
    Err(PgError::new(code::E_R_I_E_EVENT_TRIGGER_PROTOCOL_VIOLATED, message))
}

fn postgresql_fdw_validator(_: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let known = match args[1].as_oid()? {
        class::FOREIGN_SERVER => {
            "authtype, service, connect_timeout, dbname, host, hostaddr, port, tty, options, requiressl, sslmode, gsslib"
        }
        class::USER_MAPPING => "user, password",
        _ => "",
    };
    redoubt_commands::options::check_fdw_option_names(&text_elements(&args[0])?, known, code::SYNTAX_ERROR)
        .map(|()| Datum::Bool(true))
}

fn pg_mcv_list_items(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let list = McvList::from_datum(&args[0])?;
    let array = |element, values| Datum::Array(ArrayValue::from_elems(element, values).into());
    let mut rows = Vec::new();
    for (index, item) in (0..).zip(&list.items) {
        let texts = item.values.iter().zip(&list.types).map(|(value, type_oid)| match value {
            Datum::Null => Ok(Datum::Null),
            _ => io::output_string(value, *type_oid, env).map(Datum::text),
        });
        let nulls = item.values.iter().map(|value| Datum::Bool(value.is_null()));
        rows.push(vec![
            Datum::Int4(index),
            array(types::TEXT, texts.collect::<PgResult<_>>()?),
            array(types::BOOL, nulls.collect()),
            Datum::Float8(item.frequency),
            Datum::Float8(item.base_frequency),
        ]);
    }
    output_rows(env, context, rows)
}
