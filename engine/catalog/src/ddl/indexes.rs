//! Indexes: the relation, its columns and its `pg_index` row.

use super::relations::class_row;
use super::{Ddl, DependencyKind, NewColumn, NewRelation, ObjectAddress, class};
use crate::RelKind;
use crate::index_methods::IndexMethod;
use crate::index_oids as index;
use crate::relation::{Index, IndexColumn, Relation, join_expressions};
use crate::rows::{PgIndex, PgInherits};
use crate::view::{BTREE, CatalogView, HASH};
use redoubt_access::IndexKind;
use redoubt_buffer::RelNode;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Attribute, Oid, TupleDesc, types as t};
use std::sync::Arc;

/// The definition of an index to create. The index starts empty; the caller must add entries for existing rows.
#[derive(Clone, Debug)]
pub struct NewIndex {
    /// The index name.
    pub name: Arc<str>,
    /// The indexed table.
    pub table: Oid,
    /// The access method.
    pub method: Oid,
    /// The tablespace, or 0 for the database's default.
    pub tablespace: Oid,
    /// The index columns: key columns first, then INCLUDE columns.
    pub columns: Vec<NewIndexColumn>,
    /// The number of key columns.
    pub key_column_count: usize,
    /// Whether the index is UNIQUE.
    pub is_unique: bool,
    /// Whether a unique index treats NULLs as equal (NULLS NOT DISTINCT).
    pub nulls_not_distinct: bool,
    /// Whether the index enforces the primary key.
    pub is_primary: bool,
    /// Whether the index enforces an exclusion constraint.
    pub is_exclusion: bool,
    /// Whether the constraint is checked immediately rather than deferred (`indimmediate`).
    pub is_checked_immediately: bool,
    /// Whether queries may use the index. False during a concurrent build.
    pub is_valid: bool,
    /// Whether writers maintain the index. False at the start of a concurrent build.
    pub is_ready: bool,
    /// A partial index's condition, in its stored form.
    pub predicate: Option<Arc<str>>,
    /// The index's storage parameters (`reloptions`), as `name=value` strings.
    pub options: Option<Vec<Arc<str>>>,
    /// The table columns that the index expressions and predicate refer to.
    pub expression_columns: Vec<i16>,
    /// The objects, other than the table's columns, that the index expressions and predicate refer to.
    pub referenced_objects: Vec<ObjectAddress>,
}

/// The definition of one column of an index to create.
#[derive(Clone, Debug)]
pub struct NewIndexColumn {
    /// The column's name in the index.
    pub name: Arc<str>,
    /// The attribute number of the table column, or 0 for an expression.
    pub attnum: i16,
    /// For an expression column: the stored expression, its type and its type modifier.
    pub expression: Option<(Arc<str>, Oid, i32)>,
    /// Operator class; 0 for an included column.
    pub opclass: Oid,
    /// Collation; 0 if the type has none.
    pub collation: Oid,
    /// Whether the column is sorted in descending order (DESC).
    pub descending: bool,
    /// Whether NULLs sort before other values (NULLS FIRST).
    pub nulls_first: bool,
    /// The operator class options, as `name=value` strings.
    pub options: Option<Vec<Arc<str>>>,
}

