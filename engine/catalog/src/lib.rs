//! The system catalogs: PostgreSQL's `pg_*` tables, stored as ordinary tables, and the typed, cached lookups used by
//! the analyzer, the executors and sessions.
//!
//! | Task | Entry point |
//! |---|---|
//! | create the catalogs of a new volume | [`bootstrap()`] |
//! | connect | [`Catalog::new_session`] → [`SessionCatalog`] |
//! | look up objects | [`PageStore::new`], its `view()` → [`CatalogView`]; without a volume [`MemoryCatalog::view`] |
//! | modify objects | [`ddl::Ddl::new`] over a [`PageStore`] or a [`MemoryCatalog`] |
//! | end a transaction | [`SessionCatalog::begin_commit`], [`SessionCatalog::on_transaction_end`] |
//! | create and drop databases | [`ddl::Ddl::create_database`] and [`copy_database`]; [`drop_database_storage`] |
//! | read a catalog as a table | nothing special: its relation's `node` identifies an ordinary heap |
//!
//! README.md explains how cached lookups stay correct while transactions change the catalogs.

pub mod acl;
mod bootstrap;
mod cache;
mod database_storage;
pub mod ddl;
mod enum_positions;
mod feature_tables;
pub mod function_properties;
mod index_key;
mod index_methods;
pub mod index_oids;
mod initial_data;
mod invalidation;
mod major_upgrade;
pub mod mcv_list;
pub mod memory;
pub mod names;
mod oids;
mod page_index;
mod page_store;
mod storage_numbers;

pub mod regnames;
mod relation;
mod relkind;
pub mod rows;
mod sort_orders;
mod sql_bodies;
mod store;
mod system;
mod system_views;
mod text_search_version;
mod trigger;
pub mod type_names;
mod upgrade;
mod version;
mod view;

pub use bootstrap::{CATALOG_VERSION, bootstrap};
pub use cache::{Key, PendingInvalidations};
pub use database_storage::{
    copy_database, database_page_count, database_relations, drop_database_storage, prefetch_catalogs,
};
pub use index_methods::{BLOOM, BRIN, GIN, HNSW, INDEX_METHODS, IVFFLAT, IndexMethod};
pub use major_upgrade::{MajorUpgrade, export_catalogs, import_catalogs};
pub use memory::MemoryCatalog;
pub use page_store::PageStore;
pub use redoubt_access::value as stored_value;
pub use relation::{
    ColumnDefault, Index, IndexColumn, Relation, has_storage, join_expressions, make_attmissingval,
    split_expressions,
};
pub use relkind::{RelKind, RelPersistence};
pub use sort_orders::{depends_on_sort_order, set_collation_version};
pub use storage_numbers::{POSTGRES, TEMPLATE0, TEMPLATE1};
pub use store::{BreakingRowVisitor, CatalogSnapshotChoice, RowId, RowVisitor, Store, WriteStore};
pub use system::{SystemCatalog, SystemIndex, is_system_relation, system_catalog, system_catalogs};
pub use text_search_version::{set_text_search_version, upgrade_text_search_version};
pub use trigger::{TriggerEvent, TriggerTiming};
pub use version::postgres_version;
pub use view::{
    BTREE, Catalog, CatalogDependencies, CatalogState, CatalogView, DependencyRecording, GIST, HASH,
    MANAGE_BRANCHES_ROLE, OrderFromBuiltinOperators, PastPrivileges, PastRelation, READ_PAST_ROLE, RdsRole,
    SPGIST, SessionCatalog, SessionPastPrivileges, SortOperators, TodaysAccess, Type,
};
