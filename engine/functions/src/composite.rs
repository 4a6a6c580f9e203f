//! Container values: arrays and records.

use crate::{Datum, Oid, TupleDesc};
use redoubt_error::{PgError, PgResult, code};

/// The most elements an array may hold (PostgreSQL's `MaxArraySize`).
pub const MAX_ARRAY_SIZE: usize = 134_217_727;

/// The most dimensions an array may have (PostgreSQL's `MAXDIM`).
pub const MAX_DIMENSIONS: usize = 6;

/// One dimension of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dimension {
    /// The number of subscripts in this dimension.
    pub len: i32,
    /// The first subscript.
    pub lower_bound: i32,
}

/// An array: dimensions and elements in row-major order.
#[derive(Clone, Debug)]
pub struct ArrayValue {
    /// The elements' type.
    pub elem_type: Oid,
    /// The array's dimensions. An empty array has none.
    pub dims: smallvec::SmallVec<Dimension, 2>,
    /// The elements. Their number is the product of the dimensions' lengths.
    pub elems: Vec<Datum>,
}

impl ArrayValue {
    /// The empty array, which has no dimensions.
    pub fn empty(elem_type: Oid) -> Self {
        ArrayValue { elem_type, dims: Default::default(), elems: Vec::new() }
    }

    /// Returns a one-dimensional array whose first subscript is 1, or the empty array if `elems` is empty.
    pub fn from_elems(elem_type: Oid, elems: Vec<Datum>) -> Self {
        Self::with_lower_bound(elem_type, elems, 1)
    }

    /// Returns a one-dimensional array with the given first subscript. For `oidvector`, which starts at 0 and keeps its
    /// dimension even when empty, see [`ArrayValue::vector`].
    pub fn with_lower_bound(elem_type: Oid, elems: Vec<Datum>, lower: i32) -> Self {
        if elems.is_empty() {
            return Self::empty(elem_type);
        }
        Self::one_dimensional(elem_type, elems, lower)
    }

    /// Builds an `oidvector` or `int2vector`, which always has one dimension and subscripts that start at 0.
    pub fn vector(elem_type: Oid, elems: Vec<Datum>) -> Self {
        Self::one_dimensional(elem_type, elems, 0)
    }

    fn one_dimensional(elem_type: Oid, elems: Vec<Datum>, lower_bound: i32) -> Self {
        assert!(elems.len() <= MAX_ARRAY_SIZE);
        let len = elems.len() as i32;
        ArrayValue { elem_type, dims: [Dimension { len, lower_bound }].into(), elems }
    }

    /// A multi-dimensional array.
    ///
    /// # Errors
    /// `54000` for more than [`MAX_DIMENSIONS`] dimensions or [`MAX_ARRAY_SIZE`] elements,
    /// `2202E` when the dimensions' product is not the number of elements.
    pub fn with_dims(elem_type: Oid, dims: &[Dimension], elems: Vec<Datum>) -> PgResult<Self> {
        if element_count(dims)? != elems.len() {
            return Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "wrong number of array elements"));
        }
        if elems.is_empty() {
            return Ok(Self::empty(elem_type));
        }
        Ok(ArrayValue { elem_type, dims: dims.into(), elems })
    }

    /// Number of dimensions; 0 for the empty array.
    pub fn ndim(&self) -> usize {
        self.dims.len()
    }

    /// True when any element is NULL.
    pub fn has_nulls(&self) -> bool {
        self.elems.iter().any(Datum::is_null)
    }

    /// The element at these subscripts, one per dimension; `None` when out of bounds or when the
    /// number of subscripts is wrong, which SQL reads as NULL.
    pub fn get(&self, subscripts: &[i32]) -> Option<&Datum> {
        if subscripts.len() != self.dims.len() || subscripts.is_empty() {
            return None;
        }
        let mut offset = 0usize;
        for (dim, &subscript) in self.dims.iter().zip(subscripts) {
            let at = i64::from(subscript) - i64::from(dim.lower_bound);
            if at < 0 || at >= i64::from(dim.len) {
                return None;
            }
            offset = offset * dim.len as usize + at as usize;
        }
        self.elems.get(offset)
    }
}

/// Returns the product of the dimensions' lengths, checked against PostgreSQL's limits.
///
/// # Errors
/// `54000` if a limit is exceeded.
pub fn element_count(dims: &[Dimension]) -> PgResult<usize> {
    if dims.len() > MAX_DIMENSIONS {
        return Err(too_many_dimensions_error(dims.len()));
    }
    if dims.is_empty() {
        return Ok(0);
    }
    let mut count = 1usize;
    for dim in dims {
        if dim.len < 0 {
            return Err(array_size_error());
        }
        count = count.saturating_mul(dim.len as usize);
        if count > MAX_ARRAY_SIZE {
            return Err(array_size_error());
        }
        if dim.lower_bound.checked_add(dim.len).is_none() {
            return Err(PgError::new(
                code::PROGRAM_LIMIT_EXCEEDED,
                format!("array lower bound is too large: {}", dim.lower_bound),
            ));
        }
    }
    Ok(count)
}

/// Returns the `54000` error for an array with too many dimensions.
pub(crate) fn too_many_dimensions_error(found: usize) -> PgError {
    PgError::new(
        code::PROGRAM_LIMIT_EXCEEDED,
        format!("number of array dimensions ({found}) exceeds the maximum allowed ({MAX_DIMENSIONS})"),
    )
}

/// Returns the `54000` error for an array with too many elements.
pub(crate) fn array_size_error() -> PgError {
    PgError::new(
        code::PROGRAM_LIMIT_EXCEEDED,
        format!("array size exceeds the maximum allowed ({MAX_ARRAY_SIZE})"),
    )
}

/// How deeply anonymous rows may nest.
const MAX_ROW_NESTING: usize = 1000;

impl Datum {
    /// Checks how deeply anonymous rows are nested. Needed wherever a row can be wrapped in another row repeatedly.
    /// Rows of named types cannot nest deeper than their type definitions.
    ///
    /// # Errors
    /// `54001` when anonymous rows nest too deeply.
    #[inline]
    pub fn check_nesting(&self) -> PgResult<()> {
        self.anonymous_record_fields_or_elements().map_or(Ok(()), |parts| check_nesting(parts, 1))
    }

    #[inline]
    fn anonymous_record_fields_or_elements(&self) -> Option<&[Datum]> {
        match self {
            Datum::Record(record) if record.type_oid == crate::types::RECORD => Some(&record.fields),
            Datum::Array(array) if array.elem_type == crate::types::RECORD => Some(&array.elems),
            _ => None,
        }
    }
}

fn check_nesting(parts: &[Datum], depth: usize) -> PgResult<()> {
    if depth > MAX_ROW_NESTING {
        return Err(crate::json::parse::stack_depth_error());
    }
    parts.iter().filter_map(Datum::anonymous_record_fields_or_elements).try_for_each(|parts| {
        crate::interrupts::check()?;
        check_nesting(parts, depth + 1)
    })
}

/// A row value: of a named composite type, or an anonymous `record`.
#[derive(Clone, Debug)]
pub struct RecordValue {
    /// The composite type's OID, or `RECORD` (2249).
    pub type_oid: Oid,
    /// The row's columns, including dropped ones.
    pub desc: TupleDesc,
    /// One value per column; NULL for dropped columns.
    pub fields: Box<[Datum]>,
}
