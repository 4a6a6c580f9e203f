//! Type metadata: the columns of `pg_type` that functions need.

use crate::types::table::BUILTIN_TYPES;
use crate::{Oid, types};
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

/// A type's metadata. Most fields correspond to the columns of `pg_type`, whose names have the prefix `typ`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeInfo {
    /// The type's OID.
    pub oid: Oid,
    /// `typname`, without schema and without quotes.
    pub name: Cow<'static, str>,
    /// The size in bytes, or -1 for a variable length, or -2 for a C string.
    pub len: i16,
    /// Whether PostgreSQL passes the type by value (`typbyval`). Clients do not see this in `RowDescription`, which
    /// reports only the type's length.
    pub byval: bool,
    /// The kind of type: `b` for base, `c` for composite, `d` for domain, `e` for enum, `p` for pseudo-type, `r` for
    /// range or `m` for multirange.
    pub typtype: char,
    /// The type category, which guides implicit casts.
    pub category: char,
    /// Whether this is the preferred type of its category.
    pub preferred: bool,
    /// Element delimiter in array text.
    pub delim: char,
    /// Alignment in PostgreSQL's tuples: `c`, `s`, `i` or `d`.
    pub align: char,
    /// The TOAST storage strategy: `p` for plain, `e` for external, `m` for main or `x` for extended.
    pub storage: char,
    /// Element type of an array (or of a fixed-length type that can be subscripted), or 0.
    pub elem: Oid,
    /// The array type over this type, or 0.
    pub array_type: Oid,
    /// A domain's base type, or 0.
    pub basetype: Oid,
    /// The typmod that a domain applies to its base type, or -1.
    pub typmod: i32,
    /// `pg_class` OID of a composite type's relation, or 0.
    pub relation_oid: Oid,
    /// The OID of the type's input function (`typinput`).
    pub input: Oid,
    /// The OID of the type's output function (`typoutput`).
    pub output: Oid,
    /// The OID of the type's binary input function (`typreceive`), or 0.
    pub receive: Oid,
    /// The OID of the type's binary output function (`typsend`), or 0.
    pub send: Oid,
    /// The OID of the type modifier input function (`typmodin`), or 0.
    pub modin: Oid,
    /// The OID of the type modifier output function (`typmodout`), or 0.
    pub modout: Oid,
    /// The type's default collation, or 0 when it is not collatable.
    pub collation: Oid,
    /// For a user-defined base type, the built-in type whose representation its values use. 0 for all other types.
    pub representation_type: Oid,
    /// The implementation of an extension's base type.
    pub extension: Option<&'static crate::extension::ExtensionType>,
}

impl TypeInfo {
    /// True for arrays proper (`int4[]`, also `oidvector`), false for subscriptable base types
    /// such as `point` and `name`.
    pub fn is_array(&self) -> bool {
        self.elem != 0 && self.len == -1
    }

    /// True for `varchar`, `bpchar` and the other collatable types.
    pub fn is_collatable(&self) -> bool {
        self.collation != 0
    }
}

/// A type's description, borrowed from the static table or shared by the catalog.
#[derive(Clone, Debug)]
pub enum TypeRef {
    /// A built-in type.
    Builtin(&'static TypeInfo),
    /// A type from the catalog: a composite, domain, enum or range type, or an array of one.
    Catalog(Arc<TypeInfo>),
}

impl Deref for TypeRef {
    type Target = TypeInfo;

    fn deref(&self) -> &TypeInfo {
        match self {
            TypeRef::Builtin(info) => info,
            TypeRef::Catalog(info) => info,
        }
    }
}

/// Looks up a built-in type by OID. `None` means that the type must be looked up in the catalog.
pub fn builtin_type(oid: Oid) -> Option<&'static TypeInfo> {
    static INDEX_BY_OID: LazyLock<Vec<u16>> = LazyLock::new(|| {
        let mut places = Vec::new();
        for (at, info) in BUILTIN_TYPES.iter().enumerate() {
            places.resize(info.oid as usize, u16::MAX);
            places.push(at as u16);
        }
        places
    });
    BUILTIN_TYPES.get(usize::from(*INDEX_BY_OID.get(oid as usize)?))
}

/// Looks a built-in type up by its `pg_type.typname` (`int4`, `_int4`, `bpchar`), which all live
/// in `pg_catalog`.
pub fn builtin_type_by_name(name: &str) -> Option<&'static TypeInfo> {
    static TYPES_BY_NAME: LazyLock<rustc_hash::FxHashMap<&'static str, &'static TypeInfo>> =
        LazyLock::new(|| BUILTIN_TYPES.iter().map(|info| (&*info.name, info)).collect());
    TYPES_BY_NAME.get(name).copied()
}

/// Every built-in type, in OID order.
pub fn builtin_types() -> &'static [TypeInfo] {
    BUILTIN_TYPES
}

/// The array type over a built-in type, or 0 when there is none.
pub fn builtin_array_type(element: Oid) -> Oid {
    builtin_type(element).map_or(0, |info| info.array_type)
}

/// True for the types whose values are `Datum::Text`.
pub fn is_string_type(oid: Oid) -> bool {
    matches!(
        oid,
        types::TEXT
            | types::VARCHAR
            | types::BPCHAR
            | types::NAME
            | types::UNKNOWN
            | types::CSTRING
            | types::JSON
            | types::XML
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_is_sorted_and_complete() {
        assert!(BUILTIN_TYPES.is_sorted_by_key(|info| info.oid));
        assert_eq!(builtin_type(types::INT4).unwrap().array_type, types::INT4_ARRAY);
        assert_eq!(builtin_type_by_name("_text").unwrap().oid, types::TEXT_ARRAY);
        for info in BUILTIN_TYPES {
            if info.array_type != 0 {
                let array = builtin_type(info.array_type).expect("array type is built in");
                assert_eq!(array.elem, info.oid, "{}", info.name);
                assert!(array.is_array(), "{}", array.name);
            }
        }
        assert!(!builtin_type(types::NAME).unwrap().is_array());
        assert!(builtin_type(types::OIDVECTOR).unwrap().is_array());
    }
}
