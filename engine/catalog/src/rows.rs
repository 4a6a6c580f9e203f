//! Typed rows of the system catalogs: one struct per catalog, with one field per column.
//!
//! The fields have PostgreSQL's column names, and are described in its documentation (chapter "System Catalogs"). A
//! struct has the columns of all supported versions. A column that the cluster's version lacks is not stored, and reads
//! as NULL or as the default given after `or`.

mod cluster;
mod foreign;
mod functions;
pub(crate) mod layout;
mod objects;
mod relations;
mod text_search;
mod types;

pub use cluster::*;
pub use foreign::*;
pub use functions::*;
pub use objects::*;
pub use relations::*;
pub use text_search::*;
pub use types::*;

use crate::acl::{Acl, AclItem};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{ArrayValue, Datum, Oid, types as t};
use std::sync::Arc;

/// The types that catalog columns have.
pub(crate) mod column_types {
    pub(crate) use redoubt_functions::types::*;

    /// The OID of the array type `pg_statistic[]`.
    pub(crate) const PG_STATISTIC_ARRAY: u32 = 10028;
}

/// A catalog's name and column list: either all columns of its row struct, or only those of one PostgreSQL version.
#[derive(Clone, Copy, Debug)]
pub struct CatalogColumns {
    /// `pg_class.oid` of the catalog.
    pub oid: Oid,
    /// The catalog's name.
    pub name: &'static str,
    /// Column names and type OIDs.
    pub columns: &'static [(&'static str, Oid)],
}

impl CatalogColumns {
    /// Returns this catalog with only the columns of the cluster's PostgreSQL version, in that version's order.
    pub(crate) fn in_current_version(&self) -> Self {
        Self { columns: &layout::Layout::of(self).columns, ..*self }
    }
}

/// Every system catalog, in order of name.
pub const CATALOGS: &[CatalogColumns] = &[
    PgAggregate::CATALOG,
    PgAm::CATALOG,
    PgAmop::CATALOG,
    PgAmproc::CATALOG,
    PgAttrdef::CATALOG,
    PgAttribute::CATALOG,
    PgAuthMembers::CATALOG,
    PgAuthid::CATALOG,
    PgCast::CATALOG,
    PgClass::CATALOG,
    PgCollation::CATALOG,
    PgConstraint::CATALOG,
    PgConversion::CATALOG,
    PgDatabase::CATALOG,
    PgDbRoleSetting::CATALOG,
    PgDefaultAcl::CATALOG,
    PgDepend::CATALOG,
    PgDescription::CATALOG,
    PgEnum::CATALOG,
    PgEventTrigger::CATALOG,
    PgExtension::CATALOG,
    PgForeignDataWrapper::CATALOG,
    PgForeignServer::CATALOG,
    PgForeignTable::CATALOG,
    PgIndex::CATALOG,
    PgInherits::CATALOG,
    PgInitPrivs::CATALOG,
    PgLanguage::CATALOG,
    PgLargeobject::CATALOG,
    PgLargeobjectMetadata::CATALOG,
    PgNamespace::CATALOG,
    PgOpclass::CATALOG,
    PgOperator::CATALOG,
    PgOpfamily::CATALOG,
    PgParameterAcl::CATALOG,
    PgPartitionedTable::CATALOG,
    PgPolicy::CATALOG,
    PgProc::CATALOG,
    PgPublication::CATALOG,
    PgPublicationNamespace::CATALOG,
    PgPublicationRel::CATALOG,
    PgRange::CATALOG,
    PgReplicationOrigin::CATALOG,
    PgRewrite::CATALOG,
    PgSeclabel::CATALOG,
    PgSequence::CATALOG,
    PgShdepend::CATALOG,
    PgShdescription::CATALOG,
    PgShseclabel::CATALOG,
    PgStatistic::CATALOG,
    PgStatisticExt::CATALOG,
    PgStatisticExtData::CATALOG,
    PgSubscription::CATALOG,
    PgSubscriptionRel::CATALOG,
    PgTablespace::CATALOG,
    PgTransform::CATALOG,
    PgTrigger::CATALOG,
    PgTsConfig::CATALOG,
    PgTsConfigMap::CATALOG,
    PgTsDict::CATALOG,
    PgTsParser::CATALOG,
    PgTsTemplate::CATALOG,
    PgType::CATALOG,
    PgUserMapping::CATALOG,
];

