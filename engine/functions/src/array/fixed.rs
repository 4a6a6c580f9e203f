//! Types of a fixed length that can be subscripted: `point[0]` is the x coordinate, `box[1]` the lower left corner.

use crate::{Datum, Geometry};
use redoubt_error::{PgError, PgResult, code};

/// Returns the element at a zero-based index, or `None` if the index is out of range.
///
/// # Errors
/// `0A000` for a type that does not support this kind of subscript.
pub fn fixed_length_array_element(value: &Datum, index: i32) -> PgResult<Option<Datum>> {
    let Ok(at) = usize::try_from(index) else { return Ok(None) };
    let point = |point| Geometry::Point(point).into_datum();
    Ok(match value {
        Datum::Geometry(shape) => match &**shape {
            Geometry::Point(at_point) => [at_point.x, at_point.y].get(at).copied().map(Datum::Float8),
            Geometry::Line(numbers) => numbers.get(at).copied().map(Datum::Float8),
            Geometry::Lseg(points) | Geometry::Box(points) => points.get(at).copied().map(point),
            _ => return Err(PgError::unsupported("subscripting a value that is no array")),
        },
        // A `name` is 64 bytes long, padded with zero bytes.
        Datum::Text(name) if at < 64 => Some(Datum::Char(name.as_bytes().get(at).copied().unwrap_or(0))),
        Datum::Text(_) => None,
        _ => return Err(PgError::unsupported("subscripting a value that is no array")),
    })
}

/// Returns a copy of `value` with the element at `index` replaced.
///
/// # Errors
/// `2202E` if the index is out of range; `0A000` for a type that does not support element assignment.
pub fn assign_fixed_element(value: &Datum, index: i32, element: &Datum) -> PgResult<Datum> {
    let out_of_range = || PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "array subscript out of range");
    let unsupported = || PgError::unsupported("assignment to a part of a value that is no array");
    let Datum::Geometry(shape) = value else { return Err(unsupported()) };
    let (width, count) = match &**shape {
        Geometry::Point(_) => (1, 2),
        Geometry::Line(_) => (1, 3),
        Geometry::Lseg(_) | Geometry::Box(_) => (2, 2),
        _ => return Err(unsupported()),
    };
    let at = usize::try_from(index).ok().filter(|at| *at < count).ok_or_else(out_of_range)?;
    let (kind, mut numbers) = shape.to_kind_and_coordinates();
    let new = match element {
        Datum::Float8(number) => vec![*number],
        Datum::Geometry(part) => part.to_kind_and_coordinates().1,
        other => return Err(other.type_mismatch_error("float8 or point")),
    };
    numbers[at * width..(at + 1) * width].copy_from_slice(&new);
    let made = Geometry::from_kind_and_coordinates(kind, &numbers);
    made.map(Geometry::into_datum).ok_or_else(|| PgError::internal("a shape has lost numbers"))
}
