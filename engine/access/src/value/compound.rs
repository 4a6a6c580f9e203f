//! Reads stored arrays and records.

use super::*;
use std::cell::RefCell;

/// A stored array whose elements have not been decoded.
#[derive(Clone, Copy, Debug)]
pub struct StoredArray<'a> {
    /// The elements' type.
    pub elem_type: u32,
    dimensions: &'a [[u8; 8]],
    /// The number of elements.
    pub element_count: usize,
    /// A cursor over the elements.
    pub elements: ValueReader<'a>,
}

impl<'a> StoredArray<'a> {
    /// Reads the header of a stored array (tag included).
    ///
    /// # Errors
    /// `XX001` if the data is corrupt or the value has another type.
    #[inline]
    pub fn new(stored: &'a [u8]) -> PgResult<Self> {
        let [TAG_ARRAY, rest @ ..] = stored else {
            return Err(corrupt_value_error("a value that is no array"));
        };
        Self::from_body(ValueReader::new(rest).nested_reader()?)
    }

    #[inline]
    fn from_body(mut body: ValueReader<'a>) -> PgResult<Self> {
        let elem_type = body.read_oid()?;
        let ndim = usize::from(body.read_byte()?);
        if ndim > redoubt_functions::MAX_DIMENSIONS {
            return Err(corrupt_value_error("too many dimensions"));
        }
        let dimensions = body.take_bytes(8 * ndim)?.as_chunks().0;
        let mut array = StoredArray { elem_type, dimensions, element_count: 0, elements: body };
        // Every element has at least its tag.
        array.element_count = array
            .dimensions()
            .try_fold(usize::from(ndim > 0), |count, dim| count.checked_mul(usize::try_from(dim.len).ok()?))
            .filter(|count| *count <= body.rest.len())
            .ok_or_else(|| corrupt_value_error("the dimensions of an array"))?;
        Ok(array)
    }

    /// Returns the dimensions. An empty array has none.
    #[inline]
    pub fn dimensions(&self) -> impl ExactSizeIterator<Item = Dimension> + use<'a> {
        let both = self.dimensions.iter().map(|bytes| u64::from_le_bytes(*bytes));
        both.map(|both| Dimension { len: both as i32, lower_bound: (both >> 32) as i32 })
    }
}

impl ValueReader<'_> {
    /// Decodes the body of an array into `to`. An array that `to` does not share lends its memory.
    pub(super) fn read_array_into(self, to: &mut Datum) -> PgResult<()> {
        /// Spare room for this many elements is too little to matter to the accounting of memory.
        const MAX_SPARE_ELEMENTS: usize = 16;
        let mut stored = StoredArray::from_body(self)?;
        let mut shared = match std::mem::replace(to, Datum::Null) {
            Datum::Array(old) if Arc::strong_count(&old) == 1 => old,
            _ => Arc::new(ArrayValue::empty(stored.elem_type)),
        };
        let array = Arc::make_mut(&mut shared);
        array.elem_type = stored.elem_type;
        array.dims.clear();
        array.dims.extend(stored.dimensions());
        if stored.element_count > array.elems.capacity() {
            redoubt_functions::memory::check_allocation(stored.element_count * size_of::<Datum>())?;
            array.elems.reserve_exact(stored.element_count - array.elems.len());
        }
        array.elems.resize_with(stored.element_count, || Datum::Null);
        array.elems.shrink_to(2 * stored.element_count + MAX_SPARE_ELEMENTS);
        array.elems.iter_mut().try_for_each(|element| stored.elements.read_into(element))?;
        if !stored.elements.is_empty() {
            return Err(corrupt_value_error("bytes behind an array's elements"));
        }
        to.set(Datum::Array(shared));
        Ok(())
    }

    pub(super) fn read_record(mut self) -> PgResult<Datum> {
        let type_oid = self.read_oid()?;
        let count = self.read_len()?;
        if count > self.rest.len() {
            return Err(corrupt_value_error("more fields than bytes"));
        }
        let (mut types, mut fields) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for _ in 0..count {
            types.push((self.read_oid()?, i32::from_le_bytes(self.read_fixed_bytes()?)));
            fields.push(self.read()?);
        }
        Ok(Datum::Record(Arc::new(RecordValue {
            type_oid,
            desc: anonymous_columns(&types),
            fields: fields.into(),
        })))
    }
}

/// Returns the columns `f1`, `f2` and so on, with these types and modifiers. Rows of the same types share them.
fn anonymous_columns(types: &[(u32, i32)]) -> TupleDesc {
    const MAX_RECENT_DESCS: usize = 8;
    thread_local! {
        static RECENT_DESCS: RefCell<Vec<TupleDesc>> = const { RefCell::new(Vec::new()) };
    }
    RECENT_DESCS.with_borrow_mut(|recent| {
        let has_types = |desc: &&TupleDesc| {
            desc.attrs.iter().map(|attr| (attr.type_oid, attr.typmod)).eq(types.iter().copied())
        };
        if let Some(desc) = recent.iter().find(has_types) {
            return desc.clone();
        }
        let column = |(&(type_oid, typmod), number): (_, usize)| Attribute {
            typmod,
            dropped: type_oid == 0,
            ..Attribute::new(format!("f{number}"), type_oid)
        };
        recent.truncate(MAX_RECENT_DESCS - 1);
        recent.insert(0, TupleDesc::new(Vec::from_iter(types.iter().zip(1..).map(column))));
        recent[0].clone()
    })
}
