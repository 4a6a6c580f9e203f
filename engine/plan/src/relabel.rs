//! Binary-compatible casts. In PostgreSQL they only relabel a value, but here they may also have to change the `Datum`
//! variant that holds it. Integers and object identifiers keep their bits in such a cast. So do any two types that a
//! user has connected with a cast WITHOUT FUNCTION.

use redoubt_error::PgResult;
use redoubt_functions::{CallContext, Datum, Oid, ScalarFn, types};

/// Returns the function that converts a datum between two binary-compatible built-in types, or `None` if both use the
/// same kind of datum. The function must be called with `to` as its result type.
pub(crate) fn conversion_function(from: Oid, to: Oid) -> Option<ScalarFn> {
    let (from, to) = (from_bits(from, 0)?, from_bits(to, 0)?);
    (std::mem::discriminant(&from) != std::mem::discriminant(&to)).then_some(relabel_argument as ScalarFn)
}

/// Whether a datum of one built-in type is valid unchanged for the other, given that they are binary-compatible.
pub fn relabel_keeps_datum(from: Oid, to: Oid) -> bool {
    conversion_function(from, to).is_none()
}

/// Relabels a value as a binary-compatible type.
pub fn relabel(value: Datum, to: Oid) -> Datum {
    by_value_bits(&value).and_then(|bits| from_bits(to, bits)).unwrap_or(value)
}

/// Whether values of one built-in type can be reinterpreted as the other. PostgreSQL lets a superuser create such a
/// cast between any two types of the same length.
pub fn can_relabel(from: Oid, to: Oid) -> bool {
    let is_text = |oid| redoubt_functions::is_string_type(oid);
    from == to
        || (is_text(from) && is_text(to))
        || (from_bits(from, 0).is_some() && from_bits(to, 0).is_some())
}

fn relabel_argument(context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(relabel(args[0].clone(), context.result_type))
}

/// The bits of a value that PostgreSQL passes by value.
fn by_value_bits(value: &Datum) -> Option<u64> {
    Some(match *value {
        Datum::Bool(value) => u64::from(value),
        Datum::Char(value) => u64::from(value),
        Datum::Int2(value) => u64::from(value.cast_unsigned()),
        Datum::Int4(value) | Datum::Date(value) => u64::from(value.cast_unsigned()),
        Datum::Oid(value) => u64::from(value),
        Datum::Float4(value) => u64::from(value.to_bits()),
        Datum::Int8(value) | Datum::Time(value) | Datum::Timestamp(value) | Datum::TimestampTz(value) => {
            value.cast_unsigned()
        }
        Datum::Float8(value) => value.to_bits(),
        Datum::Xid8(value) | Datum::Lsn(value) => value,
        _ => return None,
    })
}

/// The value of a built-in type that has these bits, if it is one that PostgreSQL passes by value.
fn from_bits(type_oid: Oid, bits: u64) -> Option<Datum> {
    let four = bits as u32;
    Some(match type_oid {
        types::BOOL => Datum::Bool(bits & 0xff != 0),
        types::CHAR => Datum::Char(bits as u8),
        types::INT2 => Datum::Int2((bits as u16).cast_signed()),
        types::INT4 => Datum::Int4(four.cast_signed()),
        types::DATE => Datum::Date(four.cast_signed()),
        types::FLOAT4 => Datum::Float4(f32::from_bits(four)),
        types::OID
        | types::XID
        | types::CID
        | types::REGPROC
        | types::REGPROCEDURE
        | types::REGOPER
        | types::REGOPERATOR
        | types::REGCLASS
        | types::REGTYPE
        | types::REGROLE
        | types::REGNAMESPACE
        | types::REGCONFIG
        | types::REGDICTIONARY
        | types::REGCOLLATION => Datum::Oid(four),
        types::INT8 | types::MONEY => Datum::Int8(bits.cast_signed()),
        types::FLOAT8 => Datum::Float8(f64::from_bits(bits)),
        types::TIME => Datum::Time(bits.cast_signed()),
        types::TIMESTAMP => Datum::Timestamp(bits.cast_signed()),
        types::TIMESTAMPTZ => Datum::TimestampTz(bits.cast_signed()),
        types::XID8 => Datum::Xid8(bits),
        types::PG_LSN => Datum::Lsn(bits),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relabel_preserves_bits() {
        let check = |value: Datum, to: Oid, expect: Datum| {
            assert_eq!(format!("{:?}", relabel(value, to)), format!("{expect:?}"));
        };
        check(Datum::Int4(-1), types::OID, Datum::Oid(u32::MAX));
        check(Datum::Oid(u32::MAX), types::INT4, Datum::Int4(-1));
        check(Datum::Int4(0x3f80_0000), types::FLOAT4, Datum::Float4(1.0));
        check(Datum::Float4(1.0), types::INT4, Datum::Int4(0x3f80_0000));
        check(Datum::Float8(-0.0), types::INT8, Datum::Int8(i64::MIN));
        check(Datum::text("as it is"), types::VARCHAR, Datum::text("as it is"));
        assert!(conversion_function(types::INT4, types::REGCLASS).is_some());
        assert!(conversion_function(types::TEXT, types::VARCHAR).is_none());
        assert!(conversion_function(types::OID, types::REGCLASS).is_none());
    }
}
