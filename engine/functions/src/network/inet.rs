//! `inet` and `cidr`: IPv4 and IPv6 addresses with the length of their network part.

use crate::args::{FromDatum, IntoDatum, builtins};
use crate::hash::{HashWidth, hash_bytes};
use crate::io::binary::BinaryReader;
use crate::io::{TypeIo, invalid_syntax_error};
use crate::network::inet_text::{parse_cidr, parse_inet, write_address, write_short_cidr};
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

/// An `inet` or `cidr`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inet {
    /// Whether the address is IPv6 rather than IPv4.
    pub is_v6: bool,
    /// The length of the network part (the netmask), in bits.
    pub mask_bits: u8,
    /// The address, left-aligned. For IPv4 the last 12 bytes are 0.
    pub address: [u8; 16],
}

/// The codes for the IPv4 and IPv6 address families in the binary form (PostgreSQL's `PGSQL_AF_INET` and
/// `PGSQL_AF_INET6`).
const FAMILY_V4: u8 = 2;
const FAMILY_V6: u8 = 3;

/// I/O functions of `inet`.
pub(crate) static INET_IO: TypeIo = TypeIo {
    input: |text, _, _| parse_inet(text).ok_or_else(|| invalid_syntax_error("inet", text))?.into_datum(),
    output: |datum, _, out| {
        let value = Inet::from_datum(datum)?;
        out.extend(value.to_text().into_bytes());
        Ok(())
    },
    recv: |bytes, _, _| receive(bytes, "inet")?.into_datum(),
    send: |datum, _, out| send(datum, false, out),
};

/// I/O functions of `cidr`, which has no bits set after the network part.
pub(crate) static CIDR_IO: TypeIo = TypeIo {
    input: |text, _, _| {
        let value = parse_cidr(text).ok_or_else(|| invalid_syntax_error("cidr", text))?;
        if value.without_host_bits() != value {
            let message = format!("invalid cidr value: \"{text}\"");
            return Err(PgError::new(code::INVALID_TEXT_REPRESENTATION, message)
                .detail("Value has bits set to right of mask."));
        }
        value.into_datum()
    },
    output: |datum, _: &dyn Env, out| {
        out.extend(text_with_mask_length(Inet::from_datum(datum)?).into_bytes());
        Ok(())
    },
    recv: |bytes, _, _| {
        let value = receive(bytes, "cidr")?;
        if value.without_host_bits() != value {
            return Err(PgError::new(code::INVALID_BINARY_REPRESENTATION, "invalid external \"cidr\" value")
                .detail("Value has bits set to right of mask."));
        }
        value.into_datum()
    },
    send: |datum, _, out| send(datum, true, out),
};

fn send(datum: &Datum, is_cidr: bool, out: &mut Vec<u8>) -> PgResult<()> {
    let value = Inet::from_datum(datum)?;
    let address = value.address_bytes();
    let family = if value.is_v6 { FAMILY_V6 } else { FAMILY_V4 };
    out.extend([family, value.mask_bits, u8::from(is_cidr), address.len() as u8]);
    out.extend_from_slice(address);
    Ok(())
}

fn receive(bytes: &[u8], type_name: &str) -> PgResult<Inet> {
    let invalid = |what: &str| {
        let message = format!("invalid {what} in external \"{type_name}\" value");
        PgError::new(code::INVALID_BINARY_REPRESENTATION, message)
    };
    let mut reader = BinaryReader::new(bytes);
    let is_v6 = match reader.u8()? {
        FAMILY_V4 => false,
        FAMILY_V6 => true,
        _ => return Err(invalid("address family")),
    };
    let mut value = Inet { is_v6, mask_bits: reader.u8()?, address: [0; 16] };
    if value.mask_bits > value.max_bits() {
        return Err(invalid("bits"));
    }
    let _is_cidr = reader.u8()?;
    let len = usize::from(reader.u8()?);
    if len != value.address_bytes().len() {
        return Err(invalid("length"));
    }
    value.address[..len].copy_from_slice(reader.take(len)?);
    reader.finish()?;
    Ok(value)
}

impl Inet {
    pub(crate) fn max_bits(&self) -> u8 {
        if self.is_v6 { 128 } else { 32 }
    }

