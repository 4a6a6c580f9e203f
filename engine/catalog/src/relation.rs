//! Descriptors of relations and indexes for the analyzer and the executors, each assembled from the rows of several
//! catalogs.

use crate::index_methods::IndexMethod;
use crate::index_oids as index;
use crate::rows::*;
use crate::storage_numbers::rel_node_for_class;
use crate::store::{Store, probe_one, probe_rows_without_ids};
use crate::system::attribute_from_row;
use crate::{RelKind, RelPersistence};
use redoubt_access::{AccessMethod, Engine, TableId};
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::extension::{self, ExtensionSymbol};
use redoubt_functions::{ArrayValue, Attribute, Datum, Oid, ReadConversion, TupleDesc, types};
use redoubt_version::is_built_in;
use std::sync::Arc;

/// A table, view, sequence, composite type or other relation: its `pg_class` row and related catalog rows.
#[derive(Debug)]
pub struct Relation {
    /// The relation's OID in `pg_class`.
    pub oid: Oid,
    /// The relation name.
    pub name: Arc<str>,
    /// The relation's schema.
    pub namespace: Oid,
    /// The kind of relation.
    pub kind: RelKind,
    /// The role that owns the relation.
    pub owner: Oid,
    /// The relation's database, or 0 for a shared relation. Together with `oid`, it identifies the relation in locks
    /// and messages.
    pub database: Oid,
    /// The number that identifies the relation's storage in the volume. Meaningless for kinds that have no storage.
    pub node: RelNode,
    /// Whether the relation is logged, and how long it lives.
    pub persistence: RelPersistence,
    /// The tuple descriptor, including dropped columns. The column at index n has attribute number n + 1.
    pub desc: TupleDesc,
    /// The `pg_attribute` row of each column, in the same order as `desc`.
    pub attributes: Vec<PgAttribute>,
    /// `attstorage` and `attcompression` of each column.
    pub storage_and_compression_by_column: Arc<[(char, char)]>,
    /// The OIDs of the relation's indexes, in ascending order. Use the catalog view to look each one up.
    pub indexes: Vec<Oid>,
    /// The OID of the index that enforces the primary key, if there is one.
    pub primary_key: Option<Oid>,
    /// The relation's constraints, sorted by name.
    pub constraints: Vec<Arc<PgConstraint>>,
    /// Defaults and generation expressions, in order of column.
    pub defaults: Vec<ColumnDefault>,
    /// The relation's triggers, sorted by name, which is their firing order.
    pub triggers: Vec<Arc<PgTrigger>>,
    /// The relation's rewrite rules, sorted by name.
    pub rules: Vec<Arc<PgRewrite>>,
    /// The relation's row security policies, sorted by name.
    pub policies: Vec<Arc<PgPolicy>>,
    /// A sequence's parameters.
    pub sequence: Option<PgSequence>,
    /// The partitioning strategy and key, for a partitioned table.
    pub partition_key_row: Option<PgPartitionedTable>,
    /// The parent tables, in inheritance order. A partition has exactly one.
    pub parents: Vec<Oid>,
    /// The `pg_class` row itself.
    pub class: PgClass,
}

/// A column's default expression or, for a generated column, its generation expression.
#[derive(Clone, Debug)]
pub struct ColumnDefault {
    /// The OID of the `pg_attrdef` row.
    pub oid: Oid,
    /// Attribute number, from 1.
    pub attnum: i16,
    /// The expression, in its stored form.
    pub expression: Arc<str>,
}

/// `pg_namespace.oid` of `pg_toast`.
pub(crate) const PG_TOAST: Oid = 99;

impl PgClass {
    /// Whether this is a TOAST table or a TOAST table's index.
    pub fn is_toast(&self) -> bool {
        self.relkind == RelKind::ToastTable
            || (self.relkind, self.relnamespace, self.relfilenode) == (RelKind::Index, PG_TOAST, 0)
    }

    /// Whether the relation has pages of its own.
    pub fn has_storage(&self) -> bool {
        has_storage(self.relkind) && !self.is_toast()
    }