/// A row of one system catalog.
pub trait CatalogRow: Sized {
    /// The catalog that rows of this type belong to.
    const CATALOG: CatalogColumns;

    /// Decodes a row from its column values.
    ///
    /// # Errors
    /// `XX000` if a value is missing or has the wrong type for its column.
    fn from_datums(row: &[Datum]) -> PgResult<Self>;

    /// The row's values, one per column.
    fn to_datums(&self) -> Vec<Datum>;
}

/// A Rust type that can represent a catalog column's value.
pub trait Field: Sized {
    /// Converts from a datum.
    ///
    /// # Errors
    /// `XX000` if the datum has the wrong type.
    fn from_datum(datum: &Datum) -> PgResult<Self>;

    /// The value as a datum of the given type.
    fn to_datum(&self, type_oid: Oid) -> Datum;
}

macro_rules! catalog_row {
    ($(#[$doc:meta])* $row:ident: $oid:literal, $name:literal {
        $($column:ident: $type:ty = $sql:ident $(or $default:expr)?,)*
    }) => {
        $(#[$doc])*
        #[allow(missing_docs)] // The columns are PostgreSQL's, see its documentation.
        #[derive(Clone, Debug)]
        pub struct $row {
            $(pub $column: $type,)*
        }

        impl crate::rows::CatalogRow for $row {
            const CATALOG: crate::rows::CatalogColumns = crate::rows::CatalogColumns {
                oid: $oid,
                name: $name,
                columns: &[$((stringify!($column), crate::rows::column_types::$sql),)*],
            };

            fn from_datums(row: &[redoubt_functions::Datum]) -> redoubt_error::PgResult<Self> {
                let (layout, mut fields) = (crate::rows::layout::Layout::of(&Self::CATALOG), 0..);
                Ok($row {
                    $($column: layout.read(row, fields.next().unwrap_or(0), [$($default)?].into_iter().next())?,)*
                })
            }

            fn to_datums(&self) -> Vec<redoubt_functions::Datum> {
                let (layout, mut fields) = (crate::rows::layout::Layout::of(&Self::CATALOG), 0..);
                let mut row = vec![redoubt_functions::Datum::Null; layout.columns.len()];
                $(layout.write(&mut row, fields.next().unwrap_or(0), &self.$column);)*
                row
            }
        }
    };
}
pub(crate) use catalog_row;

macro_rules! plain_fields {
    ($($type:ty: $variant:ident;)*) => {$(
        impl Field for $type {
            fn from_datum(datum: &Datum) -> PgResult<Self> {
                match datum {
                    Datum::$variant(value) => Ok(*value),
                    other => Err(unexpected(other)),
                }
            }

            fn to_datum(&self, _type_oid: Oid) -> Datum {
                Datum::$variant(*self)
            }
        }
    )*};
}

plain_fields! {
    bool: Bool;
    i16: Int2;
    f32: Float4;
    Oid: Oid;
    u64: Lsn;
}

#[cold]
fn unexpected(datum: &Datum) -> PgError {
    PgError::internal(format!("unexpected value of kind {}", datum.variant_name()))
}

/// Maps `integer` columns, and also `smallint` columns, because some counts that were `integer` are `smallint` in later
/// PostgreSQL versions.
impl Field for i32 {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Int4(value) => Ok(*value),
            Datum::Int2(value) => Ok((*value).into()),
            other => Err(unexpected(other)),
        }
    }

    fn to_datum(&self, type_oid: Oid) -> Datum {
        match type_oid {
            t::INT2 => Datum::Int2(i16::try_from(*self).unwrap_or(i16::MAX)),
            _ => Datum::Int4(*self),
        }
    }
}

