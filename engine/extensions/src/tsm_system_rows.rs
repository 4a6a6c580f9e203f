//! `tsm_system_rows`: a sample of so many rows. Its code is in `engine/exec/src/nodes/sample_rows.rs`.

use crate::Extension;
use crate::definition::Definition;

pub(crate) const EXTENSION: Extension = Extension {
    name: "tsm_system_rows",
    version: "1.0",
    comment: "TABLESAMPLE by a number of rows",
    trusted: true,
    define,
};

fn define(x: &mut Definition) {
    // Nothing calls it: the analyzer knows the method by this symbol.
    x.not_built("system_rows(internal) tsm_handler").volatile();
}
