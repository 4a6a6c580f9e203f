//! `file_fdw`. Reading files is COPY's work, so the code is in `engine/commands/src/copy/file_fdw.rs`, and the session
//! answers for the validator's symbol.

use crate::Extension;
use crate::definition::Definition;

pub(crate) const EXTENSION: Extension = Extension {
    name: "file_fdw",
    version: "1.0",
    comment: "foreign tables over files of the server",
    trusted: false,
    define,
};

fn define(x: &mut Definition) {
    x.not_built("file_fdw_handler() fdw_handler").volatile();
    x.declare("file_fdw_validator(text[], oid) void", None).volatile();
}
