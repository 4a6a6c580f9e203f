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
use redoubt_extensions::definition::Definition;

/// The `postgis` extension. Its version is that of the PostGIS release whose results it reproduces.
pub const EXTENSION: Extension = Extension {
    name: "postgis",
    version: "3.3.2",
    comment: "PostGIS geometry and geography spatial types and functions",
    trusted: false,
    define,
};

fn define(x: &mut Definition) {
    types::define(x);
    formats::define(x);
    constructors::define(x);
    accessors::define(x);
    edit::define(x);
    dump::define(x);
    curves::define(x);
    grids::define(x);
    planar::define(x);
    spatial::define(x);
    management::define(x);
    unsupported::define(x);
}
