//! Schemas, relations, indexes and constraints by OID and by name.

use super::CatalogView;
use crate::cache::{KeyRef, LookupKind};
use crate::index_oids as index;
use crate::relation::{Index, Relation};
use crate::rows::{PgClass, PgConstraint, PgInherits, PgNamespace};
use crate::store::{probe_one, probe_rows_without_ids};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use rustc_hash::FxHashMap;
use std::sync::Arc;

impl CatalogView<'_> {
    /// Returns the schema with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn namespace_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgNamespace>>> {
        let key = KeyRef::by_oid(LookupKind::NamespaceByOid, oid);
        let stored = self.cached_row(key, index::NAMESPACE_OID, &[Datum::Oid(oid)])?;
        Ok(self.past_privileges().zip(stored.as_deref()).map(|(today, row)| today.schema_row(row)).or(stored))
    }

    /// Returns the schema with this name.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn namespace_by_name(&self, name: &str) -> PgResult<Option<Arc<PgNamespace>>> {
        let key = KeyRef::by_name(LookupKind::NamespaceByName, 0, name);
        let oid = self.cached_oid(key, |store| {
            let row: Option<PgNamespace> = probe_one(store, index::NAMESPACE_NAME, &[Datum::text(name)])?;
            Ok(row.map(|row| row.oid))
        })?;
        oid.map_or(Ok(None), |oid| self.namespace_by_oid(oid))
    }

    /// Returns the relation with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn relation_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<Relation>>> {
        let key = KeyRef::by_oid(LookupKind::RelationByOid, oid);
        self.cached_object(key, |store| Relation::load(store, self.database(), oid))
    }

    /// Returns the relation with this name in this schema.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn relation_by_name(&self, schema: Oid, name: &str) -> PgResult<Option<Arc<Relation>>> {
        let oid = self.relation_oid(schema, name)?;
        oid.map_or(Ok(None), |oid| self.relation_by_oid(oid))
    }

    /// Returns the OID of the relation with this name in this schema.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn relation_oid(&self, schema: Oid, name: &str) -> PgResult<Option<Oid>> {
        self.cached_oid(KeyRef::by_name(LookupKind::RelationByName, schema, name), |store| {
            let key = [Datum::text(name), Datum::Oid(schema)];
            let row: Option<PgClass> = probe_one(store, index::CLASS_NAME, &key)?;
            Ok(row.map(|row| row.oid))
        })
    }

    /// Returns the first relation with this name in the search path `path`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn relation_in_path(&self, path: &[Oid], name: &str) -> PgResult<Option<Arc<Relation>>> {
        for schema in path {
            if let Some(oid) = self.relation_oid(*schema, name)? {
                return self.relation_by_oid(oid);
            }
        }
        Ok(None)
    }

    /// Whether the relation's unqualified name resolves to it in the search path `path`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn relation_is_visible(&self, path: &[Oid], relation: &Relation) -> PgResult<bool> {
        for schema in path {
            if let Some(oid) = self.relation_oid(*schema, &relation.name)? {
                return Ok(oid == relation.oid);
            }
        }
        Ok(false)
    }

    /// Whether `known` is still the current descriptor of its relation, meaning that nothing in it has changed.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_descriptor_current(&self, known: &Arc<Relation>) -> PgResult<bool> {
        Ok(self.relation_by_oid(known.oid)?.is_some_and(|now| Arc::ptr_eq(&now, known)))
    }

    /// Returns the index with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn index_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<Index>>> {
        let key = KeyRef::by_oid(LookupKind::IndexByOid, oid);
        self.cached_object(key, |store| Index::load(store, self.database(), oid))
    }

    /// Returns all indexes of a relation, in OID order.
    ///
    /// # Errors
    /// `XX000` if an index no longer exists, which the table's lock should prevent. Also fails if a catalog page cannot
    /// be read.
    pub fn relation_indexes(&self, relation: &Relation) -> PgResult<Vec<Arc<Index>>> {
        let find = |oid: &Oid| {
            let missing = || PgError::internal(format!("cache lookup failed for index {oid}"));
            self.index_by_oid(*oid)?.ok_or_else(missing)
        };
        relation.indexes.iter().map(find).collect()
    }

    /// Returns the constraint with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn constraint_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgConstraint>>> {
        let key = KeyRef::by_oid(LookupKind::ConstraintByOid, oid);
        self.cached_row(key, index::CONSTRAINT_OID, &[Datum::Oid(oid)])
    }

    /// Returns the constraints derived from this one in partitions, at all levels.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn descendant_constraints(&self, constraint: Oid) -> PgResult<Vec<PgConstraint>> {
        let children = |oid| self.probe::<PgConstraint>(index::CONSTRAINT_PARENT, &[Datum::Oid(oid)]);
        let (mut found, mut next) = (children(constraint)?, 0);
        while next < found.len() {
            found.extend(children(found[next].oid)?);
            next += 1;
        }
        Ok(found)
    }

    /// Returns the direct inheritance children or partitions of a table, in OID order. Partitions with a pending detach
    /// are omitted.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn direct_children(&self, parent: Oid) -> PgResult<Arc<Vec<Arc<PgInherits>>>> {
        let mut children = self.children_including_detaching(parent)?;
        if children.iter().any(|row| row.inhdetachpending) {
            Arc::make_mut(&mut children).retain(|row| !row.inhdetachpending);
        }
        Ok(children)
    }

    /// Whether a DETACH PARTITION CONCURRENTLY of this table has started but not finished.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn is_detach_pending(&self, table: &Relation) -> PgResult<bool> {
        if table.parents.is_empty() {
            return Ok(false);
        }
        let key = [Datum::Oid(table.oid)];
        let rows: Vec<PgInherits> =
            self.probe_with_relation_dependency(table.oid, index::INHERITS_RELID, &key)?;
        Ok(rows.iter().any(|row| row.inhdetachpending))
    }

    /// Returns the direct inheritance children or partitions of a table, including partitions with a pending detach.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn children_including_detaching(&self, parent: Oid) -> PgResult<Arc<Vec<Arc<PgInherits>>>> {
        let found = self.cached_object(KeyRef::by_oid(LookupKind::ChildrenByParent, parent), |store| {
            let mut rows: Vec<PgInherits> =
                probe_rows_without_ids(store, index::INHERITS_PARENT, &[Datum::Oid(parent)])?;
            rows.sort_unstable_by_key(|row| row.inhrelid);
            Ok(Some(rows.into_iter().map(Arc::new).collect::<Vec<_>>()))
        })?;
        Ok(found.expect("a list is never absent"))
    }

    /// Returns `root` followed by all of its direct and indirect descendants, in breadth-first order, each with its
    /// number of parents in the hierarchy (PostgreSQL's `find_all_inheritors`).
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn all_inheritors(&self, root: Oid) -> PgResult<Vec<(Oid, i32)>> {
        let mut found = vec![(root, 0)];
        let (mut next, mut positions) = (0, FxHashMap::default());
        while let Some(&(parent, _)) = found.get(next) {
            next += 1;
            if !self.relation_by_oid(parent)?.is_some_and(|parent| parent.class.relhassubclass) {
                continue;
            }
            for row in self.direct_children(parent)?.iter() {
                let at = *positions.entry(row.inhrelid).or_insert(found.len());
                if at == found.len() {
                    found.push((row.inhrelid, 0));
                }
                found[at].1 += 1;
            }
        }
        Ok(found)
    }
}