impl Ddl<'_> {
    /// Creates an index and returns its OID. With a `constraint`, the index depends internally on that constraint
    /// instead of on the table's columns.
    ///
    /// # Errors
    /// `42P07` if the table's schema has a relation with that name, `0A000` for an unsupported access method. Also
    /// fails if a catalog page cannot be written.
    pub fn create_index(&self, new: &NewIndex, constraint: Option<Oid>) -> PgResult<Oid> {
        let table = self.catalog_view().relation_by_oid(new.table)?.ok_or_else(|| {
            PgError::new(code::UNDEFINED_TABLE, format!("relation with OID {} does not exist", new.table))
        })?;
        self.check_relation_name(table.namespace, &new.name)?;
        let partitioned = table.kind == RelKind::PartitionedTable;
        let oid = self.allocate_oid()?;
        let columns = new.stored_columns(self.catalog_view(), &table)?;
        let relation = NewRelation {
            persistence: table.persistence,
            method: new.method,
            tablespace: new.tablespace,
            columns,
            options: new.options.clone(),
            ..NewRelation::new(
                if partitioned { RelKind::PartitionedIndex } else { RelKind::Index },
                table.namespace,
                new.name.clone(),
                table.owner,
            )
        };
        let mut class = class_row(&relation, oid, 0);
        if table.kind == RelKind::ToastTable {
            class.relfilenode = 0;
        } else if !partitioned {
            let kind = self.index_kind(new.method)?;
            self.store.create_storage(RelNode(oid), oid, Some(kind), table.persistence)?;
        }
        self.insert(&class)?;
        for (at, column) in relation.columns.iter().enumerate() {
            self.insert(&self.attribute_row(oid, at as i16 + 1, column)?)?;
        }
        self.insert(&index_row(new, oid))?;
        if !table.class.relhasindex {
            // `relhasindex` is only a hint, and several indexes may be created concurrently.
            self.update_relation_in_place(table.oid, |row| row.relhasindex = true)?;
        }
        match constraint {
            Some(constraint) => self.record_dependency(
                ObjectAddress::relation(oid),
                ObjectAddress::new(class::CONSTRAINT, constraint),
                DependencyKind::Internal,
            )?,
            None => self.record_column_dependencies(new, oid)?,
        }
        // A constraint lists only its key columns, but must be dropped with any column that its index reads.
        if let Some(constraint) = constraint {
            let others = new.columns[new.key_column_count..]
                .iter()
                .map(|column| column.attnum)
                .chain(new.expression_columns.iter().copied());
            let others: Vec<_> = others.map(|attnum| ObjectAddress::column(new.table, attnum)).collect();
            self.record_dependencies(
                ObjectAddress::new(class::CONSTRAINT, constraint),
                &others,
                DependencyKind::Auto,
            )?;
        }
        self.record_index_dependencies(new, oid)?;
        Ok(oid)
    }

    /// Returns the on-disk index structure that an access method uses.
    pub(super) fn index_kind(&self, method: Oid) -> PgResult<IndexKind> {
        if let Some(kind) = IndexMethod::by_oid(method).and_then(IndexMethod::kind) {
            return Ok(kind);
        }
        let row = self.catalog_view().access_method_by_oid(method)?;
        let name = row.map_or_else(|| method.to_string(), |row| row.amname.to_string());
        Err(PgError::unsupported(format!("index access method \"{name}\"")))
    }

    fn record_column_dependencies(&self, new: &NewIndex, oid: Oid) -> PgResult<()> {
        let address = ObjectAddress::relation(oid);
        let own = new.columns.iter().map(|column| column.attnum).filter(|attnum| *attnum != 0);
        let columns: Vec<ObjectAddress> = own
            .chain(new.expression_columns.iter().copied())
            .map(|attnum| ObjectAddress::column(new.table, attnum))
            .collect();
        if new.columns.iter().all(|column| column.attnum == 0) {
            self.record_dependency(address, ObjectAddress::relation(new.table), DependencyKind::Auto)?;
        }
        self.record_dependencies(address, &columns, DependencyKind::Auto)
    }

    fn record_index_dependencies(&self, new: &NewIndex, oid: Oid) -> PgResult<()> {
        let mut referenced = new.referenced_objects.clone();
        for column in &new.columns {
            referenced.push(ObjectAddress::new(class::COLLATION, column.collation));
            referenced.push(ObjectAddress::new(class::OPCLASS, column.opclass));
            // The key order is derived from these family members, so the index depends on them.
            if new.method == BTREE
                && let Some(row) = self.catalog_view().opclass_by_oid(column.opclass)?
                && let Some(order) = self.catalog_view().derive_sort_order(row.opcfamily, row.opcintype)?
            {
                referenced.extend(
                    order.less_and_equal_operators.map(|member| ObjectAddress::new(class::AMOP, member.oid)),
                );
            }
        }
        self.record_dependencies(ObjectAddress::relation(oid), &referenced, DependencyKind::Normal)
    }

    /// Updates an index's `pg_index` row.
    ///
    /// # Errors
    /// `XX000` if there is no such index. Also fails if a catalog page cannot be written.
    pub fn change_index(&self, oid: Oid, edit: impl FnOnce(&mut PgIndex)) -> PgResult<()> {
        self.update_by_oid(index::INDEX_INDEXRELID, oid, edit)
    }

    /// Attaches an existing index to a constraint. The index then depends on the constraint instead of on the table's
    /// columns.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn attach_index_to_constraint(&self, index: Oid, constraint: Oid) -> PgResult<()> {
        let address = ObjectAddress::relation(index);
        self.delete_dependencies(address, Some(DependencyKind::Auto), Some(class::RELATION))?;
        let owner = ObjectAddress::new(class::CONSTRAINT, constraint);
        self.record_dependency(address, owner, DependencyKind::Internal)
    }

    /// Attaches a partition's index to the partitioned index `parent`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn attach_partition_index(&self, index: Oid, parent: Oid, partition: Oid) -> PgResult<()> {
        self.insert(&PgInherits {
            inhrelid: index,
            inhparent: parent,
            inhseqno: 1,
            inhdetachpending: false,
        })?;
        self.mark_has_subclass(parent)?;
        self.change_relation(index, |row| row.relispartition = true)?;
        let address = ObjectAddress::relation(index);
        self.record_dependency(address, ObjectAddress::relation(parent), DependencyKind::PartitionPrimary)?;
        self.record_dependency(
            address,
            ObjectAddress::relation(partition),
            DependencyKind::PartitionSecondary,
        )
    }

    /// Returns the constraint that owns an index, if any.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn constraint_of_index(&self, oid: Oid) -> PgResult<Option<Oid>> {
        let rows = self.find_dependencies(ObjectAddress::relation(oid))?;
        let found = rows.iter().find(|row| row.refclassid == class::CONSTRAINT && row.deptype == 'i');
        Ok(found.map(|row| row.refobjid))
    }
}

