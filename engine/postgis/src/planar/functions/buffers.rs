//! `ST_Buffer` and `ST_OffsetCurve`.

use super::require;
use crate::calls::postgis_error;
use crate::model::{Geometry, Kind};
use crate::planar::buffer::{self as outline, BufferSide, BufferStyle, Cap, Join};
use crate::planar::convert::result_2d;
use crate::planar::parts::PlanarParts;
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_buffer(geom geometry, radius float8, options text = '') geometry",
        scalar!(|g: Geometry, radius: f64, options: &str| buffer(&g, radius, options)),
    );
    x.function(
        "st_buffer(geom geometry, radius float8, quadsegs int4) geometry",
        scalar!(|g: Geometry, radius: f64, segments: i32| buffer(
            &g,
            radius,
            &format!("quad_segs={segments}")
        )),
    );
    x.function(
        "st_offsetcurve(line geometry, distance float8, params text = '') geometry",
        scalar!(|g: Geometry, width: f64, options: &str| offset_curve(g, width, options)),
    );
}

/// Implements `ST_Buffer`. `options` is a string such as `quad_segs=4 endcap=flat`.
fn buffer(g: &Geometry, radius: f64, options: &str) -> PgResult<Geometry> {
    require(radius.is_finite(), "the width is infinite or NaN")?;
    let area = outline::buffer(&PlanarParts::from_shape(&g.shape)?, radius, parse_style(options)?)?;
    Ok(result_2d(g.srid, PlanarParts::from_polygons(area).to_shape_or_empty(Kind::Polygon)))
}

pub fn offset_curve(g: Geometry, width: f64, options: &str) -> PgResult<Geometry> {
    if width == 0.0 || g.is_empty() {
        return Ok(g);
    }
    require(width.is_finite(), "the width is infinite or NaN")?;
    let (parts, style) = (PlanarParts::from_shape(&g.shape)?, parse_style(options)?);
    require(!parts.lines.is_empty(), "only lines have offset curves")?;
    let curves: Vec<_> =
        parts.lines.iter().map(|line| outline::offset_curve(line, width, style)).collect::<PgResult<_>>()?;
    Ok(result_2d(g.srid, PlanarParts::from_lines(curves.concat()).to_shape_or_empty(Kind::LineString)))
}

fn parse_style(options: &str) -> PgResult<BufferStyle> {
    let mut style = BufferStyle::default();
    for option in options.split_whitespace() {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let invalid = |accepted: &str| {
            postgis_error(format!("the buffer option {name} takes {accepted}, not \"{value}\""))
        };
        let number = || value.parse::<f64>().map_err(|_| invalid("a number"));
        match (name, value) {
            (_, "") => return Err(postgis_error(format!("the buffer option {name} lacks its value"))),
            ("quad_segs", _) => style.quadrant_segments = (number()? as u32).max(1) as usize,
            ("mitre_limit" | "miter_limit", _) => style.mitre_limit = number()?,
            ("endcap", "round") => style.cap = Cap::Round,
            ("endcap", "flat" | "butt") => style.cap = Cap::Flat,
            ("endcap", "square") => style.cap = Cap::Square,
            ("endcap", _) => {
                return Err(invalid("round, square, flat or butt"));
            }
            ("join", "round") => style.join = Join::Round,
            ("join", "mitre" | "miter") => style.join = Join::Mitre,
            ("join", "bevel") => style.join = Join::Bevel,
            ("join", _) => {
                return Err(invalid("round, bevel, mitre or miter"));
            }
            ("side", "both") => style.side = BufferSide::Both,
            ("side", "left") => style.side = BufferSide::Left,
            ("side", "right") => style.side = BufferSide::Right,
            ("side", _) => return Err(invalid("both, left or right")),
            _ => {
                return Err(postgis_error(format!("there is no buffer option {name}"))
                    .hint("The options are quad_segs, side, endcap, join and mitre_limit."));
            }
        }
    }
    Ok(style)
}
