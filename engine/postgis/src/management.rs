//! Version functions, shorthand wrappers for other functions, and the views and functions that describe and alter
//! spatial columns.

use crate::{EXTENSION, scalar};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::Datum;
use redoubt_version::PostgresVersion;

/// The GEOS version that is reported, which clients use to detect features. Like the PROJ version, it is the one used
/// by the reference PostGIS build.
const GEOS_VERSION: &str = "3.11.1-CAPI-1.17.1";
const PROJ_VERSION: &str = "9.1.1";

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    for name in ["lib_version", "liblwgeom_version", "scripts_installed", "scripts_released"] {
        x.function(&format!("postgis_{name}() text"), scalar!(|| EXTENSION.version));
    }
    for name in [
        "lib_revision",
        "svn_version",
        "lib_build_date",
        "scripts_build_date",
        "libjson_version",
        "libprotobuf_version",
        "libxml_version",
        "wagyu_version",
    ] {
        x.function(&format!("postgis_{name}() text"), scalar!(|| Datum::Null));
    }
    x.function("postgis_version() text", scalar!(|| "3.3 USE_GEOS=1 USE_PROJ=1 USE_STATS=1"));
    x.function("postgis_geos_version() text", scalar!(|| GEOS_VERSION));
    x.function("postgis_proj_version() text", scalar!(|| PROJ_VERSION));
    x.function(
        "postgis_full_version() text",
        scalar!(|| {
            let (version, major) = (EXTENSION.version, PostgresVersion::current().major());
            format!(r#"POSTGIS="{version} Redoubt" [EXTENSION] PGSQL="{major}0" GEOS="{GEOS_VERSION}" PROJ="{PROJ_VERSION}""#)
        }),
    );
    x.sql_function("equals(geom1 geometry, geom2 geometry) bool", "@postgis.st_equals($1, $2)");
    x.sql_function(
        "st_distancespheroid(geom1 geometry, geom2 geometry) float8",
        "@postgis.st_distance(@postgis.geography($1), @postgis.geography($2), true)",
    );
    x.scripts.push(include_str!("../scripts/columns.sql"));
}
