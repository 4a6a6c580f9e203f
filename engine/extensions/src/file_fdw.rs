//! The `file_fdw` extension. It reads files the way COPY does, so the implementation is in
//! `engine/commands/src/copy/file_fdw.rs`. The session implements the validator function.

use crate::Extension;
use crate::definition::ExtensionDefinition;

pub(crate) const EXTENSION: Extension = Extension {
    name: "file_fdw",
    version: "1.0",
    comment: "foreign tables over files of the server",
    trusted: false,
    define_objects,
};

fn define_objects(x: &mut ExtensionDefinition) {
    x.unsupported_function("file_fdw_handler() fdw_handler").volatile();
    x.declare_function("file_fdw_validator(text[], oid) void", None).volatile();
}
