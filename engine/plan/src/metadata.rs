//! The catalog and session information that the planner uses.
//!
//! The planner accesses the catalog only through [`PlanCatalog`]. It can therefore be tested with mock tables, and
//! everything that it looked up is part of the plan. A plan stays valid as long as the catalog version it was made
//! under.

use crate::foreign::{RemoteStatement, RemoteTable};
use crate::partition::{PartitionKey, PartitionLookup};
use redoubt_analyze::properties::FunctionProperties;
use redoubt_analyze::query::{Call, Expr, Query};
use redoubt_catalog::RelKind;
pub use redoubt_catalog::rows::PgTrigger;
pub use redoubt_catalog::{Relation, TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Env, Oid, ScalarFn, SrfFn, TupleDesc};
use std::sync::Arc;

mod column_stats;
mod expressions;
mod index;
mod rewrites;
mod settings;

pub use column_stats::ColumnStats;
pub use expressions::{column_type, operator_call};
pub use index::{ExclusionOperator, IndexColumn, IndexForm, IndexInfo};
pub use rewrites::{Rewrite, RewritePermit, RewriteSet, RowUse};
pub use settings::{ConstraintExclusion, PlannerSettings};

/// The size of a relation, now and at its last VACUUM or ANALYZE.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RelationSize {
    /// The current number of pages.
    pub pages: u32,
    /// `pg_class.relpages` at the last VACUUM or ANALYZE.
    pub relpages: i32,
    /// `pg_class.reltuples`, -1 if never counted.
    pub reltuples: f32,
    /// `pg_class.relallvisible`.
    pub all_visible_pages: i32,
}

/// A support function of an operator family, with its `pg_proc.oid`. A language's call handler needs the OID to find
/// the function.
pub type SupportFunction = (ScalarFn, Oid);

/// One table of an inheritance tree, or a partition.
#[derive(Clone, Debug)]
pub struct MemberTable {
    /// `pg_class.oid`.
    pub relid: Oid,
    /// `pg_class.relkind`.
    pub relkind: RelKind,
    /// Its columns.
    pub desc: TupleDesc,
}

/// The information about a partitioned table that is needed to find a row's partition.
#[derive(Clone, Debug)]
pub struct PartitionInfo {
    /// The name of the table's schema.
    pub schema: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// Its columns.
    pub desc: TupleDesc,
    /// The partition key.
    pub key: PartitionKey,
    /// Its partitions.
    pub partitions: Vec<MemberTable>,
    /// The partition bounds, organized for looking up a row's partition. Partitions are identified by their index in
    /// `partitions`.
    pub lookup: PartitionLookup,
}

/// A condition that all rows of a table satisfy, over range-table entry 0.
#[derive(Clone, Debug)]
pub struct TableConstraint {
    /// The condition.
    pub expr: Expr,
    /// Whether the condition is true for every row. Otherwise it may also be NULL, as a CHECK constraint may.
    pub is_never_null: bool,
}

/// The parts of a `pg_proc` row that the planner needs.
#[derive(Clone, Debug)]
pub struct ProcInfo {
    /// The function's name.
    pub name: Arc<str>,
    /// The function's `prosrc`, which is the C symbol for a built-in function.
    pub prosrc: Arc<str>,
    /// `pg_language` name: `internal`, `c`, `sql`, `plpgsql`.
    pub language: Arc<str>,
    /// Estimated cost in `cpu_operator_cost` units.
    pub cost: f64,
    /// Estimated rows of a set-returning function.
    pub rows: f64,
    /// Whether the function is strict: it returns NULL if any argument is NULL.
    pub strict: bool,
    /// The function's volatility and related properties.
    pub properties: FunctionProperties,
    /// Declared result type.
    pub result_type: Oid,
    /// Name of the planner support function, if any.
    pub support_function: Option<Arc<str>>,
}

impl ProcInfo {
    /// Returns the name of the function's native implementation, without the extension name and argument types. Empty
    /// for a user-defined function.
    pub(crate) fn native_function_name(&self) -> &str {
        let symbol = if self.properties.is_native { self.symbol() } else { "" };
        let symbol = symbol.split_once('(').map_or(symbol, |(name, _)| name);
        symbol.split_once(':').map_or(symbol, |(_, name)| name)
    }

