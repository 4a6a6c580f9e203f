//! PostgreSQL's hash functions. Their values are visible: hash partitioning assigns rows by them,
//! and applications call `hashtext`. Bytes are hashed with Bob Jenkins' `lookup3`.

use crate::args::{arg, builtins};
use crate::catalog_types::acl_hash_input;
use crate::collation::type_for_hashing;
use crate::jsonb::JsonbRef;
use crate::numeric::Numeric;
use crate::range::io::{flag, span_flags};
use crate::range::{Bound, Span};
use crate::text::trim_bpchar_padding;
use crate::{ArrayValue, CallContext, Datum, Env, Oid, RangeValue, RecordValue, types};
use redoubt_error::{PgError, PgResult, code};

/// Array hashing checks for interrupts once per this many elements. Elements may share one large value, so even a small
/// array can take long to hash.
const ELEMENTS_PER_INTERRUPT_CHECK: usize = 16;

/// The hash variant: 32 bits, or 64 bits with a seed (PostgreSQL's extended hash).
#[derive(Clone, Copy)]
pub(crate) enum HashWidth {
    Bits32,
    Bits64(u64),
}

impl HashWidth {
    /// Returns the seed, or 0 for a 32-bit hash. Some special values, such as a zero float or a NaN numeric, use the
    /// seed itself as their hash.
    pub(crate) fn seed(self) -> u64 {
        match self {
            HashWidth::Bits32 => 0,
            HashWidth::Bits64(seed) => seed,
        }
    }
}

/// The context needed to hash the components of a value.
#[derive(Clone, Copy)]
struct HashContext<'a> {
    env: &'a dyn Env,
    jsonb_hash_fn: fn(JsonbRef<'_>, HashWidth) -> u64,
    /// Whether a nested domain over `char(n)` or `oidvector` is hashed as its base type. Up to volume format 7 it was
    /// not.
    recognizes_domains: bool,
}

impl HashContext<'_> {
    fn new(env: &dyn Env) -> HashContext<'_> {
        HashContext { env, jsonb_hash_fn: |value, width| value.hash(width), recognizes_domains: true }
    }

    /// Hashes an element of an array or a field of a row.
    fn hash_part(self, type_oid: Oid, part: &Datum, width: HashWidth) -> PgResult<u64> {
        match part {
            Datum::Null => Ok(0),
            _ if self.recognizes_domains => {
                hash_value(type_for_hashing(self.env, type_oid, part)?, part, self, width)
            }
            _ => hash_value(type_oid, part, self, width),
        }
    }
}

/// The three-word internal state of `lookup3`.
struct Lookup3State(u32, u32, u32);

impl Lookup3State {
    /// Returns the initial hash state for an input of `len` bytes, with the seed mixed in.
    fn new(len: usize, width: HashWidth) -> Self {
        let start = 0x9E37_79B9_u32.wrapping_add(len as u32).wrapping_add(3_923_095);
        let mut words = Lookup3State(start, start, start);
        if let HashWidth::Bits64(seed) = width
            && seed != 0
        {
            words.0 = words.0.wrapping_add((seed >> 32) as u32);
            words.1 = words.1.wrapping_add(seed as u32);
            words.mix();
        }
        words
    }

    fn add(&mut self, a: u32, b: u32, c: u32) {
        self.0 = self.0.wrapping_add(a);
        self.1 = self.1.wrapping_add(b);
        self.2 = self.2.wrapping_add(c);
    }

    fn mix(&mut self) {
        let Lookup3State(a, b, c) = self;
        let step = |x: &mut u32, y: &mut u32, z: &mut u32, by| {
            *x = x.wrapping_sub(*z) ^ z.rotate_left(by);
            *z = z.wrapping_add(*y);
        };
        step(a, b, c, 4);
        step(b, c, a, 6);
        step(c, a, b, 8);
        step(a, b, c, 16);
        step(b, c, a, 19);
        step(c, a, b, 4);
    }