    pub(crate) fn address_bytes(&self) -> &[u8] {
        &self.address[..if self.is_v6 { 16 } else { 4 }]
    }

    /// Returns the address as a left-aligned 128-bit number.
    fn address_as_u128(&self) -> u128 {
        u128::from_be_bytes(self.address)
    }

    fn with_address(self, number: u128) -> Self {
        Inet { address: number.to_be_bytes(), ..self }
    }

    /// Returns a mask of all the bits that an address of this family has.
    fn full_address_mask(&self) -> u128 {
        leading_ones(self.max_bits())
    }

    /// Returns the value with all bits after the network part cleared.
    pub(crate) fn without_host_bits(self) -> Self {
        self.with_address(self.address_as_u128() & leading_ones(self.mask_bits))
    }

    /// Returns the lowest and the highest value in this value's network.
    pub fn network_bounds(self) -> [Self; 2] {
        [self.without_host_bits(), Inet { mask_bits: self.max_bits(), ..broadcast(self) }]
    }

    fn to_text(self) -> String {
        let mut out = String::new();
        write_address(&self, &mut out);
        if self.mask_bits != self.max_bits() {
            out.push_str(&format!("/{}", self.mask_bits));
        }
        out
    }

    /// Compares by family, then by the common network bits, then by the length of the network part, then by the whole
    /// address.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let common = leading_ones(self.mask_bits.min(other.mask_bits));
        self.is_v6
            .cmp(&other.is_v6)
            .then_with(|| (self.address_as_u128() & common).cmp(&(other.address_as_u128() & common)))
            .then_with(|| self.mask_bits.cmp(&other.mask_bits))
            .then_with(|| self.address.cmp(&other.address))
    }

    /// Appends a memory-comparable key that sorts like [`Inet::compare`]. Each network bit is encoded as a nonzero byte
    /// and a zero ends the network part, so a network sorts before all longer networks inside it.
    pub(crate) fn encode_key(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_v6));
        let number = self.address_as_u128();
        for at in 0..self.mask_bits {
            out.push(1 + (number >> (127 - at) & 1) as u8);
        }
        out.push(0);
        out.extend_from_slice(self.address_bytes());
    }

    pub(crate) fn hash(&self, width: HashWidth) -> u64 {
        let family = if self.is_v6 { FAMILY_V6 } else { FAMILY_V4 };
        hash_bytes(&[&[family, self.mask_bits], self.address_bytes()].concat(), width)
    }
}

fn leading_ones(bits: u8) -> u128 {
    u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0)
}

fn cmp(a: Inet, b: Inet) -> i32 {
    a.compare(&b) as i32
}

fn eq(a: Inet, b: Inet) -> bool {
    a == b
}

fn ne(a: Inet, b: Inet) -> bool {
    a != b
}

fn lt(a: Inet, b: Inet) -> bool {
    a.compare(&b).is_lt()
}

fn le(a: Inet, b: Inet) -> bool {
    a.compare(&b).is_le()
}

fn gt(a: Inet, b: Inet) -> bool {
    a.compare(&b).is_gt()
}

fn ge(a: Inet, b: Inet) -> bool {
    a.compare(&b).is_ge()
}

fn larger(a: Inet, b: Inet) -> Inet {
    if gt(a, b) { a } else { b }
}

fn smaller(a: Inet, b: Inet) -> Inet {
    if lt(a, b) { a } else { b }
}

/// Whether two addresses agree in their first `bits` bits.
fn have_same_prefix(a: Inet, b: Inet, bits: u8) -> bool {
    a.is_v6 == b.is_v6 && (a.address_as_u128() ^ b.address_as_u128()) & leading_ones(bits) == 0
}

fn is_subnet(a: Inet, b: Inet) -> bool {
    a.mask_bits > b.mask_bits && have_same_prefix(a, b, b.mask_bits)
}

fn is_subnet_or_equal(a: Inet, b: Inet) -> bool {
    a.mask_bits >= b.mask_bits && have_same_prefix(a, b, b.mask_bits)
}

fn is_supernet(a: Inet, b: Inet) -> bool {
    is_subnet(b, a)
}

