//! Stubs for the functions in PostGIS's manual that are not implemented and raise error `0A000`. They exist so that
//! views and routines that use them can be restored.

use crate::calls::{collect_rows_transition, declare_aggregate};
use redoubt_error::PgError;
use redoubt_extensions::definition::ExtensionDefinition;

const UNSUPPORTED_SIGNATURES: &[&str] = &[
    "addauth(text) bool",
    "checkauth(text, text) int4",
    "checkauth(text, text, text) int4",
    "checkauthtrigger() trigger",
    "disablelongtransactions() text",
    "enablelongtransactions() text",
    "gettransactionid() xid",
    "lockrow(text, text, text) int4",
    "lockrow(text, text, text, text) int4",
    "lockrow(text, text, text, text, timestamp) int4",
    "lockrow(text, text, text, timestamp) int4",
    "longtransactionsenabled() bool",
    "postgis_addbbox(geometry) geometry",
    "postgis_cache_bbox() trigger",
    "postgis_dropbbox(geometry) geometry",
    "postgis_extensions_upgrade() text",
    "postgis_geos_noop(geometry) geometry",
    "postgis_hasbbox(geometry) bool",
    "st_asmarc21(geom geometry, format text = 'hdddmmss') text",
    "st_asx3d(geom geometry, maxdecimaldigits int4 = 15, options int4 = 0) text",
    "st_cleangeometry(geometry) geometry",
    "st_fromflatgeobuf(anyelement, bytea) setof anyelement",
    "st_fromflatgeobuftotable(text, text, bytea) void",
    "st_geomfrommarc21(marc21xml text) geometry",
    "st_letters(letters text, font json = NULL) geometry",
    "unlockrows(text) int4",
];

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    for signature in UNSUPPORTED_SIGNATURES {
        // The stubs must not be strict: with an argument that defaults to NULL, they would return NULL instead of
        // raising the error.
        x.unsupported_function(signature).mark_called_on_null_input();
    }
    let first = x.functions.len();
    for more in ["", ", text"] {
        declare_aggregate(
            x,
            &format!("st_asgeobuf(anyelement{more}) bytea"),
            ("pgis_asgeobuf_transfn", collect_rows_transition),
            ("pgis_asgeobuf_finalfn", |_, _, _| Err(PgError::unsupported("function st_asgeobuf"))),
        );
    }
    for more in ["", ", bool", ", bool, text"] {
        declare_aggregate(
            x,
            &format!("st_asflatgeobuf(anyelement{more}) bytea"),
            ("pgis_asflatgeobuf_transfn", collect_rows_transition),
            ("pgis_asflatgeobuf_finalfn", |_, _, _| Err(PgError::unsupported("function st_asflatgeobuf"))),
        );
    }
    x.functions[first..].iter_mut().for_each(|function| function.is_implemented = false);
}