    /// Returns the C symbol through which the function is called: its own, or that of its language's call handler.
    pub fn symbol(&self) -> &str {
        match &*self.language {
            "internal" | "c" => &self.prosrc,
            "sql" => "fmgr_sql",
            "plpgsql" => "plpgsql_call_handler",
            _ => "",
        }
    }
}

/// A function in language SQL whose body is one SELECT.
#[derive(Clone, Debug)]
pub struct SqlBody {
    /// The body. Its `Expr::Param`s are the function's arguments.
    pub query: Query,
    /// Whether the function is STRICT.
    pub strict: bool,
}

/// The parts of a `pg_operator` row that the planner needs.
#[derive(Clone, Debug)]
pub struct OperatorInfo {
    /// The operator's symbol.
    pub name: Arc<str>,
    /// Left operand type.
    pub left_type: Oid,
    /// Right operand type.
    pub right_type: Oid,
    /// Implementing function.
    pub proc_oid: Oid,
    /// The OID of the commutator, for which `a op b` equals `b commutator a`, or 0 if there is none.
    pub commutator: Oid,
    /// The OID of the negator, for which `NOT (a op b)` equals `a negator b`, or 0 if there is none.
    pub negator: Oid,
    /// Whether a hash join can use the operator.
    pub can_hash: bool,
    /// Whether a merge join can use the operator.
    pub can_merge: bool,
    /// Name of the restriction estimator (`eqsel`), if any.
    pub restrict_estimator: Option<Arc<str>>,
    /// Name of the join estimator, if any.
    pub join_estimator: Option<Arc<str>>,
}

/// An operator's membership in a B-tree operator family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BtreeMember {
    /// The OID of the operator family.
    pub family: Oid,
    /// The strategy number: 1 `<`, 2 `<=`, 3 `=`, 4 `>=`, 5 `>`.
    pub strategy: u8,
    /// Left operand type.
    pub left_type: Oid,
    /// Right operand type.
    pub right_type: Oid,
}

/// A `pg_aggregate` row, with the functions that it refers to already looked up.
#[derive(Clone, Debug)]
pub struct AggregateInfo {
    /// `prosrc` of the transition function.
    pub transition_symbol: Arc<str>,
    /// The OID of the transition function, which a language handler needs.
    pub transition_proc: Oid,
    /// Whether the transition function is strict.
    pub transition_strict: bool,
    /// The actual result type of the transition function.
    pub transition_type: Oid,
    /// `prosrc` of the final function, if any.
    pub final_symbol: Option<Arc<str>>,
    /// The OID of the final function.
    pub final_proc: Oid,
    /// Whether the final function is strict.
    pub final_strict: bool,
    /// Whether the final function takes dummy NULLs for the aggregated arguments.
    pub final_extra: bool,
    /// `agginitval`, in the transition type's text form.
    pub initial_value: Option<Arc<str>>,
    /// The aggregate's `aggkind`: `n` for normal, `o` for ordered-set, `h` for hypothetical-set.
    pub kind: char,
    /// For an aggregate that works like MIN or MAX, its sort operator (`aggsortop`). Otherwise 0.
    pub sort_operator: Oid,
    /// The moving-aggregate implementation, if there is one.
    pub moving_aggregate: Option<Box<MovingAggregateInfo>>,
}

/// The moving-window form of an aggregate.
#[derive(Clone, Debug)]
pub struct MovingAggregateInfo {
    /// The forward transition function and the final function.
    pub forward: AggregateInfo,
    /// The symbol of the inverse transition function, which removes a row from the state.
    pub inverse_symbol: Arc<str>,
    /// The OID of the inverse transition function.
    pub inverse_proc: Oid,
}

