//! The `postgres_fdw` extension. It is implemented in `engine/commands/src/postgres_fdw.rs`, and the session provides
//! its functions.

use crate::Extension;
use crate::definition::ExtensionDefinition;
use redoubt_version::PostgresVersion;

pub(crate) const EXTENSION: Extension = Extension {
    name: "postgres_fdw",
    version: "1.1",
    comment: "foreign tables on other servers",
    trusted: false,
    define_objects,
};

fn define_objects(x: &mut ExtensionDefinition) {
    x.unsupported_function("postgres_fdw_handler() fdw_handler").volatile();
    x.declare_function("postgres_fdw_validator(text[], oid) void", None).volatile();
    let arguments = if x.postgres_version >= PostgresVersion::V18 {
        "check_conn bool = false, out server_name text, out user_name text, out valid bool, out used_in_xact bool, \
         out closed bool, out remote_backend_pid int4"
    } else {
        "out server_name text, out valid bool"
    };
    x.declare_function(&format!("postgres_fdw_get_connections({arguments}) setof record"), None).volatile();
    x.declare_function("postgres_fdw_disconnect(text) bool", None).volatile();
    x.declare_function("postgres_fdw_disconnect_all() bool", None).volatile();
}
