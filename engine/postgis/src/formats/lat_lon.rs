//! Formats a point in degrees, minutes and seconds.

use crate::calls::postgis_error;
use crate::model::Kind;
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;

const MAX_TEMPLATE_BYTES: usize = 1024;
const UNITS: [(char, &str); 3] = [('D', "degrees"), ('M', "minutes"), ('S', "seconds")];

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_aslatlontext(geom geometry, tmpl text = '') text",
        scalar!(|g: StoredGeometry, template: &str| as_lat_lon_text(g, template)),
    );
}

fn as_lat_lon_text(g: StoredGeometry<'_>, template: &str) -> PgResult<String> {
    if g.kind != Kind::Point {
        return Err(postgis_error(format!("ST_AsLatLonText takes a point, not a {}", g.kind.name())));
    }
    let at = g.point().ok_or_else(|| postgis_error("an empty point has no latitude and longitude"))?;
    if template.len() > MAX_TEMPLATE_BYTES {
        return Err(postgis_error(format!("the template is longer than {MAX_TEMPLATE_BYTES} bytes")));
    }
    let template = if template.is_empty() { "D°M'S.SSS\"C" } else { template };
    let is_past_pole = crate::types::wrap_longitude(at.y).abs() > 90.0;
    let (x, y) = (
        crate::types::wrap_longitude(at.x + if is_past_pole { 180.0 } else { 0.0 }),
        crate::types::wrap_latitude(at.y),
    );
    Ok(format!("{} {}", format_angle(y, template, ["N", "S"])?, format_angle(x, template, ["E", "W"])?))
}

fn format_angle(degrees: f64, template: &str, directions: [&str; 2]) -> PgResult<String> {
    let mut fields = Vec::new();
    for (at, (letter, name)) in UNITS.into_iter().enumerate() {
        let Some((first, last)) = template.find(letter).zip(template.rfind(letter)) else {
            if at == 0 {
                return Err(postgis_error(format!("the template has no field for {name}")));
            }
            continue;
        };
        let field = &template[first..=last];
        if !matches!(field.trim_matches(letter), "" | ".") {
            return Err(postgis_error(format!("the template has several fields for {name}")));
        }
        if fields.len() < at {
            return Err(postgis_error(format!(
                "the template has a field for {name}, but none for {}",
                UNITS[at - 1].1
            )));
        }
        fields.push((field, field.split_once('.').map_or(0, |(_, decimals)| decimals.len())));
    }
    // The smallest unit is rounded first, so that it carries into the others.
    let (smaller, scale) = (fields.len() - 1, 10f64.powi(fields[fields.len() - 1].1.min(15) as i32));
    let (mut rest, mut text) =
        ((degrees.abs() * 60f64.powi(smaller as i32) * scale).round() / scale, template.to_owned());
    for (at, (field, decimals)) in fields.into_iter().enumerate().rev() {
        let value = match at {
            0 if template.contains('C') => rest,
            0 => rest.copysign(degrees),
            _ => rest % 60.0,
        };
        rest = (rest / 60.0).floor();
        let width = field.len();
        text = text.replace(
            field,
            &if at == 0 { format!("{value:width$.decimals$}") } else { format!("{value:0width$.decimals$}") },
        );
    }
    Ok(text.replace('C', directions[usize::from(degrees < 0.0)]))
}