/// The constraints, indexes, generated columns and triggers that apply when a table's rows are modified.
#[derive(Clone, Debug)]
pub struct TableWriteInfo {
    /// `pg_class.oid` of the table.
    pub relid: Oid,
    /// The table's tuple descriptor.
    pub desc: TupleDesc,
    /// Its indexes, in `pg_index` order of creation.
    pub indexes: Vec<Arc<IndexInfo>>,
    /// The CHECK constraints with their names, in the order in which they are checked. They refer to range-table
    /// entry 0.
    pub check_constraints: Vec<(Arc<str>, Expr)>,
    /// The old and the new type of a field that a CHECK constraint uses and whose type has changed, as found by
    /// [`redoubt_analyze::find_field_type_change`].
    pub old_and_new_field_type: Option<[Oid; 2]>,
    /// For a partition, its partition constraint, which refers to range-table entry 0.
    pub partition_constraint: Vec<Expr>,
    /// Stored generated columns, over range-table entry 0.
    pub generated_columns: Vec<(i16, Expr)>,
    /// Foreign keys of this table.
    pub foreign_keys: Vec<Arc<ForeignKey>>,
    /// The foreign keys that refer to this table, including self-referencing ones.
    pub referenced_by: Vec<Arc<ForeignKey>>,
    /// The triggers that fire, in the order of their names.
    pub triggers: Vec<Arc<PgTrigger>>,
    /// The table's catalog entry, including its constraints and their internal triggers.
    pub relation: Arc<Relation>,
}

/// The action on referencing rows when the referenced row is deleted or updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignAction {
    /// NO ACTION: checked at the end of the statement (or when deferred constraints are).
    NoAction,
    /// RESTRICT: checked at once.
    Restrict,
    /// CASCADE: the referencing rows are deleted or updated as well.
    Cascade,
    /// SET NULL: the referencing columns are set to NULL.
    SetNull,
    /// SET DEFAULT: the referencing columns are set to their defaults.
    SetDefault,
}

/// A FOREIGN KEY constraint.
#[derive(Clone, Debug)]
pub struct ForeignKey {
    /// `pg_constraint.oid`.
    pub oid: Oid,
    /// The constraint's name.
    pub name: Arc<str>,
    /// The referencing table.
    pub table: Oid,
    /// The referencing table's name, for messages.
    pub table_name: Arc<str>,
    /// The referencing table's schema name.
    pub table_schema: Arc<str>,
    /// Whether the referencing table is partitioned. Its partitions have their own foreign key constraints, but only
    /// the constraint of the partitioned table performs the referential actions.
    pub is_partitioned: bool,
    /// The referencing columns.
    pub columns: Vec<i16>,
    /// The referenced table.
    pub referenced_table: Oid,
    /// The referenced table's name.
    pub referenced_name: Arc<str>,
    /// The referenced table's schema name.
    pub referenced_schema: Arc<str>,
    /// Whether the referenced table is partitioned, in which case `index` is a partitioned index and stores no entries
    /// itself.
    pub referenced_is_partitioned: bool,
    /// The referenced columns.
    pub referenced_columns: Vec<i16>,
    /// The definition that the referenced table had when this struct was built. The table may have changed since,
    /// because it is not locked until the foreign key is enforced.
    pub referenced_definition: Arc<Relation>,
    /// The definition of the referencing table when this struct was built.
    pub referencing_relation: Arc<Relation>,
    /// The unique index on the referenced columns.
    pub index: Arc<IndexInfo>,
    /// The SQL condition that finds the rows which refer to the key `$1`, `$2`, ...
    pub referencing_condition: String,
    /// The SQL condition that finds the referenced row from values of the referencing columns. `None` if they can be
    /// looked up directly in `index`.
    pub condition_by_referencing_key: Option<String>,
    /// The SQL condition that finds the referenced row from values of the referenced columns.
    /// `condition_by_referencing_key` does the same from values of the referencing columns.
    pub lookup_sql_by_referenced_key: Option<String>,
    /// The action of ON DELETE.
    pub on_delete: ForeignAction,
    /// The action of ON UPDATE.
    pub on_update: ForeignAction,
    /// Columns that ON DELETE SET NULL/DEFAULT sets; empty for all.
    pub delete_set_columns: Vec<i16>,
    /// Whether the key is MATCH FULL instead of MATCH SIMPLE.
    pub match_full: bool,
    /// Whether the last column is a PERIOD, for which the conditions test only for overlap.
    pub has_period: bool,
}