impl Field for i64 {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Int8(value) | Datum::TimestampTz(value) => Ok(*value),
            other => Err(unexpected(other)),
        }
    }

    fn to_datum(&self, type_oid: Oid) -> Datum {
        if type_oid == t::TIMESTAMPTZ { Datum::TimestampTz(*self) } else { Datum::Int8(*self) }
    }
}

impl Field for char {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Char(byte) => Ok(char::from(*byte)),
            Datum::Bool(value) => Ok(if *value { 't' } else { 'f' }),
            other => Err(unexpected(other)),
        }
    }

    fn to_datum(&self, type_oid: Oid) -> Datum {
        if type_oid == t::BOOL {
            return Datum::Bool(*self != 'f');
        }
        Datum::Char(u8::try_from(*self).expect("catalog flags are ASCII letters"))
    }
}

impl Field for Arc<str> {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Text(value) => Ok(value.clone()),
            other => Err(unexpected(other)),
        }
    }

    fn to_datum(&self, _type_oid: Oid) -> Datum {
        Datum::Text(self.clone())
    }
}

impl Field for Vec<u8> {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        Ok(datum.as_bytes()?.to_vec())
    }

    fn to_datum(&self, _type_oid: Oid) -> Datum {
        Datum::Bytea(self.as_slice().into())
    }
}

impl Field for Datum {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        Ok(datum.clone())
    }

    fn to_datum(&self, _type_oid: Oid) -> Datum {
        self.clone()
    }
}

impl<T: Field> Field for Option<T> {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        if datum.is_null() { Ok(None) } else { T::from_datum(datum).map(Some) }
    }

    fn to_datum(&self, type_oid: Oid) -> Datum {
        self.as_ref().map_or(Datum::Null, |value| value.to_datum(type_oid))
    }
}

macro_rules! array_fields {
    ($($element:ty;)*) => {$(
        impl Field for Vec<$element> {
            fn from_datum(datum: &Datum) -> PgResult<Self> {
                match datum {
                    Datum::Array(array) => array.elems.iter().map(Field::from_datum).collect(),
                    other => Err(unexpected(other)),
                }
            }

            fn to_datum(&self, type_oid: Oid) -> Datum {
                let element = element_type(type_oid);
                array_datum(type_oid, self.iter().map(|item| item.to_datum(element)).collect())
            }
        }
    )*};
}

array_fields! {
    Oid;
    i16;
    f32;
    char;
    Arc<str>;
}

/// The element type of the array types that occur in catalogs.
pub(crate) fn element_type(array: Oid) -> Oid {
    match array {
        t::OIDVECTOR | t::OID_ARRAY => t::OID,
        t::INT2VECTOR | t::INT2_ARRAY => t::INT2,
        t::CHAR_ARRAY => t::CHAR,
        t::TEXT_ARRAY => t::TEXT,
        t::FLOAT4_ARRAY => t::FLOAT4,
        t::ACLITEM_ARRAY => t::ACLITEM,
        other => unreachable!("no catalog column is an array of type {other}"),
    }
}

/// Builds a datum of one of the catalog array types. `oidvector` and `int2vector` have lower bound 0, and have one
/// dimension even when empty.
pub(crate) fn array_datum(array: Oid, elems: Vec<Datum>) -> Datum {
    let element = element_type(array);
    Datum::Array(Arc::new(match array {
        t::OIDVECTOR | t::INT2VECTOR => ArrayValue::vector(element, elems),
        _ => ArrayValue::from_elems(element, elems),
    }))
}

impl Field for Acl {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Array(array) => {
                let items: PgResult<Vec<AclItem>> =
                    array.elems.iter().map(|item| AclItem::from_stored(item.as_str()?)).collect();
                Ok(Acl(items?.into()))
            }
            other => Err(unexpected(other)),
        }
    }

    fn to_datum(&self, type_oid: Oid) -> Datum {
        let items = self.0.iter().map(|item| Datum::text(item.to_string())).collect();
        // An empty ACL keeps its dimension, because psql shows "(none)" when the array length is 0.
        let mut array = ArrayValue::vector(element_type(type_oid), items);
        array.dims[0].lower_bound = 1;
        Datum::Array(Arc::new(array))
    }
}
