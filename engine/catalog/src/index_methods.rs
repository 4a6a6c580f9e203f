//! The capabilities of each index access method, as in PostgreSQL's `IndexAmRoutine`. DDL checks them, and
//! `pg_indexam_has_property` and related functions report them. They are also defined for methods that cannot be used
//! to create an index here.

use crate::view::{BTREE, GIST, HASH, SPGIST};
use redoubt_access::IndexKind;
use redoubt_functions::Oid;
use redoubt_version::is_built_in;

/// An index access method.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexMethod {
    /// The method's OID in `pg_am`.
    pub oid: Oid,
    /// Whether entries are ordered by value, so that ASC, DESC and NULLS FIRST apply.
    pub can_order: bool,
    /// Whether a scan can return rows ordered by an operator's result.
    pub can_order_by_operator: bool,
    /// Whether a scan can run backward.
    pub can_go_backward: bool,
    /// Whether the method supports UNIQUE indexes.
    pub can_be_unique: bool,
    /// Whether an index can have more than one key column.
    pub can_be_multicolumn: bool,
    /// Whether the method supports INCLUDE columns.
    pub can_include: bool,
    /// Whether the method handles `= ANY (array)` searches itself.
    pub searches_arrays: bool,
    /// Whether the method can search for IS NULL and IS NOT NULL.
    pub searches_nulls: bool,
    /// Whether a table can be clustered on an index of this method.
    pub can_cluster: bool,
    /// Whether a scan can return rows one at a time. Otherwise only bitmap scans are supported.
    pub supports_index_scan: bool,
}

/// All index access methods.
pub const INDEX_METHODS: &[IndexMethod] = &[
    IndexMethod {
        oid: BTREE,
        can_order: true,
        can_order_by_operator: false,
        can_go_backward: true,
        can_be_unique: true,
        can_be_multicolumn: true,
        can_include: true,
        searches_arrays: true,
        searches_nulls: true,
        can_cluster: true,
        supports_index_scan: true,
    },
    IndexMethod { oid: HASH, can_go_backward: true, supports_index_scan: true, ..NO_CAPABILITIES },
    IndexMethod {
        oid: GIST,
        can_order_by_operator: true,
        can_be_multicolumn: true,
        can_include: true,
        searches_nulls: true,
        can_cluster: true,
        supports_index_scan: true,
        ..NO_CAPABILITIES
    },
    IndexMethod { oid: HNSW, can_order_by_operator: true, supports_index_scan: true, ..NO_CAPABILITIES },
    IndexMethod { oid: IVFFLAT, can_order_by_operator: true, supports_index_scan: true, ..NO_CAPABILITIES },
    IndexMethod { oid: BLOOM, can_be_multicolumn: true, ..NO_CAPABILITIES },
    IndexMethod { oid: GIN, can_be_multicolumn: true, ..NO_CAPABILITIES },
    IndexMethod { oid: BRIN, can_be_multicolumn: true, searches_nulls: true, ..NO_CAPABILITIES },
    IndexMethod {
        oid: SPGIST,
        can_order_by_operator: true,
        can_include: true,
        searches_nulls: true,
        supports_index_scan: true,
        ..NO_CAPABILITIES
    },
];

/// `pg_am.oid` of GIN.
pub const GIN: Oid = 2742;
/// `pg_am.oid` of BRIN.
pub const BRIN: Oid = 3580;
/// `pg_am.oid` of HNSW when the extension `vector` is installed. It lies above the OIDs of pinned system objects and
/// below those allocated to user objects.
pub const HNSW: Oid = 16001;
/// `pg_am.oid` of IVFFlat when the extension `vector` is installed.
pub const IVFFLAT: Oid = 16002;
/// `pg_am.oid` of the `bloom` extension's access method.
pub const BLOOM: Oid = 16003;

const NO_CAPABILITIES: IndexMethod = IndexMethod {
    oid: 0,
    can_order: false,
    can_order_by_operator: false,
    can_go_backward: false,
    can_be_unique: false,
    can_be_multicolumn: false,
    can_include: false,
    searches_arrays: false,
    searches_nulls: false,
    can_cluster: false,
    supports_index_scan: false,
};

impl IndexMethod {
    /// Returns the index access method with this `pg_am.oid`, if there is one.
    pub fn by_oid(oid: Oid) -> Option<&'static IndexMethod> {
        INDEX_METHODS.iter().find(|method| method.oid == Self::implementation_oid(oid))
    }

    /// Returns the built-in method that implements the method `oid`. User-defined index methods are aliases of GiST.
    pub fn implementation_oid(oid: Oid) -> Oid {
        if !is_built_in(oid) { crate::GIST } else { oid }
    }

    /// Returns the method's on-disk index structure, or `None` if it cannot be used to create an index yet.
    pub fn kind(&self) -> Option<IndexKind> {
        match Self::implementation_oid(self.oid) {
            BTREE | HASH | GIN | BRIN | HNSW | IVFFLAT | BLOOM => Some(IndexKind::BTree),
            // See engine/access/README.md.
            GIST | SPGIST => Some(IndexKind::Gist),
            _ => None,
        }
    }
}
