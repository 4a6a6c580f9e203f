//! Writes geometries as SVG path data. In SVG, the Y axis points down.

use super::number::{DEFAULT_DECIMALS, push_number, push_numbers, write_separated};
use super::{check_supported_kinds, geometry_argument};
use crate::model::{Coord, Kind, Shape};
use crate::scalar;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::Datum;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    const OPTIONAL_ARGUMENTS: &str = "rel int4 = 0, maxdecimaldigits int4 = 15";
    for arguments in [
        &format!("geom geometry, {OPTIONAL_ARGUMENTS}"),
        &format!("geog geography, {OPTIONAL_ARGUMENTS}"),
        "text",
    ] {
        x.function(
            &format!("st_assvg({arguments}) text"),
            scalar!(ctx, |g: &Datum, relative: Option<i32>, decimals: Option<i32>| {
                let (mut out, shape) = (String::new(), geometry_argument(ctx, g)?.shape);
                check_supported_kinds(&shape, "SVG", &[])?;
                Writer {
                    is_relative: relative.unwrap_or(0) != 0,
                    decimals: decimals.unwrap_or(DEFAULT_DECIMALS),
                }
                .write_shape(&mut out, &shape);
                out
            }),
        );
    }
}

struct Writer {
    is_relative: bool,
    decimals: i32,
}

impl Writer {
    fn write_shape(&self, out: &mut String, shape: &Shape) {
        match shape {
            _ if shape.is_empty() => {}
            Shape::Point(Some(at)) => {
                write_separated(out, [("x=\"", at.x), ("y=\"", -at.y)], " ", |out, (name, value)| {
                    out.extend([if self.is_relative { "" } else { "c" }, name]);
                    push_number(out, value, self.decimals);
                    out.push('"');
                })
            }
            Shape::LineString(path) => self.write_path(out, path),
            Shape::Collection(kind, members) => {
                let separator = match kind {
                    Kind::MultiPoint => ",",
                    Kind::GeometryCollection => ";",
                    _ => " ",
                };
                write_separated(out, members, separator, |out, member| self.write_shape(out, member));
            }
            _ => write_separated(out, shape.paths().filter_map(<[_]>::split_last), " ", |out, (_, open)| {
                self.write_path(out, open);
                out.push_str(if self.is_relative { " z" } else { " Z" });
            }),
        }
    }

    fn write_path(&self, out: &mut String, path: &[Coord]) {
        let (scale, mut pen) = (10f64.powi(self.decimals.clamp(0, 100)), Coord::default());
        for (number, &(mut at)) in path.iter().enumerate() {
            out.push_str(match number {
                0 => "M ",
                1 if self.is_relative => " l ",
                1 => " L ",
                _ => " ",
            });
            if self.is_relative {
                // Compute offsets between rounded positions, so that rounding errors do not accumulate.
                at = at.zip_with(pen, |to, from| (to * scale).round() / scale - from);
                pen = pen.zip_with(at, |from, step| from + step);
            }
            push_numbers(out, [at.x, -at.y], " ", self.decimals);
        }
    }
}