fn is_supernet_or_equal(a: Inet, b: Inet) -> bool {
    is_subnet_or_equal(b, a)
}

fn overlap(a: Inet, b: Inet) -> bool {
    have_same_prefix(a, b, a.mask_bits.min(b.mask_bits))
}

fn host(value: Inet) -> String {
    let mut out = String::new();
    write_address(&value, &mut out);
    out
}

/// Formats the address with its mask length, even where `inet` output omits it because it covers the whole address.
fn text_with_mask_length(value: Inet) -> String {
    format!("{}/{}", host(value), value.mask_bits)
}

fn abbrev_inet(value: Inet) -> String {
    value.to_text()
}

fn abbrev_cidr(value: Inet) -> String {
    let mut out = String::new();
    write_short_cidr(&value, &mut out);
    out
}

fn mask_length(value: Inet) -> i32 {
    value.mask_bits.into()
}

fn family(value: Inet) -> i32 {
    if value.is_v6 { 6 } else { 4 }
}

fn broadcast(value: Inet) -> Inet {
    value.with_address(value.address_as_u128() | (value.full_address_mask() & !leading_ones(value.mask_bits)))
}

fn netmask(value: Inet) -> Inet {
    Inet { mask_bits: value.max_bits(), ..value.with_address(leading_ones(value.mask_bits)) }
}

fn hostmask(value: Inet) -> Inet {
    Inet {
        mask_bits: value.max_bits(),
        ..value.with_address(value.full_address_mask() & !leading_ones(value.mask_bits))
    }
}

fn set_masklen(value: Inet, bits: i32) -> PgResult<Inet> {
    let wanted = if bits == -1 { i32::from(value.max_bits()) } else { bits };
    match u8::try_from(wanted) {
        Ok(wanted) if wanted <= value.max_bits() => Ok(Inet { mask_bits: wanted, ..value }),
        _ => Err(invalid_parameter_error(format!("invalid mask length: {bits}"))),
    }
}

fn set_cidr_masklen(value: Inet, bits: i32) -> PgResult<Inet> {
    set_masklen(value, bits).map(Inet::without_host_bits)
}

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

fn same_family(a: Inet, b: Inet) -> bool {
    a.is_v6 == b.is_v6
}

/// `inet_merge`: the smallest network that contains both.
fn merge(a: Inet, b: Inet) -> PgResult<Inet> {
    if a.is_v6 != b.is_v6 {
        return Err(invalid_parameter_error("cannot merge addresses from different families"));
    }
    let common = (a.address_as_u128() ^ b.address_as_u128()).leading_zeros() as u8;
    Ok(Inet { mask_bits: common.min(a.mask_bits).min(b.mask_bits), ..a }.without_host_bits())
}

fn not(value: Inet) -> Inet {
    value.with_address(!value.address_as_u128() & value.full_address_mask())
}

fn bitwise_op(a: Inet, b: Inet, verb: &str, with: fn(u128, u128) -> u128) -> PgResult<Inet> {
    if a.is_v6 != b.is_v6 {
        return Err(invalid_parameter_error(format!("cannot {verb} inet values of different sizes")));
    }
    Ok(Inet {
        mask_bits: a.mask_bits.max(b.mask_bits),
        ..a.with_address(with(a.address_as_u128(), b.address_as_u128()))
    })
}

fn and(a: Inet, b: Inet) -> PgResult<Inet> {
    bitwise_op(a, b, "AND", |a, b| a & b)
}

fn or(a: Inet, b: Inet) -> PgResult<Inet> {
    bitwise_op(a, b, "OR", |a, b| a | b)
}

fn out_of_range_error() -> PgError {
    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range")
}

fn plus(value: Inet, addend: i64) -> PgResult<Inet> {
    let unused = 128 - u32::from(value.max_bits());
    let number = value.address_as_u128() >> unused;
    let sum =
        number.checked_add_signed(addend.into()).filter(|sum| *sum <= value.full_address_mask() >> unused);
    Ok(value.with_address(sum.ok_or_else(out_of_range_error)? << unused))
}

fn minus(value: Inet, addend: i64) -> PgResult<Inet> {
    // The most negative number cannot be negated, and is used unchanged, as in PostgreSQL.
    plus(value, addend.wrapping_neg())
}

