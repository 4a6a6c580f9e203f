//! The `tsm_system_rows` extension: samples a given number of rows from a table. It is implemented in
//! `engine/exec/src/nodes/sample_rows.rs`.

use crate::Extension;
use crate::definition::ExtensionDefinition;

pub(crate) const EXTENSION: Extension = Extension {
    name: "tsm_system_rows",
    version: "1.0",
    comment: "TABLESAMPLE by a number of rows",
    trusted: true,
    define_objects,
};

fn define_objects(x: &mut ExtensionDefinition) {
    // The handler is never called: the analyzer recognizes the sampling method by this symbol.
    x.unsupported_function("system_rows(internal) tsm_handler").volatile();
}
