//! What the planner asks of the catalog and the session.
//!
//! The planner sees the catalog through [`PlanCatalog`] alone, so that it can be tested over made-up
//! tables and so that everything it learned is part of the plan: a plan is valid as long as the
//! catalog version it was made under.

use crate::foreign::{RemoteStatement, RemoteTable};
use crate::partition::{PartitionKey, PartitionTable};
use redoubt_analyze::properties::{Properties, has_varying_cast};
use redoubt_analyze::query::{Call, Expr, Query};
pub use redoubt_catalog::rows::PgTrigger;
pub use redoubt_catalog::{Relation, TriggerEvent, TriggerTiming};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{NearestMethod, VectorClass};
use redoubt_functions::{Datum, Env, GinClass, GistClass, Oid, ScalarFn, SrfFn, TupleDesc};
use std::sync::Arc;

mod column_stats;
mod expressions;
mod settings;

pub use column_stats::ColumnStats;
pub use expressions::{column_type, operator_call};
pub use settings::{ConstraintExclusion, PlannerSettings, Rewrite, Rewrites};

/// How big a relation is.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RelationSize {
    /// Pages right now.
    pub pages: u32,
    /// `pg_class.relpages` at the last VACUUM or ANALYZE.
    pub known_pages: i32,
    /// `pg_class.reltuples`, -1 if never counted.
    pub known_tuples: f32,
    /// `pg_class.relallvisible`.
    pub all_visible_pages: i32,
}

/// One column of an index.
#[derive(Clone, Debug)]
pub struct IndexColumn {
    /// Attribute number of a plain column, 0 for an expression.
    pub attno: i16,
    /// The expression (its `Var`s name range-table entry 0), when `attno` is 0.
    pub expr: Option<Expr>,
    /// The expression as SQL text, for messages.
    pub text: Option<Arc<str>>,
    /// Type of the key as the operator class stores it.
    pub type_oid: Oid,
    /// Operator family of the column's operator class; 0 for an included column.
    pub family: Oid,
    /// The operator class's declared input type.
    pub class_type: Oid,
    /// Collation.
    pub collation: Oid,
    /// The order of its strings, unless it is that of code points.
    pub collator: Option<&'static redoubt_functions::collation::Collator>,
    /// DESC.
    pub descending: bool,
    /// NULLS FIRST.
    pub nulls_first: bool,
}

/// A support function of an operator family, and its `pg_proc.oid`, by which a language's handler finds it.
pub type SupportFunction = (ScalarFn, Oid);