/// The planner's interface to the catalog. Every method may read catalog pages, and fails if that fails.
pub trait PlanCatalog {
    /// The size of a relation now and at its last ANALYZE.
    #[allow(missing_docs)]
    fn relation_size(&self, relid: Oid) -> PgResult<RelationSize>;
    /// Prefetches these tables and their indexes, whose sizes will be needed shortly.
    fn prefetch_relations(&self, _tables: &[Oid]) -> PgResult<()> {
        Ok(())
    }
    /// Describes a foreign table, if its wrapper is `postgres_fdw`.
    fn remote_table(&self, relid: Oid) -> PgResult<Option<RemoteTable>>;
    /// Runs a statement on a foreign table's server, with the user mapping of `user`, and returns its first value.
    fn query_remote_value(
        &self,
        table: &RemoteTable,
        user: Oid,
        statement: RemoteStatement<'_>,
    ) -> PgResult<String>;
    /// The relation's indexes, in order of OID.
    fn indexes(&self, relid: Oid) -> PgResult<Vec<Arc<IndexInfo>>>;
    /// Returns a table and its inheritance descendants in scan order, or `None` if it has no descendants.
    fn inheritance_tree(&self, relid: Oid) -> PgResult<Option<Vec<MemberTable>>> {
        let _ = relid;
        Ok(None)
    }
    /// Returns the key and the partitions of a partitioned table.
    fn partition_info(&self, relid: Oid) -> PgResult<Arc<PartitionInfo>> {
        Err(PgError::internal(format!("table {relid} is not partitioned")))
    }
    /// Like [`PlanCatalog::indexes`], with the hypothetical indexes and without the hidden ones.
    fn indexes_assuming(
        &self,
        relid: Oid,
        assumed: &crate::hypothetical::HypotheticalIndexes,
    ) -> PgResult<Vec<Arc<IndexInfo>>>;
    /// The name of a table or an index.
    fn relation_name(&self, relid: Oid) -> PgResult<Arc<str>>;
    /// Returns the partitioned indexes that an index is attached to, nearest first.
    fn index_parents(&self, index: Oid) -> PgResult<Vec<Oid>> {
        let _ = index;
        Ok(Vec::new())
    }
    /// The function that makes 64-bit hash codes of a type's values in a hash operator family.
    fn extended_hash_function(&self, family: Oid, type_oid: Oid) -> PgResult<Option<SupportFunction>> {
        let _ = (family, type_oid);
        Ok(None)
    }
    /// Returns the conditions that all rows of a table satisfy.
    fn table_constraints(&self, relid: Oid) -> PgResult<Vec<TableConstraint>> {
        let _ = relid;
        Ok(Vec::new())
    }
    /// Whether a type is a domain with constraints.
    fn is_constrained_domain(&self, type_oid: Oid) -> PgResult<bool>;

    /// The type of arrays of a type, if it has one.
    fn array_type(&self, element: Oid) -> PgResult<Option<Oid>>;

    /// Looks up a function.
    fn proc(&self, oid: Oid) -> PgResult<Option<Arc<ProcInfo>>>;
    /// Returns the implementation of an internal function by its C symbol, including the functions that the session
    /// layer implements.
    fn internal_function(&self, source: &str) -> Option<ScalarFn>;
    /// The implementation of an internal set-returning function, by C symbol.
    fn internal_srf(&self, source: &str) -> Option<SrfFn> {
        redoubt_functions::builtin_srf(source)
    }
    /// Returns the analyzed body of a SQL-language function that may replace a call with these argument types, or
    /// `None` if there is none.
    fn sql_body(&self, oid: Oid, arg_types: &[Oid]) -> PgResult<Option<SqlBody>> {
        let _ = (oid, arg_types);
        Ok(None)
    }
    /// Looks up an operator.
    fn operator(&self, oid: Oid) -> PgResult<Option<Arc<OperatorInfo>>>;
    /// The B-tree families that an operator belongs to.
    fn btree_members(&self, operator: Oid) -> PgResult<Vec<BtreeMember>>;