    fn finish(mut self, width: HashWidth) -> u64 {
        let Lookup3State(a, b, c) = &mut self;
        let step = |x: &mut u32, y: &u32, by| *x = (*x ^ *y).wrapping_sub(y.rotate_left(by));
        step(c, b, 14);
        step(a, c, 11);
        step(b, a, 25);
        step(c, b, 16);
        step(a, c, 4);
        step(b, a, 14);
        step(c, b, 24);
        match width {
            HashWidth::Bits32 => u64::from(self.2),
            HashWidth::Bits64(_) => u64::from(self.1) << 32 | u64::from(self.2),
        }
    }
}

/// Hashes bytes.
pub(crate) fn hash_bytes(bytes: &[u8], width: HashWidth) -> u64 {
    let mut words = Lookup3State::new(bytes.len(), width);
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
    let (blocks, tail) = bytes.as_chunks::<12>();
    for block in blocks {
        words.add(word(&block[..4]), word(&block[4..8]), word(&block[8..]));
        words.mix();
    }
    let part = |from: usize, to: usize| word(&tail[from.min(tail.len())..to.min(tail.len())]);
    // The lowest byte of the third word is reserved for the length.
    words.add(part(0, 4), part(4, 8), part(8, 12) << 8);
    words.finish(width)
}

/// Hashes four bytes.
pub(crate) fn hash_u32(value: u32, width: HashWidth) -> u64 {
    let mut words = Lookup3State::new(4, width);
    words.add(value, 0, 0);
    words.finish(width)
}

/// Hashes a 64-bit integer. A value that fits in 32 bits gets the same hash as the 32-bit integer.
pub(crate) fn hash_i64(value: i64, width: HashWidth) -> u64 {
    let (low, high) = (value as u32, (value >> 32) as u32);
    hash_u32(low ^ if value >= 0 { high } else { !high }, width)
}

/// Hashes up to four 32-bit words, with the same result as hashing their bytes. Used for example by TABLESAMPLE methods
/// to choose blocks and rows.
pub fn hash_words(words: &[u32]) -> u32 {
    let mut bytes = [0; 16];
    let length = words.len() * 4;
    assert!(length <= bytes.len(), "at most four words");
    for (at, word) in words.iter().enumerate() {
        bytes[at * 4..][..4].copy_from_slice(&word.to_le_bytes());
    }
    hash_bytes(&bytes[..length], HashWidth::Bits32) as u32
}

/// Hashes a `float8` like PostgreSQL's `hashfloat8`.
pub fn hash_float(value: f64) -> u32 {
    hash_f64(value, HashWidth::Bits32) as u32
}

fn hash_f64(value: f64, width: HashWidth) -> u64 {
    if value == 0.0 {
        return width.seed();
    }
    let value = if value.is_nan() { f64::from_bits(0x7FF8_0000_0000_0000) } else { value };
    hash_bytes(&value.to_le_bytes(), width)
}

pub(crate) fn hash_numeric(value: &Numeric, width: HashWidth) -> u64 {
    if !value.is_finite() {
        return width.seed();
    }
    if value.is_zero() {
        return match width {
            HashWidth::Bits32 => u64::from(u32::MAX),
            HashWidth::Bits64(seed) => seed.wrapping_sub(1),
        };
    }
    let digits: Vec<u8> = value.digits.iter().flat_map(|digit| digit.to_le_bytes()).collect();
    let hash = hash_bytes(&digits, width);
    match width {
        HashWidth::Bits32 => u64::from(hash as u32 ^ value.weight as u32),
        HashWidth::Bits64(_) => hash ^ i64::from(value.weight) as u64,
    }
}

fn hash_array(array: &ArrayValue, parts: HashContext<'_>, width: HashWidth) -> PgResult<u64> {
    check_hashable(array.elem_type, parts, width)?;
    let mut result = 1_u64;
    for (at, elem) in array.elems.iter().enumerate() {
        if (at + 1).is_multiple_of(ELEMENTS_PER_INTERRUPT_CHECK) {
            crate::interrupts::check()?;
        }
        let hash = parts.hash_part(array.elem_type, elem, width)?;
        result = combine_hashes(result, hash, width);
    }
    Ok(result)
}

