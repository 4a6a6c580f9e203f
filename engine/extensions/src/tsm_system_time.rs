//! The `tsm_system_time` extension: samples a table for a given number of milliseconds. It is implemented in
//! `engine/exec/src/nodes/sample_rows.rs`.

use crate::Extension;
use crate::definition::ExtensionDefinition;

pub(crate) const EXTENSION: Extension = Extension {
    name: "tsm_system_time",
    version: "1.0",
    comment: "TABLESAMPLE by a number of milliseconds",
    trusted: true,
    define_objects,
};

fn define_objects(x: &mut ExtensionDefinition) {
    // The handler is never called: the analyzer recognizes the sampling method by this symbol.
    x.unsupported_function("system_time(internal) tsm_handler").volatile();
}