fn index_row(new: &NewIndex, oid: Oid) -> PgIndex {
    let key = || new.columns[..new.key_column_count].iter();
    let expressions: Vec<&Arc<str>> =
        new.columns.iter().filter_map(|column| Some(&column.expression.as_ref()?.0)).collect();
    PgIndex {
        indexrelid: oid,
        indrelid: new.table,
        indnatts: new.columns.len() as i16,
        indnkeyatts: new.key_column_count as i16,
        indisunique: new.is_unique,
        indnullsnotdistinct: new.nulls_not_distinct,
        indisprimary: new.is_primary,
        indisexclusion: new.is_exclusion,
        indimmediate: new.is_checked_immediately,
        indisclustered: false,
        indisvalid: new.is_valid,
        indcheckxmin: false,
        indisready: new.is_ready,
        indislive: true,
        indisreplident: false,
        indkey: new.columns.iter().map(|column| column.attnum).collect(),
        indcollation: key().map(|column| column.collation).collect(),
        indclass: key().map(|column| column.opclass).collect(),
        indoption: key()
            .map(|column| i16::from(column.descending) | i16::from(column.nulls_first) << 1)
            .collect(),
        indexprs: (!expressions.is_empty()).then(|| join_expressions(&expressions).into()),
        indpred: new.predicate.clone(),
    }
}

impl NewIndex {
    /// Describes the index as if it had been created with this OID. It has no storage, and the catalogs do not change.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn describe(&self, view: CatalogView<'_>, table: &Relation, oid: Oid) -> PgResult<Index> {
        let stored = self.stored_columns(view, table)?.into_iter();
        let desc =
            TupleDesc::new(Vec::from_iter(stored.map(|column| Attribute::new(column.name, column.type_oid))));
        let row = index_row(self, oid);
        let find_class = |oid| Ok(view.opclass_by_oid(oid)?.map(Arc::unwrap_or_clone));
        Ok(Index {
            oid,
            name: self.name.clone(),
            table: self.table,
            method: self.method,
            database: 0,
            node: RelNode(0),
            columns: IndexColumn::list(&row, &desc, find_class, |at| self.columns[at].options.clone())?,
            key_column_count: self.key_column_count,
            predicate: self.predicate.clone(),
            desc,
            options: self.options.clone().unwrap_or_default(),
            row,
        })
    }

    /// Returns the columns that an index stores. An operator class may store a type other than the column's, and a hash
    /// index stores hash codes.
    fn stored_columns(&self, view: CatalogView<'_>, table: &Relation) -> PgResult<Vec<NewColumn>> {
        let mut columns = Vec::with_capacity(self.columns.len());
        for (at, column) in self.columns.iter().enumerate() {
            let is_key = at < self.key_column_count;
            let mut made = match &column.expression {
                Some((_, type_oid, typmod)) => NewColumn::new(column.name.clone(), *type_oid, *typmod, 0),
                None => {
                    let row = table.attributes.get(column.attnum as usize - 1).ok_or_else(|| {
                        PgError::internal(format!("table has no attribute {}", column.attnum))
                    })?;
                    let mut made = NewColumn::new(column.name.clone(), row.atttypid, row.atttypmod, 0);
                    made.dimensions = row.attndims;
                    made.storage = Some(row.attstorage);
                    made.compression = row.attcompression;
                    made
                }
            };
            made.collation = if is_key { column.collation } else { 0 };
            if is_key && let Some(class) = view.opclass_by_oid(column.opclass)? {
                let key_type = match class.opckeytype {
                    _ if self.method == HASH => t::INT4,
                    t::ANYELEMENT if class.opcintype == t::ANYARRAY => {
                        view.array_element(made.type_oid)?.unwrap_or(made.type_oid)
                    }
                    0 => made.type_oid,
                    other => other,
                };
                if key_type != made.type_oid {
                    made = NewColumn { typmod: -1, storage: None, type_oid: key_type, ..made };
                }
            }
            columns.push(NewColumn { options: column.options.clone(), ..made });
        }
        Ok(columns)
    }

    /// Returns the definition of a plain index on columns of a table. The access method is btree unless the caller
    /// overrides it.
    pub fn btree(name: impl Into<Arc<str>>, table: Oid, columns: Vec<NewIndexColumn>) -> Self {
        NewIndex {
            name: name.into(),
            table,
            method: BTREE,
            tablespace: 0,
            key_column_count: columns.len(),
            columns,
            is_unique: false,
            nulls_not_distinct: false,
            is_primary: false,
            is_exclusion: false,
            is_checked_immediately: true,
            is_valid: true,
            is_ready: true,
            predicate: None,
            options: None,
            expression_columns: Vec::new(),
            referenced_objects: Vec::new(),
        }
    }
}
