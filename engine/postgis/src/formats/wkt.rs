//! Well-known text (WKT), as defined by ISO 13249 and as extended by PostGIS.

use super::Dialect;
use super::number::{push_numbers, write_separated};
use crate::calls::{count_steps_and_check_interrupts, postgis_error};
use crate::model::{Coord, Dims, Geometry, Kind, Shape, checked_member_depth};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::memory;

const INVALID_GEOMETRY_MESSAGE: &str = "parse error - invalid geometry";
const MIXED_DIMENSIONS_MESSAGE: &str = "can not mix dimensionality in a geometry";
const TOO_FEW_POINTS_MESSAGE: &str = "geometry requires more points";
const UNCLOSED_RING_MESSAGE: &str = "geometry contains non-closed rings";

pub(crate) fn write(g: &Geometry, dialect: Dialect, decimals: i32) -> String {
    let mut out =
        if dialect == Dialect::Extended && g.srid != 0 { format!("SRID={};", g.srid) } else { String::new() };
    Writer { dialect, dims: g.dims, decimals }.write_shape(&mut out, &g.shape, None);
    out
}

/// Reads ISO WKT or PostGIS's EWKT. The SRID is returned as given, without validation.
pub(crate) fn read(text: &str) -> PgResult<Geometry> {
    if text.is_empty() {
        return Err(postgis_error(INVALID_GEOMETRY_MESSAGE));
    }
    memory::check_allocation(text.len() * size_of::<Coord>() / "0 0,".len())?;
    let (srid, rest) = split_srid(text).unwrap_or((0, text));
    let mut parser = Parser { text, rest, dims: None };
    let shape = parser.parse_shape(None, 0)?;
    if !parser.rest.trim_ascii().is_empty() {
        return Err(parser.unexpected_token_error());
    }
    Ok(Geometry { srid, dims: parser.dims.unwrap_or_default(), shape })
}

/// Splits a leading `SRID=n;` off the text. Returns the SRID and the remaining text.
pub(crate) fn split_srid(text: &str) -> Option<(i32, &str)> {
    let (number, rest) = strip_keyword(text, "SRID=")?.split_once(';')?;
    Some((number.trim_ascii_end().parse().ok()?, rest))
}

/// If `text` starts with `word` (ignoring case and leading whitespace), returns the text after it.
pub(crate) fn strip_keyword<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let (first, rest) = text.trim_ascii_start().split_at_checked(word.len())?;
    first.eq_ignore_ascii_case(word).then_some(rest)
}

struct Writer {
    dialect: Dialect,
    dims: Dims,
    decimals: i32,
}

impl Writer {
    fn write_shape(&self, out: &mut String, shape: &Shape, parent: Option<Kind>) {
        if parent.and_then(Kind::default_member_kind) != Some(shape.kind()) {
            out.extend(shape.kind().name().chars().map(|letter| letter.to_ascii_uppercase()));
            match self.dialect {
                Dialect::Iso if self.dims != Dims::XY => out.extend([" ", self.dims.suffix(), " "]),
                Dialect::Extended if self.dims == Dims::XYM => out.push('M'),
                _ => {}
            }
        }
        match shape {
            Shape::Collection(kind, members) if !members.is_empty() => {
                write_list(out, members, |out, member| self.write_shape(out, member, Some(*kind)))
            }
            _ if shape.is_empty() => {
                out.push_str(if out.ends_with([' ', ',', '(']) { "EMPTY" } else { " EMPTY" })
            }
            Shape::Point(Some(at))
                if parent == Some(Kind::MultiPoint) && self.dialect == Dialect::Extended =>
            {
                self.write_coord(out, *at)
            }
            Shape::Polygon(_) | Shape::Triangle(_) => write_list(out, shape.paths(), |out, ring| {
                write_list(out, ring, |out, at| self.write_coord(out, *at))
            }),
            _ => write_list(out, shape.coords(), |out, at| self.write_coord(out, at)),
        }
    }

    fn write_coord(&self, out: &mut String, at: Coord) {
        push_numbers(out, at.ordinates(self.dims), " ", self.decimals);
    }
}

fn write_list<T>(out: &mut String, items: impl IntoIterator<Item = T>, write: impl FnMut(&mut String, T)) {
    out.push('(');
    write_separated(out, items, ",", write);
    out.push(')');
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    /// The geometry's dimensions, once the first dimension tag or position has determined them.
    dims: Option<Dims>,
}