    /// Returns the value of a storage parameter, if it is set.
    pub fn option(&self, name: &str) -> Option<&str> {
        let options = self.reloptions.as_deref().unwrap_or_default();
        options.iter().find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
    }
}

/// Whether relations of this `relkind` have storage of their own. TOAST indexes have none, but this function returns
/// true for them because it sees only the `relkind`.
pub fn has_storage(kind: RelKind) -> bool {
    matches!(kind, RelKind::Table | RelKind::Index | RelKind::Sequence | RelKind::MatView)
}

impl Relation {
    /// Whether the relation is built in, like the system catalogs.
    #[inline]
    pub fn is_built_in(&self) -> bool {
        is_built_in(self.oid)
    }

    /// Reads the descriptor of the relation with this OID from the catalogs. Returns `None` if there is no such
    /// relation.
    pub(crate) fn load(store: &dyn Store, database: Oid, oid: Oid) -> PgResult<Option<Relation>> {
        let key = [Datum::Oid(oid)];
        let Some(class) = probe_one::<PgClass>(store, index::CLASS_OID, &key)? else { return Ok(None) };
        let attributes = load_attributes(store, &class)?;
        // Do not rely on `relhasindex`: it is a hint that a concurrent update of the row may lose.
        let mut indexes: Vec<PgIndex> = Vec::new();
        if matches!(
            class.relkind,
            RelKind::Table | RelKind::MatView | RelKind::ToastTable | RelKind::PartitionedTable
        ) {
            indexes = probe_rows_without_ids(store, index::INDEX_INDRELID, &key)?;
            indexes.sort_unstable_by_key(|row| row.indexrelid);
        }
        let mut relation = Relation {
            oid,
            name: class.relname.clone(),
            namespace: class.relnamespace,
            kind: class.relkind,
            owner: class.relowner,
            database: if class.relisshared { 0 } else { database },
            node: rel_node_for_class(&class, database),
            persistence: class.relpersistence,
            desc: table_descriptor(store, database, &attributes)?,
            storage_and_compression_by_column: attributes
                .iter()
                .map(|row| (row.attstorage, row.attcompression))
                .collect(),
            attributes,
            primary_key: indexes.iter().find(|row| row.indisprimary).map(|row| row.indexrelid),
            indexes: indexes.iter().map(|row| row.indexrelid).collect(),
            constraints: Vec::new(),
            defaults: Vec::new(),
            triggers: Vec::new(),
            rules: Vec::new(),
            policies: Vec::new(),
            sequence: None,
            partition_key_row: None,
            parents: Vec::new(),
            class,
        };
        if !matches!(relation.kind, RelKind::Index | RelKind::PartitionedIndex | RelKind::CompositeType) {
            relation.load_dependent_catalog_rows(store, &key)?;
        }
        Ok(Some(relation))
    }