fn difference(a: Inet, b: Inet) -> PgResult<i64> {
    if a.is_v6 != b.is_v6 {
        return Err(invalid_parameter_error("cannot subtract inet values of different sizes"));
    }
    let unused = 128 - u32::from(a.max_bits());
    let (a, b) = (a.address_as_u128() >> unused, b.address_as_u128() >> unused);
    let distance = i64::try_from(a.abs_diff(b) as i128);
    match (a >= b, distance) {
        (true, Ok(distance)) => Ok(distance),
        (false, Ok(distance)) => Ok(-distance),
        // The only remaining difference that fits is the most negative number.
        (false, Err(_)) if b - a == 1 << 63 => Ok(i64::MIN),
        _ => Err(out_of_range_error()),
    }
}

builtins! {
    "network_cmp" = cmp: 2;
    "network_eq" = eq: 2;
    "network_ne" = ne: 2;
    "network_lt" = lt: 2;
    "network_le" = le: 2;
    "network_gt" = gt: 2;
    "network_ge" = ge: 2;
    "network_larger" = larger: 2;
    "network_smaller" = smaller: 2;
    "network_sub" = is_subnet: 2;
    "network_subeq" = is_subnet_or_equal: 2;
    "network_sup" = is_supernet: 2;
    "network_supeq" = is_supernet_or_equal: 2;
    "network_overlap" = overlap: 2;
    "network_host" = host: 1;
    "network_show" = text_with_mask_length: 1;
    "inet_abbrev" = abbrev_inet: 1;
    "cidr_abbrev" = abbrev_cidr: 1;
    "network_masklen" = mask_length: 1;
    "network_family" = family: 1;
    "network_broadcast" = broadcast: 1;
    "network_network" = Inet::without_host_bits: 1;
    "network_netmask" = netmask: 1;
    "network_hostmask" = hostmask: 1;
    "inet_to_cidr" = Inet::without_host_bits: 1;
    "inet_set_masklen" = set_masklen: 2;
    "cidr_set_masklen" = set_cidr_masklen: 2;
    "inet_same_family" = same_family: 2;
    "inet_merge" = merge: 2;
    "inetnot" = not: 1;
    "inetand" = and: 2;
    "inetor" = or: 2;
    "inetpl" = plus: 2;
    "inetmi_int8" = minus: 2;
    "inetmi" = difference: 2;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test addresses in ascending order.
    const SORTED_VALUES: &[&str] = &[
        "0.0.0.0/0",
        "10.0.0.0/8",
        "10.1.2.3/8",
        "10.0.0.0/9",
        "10.1.2.3",
        "192.168.1.0/24",
        "192.168.1.226/24",
        "192.168.1.0/25",
        "192.168.2.0/23",
        "::/0",
        "::1/0",
        "::1",
        "10:23::f1/64",
        "ffff::1",
    ];

    #[test]
    fn order_and_keys_agree() {
        let value = |text: &str| parse_inet(text).unwrap();
        let key = |text: &str| {
            let mut key = Vec::new();
            value(text).encode_key(&mut key);
            key
        };
        for (at, a) in SORTED_VALUES.iter().enumerate() {
            for (other, b) in SORTED_VALUES.iter().enumerate() {
                assert_eq!(value(a).compare(&value(b)), at.cmp(&other), "{a} {b}");
                assert_eq!(key(a).cmp(&key(b)), at.cmp(&other), "keys of {a} {b}");
            }
        }
    }

    #[test]
    fn arithmetic() {
        let value = |text: &str| parse_inet(text).unwrap();
        assert_eq!(plus(value("127.0.0.1"), 257).unwrap().to_text(), "127.0.1.2");
        assert!(plus(value("127::1"), -10_000_000).is_ok());
        assert!(plus(value("255.255.255.255"), 1).is_err());
        assert!(plus(value("0.0.0.0"), -1).is_err());
        assert_eq!(difference(value("127::2"), value("127::1")).unwrap(), 1);
        assert!(difference(value("127::1"), value("126::1")).is_err());
        assert_eq!(
            merge(value("192.168.1.5/24"), value("192.168.2.5/24")).unwrap().to_text(),
            "192.168.0.0/22"
        );
    }
}
