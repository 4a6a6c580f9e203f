//! The built-in functions of `hypopg`, by C symbol.

use super::objects::output_rows;
use super::{FunctionTable, SrfTable, rows_from_vec, session_functions, session_srfs};
use redoubt_analyze::without_position;
use redoubt_commands::ddl::hypopg;
use redoubt_functions::Datum;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "hypopg:drop_index": |env, _, args| Ok(Datum::Bool(hypopg::drop_index(env.tx, args[0].as_oid()?)));
    "hypopg:get_indexdef": |env, _, args| hypopg::index_definition(env.scope, args[0].as_oid()?);
    "hypopg:hide_index": |env, _, args| hypopg::hide_index(env.scope, args[0].as_oid()?).map(Datum::Bool);
    "hypopg:relation_size": |env, _, args| hypopg::index_size(env.scope, args[0].as_oid()?);
    "hypopg:reset": |env, _, _| {
        hypopg::drop_all_indexes(env.tx);
        Ok(Datum::Void)
    };
    "hypopg:unhide_all_indexes": |env, _, _| {
        hypopg::unhide_all_indexes(env.tx);
        Ok(Datum::Void)
    };
    "hypopg:unhide_index": |env, _, args| Ok(Datum::Bool(hypopg::unhide_index(env.tx, args[0].as_oid()?)));
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    // An error's position would be in the argument, not in the statement.
    "hypopg:create_index": |env, call, args| output_rows(env, call, hypopg::create_indexes(env.tx, args[0].as_str()?).map_err(without_position)?);
    "hypopg:hidden_indexes": |env, _, _| hypopg::hidden_indexes(env.scope).map(rows_from_vec);
    "hypopg:indexes": |env, call, _| output_rows(env, call, hypopg::index_rows(env.scope)?);
};
