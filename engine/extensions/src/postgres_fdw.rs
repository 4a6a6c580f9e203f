//! `postgres_fdw`. The code is in `engine/commands/src/postgres_fdw.rs`, and the session answers for the symbols.

use crate::Extension;
use crate::definition::Definition;

pub(crate) const EXTENSION: Extension = Extension {
    name: "postgres_fdw",
    version: "1.1",
    comment: "foreign tables on other servers",
    trusted: false,
    define,
};

fn define(x: &mut Definition) {
    x.not_built("postgres_fdw_handler() fdw_handler").volatile();
    x.declare("postgres_fdw_validator(text[], oid) void", None).volatile();
    x.declare("postgres_fdw_get_connections(out server_name text, out valid bool) setof record", None)
        .volatile();
    x.declare("postgres_fdw_disconnect(text) bool", None).volatile();
    x.declare("postgres_fdw_disconnect_all() bool", None).volatile();
}