    /// Returns the function by which a B-tree family compares values of a type, if it is user-defined.
    fn user_comparison_function(&self, _family: Oid, _type_oid: Oid) -> PgResult<Option<SupportFunction>> {
        Ok(None)
    }
    /// Returns all B-tree families of an operator. This includes the family of `*=`, although joins cannot use that
    /// family.
    fn btree_families_of_operator(&self, operator: Oid) -> PgResult<Vec<Oid>>;
    /// Returns an operator's strategy number in an operator family of any access method. Returns `None` if it is not a
    /// member, or if no index can evaluate it.
    fn operator_strategy(&self, operator: Oid, family: Oid) -> PgResult<Option<i16>> {
        let members = self.btree_members(operator)?;
        let member = members.iter().find(|member| member.family == family);
        Ok(member.map(|member| i16::from(member.strategy)))
    }
    /// Returns operator conditions that are true whenever this call is true. Their left operand is the call's argument
    /// `side` (0 or 1).
    fn implied_conditions(&self, call: &Call, side: usize) -> PgResult<Vec<Expr>>;
    /// The operator of a family with this strategy and these operand types, 0 if none.
    fn btree_operator(&self, family: Oid, strategy: u8, left: Oid, right: Oid) -> PgResult<Oid>;
    /// The default B-tree family of a type (through domains and binary-compatible types), 0 if none.
    fn default_btree_family(&self, type_oid: Oid) -> PgResult<Oid>;
    /// Whether a B-tree family orders by code point under every collation.
    fn is_pattern_ops_family(&self, family: Oid) -> PgResult<bool> {
        Ok(redoubt_functions::collation::is_pattern_ops_family(family))
    }
    /// The B-tree family and the collation that order the bounds of a range type.
    fn range_bound_order(&self, range: Oid) -> PgResult<Option<(Oid, Oid)>>;
    /// The C symbol of a family's `in_range` support function for this column and offset type.
    fn in_range_symbol(&self, family: Oid, type_oid: Oid, offset: Oid) -> PgResult<Option<Arc<str>>> {
        let _ = (family, type_oid, offset);
        Ok(None)
    }
    /// Whether values of a type can be hashed. The elements of an array and the columns of a composite must be hashable
    /// as well.
    fn is_hashable(&self, type_oid: Oid) -> PgResult<bool> {
        let _ = type_oid;
        Ok(true)
    }
    /// Looks up an aggregate.
    fn aggregate_info(&self, proc_oid: Oid) -> PgResult<Option<Arc<AggregateInfo>>>;
    /// Returns the constraints, indexes and triggers that apply when the table's rows are modified.
    fn table_write_info(&self, relid: Oid) -> PgResult<Arc<TableWriteInfo>>;
    /// The expressions of a table's virtual columns.
    fn virtual_columns(&self, relid: Oid) -> PgResult<redoubt_analyze::VirtualColumns>;
    /// Returns the default of a column, coerced to its type. `None` means NULL.
    fn column_default(&self, relid: Oid, attno: i16) -> PgResult<Option<Expr>>;
    /// Statistics of a column over a whole inheritance tree, if ANALYZE has gathered any.
    fn inherited_stats(&self, relid: Oid, attno: i16) -> PgResult<Option<Arc<ColumnStats>>> {
        let _ = (relid, attno);
        Ok(None)
    }
    /// Whether the statement has privileges that it needs on a relation.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn has_privileges(&self, needed: &crate::node::RequiredPrivileges) -> PgResult<bool>;
    /// Statistics of a column, if ANALYZE has gathered any.
    fn column_stats(&self, relid: Oid, attno: i16) -> PgResult<Option<Arc<ColumnStats>>>;
    /// Returns the data of a table's extended statistics objects.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read.
    fn extended_stats(
        &self,
        relid: Oid,
        inherited: bool,
    ) -> PgResult<Vec<crate::extended_stats::ExtendedStats>>;
}

/// The inputs of one planner run, other than the query.
pub struct PlannerContext<'a> {
    /// The planner's access to the catalog.
    pub catalog: &'a dyn PlanCatalog,
    /// The session, for evaluating calls with constant arguments.
    pub env: &'a dyn Env,
    /// The session's planner settings.
    pub settings: &'a PlannerSettings,
    /// The values of `$n` for a custom plan, or `None` for a generic plan.
    pub params: Option<&'a [Datum]>,
    /// The fraction of rows that a cursor is expected to fetch, or 0 for all rows.
    pub tuple_fraction: f64,
}

impl PlannerContext<'_> {
    /// Returns the indexes of a table that this plan may rely on.
    pub(crate) fn indexes(&self, relid: Oid) -> PgResult<Vec<Arc<IndexInfo>>> {
        match &self.settings.hypothetical_indexes {
            Some(assumed) => self.catalog.indexes_assuming(relid, assumed),
            None => self.catalog.indexes(relid),
        }
    }
}