fn hash_record(record: &RecordValue, parts: HashContext<'_>, width: HashWidth) -> PgResult<u64> {
    let mut result = 0_u64;
    for (attr, field) in record.desc.attrs.iter().zip(&record.fields).filter(|(attr, _)| !attr.dropped) {
        check_hashable(attr.type_oid, parts, width)?;
        let hash = parts.hash_part(attr.type_oid, field, width)?;
        result = combine_hashes(result, hash, width);
    }
    Ok(result)
}

/// Hashes one range from its flags, lower bound and upper bound, rotating by one bit between the two bounds.
fn hash_range_bounds(
    span: Option<&Span>,
    subtype: Oid,
    parts: HashContext<'_>,
    width: HashWidth,
) -> PgResult<u64> {
    let Some(span) = span else { return Ok(rotate_halves(hash_u32(u32::from(flag::EMPTY), width), width)) };
    let bound = |bound: &Bound| bound.value().map_or(Ok(0), |value| hash_value(subtype, value, parts, width));
    let result = hash_u32(u32::from(span_flags(span)), width) ^ bound(&span.lower)?;
    Ok(rotate_halves(result, width) ^ bound(&span.upper)?)
}

/// Rotates each 32-bit half left by one bit.
fn rotate_halves(hash: u64, width: HashWidth) -> u64 {
    let low = u64::from((hash as u32).rotate_left(1));
    match width {
        HashWidth::Bits32 => low,
        HashWidth::Bits64(_) => u64::from(((hash >> 32) as u32).rotate_left(1)) << 32 | low,
    }
}

fn hash_multirange(value: &RangeValue, parts: HashContext<'_>, width: HashWidth) -> PgResult<u64> {
    check_hashable(value.subtype, parts, width)?;
    value.spans.iter().try_fold(1, |result, span| {
        Ok(combine_hashes(result, hash_range_bounds(Some(span), value.subtype, parts, width)?, width))
    })
}

/// Combines hashes as `31 * result + hash`.
fn combine_hashes(result: u64, hash: u64, width: HashWidth) -> u64 {
    let sum = result.wrapping_mul(31).wrapping_add(hash);
    if matches!(width, HashWidth::Bits32) { u64::from(sum as u32) } else { sum }
}

/// Fails for types without a default hash operator class.
fn check_hashable(type_oid: Oid, parts: HashContext<'_>, width: HashWidth) -> PgResult<()> {
    let unhashable = matches!(
        type_oid,
        types::BIT
            | types::VARBIT
            | types::JSON
            | types::XML
            | types::JSONPATH
            | types::POINT
            | types::LSEG
            | types::PATH
            | types::BOX
            | types::POLYGON
            | types::LINE
            | types::CIRCLE
            | types::TSVECTOR
            | types::TSQUERY
            | types::MONEY
    );
    if !unhashable {
        return Ok(());
    }
    let kind =
        if matches!(width, HashWidth::Bits32) { "a hash function" } else { "an extended hash function" };
    Err(PgError::new(
        code::UNDEFINED_FUNCTION,
        format!("could not identify {kind} for type {}", parts.env.type_name(type_oid, -1)?),
    ))
}

