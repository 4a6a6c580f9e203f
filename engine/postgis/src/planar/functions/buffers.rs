//! `ST_Buffer` and `ST_OffsetCurve`.

use super::require;
use crate::calls::error;
use crate::model::{Geometry, Kind};
use crate::planar::buffer::{self as outline, Cap, Join, Side, Style};
use crate::planar::convert::flat_result;
use crate::planar::parts::Parts;
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::definition::Definition;

pub fn define(x: &mut Definition) {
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

/// `ST_Buffer`, with options such as `quad_segs=4 endcap=flat`.
fn buffer(g: &Geometry, radius: f64, options: &str) -> PgResult<Geometry> {
    require(radius.is_finite(), "distance must be a finite value")?;
    let area = outline::buffer(&Parts::of(&g.shape)?, radius, style(options)?)?;
    Ok(flat_result(g.srid, Parts::of_polygons(area).shape_or_empty(Kind::Polygon)))
}

pub fn offset_curve(g: Geometry, width: f64, options: &str) -> PgResult<Geometry> {
    if width == 0.0 || g.is_empty() {
        return Ok(g);
    }
    require(width.is_finite(), "distance must be a finite value")?;
    let (parts, style) = (Parts::of(&g.shape)?, style(options)?);
    require(!parts.lines.is_empty(), "lwgeom_offsetcurve: input is not linear")?;
    let curves: Vec<_> =
        parts.lines.iter().map(|line| outline::offset_curve(line, width, style)).collect::<PgResult<_>>()?;
    Ok(flat_result(g.srid, Parts::of_lines(curves.concat()).shape_or_empty(Kind::LineString)))
}

fn style(options: &str) -> PgResult<Style> {
    let mut style = Style::default();
    for option in options.split_whitespace() {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let invalid = |what: &str, given: &str, accepted: &str| {
            error(format!("Invalid {what}: {given} (accept: {accepted})"))
        };
        let number = || value.parse::<f64>().map_err(|_| invalid(name, value, "a number"));
        match (name, value) {
            (_, "") => return Err(error(format!("Missing value for buffer parameter {name}"))),
            ("quad_segs", _) => style.quadrant_segments = (number()? as u32).max(1) as usize,
            ("mitre_limit" | "miter_limit", _) => style.mitre_limit = number()?,
            ("endcap", "round") => style.cap = Cap::Round,
            ("endcap", "flat" | "butt") => style.cap = Cap::Flat,
            ("endcap", "square") => style.cap = Cap::Square,
            ("endcap", _) => {
                return Err(invalid("buffer end cap style", value, "'round', 'flat', 'butt' or 'square'"));
            }
            ("join", "round") => style.join = Join::Round,
            ("join", "mitre" | "miter") => style.join = Join::Mitre,
            ("join", "bevel") => style.join = Join::Bevel,
            ("join", _) => {
                return Err(invalid("buffer join style", value, "'round', 'mitre', 'miter' or 'bevel'"));
            }
            ("side", "both") => style.side = Side::Both,
            ("side", "left") => style.side = Side::Left,
            ("side", "right") => style.side = Side::Right,
            ("side", _) => return Err(invalid("side parameter", value, "'right', 'left', 'both'")),
            _ => {
                let names = "'endcap', 'join', 'mitre_limit', 'miter_limit', 'quad_segs' and 'side'";
                return Err(invalid("buffer parameter", name, names));
            }
        }
    }
    Ok(style)
}
