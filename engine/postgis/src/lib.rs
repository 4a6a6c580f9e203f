//! The `postgis` extension, written from PostGIS's manual and its observed results. See `README.md` for an overview of
//! the code.

mod accessors;
pub mod boxes;
pub mod calls;
mod constructors;
mod curves;
mod dump;
mod edit;
mod formats;
mod grids;
mod management;
pub mod model;
mod planar;
mod spatial;
pub mod stored;
mod types;
mod unsupported;

use redoubt_extensions::Extension;
use redoubt_extensions::definition::ExtensionDefinition;

/// The `postgis` extension. Its version is that of the PostGIS release whose results it reproduces.
pub const EXTENSION: Extension = Extension {
    name: "postgis",
    version: "3.3.2",
    comment: "PostGIS geometry and geography spatial types and functions",
    trusted: false,
    define_objects,
};

fn define_objects(x: &mut ExtensionDefinition) {
    types::define_objects(x);
    formats::define_objects(x);
    constructors::define_objects(x);
    accessors::define_objects(x);
    edit::define_objects(x);
    dump::define_objects(x);
    curves::define_objects(x);
    grids::define_objects(x);
    planar::define_objects(x);
    spatial::define_objects(x);
    management::define_objects(x);
    unsupported::define_objects(x);
}