/// Hashes a value by its type's default hash operator class.
///
/// # Errors
/// `42883` if the type, or the type of a component, has none.
fn hash_value(type_oid: Oid, datum: &Datum, parts: HashContext<'_>, width: HashWidth) -> PgResult<u64> {
    Ok(match datum {
        Datum::Bool(value) => hash_u32(u32::from(*value), width),
        Datum::Char(value) => hash_u32(i32::from(*value as i8) as u32, width),
        Datum::Int2(value) => hash_u32(i32::from(*value) as u32, width),
        Datum::Int4(value) | Datum::Date(value) => hash_u32(*value as u32, width),
        Datum::Int8(value) | Datum::Time(value) | Datum::Timestamp(value) | Datum::TimestampTz(value) => {
            hash_i64(*value, width)
        }
        Datum::Xid8(value) | Datum::Lsn(value) => hash_i64(*value as i64, width),
        Datum::Float4(value) => hash_f64(f64::from(*value), width),
        Datum::Float8(value) => hash_f64(*value, width),
        Datum::Oid(value) => hash_u32(*value, width),
        Datum::Enum(value) => hash_u32(value.oid, width),
        Datum::Tid(value) => {
            let [low, high] = [value.block as u16, (value.block >> 16) as u16].map(u16::to_le_bytes);
            let slot = value.slot.to_le_bytes();
            hash_bytes(&[high[0], high[1], low[0], low[1], slot[0], slot[1]], width)
        }
        Datum::TimeTz(value) => hash_i64(value.time_us, width) ^ hash_u32(value.offset_west_s as u32, width),
        Datum::Interval(value) => hash_i64(value.sort_key() as i64, width),
        Datum::Macaddr(value) => hash_bytes(value, width),
        Datum::Macaddr8(value) => hash_bytes(value, width),
        Datum::Inet(value) => value.hash(width),
        Datum::Uuid(value) => hash_bytes(value, width),
        Datum::Numeric(value) => hash_numeric(value, width),
        Datum::Text(value) if type_oid == types::ACLITEM => match (acl_hash_input(value)?, width) {
            (sum, HashWidth::Bits32 | HashWidth::Bits64(0)) => u64::from(sum),
            (sum, HashWidth::Bits64(_)) => hash_u32(sum, width),
        },
        Datum::Text(value) if type_oid == types::BPCHAR => {
            hash_bytes(trim_bpchar_padding(value).as_bytes(), width)
        }
        Datum::Text(value) => hash_bytes(value.as_bytes(), width),
        Datum::Bytea(value) => hash_bytes(value, width),
        Datum::Extension { key_bytes, bytes } => hash_bytes(&bytes[..*key_bytes as usize], width),
        Datum::Jsonb(value) => (parts.jsonb_hash_fn)(value.root(), width),
        Datum::Array(value) if type_oid == types::OIDVECTOR => {
            let mut bytes = Vec::with_capacity(value.elems.len() * 4);
            for elem in &value.elems {
                bytes.extend(elem.as_oid()?.to_le_bytes());
            }
            hash_bytes(&bytes, width)
        }
        Datum::Array(value) => hash_array(value, parts, width)?,
        Datum::Record(value) => hash_record(value, parts, width)?,
        Datum::Range(value) => {
            check_hashable(value.subtype, parts, width)?;
            hash_range_bounds(value.spans.first(), value.subtype, parts, width)?
        }
        Datum::Multirange(value) => hash_multirange(value, parts, width)?,
        Datum::JsonPath(_)
        | Datum::Geometry(_)
        | Datum::TsVector(_)
        | Datum::TsQuery(_)
        | Datum::Bit(_)
        | Datum::Null
        | Datum::Toasted(_)
        | Datum::Table(_)
        | Datum::Void => {
            return Err(datum.type_mismatch_error("a value with a hash"));
        }
    })
}

fn hash32(type_oid: Oid, ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let value = ctx.value_order_for_equality(type_oid)?.hashable_form(ctx.env, arg(args, 0)?)?;
    hash_value(type_oid, &value, HashContext::new(ctx.env), HashWidth::Bits32)
        .map(|hash| Datum::Int4(hash as i32))
}

fn hash64(type_oid: Oid, ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash_with_seed(type_oid, HashContext::new(ctx.env), ctx, args)
}

fn legacy_hash_extended(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash_with_seed(
        0,
        HashContext {
            env: ctx.env,
            jsonb_hash_fn: |value, width| value.legacy_hash(width),
            recognizes_domains: false,
        },
        ctx,
        args,
    )
}

fn format_7_hash_extended(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash_with_seed(0, HashContext { recognizes_domains: false, ..HashContext::new(ctx.env) }, ctx, args)
}