impl Parser<'_> {
    fn parse_shape(&mut self, parent: Option<Kind>, depth: usize) -> PgResult<Shape> {
        let plain = parent.and_then(Kind::default_member_kind);
        let kind = match Kind::ALL.into_iter().find(|(_, name)| self.eat(name)) {
            Some((kind, _))
                if parent.is_none_or(|parent| {
                    parent.can_contain(kind) && (plain != Some(kind) || kind.collection_kind() != parent)
                }) =>
            {
                let tag = [Dims::XYZM, Dims::XYZ, Dims::XYM].into_iter().find(|dims| self.eat(dims.suffix()));
                if tag.is_some_and(|tag| *self.dims.get_or_insert(tag) != tag) {
                    return Err(self.parse_error(MIXED_DIMENSIONS_MESSAGE));
                }
                kind
            }
            Some(_) => return Err(self.unexpected_token_error()),
            None => plain.ok_or_else(|| self.unexpected_token_error())?,
        };
        if self.eat("EMPTY") {
            return Ok(Shape::empty(kind));
        }
        let shape = match kind {
            Kind::Point if plain.is_some() && strip_keyword(self.rest, "(").is_none() => {
                Shape::Point(Some(self.parse_coord()?))
            }
            Kind::Point => match self.parse_path()?[..] {
                [at] => Shape::Point(Some(at)),
                _ => return Err(self.parse_error("a Point has only one position")),
            },
            Kind::LineString => Shape::LineString(self.parse_path()?),
            Kind::CircularString => Shape::CircularString(self.parse_path()?),
            Kind::Triangle => match <[_; 1]>::try_from(self.parse_list(Self::parse_path)?) {
                Ok([ring]) => Shape::Triangle(ring),
                Err(_) => return Err(self.parse_error(INVALID_GEOMETRY_MESSAGE)),
            },
            Kind::Polygon => Shape::Polygon(self.parse_list(Self::parse_path)?),
            _ => Shape::Collection(
                kind,
                self.parse_list(|parser| parser.parse_shape(Some(kind), checked_member_depth(depth)?))?,
            ),
        };
        find_structural_error(&shape).map_or(Ok(shape), |message| Err(self.parse_error(message)))
    }

    fn parse_path(&mut self) -> PgResult<Vec<Coord>> {
        self.parse_list(Self::parse_coord)
    }

    fn parse_list<T>(&mut self, item: impl Fn(&mut Self) -> PgResult<T>) -> PgResult<Vec<T>> {
        let mut items = Vec::new();
        while self.eat(if items.is_empty() { "(" } else { "," }) {
            count_steps_and_check_interrupts(1);
            items.push(item(self)?);
        }
        if !items.is_empty() && self.eat(")") { Ok(items) } else { Err(self.unexpected_token_error()) }
    }

    fn parse_coord(&mut self) -> PgResult<Coord> {
        let ordinates = [(); 4].map(|()| self.parse_number());
        let written = match ordinates {
            [_, None, ..] => return Err(self.unexpected_token_error()),
            [.., None, _] => Dims::XY,
            [.., None] => Dims::XYZ,
            _ => Dims::XYZM,
        };
        let dims = *self.dims.get_or_insert(written);
        if dims.count() != written.count() {
            return Err(self.parse_error(MIXED_DIMENSIONS_MESSAGE));
        }
        Ok(Coord::from_ordinates(dims, ordinates.into_iter().flatten()))
    }

    fn parse_number(&mut self) -> Option<f64> {
        let text = self.rest.trim_ascii_start();
        let (word, rest) =
            text.split_at(text.bytes().position(|byte| byte.is_ascii_whitespace() || b",)".contains(&byte))?);
        let value =
            word.parse().ok().filter(|_| !word.starts_with('+') && !word.ends_with(['f', 'F', 'y', 'Y']))?;
        self.rest = rest;
        Some(value)
    }

    fn eat(&mut self, word: &str) -> bool {
        strip_keyword(self.rest, word).map(|rest| self.rest = rest).is_some()
    }

    fn unexpected_token_error(&mut self) -> PgError {
        self.rest = &self.rest[self.rest.ceil_char_boundary(2)..];
        self.parse_error(INVALID_GEOMETRY_MESSAGE)
    }

    fn parse_error(&self, message: &str) -> PgError {
        let end = self.text.len() - self.rest.len();
        let (dots, start) = if end > 40 { ("...", self.text.ceil_char_boundary(end - 37)) } else { ("", 0) };
        let near = &self.text[start..end];
        postgis_error(message).hint(format!("Reading stopped at byte {end}, after \"{dots}{near}\"."))
    }
}

/// Returns the error message for a malformed shape, assuming that its members have already been checked.
fn find_structural_error(shape: &Shape) -> Option<&'static str> {
    match shape {
        Shape::LineString(path) if path.len() < 2 => Some(TOO_FEW_POINTS_MESSAGE),
        Shape::CircularString(path) if path.len() < 3 => Some(TOO_FEW_POINTS_MESSAGE),
        Shape::CircularString(path) if path.len() % 2 == 0 => {
            Some("geometry must have an odd number of points")
        }
        Shape::Triangle(ring) if ring.len() != 4 => {
            Some("a Triangle needs its three corners and the first again")
        }
        Shape::Triangle(_) | Shape::Collection(Kind::PolyhedralSurface, _) => shape
            .paths()
            .any(|ring| !crate::accessors::is_closed_3d(ring.iter().copied()))
            .then_some(UNCLOSED_RING_MESSAGE),
        Shape::Polygon(rings) => rings.iter().find_map(|ring| {
            if ring.len() < 4 {
                Some(TOO_FEW_POINTS_MESSAGE)
            } else {
                (!super::is_closed(ring)).then_some(UNCLOSED_RING_MESSAGE)
            }
        }),
        Shape::Collection(Kind::CurvePolygon, rings) => rings.iter().find_map(|ring| {
            if ring.coords().count() < 3 + usize::from(!ring.has_arc()) {
                Some(TOO_FEW_POINTS_MESSAGE)
            } else {
                (!crate::accessors::is_closed_3d(ring.coords())).then_some(UNCLOSED_RING_MESSAGE)
            }
        }),
        Shape::Collection(Kind::CompoundCurve, sections) => {
            let joins = |pair: &[Shape]| {
                pair[0]
                    .coords()
                    .last()
                    .zip(pair[1].coords().next())
                    .is_some_and(|(a, b)| (a.x - b.x).hypot(a.y - b.y) <= 1e-12)
            };
            (shape.is_empty() || !sections.windows(2).all(joins)).then_some("incontinuous compound curve")
        }
        _ => None,
    }
}
