//! The extension `postgis`, written from PostGIS's manual and its answers. `README.md` has the map.

pub mod boxes;
pub mod calls;
pub mod model;
mod planar;
mod spatial;
pub mod stored;

use redoubt_extensions::Extension;
use redoubt_extensions::definition::Definition;

/// The extension, under the version of PostGIS whose answers it gives.
pub const EXTENSION: Extension = Extension {
    name: "postgis",
    version: "3.3.2",
    comment: "PostGIS geometry and geography spatial types and functions",
    trusted: false,
    define,
};

fn define(x: &mut Definition) {
    spatial::define(x);
    planar::define(x);
}