fn hash_with_seed(
    type_oid: Oid,
    parts: HashContext<'_>,
    ctx: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let seed: i64 = arg(args, 1)?;
    let value = ctx.value_order_for_equality(type_oid)?.hashable_form(ctx.env, arg(args, 0)?)?;
    hash_value(type_oid, &value, parts, HashWidth::Bits64(seed as u64)).map(|hash| Datum::Int8(hash as i64))
}

// The datum's variant determines the hash function, except where several types share a variant.
fn hash(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash32(0, ctx, args)
}

fn hash_extended(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash64(0, ctx, args)
}

fn hash_aclitem(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash32(types::ACLITEM, ctx, args)
}

fn hash_aclitem_extended(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash64(types::ACLITEM, ctx, args)
}

fn hash_bpchar(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash32(types::BPCHAR, ctx, args)
}

fn hash_bpchar_extended(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash64(types::BPCHAR, ctx, args)
}

fn hash_oidvector(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash32(types::OIDVECTOR, ctx, args)
}

fn hash_oidvector_extended(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    hash64(types::OIDVECTOR, ctx, args)
}

builtins! {
    "hash_aclitem" = hash_aclitem;
    "hash_aclitem_extended" = hash_aclitem_extended;
    "hash_array" = hash;
    "hash_array_extended" = hash_extended;
    "hash_extended_format_4" = legacy_hash_extended;
    "hash_extended_format_7" = format_7_hash_extended;
    "hash_numeric" = hash;
    "hash_numeric_extended" = hash_extended;
    "hash_multirange" = hash;
    "hash_multirange_extended" = hash_extended;
    "hash_range" = hash;
    "hash_range_extended" = hash_extended;
    "hash_record" = hash;
    "hash_record_extended" = hash_extended;
    "hashbpchar" = hash_bpchar;
    "hashbpcharextended" = hash_bpchar_extended;
    "hashbool" = hash;
    "hashboolextended" = hash_extended;
    "hashbytea" = hash;
    "hashbyteaextended" = hash_extended;
    "hashcid" = hash;
    "hashcidextended" = hash_extended;
    "hashdate" = hash;
    "hashdateextended" = hash_extended;
    "hashxid" = hash;
    "hashxidextended" = hash_extended;
    "hashxid8" = hash;
    "hashxid8extended" = hash_extended;
    "hashchar" = hash;
    "hashcharextended" = hash_extended;
    "hashenum" = hash;
    "hashenumextended" = hash_extended;
    "hashfloat4" = hash;
    "hashfloat4extended" = hash_extended;
    "hashfloat8" = hash;
    "hashfloat8extended" = hash_extended;
    "hashint2" = hash;
    "hashint2extended" = hash_extended;
    "hashint4" = hash;
    "hashint4extended" = hash_extended;
    "hashint8" = hash;
    "hashint8extended" = hash_extended;
    "hashinet" = hash;
    "hashinetextended" = hash_extended;
    "hashmacaddr" = hash;
    "hashmacaddrextended" = hash_extended;
    "hashmacaddr8" = hash;
    "hashmacaddr8extended" = hash_extended;
    "hashname" = hash;
    "hashnameextended" = hash_extended;
    "hashoid" = hash;
    "hashoidextended" = hash_extended;
    "hashoidvector" = hash_oidvector;
    "hashoidvectorextended" = hash_oidvector_extended;
    "hashtext" = hash;
    "hashtextextended" = hash_extended;
    "hashtid" = hash;
    "hashtidextended" = hash_extended;
    "hashvarlena" = hash;
    "hashvarlenaextended" = hash_extended;
    "interval_hash" = hash;
    "interval_hash_extended" = hash_extended;
    "pg_lsn_hash" = hash;
    "pg_lsn_hash_extended" = hash_extended;
    "time_hash" = hash;
    "time_hash_extended" = hash_extended;
    "timestamp_hash" = hash;
    "timestamp_hash_extended" = hash_extended;
    "timestamptz_hash" = hash;
    "timestamptz_hash_extended" = hash_extended;
    "timetz_hash" = hash;
    "timetz_hash_extended" = hash_extended;
    "uuid_hash" = hash;
    "uuid_hash_extended" = hash_extended;
}
