//! The `bloom` extension: indexes for equality searches on any combination of many columns. The index itself is
//! implemented in `engine/exec/src/bloom.rs`.

use crate::Extension;
use crate::definition::ExtensionDefinition;
use redoubt_catalog::BLOOM;

pub(crate) const EXTENSION: Extension = Extension {
    name: "bloom",
    version: "1.0",
    comment: "indexes of Bloom filters over several columns",
    trusted: false,
    define_objects,
};

fn define_objects(x: &mut ExtensionDefinition) {
    x.unsupported_function("blhandler(internal) index_am_handler");
    x.access_methods.push(("bloom", BLOOM, "blhandler"));
    for name in ["int4", "text"] {
        x.operator_class(&format!("{name}_ops"), BLOOM, name, vec![(1, format!("hash{name}"))])
            .with_strategy_operators(&["="]);
    }
}
