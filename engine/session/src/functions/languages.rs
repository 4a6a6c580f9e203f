//! Languages' handlers, by the C symbols of PostgreSQL's.

use super::{Family, SetFamily, session_functions, session_sets};
use crate::session::Session;
use redoubt_routines::plpgsql;
use redoubt_routines::routine::sql;

pub(super) const HANDLERS: Family = session_functions! {
    "fmgr_sql": |env, context, args| sql::call(Session::of(env.tx).caller(), env, context, args);
    "plpgsql_call_handler": |env, context, args| plpgsql::call(Session::of(env.tx).caller(), env, context, args);
};

pub(super) const SET_HANDLERS: SetFamily = session_sets! {
    "fmgr_sql": |env, context, args| sql::call_set(Session::of(env.tx).caller(), env, context, args);
    "plpgsql_call_handler": |env, context, args| plpgsql::call_set(Session::of(env.tx).caller(), env, context, args);
};