/// How an index holds values.
#[derive(Clone, Debug)]
pub enum IndexForm {
    /// In the order of their memory-comparable bytes: btree.
    Ordered,
    /// In the order of their hash codes: hash. The operator family's hash functions, by the type of value that
    /// they take.
    Hashed(Arc<[(Oid, SupportFunction)]>),
    /// Under keys that stand for several values: gist. The operator classes of the key columns.
    Searched(Arc<[&'static dyn GistClass]>),
    /// Taken apart into keys, each with its rows: gin. The operator classes of the columns.
    Inverted(Arc<[&'static dyn GinClass]>),
    /// As points, found by their distance from a value: hnsw, ivfflat.
    Nearest {
        /// Which of the two.
        method: NearestMethod,
        /// The column's operator class.
        class: &'static VectorClass,
        /// The operator of the distance.
        operator: Oid,
    },
    /// As the least and the greatest of each range of blocks: brin. How many blocks a range has.
    Summarized(Arc<redoubt_functions::brin::BrinLayout>),
    /// As a signature for each row, with some bits for each column: bloom.
    Bloom(Arc<crate::bloom::BloomLayout>),
}

/// The operator of an exclusion constraint for one key column: rows for which all of them hold exclude each other.
#[derive(Clone, Debug)]
pub struct ExclusionOperator {
    /// Its strategy number in the column's operator family, if the index can search by it.
    pub strategy: Option<i16>,
    /// Its function.
    pub function: SupportFunction,
    /// The type of the values that it compares.
    pub type_oid: Oid,
}

/// An index, as far as planning and maintaining it goes.
#[derive(Clone, Debug)]
pub struct IndexFacts {
    /// `pg_class.oid` of the index.
    pub oid: Oid,
    /// Its name.
    pub name: Arc<str>,
    /// The number of its storage.
    pub storage: u32,
    /// What its access method makes of values.
    pub form: IndexForm,
    /// Key columns, then included ones.
    pub columns: Vec<IndexColumn>,
    /// How many of them are keys.
    pub key_columns: usize,
    /// UNIQUE.
    pub unique: bool,
    /// `deduplicate_items`.
    pub deduplicates: bool,
    /// NULLS NOT DISTINCT.
    pub nulls_not_distinct: bool,
    /// An exclusion constraint's operators, one for each key column; none for other indexes.
    pub exclusion: Vec<ExclusionOperator>,
    /// For a key WITHOUT OVERLAPS, the names of that column and its table. It is enforced by `exclusion`, not as `unique`.
    pub period: Option<(Arc<str>, Arc<str>)>,
    /// Backs a PRIMARY KEY.
    pub primary: bool,
    /// Checked as each row is changed; false for a DEFERRABLE constraint's index.
    pub immediate: bool,
    /// Usable for queries.
    pub valid: bool,
    /// Must be maintained.
    pub ready: bool,
    /// An update of its columns cannot be heap-only, even before it is maintained.
    pub live: bool,
    /// The predicate of a partial index (`Var`s name range-table entry 0).
    pub predicate: Option<Expr>,
    /// Pages.
    pub pages: u32,
    /// Entries; -1 if unknown.
    pub tuples: f64,
    /// Levels above the leaves, if known.
    pub height: u32,
}

impl IndexFacts {
    /// Whether a setting or DDL can change the entries that a row should have.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    pub fn has_varying_cast(&self, env: &dyn Env) -> PgResult<bool> {
        let mut exprs = self.columns.iter().flat_map(|column| &column.expr).chain(&self.predicate);
        exprs.try_fold(false, |found, expr| Ok(found || has_varying_cast(expr, env)?))
    }

    /// Whether entries hold the values of a column.
    pub fn returns(&self, column: usize) -> bool {
        match &self.form {
            IndexForm::Searched(classes) => {
                classes.get(column).is_none_or(|class| class.keeps_values(self.columns[column].class_type))
            }
            _ => self.is_ordered(),
        }
    }

    /// Whether entries lie in the order of values, so that ranges and sorted rows can be had.
    pub fn is_ordered(&self) -> bool {
        matches!(self.form, IndexForm::Ordered)
    }

    /// Whether NULLs have entries and can be looked for.
    pub fn searches_nulls(&self) -> bool {
        matches!(self.form, IndexForm::Ordered | IndexForm::Searched(_) | IndexForm::Summarized(_))
    }

    /// Whether a comparison with each of a list of values can be looked for.
    pub fn searches_list(&self, strategy: u8) -> bool {
        if self.is_ordered() { strategy == 3 } else { !matches!(self.form, IndexForm::Bloom(_)) }
    }

    /// Whether it is read into bitmaps only, not row by row.
    pub fn gives_bitmaps_only(&self) -> bool {
        matches!(self.form, IndexForm::Inverted(_) | IndexForm::Summarized(_) | IndexForm::Bloom(_))
    }
}

/// A table that has rows of an inheritance tree or a partitioned table.
#[derive(Clone, Debug)]
pub struct TreeTable {
    /// `pg_class.oid`.
    pub relid: Oid,
    /// `pg_class.relkind`.
    pub relkind: char,
    /// Its columns.
    pub desc: TupleDesc,
}

/// A partitioned table, as far as placing its rows goes.
#[derive(Clone, Debug)]
pub struct PartitionFacts {
    /// Its name.
    pub name: Arc<str>,
    /// Its columns.
    pub desc: TupleDesc,
    /// What it is cut by.
    pub key: PartitionKey,
    /// Its partitions.
    pub partitions: Vec<TreeTable>,
    /// Their bounds; it numbers them as they are in `partitions`.
    pub table: PartitionTable,
}

/// A condition that all rows of a table satisfy, over range-table entry 0.
#[derive(Clone, Debug)]
pub struct TableConstraint {
    /// The condition.
    pub expr: Expr,
    /// It is true of every row; a CHECK may also be NULL.
    pub never_null: bool,
}

/// `pg_proc`, as far as planning goes.
#[derive(Clone, Debug)]
pub struct ProcFacts {
    /// Name.
    pub name: Arc<str>,
    /// C symbol of a built-in.
    pub source: Arc<str>,
    /// `pg_language` name: `internal`, `c`, `sql`, `plpgsql`.
    pub language: Arc<str>,
    /// Estimated cost in `cpu_operator_cost` units.
    pub cost: f64,
    /// Estimated rows of a set-returning function.
    pub rows: f64,
    /// NULL in, NULL out.
    pub strict: bool,
    /// What it may do.
    pub properties: Properties,
    /// Declared result type.
    pub result_type: Oid,
    /// Name of the planner support function, if any.
    pub support: Option<Arc<str>>,
}

impl ProcFacts {
    /// What its code in the binary is called, without an extension's name and argument types. Empty for a user's code.
    pub(crate) fn code_name(&self) -> &str {
        let symbol = if self.properties.is_native { self.symbol() } else { "" };
        let symbol = symbol.split_once('(').map_or(symbol, |(name, _)| name);
        symbol.split_once(':').map_or(symbol, |(_, name)| name)
    }

    /// The C symbol to call it by: its own, or that of its language's call handler.
    pub fn symbol(&self) -> &str {
        match &*self.language {
            "internal" | "c" => &self.source,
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
    /// STRICT.
    pub strict: bool,
}

/// `pg_operator`, as far as planning goes.
#[derive(Clone, Debug)]
pub struct OperatorFacts {
    /// Symbol.
    pub name: Arc<str>,
    /// Left operand type.
    pub left_type: Oid,
    /// Right operand type.
    pub right_type: Oid,
    /// Implementing function.
    pub proc_oid: Oid,
    /// `a op b` = `b commutator a`; 0 if none.
    pub commutator: Oid,
    /// `not (a op b)` = `a negator b`; 0 if none.
    pub negator: Oid,
    /// May be used to hash-join.
    pub can_hash: bool,
    /// May be used to merge-join.
    pub can_merge: bool,
    /// Name of the restriction estimator (`eqsel`), if any.
    pub restrict_estimator: Option<Arc<str>>,
    /// Name of the join estimator, if any.
    pub join_estimator: Option<Arc<str>>,
}

/// An operator's place in a B-tree operator family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BtreeMember {
    /// The family.
    pub family: Oid,
    /// 1 `<`, 2 `<=`, 3 `=`, 4 `>=`, 5 `>`.
    pub strategy: u8,
    /// Left operand type.
    pub left_type: Oid,
    /// Right operand type.
    pub right_type: Oid,
}

/// `pg_aggregate` with the functions it names resolved.
#[derive(Clone, Debug)]
pub struct AggregateFacts {
    /// `prosrc` of the transition function.
    pub transition: Arc<str>,
    /// Its `pg_proc.oid`, which a language's handler needs.
    pub transition_proc: Oid,
    /// Whether it is strict.
    pub transition_strict: bool,
    /// Its actual result type.
    pub transition_type: Oid,
    /// `prosrc` of the final function, if any.
    pub finalizer: Option<Arc<str>>,
    /// Its `pg_proc.oid`.
    pub final_proc: Oid,
    /// Whether the final function is strict.
    pub final_strict: bool,
    /// Whether the final function takes dummy NULLs for the aggregated arguments.
    pub final_extra: bool,
    /// `agginitval`, in the transition type's text form.
    pub initial: Option<Arc<str>>,
    /// `aggkind`: 'n'ormal, 'o'rdered-set, 'h'ypothetical-set.
    pub kind: char,
    /// The sort operator that makes it a MIN or MAX; 0 if none.
    pub sort_operator: Oid,
    /// `prosrc` of the moving-aggregate transition functions: forward and inverse.
    pub moving: Option<Box<MovingFacts>>,
}

/// The moving-window form of an aggregate.
#[derive(Clone, Debug)]
pub struct MovingFacts {
    /// How rows are taken in and the result is made.
    pub forward: AggregateFacts,
    /// The symbol of the function that takes a row out again.
    pub inverse: Arc<str>,
    /// Its `pg_proc.oid`.
    pub inverse_proc: Oid,
}

/// Everything that changing a table's rows must obey.
#[derive(Clone, Debug)]
pub struct TableRules {
    /// `pg_class.oid` of the table.
    pub relid: Oid,
    /// The descriptor.
    pub desc: TupleDesc,
    /// Its indexes, in `pg_index` order of creation.
    pub indexes: Vec<Arc<IndexFacts>>,
    /// CHECK constraints by name (the order they are checked in), over range-table entry 0.
    pub checks: Vec<(Arc<str>, Expr)>,
    /// What [`redoubt_analyze::retyped_field_in`] finds in them, if `redoubt.strict` refuses that.
    pub retyped_field: Option<[Oid; 2]>,
    /// Of a partition: what makes a row one of its own, over range-table entry 0.
    pub partition: Vec<Expr>,
    /// Stored generated columns, over range-table entry 0.
    pub generated: Vec<(i16, Expr)>,
    /// Those of them whose values depend on settings, each with the columns that it reads.
    pub mutable_generated: Vec<(i16, Vec<i16>)>,
    /// Foreign keys of this table.
    pub foreign_keys: Vec<Arc<ForeignKey>>,
    /// Foreign keys of other tables (or this one) that refer to it.
    pub referenced_by: Vec<Arc<ForeignKey>>,
    /// The triggers that fire, in the order of their names.
    pub triggers: Vec<Arc<PgTrigger>>,
    /// The table as the catalogs have it, with its constraints and their internal triggers.
    pub relation: Arc<Relation>,
}

/// What happens to referencing rows when the referenced one goes or changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignAction {
    /// NO ACTION: checked at the end of the statement (or when deferred constraints are).
    NoAction,
    /// RESTRICT: checked at once.
    Restrict,
    /// CASCADE.
    Cascade,
    /// SET NULL.
    SetNull,
    /// SET DEFAULT.
    SetDefault,
}

/// A FOREIGN KEY constraint.
#[derive(Clone, Debug)]
pub struct ForeignKey {
    /// `pg_constraint.oid`.
    pub oid: Oid,
    /// Name.
    pub name: Arc<str>,
    /// The referencing table.
    pub table: Oid,
    /// Its name, for messages.
    pub table_name: Arc<str>,
    /// Its schema's name.
    pub table_schema: Arc<str>,
    /// Whether it is partitioned; its partitions have constraints of their own, and leave actions to this one.
    pub is_partitioned: bool,
    /// The referencing columns.
    pub columns: Vec<i16>,
    /// The referenced table.
    pub referenced: Oid,
    /// Its name.
    pub referenced_name: Arc<str>,
    /// Its schema's name.
    pub referenced_schema: Arc<str>,
    /// Whether it is partitioned: `index` then has no entries.
    pub referenced_is_partitioned: bool,
    /// The referenced columns.
    pub referenced_columns: Vec<i16>,
    /// The referenced table's definition that this was made from. No lock keeps it until the key is enforced.
    pub referenced_definition: Arc<Relation>,
    /// The same of the referencing table.
    pub definition: Arc<Relation>,
    /// The unique index on the referenced columns.
    pub index: Arc<IndexFacts>,
    /// The SQL condition that finds the rows which refer to the key `$1`, `$2`, ...
    pub referencing_condition: String,
    /// The one that finds the referenced row of referencing values; nothing if they can be looked up in `index`.
    pub referenced_condition: Option<String>,
    /// The same for values of the referenced columns.
    pub same_key_condition: Option<String>,
    /// ON DELETE.
    pub on_delete: ForeignAction,
    /// ON UPDATE.
    pub on_update: ForeignAction,
    /// Columns that ON DELETE SET NULL/DEFAULT sets; empty for all.
    pub delete_set_columns: Vec<i16>,
    /// MATCH FULL, as opposed to SIMPLE.
    pub match_full: bool,
    /// The last column is a PERIOD, in which the conditions ask only for an overlap.
    pub has_period: bool,
}

/// The catalog as the planner sees it. Every method may read catalog pages and fail as that does.
pub trait PlanCatalog {
    /// The size of a relation now and at its last ANALYZE.
    #[allow(missing_docs)]
    fn relation_size(&self, relid: Oid) -> PgResult<RelationSize>;
    /// The sizes of these tables and of their indexes are about to be asked for.
    fn open_ahead(&self, _tables: &[Oid]) -> PgResult<()> {
        Ok(())
    }
    /// Describes a foreign table, if its wrapper is `postgres_fdw`.
    fn remote_table(&self, relid: Oid) -> PgResult<Option<RemoteTable>>;
    /// Runs a statement on such a table's server, with the user mapping of `user`, and returns its first value.
    fn remote_value(&self, relid: Oid, user: Oid, statement: RemoteStatement<'_>) -> PgResult<String>;
    /// The relation's indexes, in order of OID.
    fn indexes(&self, relid: Oid) -> PgResult<Vec<Arc<IndexFacts>>>;
    /// A table and those that inherit from it, in the order in which they are read; `None` if none does.
    fn inheritance_tree(&self, relid: Oid) -> PgResult<Option<Vec<TreeTable>>> {
        let _ = relid;
        Ok(None)
    }
    /// How a partitioned table is cut.
    fn partition_facts(&self, relid: Oid) -> PgResult<Arc<PartitionFacts>> {
        Err(PgError::internal(format!("table {relid} is not partitioned")))
    }
    /// The name of a table or an index.
    fn relation_name(&self, relid: Oid) -> PgResult<Arc<str>>;
    /// The indexes of partitioned tables that an index is a part of, innermost first.
    fn index_parents(&self, index: Oid) -> PgResult<Vec<Oid>> {
        let _ = index;
        Ok(Vec::new())
    }
    /// The function that makes 64-bit hash codes of a type's values in a hash operator family.
    fn extended_hash(&self, family: Oid, type_oid: Oid) -> PgResult<Option<SupportFunction>> {
        let _ = (family, type_oid);
        Ok(None)
    }
    /// What all rows of a table satisfy.
    fn table_constraints(&self, relid: Oid) -> PgResult<Vec<TableConstraint>> {
        let _ = relid;
        Ok(Vec::new())
    }
    /// Whether a type is a domain that refuses some values.
    fn has_constraints(&self, type_oid: Oid) -> PgResult<bool>;

    /// The type of arrays of a type, if it has one.
    fn array_type(&self, element: Oid) -> PgResult<Option<Oid>>;

    /// A function's facts.
    fn proc(&self, oid: Oid) -> PgResult<Option<Arc<ProcFacts>>>;
    /// The implementation of an internal function, session functions included, by C symbol.
    fn function(&self, source: &str) -> Option<ScalarFn>;
    /// The implementation of an internal set-returning function, by C symbol.
    fn set_function(&self, source: &str) -> Option<SrfFn> {
        redoubt_functions::set_returning(source)
    }
    /// The analyzed body of a function in language SQL that may stand in the place of a call with
    /// arguments of these types; `None` when there is none.
    fn sql_body(&self, oid: Oid, arg_types: &[Oid]) -> PgResult<Option<SqlBody>> {
        let _ = (oid, arg_types);
        Ok(None)
    }
    /// An operator's facts.
    fn operator(&self, oid: Oid) -> PgResult<Option<Arc<OperatorFacts>>>;
    /// The B-tree families that an operator belongs to.
    fn btree_members(&self, operator: Oid) -> PgResult<Vec<BtreeMember>>;

    /// The function by which a B-tree family compares values of a type, if it is a user's.
    fn user_comparison(&self, _family: Oid, _type_oid: Oid) -> PgResult<Option<SupportFunction>> {
        Ok(None)
    }
    /// All B-tree families of an operator, also that of `*=`, which joins cannot use.
    fn btree_families(&self, operator: Oid) -> PgResult<Vec<Oid>>;
    /// An operator's strategy in an index's operator family, whatever the access method; none if it is no member, or one that no index can serve.
    fn strategy(&self, operator: Oid, family: Oid) -> PgResult<Option<i16>> {
        let members = self.btree_members(operator)?;
        let member = members.iter().find(|member| member.family == family);
        Ok(member.map(|member| i16::from(member.strategy)))
    }
    /// Operators' calls that hold wherever this call does, with its argument 0 or 1 on their left.
    fn implied_conditions(&self, call: &Call, side: usize) -> PgResult<Vec<Expr>>;
    /// The operator of a family with this strategy and these operand types, 0 if none.
    fn btree_operator(&self, family: Oid, strategy: u8, left: Oid, right: Oid) -> PgResult<Oid>;
    /// The default B-tree family of a type (through domains and binary-compatible types), 0 if none.
    fn default_btree_family(&self, type_oid: Oid) -> PgResult<Oid>;
    /// Whether a B-tree family orders by code point under every collation.
    fn is_pattern_family(&self, family: Oid) -> PgResult<bool> {
        Ok(redoubt_functions::collation::is_pattern_family(family))
    }
    /// The B-tree family and the collation that order the bounds of a range type.
    fn range_order(&self, range: Oid) -> PgResult<Option<(Oid, Oid)>>;
    /// The C symbol of a family's `in_range` support function for this column and offset type.
    fn in_range(&self, family: Oid, type_oid: Oid, offset: Oid) -> PgResult<Option<Arc<str>>> {
        let _ = (family, type_oid, offset);
        Ok(None)
    }
    /// Whether values of a type can be hashed, its elements' or columns' included.
    fn is_hashable(&self, type_oid: Oid) -> PgResult<bool> {
        let _ = type_oid;
        Ok(true)
    }
    /// An aggregate's facts.
    fn aggregate(&self, proc_oid: Oid) -> PgResult<Option<Arc<AggregateFacts>>>;
    /// What a change of the table's rows must obey.
    fn table_rules(&self, relid: Oid) -> PgResult<Arc<TableRules>>;
    /// The expressions of a table's virtual columns.
    fn virtual_columns(&self, relid: Oid) -> PgResult<redoubt_analyze::VirtualColumns>;
    /// The default of a column, coerced to its type; `None` is NULL.
    fn column_default(&self, relid: Oid, attno: i16) -> PgResult<Option<Expr>>;
    /// Statistics of a column over a whole inheritance tree, if ANALYZE has gathered any.
    fn tree_stats(&self, relid: Oid, attno: i16) -> PgResult<Option<Arc<ColumnStats>>> {
        let _ = (relid, attno);
        Ok(None)
    }
    /// Statistics of a column, if ANALYZE has gathered any.
    fn column_stats(&self, relid: Oid, attno: i16) -> PgResult<Option<Arc<ColumnStats>>>;
    /// What a table's statistics objects say about sets of its columns.
    ///
    /// # Errors
    /// Those of reading the catalogs.
    fn joint_stats(&self, relid: Oid, inherited: bool) -> PgResult<Vec<crate::joint_stats::JointStats>>;
}

/// What one run of the planner works with.
pub struct PlannerContext<'a> {
    /// Catalog.
    pub catalog: &'a dyn PlanCatalog,
    /// Session, for evaluating constant calls.
    pub env: &'a dyn Env,
    /// Settings.
    pub settings: &'a PlannerSettings,
    /// Values of `$n` for a plan that is made for them alone; `None` for a generic plan.
    pub params: Option<&'a [Datum]>,
    /// The fraction of rows that will be fetched, 0 for all: a cursor's.
    pub tuple_fraction: f64,
}