    fn load_dependent_catalog_rows(&mut self, store: &dyn Store, key: &[Datum]) -> PgResult<()> {
        let constraints: Vec<PgConstraint> = probe_rows_without_ids(store, index::CONSTRAINT_CONRELID, key)?;
        self.constraints = sorted_by_name(constraints, |row| row.conname.clone());
        if self.attributes.iter().any(|a| a.atthasdef) {
            let mut rows: Vec<PgAttrdef> = probe_rows_without_ids(store, index::ATTRDEF_ADRELID, key)?;
            rows.sort_unstable_by_key(|row| row.adnum);
            let default =
                |row: PgAttrdef| ColumnDefault { oid: row.oid, attnum: row.adnum, expression: row.adbin };
            self.defaults = rows.into_iter().map(default).collect();
        }
        if self.class.relhastriggers {
            let rows: Vec<PgTrigger> = probe_rows_without_ids(store, index::TRIGGER_TGRELID, key)?;
            self.triggers = sorted_by_name(rows, |row| row.tgname.clone());
        }
        if self.class.relhasrules {
            let rows: Vec<PgRewrite> = probe_rows_without_ids(store, index::REWRITE_EV_CLASS, key)?;
            self.rules = sorted_by_name(rows, |row| row.rulename.clone());
        }
        let policies: Vec<PgPolicy> = probe_rows_without_ids(store, index::POLICY_POLRELID, key)?;
        self.policies = sorted_by_name(policies, |row| row.polname.clone());
        let mut parents: Vec<PgInherits> = probe_rows_without_ids(store, index::INHERITS_RELID, key)?;
        parents.sort_unstable_by_key(|row| row.inhseqno);
        self.parents = parents.iter().map(|row| row.inhparent).collect();
        match self.kind {
            RelKind::Sequence => self.sequence = probe_one(store, index::SEQUENCE_SEQRELID, key)?,
            RelKind::PartitionedTable => {
                self.partition_key_row = probe_one(store, index::PARTITIONED_PARTRELID, key)?
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the ID that identifies the relation in locks and messages.
    pub fn table_id(&self) -> TableId {
        TableId { database: self.database, relation: self.oid }
    }

    /// Whether the relation has pages.
    pub fn has_storage(&self) -> bool {
        self.class.has_storage()
    }

    /// The default or generation expression of the column with this attribute number.
    pub fn column_default(&self, attnum: i16) -> Option<&ColumnDefault> {
        self.defaults.iter().find(|default| default.attnum == attnum)
    }

    /// Returns the CHECK constraints, sorted by name, which is their evaluation order.
    pub fn check_constraints(&self) -> impl Iterator<Item = &Arc<PgConstraint>> {
        self.constraints.iter().filter(|row| row.contype == 'c')
    }

    /// Returns the CHECK and NOT NULL constraints that child tables inherit.
    pub fn inheritable_constraints(&self) -> impl Iterator<Item = &Arc<PgConstraint>> {
        self.constraints.iter().filter(|row| row.is_inheritable())
    }

    /// Returns this table's constraint that corresponds to an ancestor's. A CHECK is matched by name, and a NOT NULL by
    /// column.
    pub fn find_inherited_constraint(
        &self,
        ancestor: &Relation,
        row: &PgConstraint,
    ) -> Option<&Arc<PgConstraint>> {
        match ancestor.not_null_column(row) {
            Some(column) => self.not_null_constraint(&column.attname),
            None => self.check_constraints().find(|own| own.conname == row.conname),
        }
    }

    /// Returns a column's NOT NULL constraint, in versions that store these in `pg_constraint`.
    pub fn not_null_constraint(&self, column: &str) -> Option<&Arc<PgConstraint>> {
        self.constraints
            .iter()
            .find(|row| self.not_null_column(row).is_some_and(|own| *own.attname == *column))
    }

    /// Returns the column that one of this table's constraints applies to, if it is a NOT NULL constraint.
    pub fn not_null_column(&self, row: &PgConstraint) -> Option<&PgAttribute> {
        let attnum = row.conkey.as_ref().filter(|_| row.contype == 'n')?.first()?;
        self.attributes.get(*attnum as usize - 1)
    }

    /// Whether a column is guaranteed non-null in every row of this table, excluding its children, which must be
    /// checked separately. `attnotnull` is not enough, since the constraint may be NOT VALID.
    pub fn is_never_null(&self, attnum: i16) -> bool {
        self.has_not_null_excluding(attnum, |row| !row.convalidated)
    }

    /// Whether children inherit NOT NULL for a column.
    pub fn has_inheritable_not_null(&self, attnum: i16) -> bool {
        self.has_not_null_excluding(attnum, |row| row.connoinherit)
    }

    fn has_not_null_excluding(&self, attnum: i16, is_weak: impl Fn(&PgConstraint) -> bool) -> bool {
        let mut weak =
            self.constraints.iter().filter(|row| is_weak(row)).filter_map(|row| self.not_null_column(row));
        self.attributes.get((attnum as usize).wrapping_sub(1)).is_some_and(|column| column.attnotnull)
            && !weak.any(|column| column.attnum == attnum)
    }

    /// Returns the operators of the exclusion constraint or temporal key that `index` enforces.
    pub fn exclusion_operators(&self, index: Oid) -> Option<&[Oid]> {
        self.constraints.iter().filter(|row| row.conindid == index).find_map(|row| row.conexclop.as_deref())
    }

    /// Returns this table's foreign keys, excluding the constraints derived from them for each partition of a
    /// referenced table.
    pub fn foreign_keys(&self) -> impl Iterator<Item = &Arc<PgConstraint>> {
        let is_own = |oid| oid != 0 && self.constraints.iter().any(|row| row.oid == oid);
        self.constraints.iter().filter(move |row| row.contype == 'f' && !is_own(row.conparentid))
    }

    /// A view's query, in its stored form.
    pub fn view_definition(&self) -> Option<&str> {
        let rule = self.rules.iter().find(|rule| &*rule.rulename == "_RETURN")?;
        Some(&rule.ev_action)
    }

    /// The value of a storage parameter (`reloptions`).
    pub fn option(&self, name: &str) -> Option<&str> {
        self.class.option(name)
    }

    /// Returns a Boolean storage parameter, in any accepted spelling, or `None` if it is not set.
    pub fn boolean_option(&self, name: &str) -> Option<bool> {
        redoubt_functions::parse_bool(self.option(name)?)
    }
}

impl PgConstraint {
    /// Whether this is a CHECK or NOT NULL constraint without NO INHERIT.
    pub fn is_inheritable(&self) -> bool {
        matches!(self.contype, 'c' | 'n') && !self.connoinherit
    }
}

fn sorted_by_name<R>(mut rows: Vec<R>, name: impl Fn(&R) -> Arc<str>) -> Vec<Arc<R>> {
    rows.sort_by_key(name);
    rows.into_iter().map(Arc::new).collect()
}

fn load_attributes(store: &dyn Store, class: &PgClass) -> PgResult<Vec<PgAttribute>> {
    let mut rows: Vec<PgAttribute> =
        probe_rows_without_ids(store, index::ATTRIBUTE_ATTNUM, &[Datum::Oid(class.oid)])?;
    rows.retain(|row| row.attnum > 0);
    rows.sort_unstable_by_key(|row| row.attnum);
    let complete = rows.iter().map(|row| row.attnum).eq(1..=class.relnatts);
    if !complete {
        return Err(PgError::internal(format!(
            "pg_attribute does not have the {} columns of relation \"{}\"",
            class.relnatts, class.relname
        )));
    }
    Ok(rows)
}

fn table_descriptor(store: &dyn Store, database: Oid, attributes: &[PgAttribute]) -> PgResult<TupleDesc> {
    let column = |row: &PgAttribute| {
        Ok(Attribute {
            conversion_on_read: read_conversion_for_type(store, database, row.atttypid)?,
            ..column_descriptor(row)
        })
    };
    attributes.iter().map(column).collect::<PgResult<Vec<_>>>().map(TupleDesc::new)
}

/// Returns the conversion, if any, to apply when stored values of this type are read. The result depends only on
/// immutable properties of the type and the database. Cached relations therefore need no invalidation when the catalog
/// row of the type or database changes.
fn read_conversion_for_type(
    store: &dyn Store,
    database: Oid,
    type_oid: Oid,
) -> PgResult<Option<ReadConversion>> {
    match type_oid {
        types::TIMESTAMP => return Ok(Some(ReadConversion::Timestamp)),
        types::TIMESTAMPTZ => return Ok(Some(ReadConversion::TimestampTz)),
        _ if type_oid == 0 || redoubt_functions::builtin_type(type_oid).is_some() => return Ok(None),
        _ => {}
    }
    let input = match probe_one::<PgType>(store, index::TYPE_OID, &[Datum::Oid(type_oid)])? {
        Some(row) if row.typtype == 'd' => return read_conversion_for_type(store, database, row.typbasetype),
        Some(row) if row.typtype == 'b' => {
            probe_one::<PgProc>(store, index::PROC_OID, &[Datum::Oid(row.typinput)])?
        }
        _ => None,
    };
    match input.as_ref().map(|input| (&*input.prosrc, extension::lookup_symbol(&input.prosrc))) {
        Some(("timestamp_in", _)) => Ok(Some(ReadConversion::Timestamp)),
        Some(("timestamptz_in", _)) => Ok(Some(ReadConversion::TimestampTz)),
        Some((_, Some(ExtensionSymbol::Input(_, code)))) if code.name == "citext" => {
            let row = probe_one::<PgDatabase>(store, index::DATABASE_OID, &[Datum::Oid(database)])?;
            row.map(|row| Ok(ReadConversion::Citext(row.collation()?.letters))).transpose()
        }
        _ => Ok(None),
    }
}

/// Builds a column's descriptor, including the missing value for rows that predate the column.
fn column_descriptor(row: &PgAttribute) -> Attribute {
    let mut column = attribute_from_row(row);
    if row.atthasmissing
        && let Datum::Array(values) = &row.attmissingval
    {
        column.missing_value = values.elems.first().cloned();
    }
    column
}

/// Builds the `attmissingval` for a value: a one-element array of the column's type.
pub fn make_attmissingval(type_oid: Oid, value: Datum) -> Datum {
    Datum::Array(Arc::new(ArrayValue::from_elems(type_oid, vec![value])))
}

/// An index descriptor, including its operator classes.
#[derive(Debug)]
pub struct Index {
    /// The index's OID in `pg_class`.
    pub oid: Oid,
    /// The index name.
    pub name: Arc<str>,
    /// The indexed table.
    pub table: Oid,
    /// The access method.
    pub method: Oid,
    /// The index's database, or 0 for a shared index.
    pub database: Oid,
    /// The number that identifies the index's storage in the volume.
    pub node: RelNode,
    /// The indexed columns: key columns first, then INCLUDE columns.
    pub columns: Vec<IndexColumn>,
    /// The number of key columns.
    pub key_column_count: usize,
    /// A partial index's condition, in its stored form.
    pub predicate: Option<Arc<str>>,
    /// The `pg_index` row: `indisunique`, `indisprimary`, `indisvalid` and so on.
    pub row: PgIndex,
    /// The tuple descriptor of the index's own columns.
    pub desc: TupleDesc,
    /// The index's storage parameters, as `name=value` strings.
    pub options: Vec<Arc<str>>,
}

/// One column of an index.
#[derive(Clone, Debug)]
pub struct IndexColumn {
    /// The table's attribute number, or 0 for an expression.
    pub attnum: i16,
    /// The expression, in its stored form.
    pub expression: Option<Arc<str>>,
    /// Type of the values in the index.
    pub type_oid: Oid,
    /// Operator class; 0 for an included column.
    pub opclass: Oid,
    /// The operator family of the column's operator class; 0 for an included column.
    pub opfamily: Oid,
    /// The input type of the column's operator class; 0 for an included column.
    pub input_type: Oid,
    /// Collation, 0 if none.
    pub collation: Oid,
    /// Whether the column is sorted in descending order (DESC).
    pub descending: bool,
    /// Whether NULLs sort before other values (NULLS FIRST).
    pub nulls_first: bool,
    /// The operator class options, as `name=value` strings.
    pub options: Vec<Arc<str>>,
}

impl IndexColumn {
    /// Lists the columns of an index that stores values as `desc` describes.
    pub(crate) fn list(
        row: &PgIndex,
        desc: &TupleDesc,
        find_class: impl Fn(Oid) -> PgResult<Option<PgOpclass>>,
        class_options: impl Fn(usize) -> Option<Vec<Arc<str>>>,
    ) -> PgResult<Vec<IndexColumn>> {
        let mut expressions = split_expressions(row.indexprs.as_deref().unwrap_or_default()).into_iter();
        let mut columns = Vec::with_capacity(row.indkey.len());
        for (at, attnum) in row.indkey.iter().enumerate() {
            let class = match row.indclass.get(at) {
                Some(opclass) => find_class(*opclass)?,
                None => None,
            };
            let options = row.indoption.get(at).copied().unwrap_or(0);
            // The key type of an extension's operator class is only nominal. The keys are built from the column values,
            // using their collation.
            let nominal = class.as_ref().filter(|class| {
                class.opckeytype != 0 && (!is_built_in(class.opckeytype) || class.opcintype == types::TEXT)
            });
            columns.push(IndexColumn {
                attnum: *attnum,
                expression: if *attnum == 0 { expressions.next() } else { None },
                type_oid: nominal.map_or(desc.attrs[at].type_oid, |class| class.opcintype),
                opclass: class.as_ref().map_or(0, |class| class.oid),
                opfamily: class.as_ref().map_or(0, |class| class.opcfamily),
                input_type: class.as_ref().map_or(0, |class| class.opcintype),
                collation: row.indcollation.get(at).copied().unwrap_or(0),
                descending: options & 1 != 0,
                nulls_first: options & 2 != 0,
                options: class_options(at).unwrap_or_default(),
            });
        }
        Ok(columns)
    }
}

impl Index {
    /// Opens the index's storage through the generic access method interface, for callers that do not search it.
    ///
    /// # Errors
    /// `XX000` if the access method cannot be used for indexes, or an error from opening the storage.
    pub fn open(&self, engine: &Engine) -> PgResult<Arc<dyn AccessMethod>> {
        let kind = IndexMethod::by_oid(self.method).and_then(IndexMethod::kind);
        let kind =
            kind.ok_or_else(|| PgError::internal(format!("index {} has method {}", self.oid, self.method)))?;
        engine.index(self.node, kind)
    }

    /// Reads the descriptor of the index with this OID from the catalogs. Returns `None` if there is no such index.
    pub(crate) fn load(store: &dyn Store, database: Oid, oid: Oid) -> PgResult<Option<Index>> {
        let key = [Datum::Oid(oid)];
        let Some(row) = probe_one::<PgIndex>(store, index::INDEX_INDEXRELID, &key)? else {
            return Ok(None);
        };
        let Some(class) = probe_one::<PgClass>(store, index::CLASS_OID, &key)? else {
            return Err(PgError::internal(format!("cache lookup failed for index {oid}")));
        };
        let attributes = load_attributes(store, &class)?;
        let desc = TupleDesc::new(attributes.iter().map(column_descriptor).collect::<Vec<Attribute>>());
        let find_class = |oid| probe_one::<PgOpclass>(store, index::OPCLASS_OID, &[Datum::Oid(oid)]);
        let columns = IndexColumn::list(&row, &desc, find_class, |at| attributes[at].attoptions.clone())?;
        Ok(Some(Index {
            oid,
            name: class.relname.clone(),
            table: row.indrelid,
            method: IndexMethod::implementation_oid(class.relam),
            database: if class.relisshared { 0 } else { database },
            node: rel_node_for_class(&class, database),
            columns,
            key_column_count: row.indnkeyatts as usize,
            predicate: row.indpred.clone(),
            desc,
            options: class.reloptions.clone().unwrap_or_default(),
            row,
        }))
    }
}

/// Separates the expressions of an index in `pg_index.indexprs`. This character cannot occur in SQL text.
const EXPRESSION_SEPARATOR: char = '\u{1}';

/// Joins several stored expressions into one `pg_node_tree` value.
pub fn join_expressions<S: AsRef<str>>(expressions: &[S]) -> String {
    let parts: Vec<&str> = expressions.iter().map(AsRef::as_ref).collect();
    parts.join(&EXPRESSION_SEPARATOR.to_string())
}

/// Splits a value built by [`join_expressions`] into its expressions.
pub fn split_expressions(joined: &str) -> Vec<Arc<str>> {
    if joined.is_empty() { Vec::new() } else { joined.split(EXPRESSION_SEPARATOR).map(Arc::from).collect() }
}
