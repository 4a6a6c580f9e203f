//! Drops objects together with everything that depends on them.
//!
//! This follows PostgreSQL (src/backend/catalog/dependency.c). A depth-first search collects the whole set, with every
//! object after its dependents. The set is then reported, or rejected if RESTRICT forbids the drop, and finally deleted
//! in that order.

use super::describe::object_row;
use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::RelKind;
use crate::index_oids as index;
use crate::rows::*;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Datum, Oid};
use rustc_hash::{FxHashMap, FxHashSet};

/// What happens to objects that depend on a dropped one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionBehavior {
    /// The drop fails if there are dependent objects.
    Restrict,
    /// Dependent objects are dropped too.
    Cascade,
}

/// The result of a drop.
#[derive(Debug, Default)]
pub struct DropResult {
    /// All dropped objects, in deletion order.
    pub objects: Vec<ObjectAddress>,
    /// Notices to send to the client.
    pub notices: Vec<PgError>,
}

/// The maximum number of dependent objects that one error or notice lists.
const MAX_REPORTED_DEPENDENTS: usize = 100;

/// Flags that describe why an object is in the set to drop.
#[derive(Clone, Copy, Debug, Default)]
struct DropFlags {
    /// The object was named in the drop request.
    is_named_in_drop: bool,
    /// The object is dropped automatically along with another object that is being dropped, so it is not reported and
    /// RESTRICT does not apply.
    is_auto_dependent: bool,
    /// The object is a column whose whole relation is also being dropped.
    is_subobject: bool,
}

#[derive(Clone, Copy, Debug)]
struct DropTarget {
    object: ObjectAddress,
    flags: DropFlags,
    /// The object whose drop caused this object to be dropped too.
    dependee: Option<ObjectAddress>,
}

struct DependencySearch<'s> {
    targets: Vec<DropTarget>,
    /// Indexes into `targets`, keyed by each object's class and OID. A relation's entry also lists the targets that are
    /// its columns.
    target_indexes: FxHashMap<(Oid, Oid), Vec<usize>>,
    /// The current path of the depth-first dependency search, from an object that the DROP names to the object being
    /// visited.
    stack: Vec<(ObjectAddress, DropFlags)>,
    requested_objects: &'s [ObjectAddress],
    take_locks: bool,
}

impl Ddl<'_> {
    /// Drops objects, and handles their dependents according to `behavior`.
    ///
    /// # Errors
    /// `2BP01` if other objects depend on them, if one is part of another object, or if one is required by the system.
    pub fn drop_objects(
        &self,
        objects: &[ObjectAddress],
        behavior: DeletionBehavior,
    ) -> PgResult<DropResult> {
        self.drop_with_dependents(objects, behavior, None, &FxHashSet::default())
    }

    /// Drops an object's dependents, but not the object itself.
    ///
    /// # Errors
    /// Same as [`Ddl::drop_objects`].
    pub fn drop_dependents(&self, object: ObjectAddress, behavior: DeletionBehavior) -> PgResult<DropResult> {
        self.drop_with_dependents(&[object], behavior, Some(object), &FxHashSet::default())
    }

    /// Checks that [`Ddl::drop_without_locks`] would succeed, without dropping anything.
    ///
    /// # Errors
    /// Same as [`Ddl::drop_objects`].
    pub fn check_droppable(&self, object: ObjectAddress) -> PgResult<()> {
        self.find_dependents_without_locks(&[object]).map(drop)
    }

    /// Drops an object that belongs to a table, without taking locks. The caller must exclude concurrent use of the
    /// object and concurrent DDL.
    ///
    /// # Errors
    /// Same as [`Ddl::drop_objects`].
    pub fn drop_without_locks(&self, object: ObjectAddress) -> PgResult<()> {
        let originals = [object];
        let search = self.find_dependents_without_locks(&originals)?;
        self.record_dropped_objects(&search, &search.targets.iter().map(|target| target.object).collect())?;
        search.targets.iter().try_for_each(|target| self.drop_one_object(target.object))
    }

    fn find_dependents_without_locks<'s>(
        &self,
        originals: &'s [ObjectAddress; 1],
    ) -> PgResult<DependencySearch<'s>> {
        let mut search = DependencySearch::new(originals, false);
        self.collect_drop_targets(
            originals[0],
            DropFlags { is_named_in_drop: true, ..DropFlags::default() },
            None,
            &mut search,
        )?;
        self.report_dependents(&search, DeletionBehavior::Restrict, originals, &mut DropResult::default())?;
        Ok(search)
    }

    /// Finds, locks and drops the objects and their dependents. The object `kept` is not dropped. While this function
    /// waits for a lock, the lock's holder may add or remove dependents. The search therefore repeats on newer catalogs
    /// until it finds only objects in `locked`, the set that the previous search locked.
    fn drop_with_dependents(
        &self,
        objects: &[ObjectAddress],
        behavior: DeletionBehavior,
        kept: Option<ObjectAddress>,
        locked: &FxHashSet<ObjectAddress>,
    ) -> PgResult<DropResult> {
        // One search must see one state of the catalogs.
        if let Some(fixed) = self.store.at_fixed_snapshot(crate::store::CatalogSnapshotChoice::Current) {
            return Ddl::new(&*fixed, self.search_path).drop_with_dependents(objects, behavior, kept, locked);
        }
        let mut search = DependencySearch::new(objects, true);
        for object in objects {
            self.store.lock_for_drop(*object)?;
            if locked.is_empty() || object_row(self.store, *object)?.is_some() {
                self.collect_drop_targets(
                    *object,
                    DropFlags { is_named_in_drop: true, ..DropFlags::default() },
                    None,
                    &mut search,
                )?;
            }
        }
        let found: FxHashSet<ObjectAddress> = search.targets.iter().map(|target| target.object).collect();
        if !found.is_subset(locked)
            && let Some(newer) = self.store.at_newer_snapshot()?
        {
            return Ddl::new(&*newer, self.search_path).drop_with_dependents(objects, behavior, kept, &found);
        }
        let mut dropped = DropResult::default();
        self.report_dependents(&search, behavior, objects, &mut dropped)?;
        self.record_dropped_objects(&search, &found)?;
        for target in search.targets.iter().filter(|target| Some(target.object) != kept) {
            if !target.flags.is_subobject {
                self.drop_one_object(target.object)?;
            }
            dropped.objects.push(target.object);
        }
        Ok(dropped)
    }

    /// Records the identities of the objects to be dropped, because event triggers need their names after they are
    /// gone.
    fn record_dropped_objects(
        &self,
        search: &DependencySearch<'_>,
        set: &FxHashSet<ObjectAddress>,
    ) -> PgResult<()> {
        let Some(journal) = self.store.journal().filter(|journal| journal.lock().is_some()) else {
            return Ok(());
        };
        for &DropTarget { object: address, flags, .. } in search.targets.iter().rev() {
            let Some(identity) = self.catalog_view().identify_object(address)? else { continue };
            // PostgreSQL records a normal dependency of a CHECK constraint on its columns, in addition to the automatic
            // one.
            let is_check = address.class == class::CONSTRAINT
                && self
                    .catalog_view()
                    .constraint_by_oid(address.object)?
                    .is_some_and(|row| row.contype == 'c');
            let is_reason = |row: &PgDepend| {
                (row.deptype == 'n' || is_check && row.refobjsubid > 0)
                    && row.objsubid == address.sub_id
                    && [0, row.refobjsubid].into_iter().any(|sub_id| {
                        set.contains(&ObjectAddress { class: row.refclassid, object: row.refobjid, sub_id })
                    })
            };
            let normal = !flags.is_named_in_drop && !flags.is_auto_dependent
                || self.find_dependencies(address)?.iter().any(is_reason);
            if let Some(journal) = &mut *journal.lock() {
                journal.dropped_objects.push(super::DroppedObject {
                    address,
                    identity,
                    is_named_in_statement: flags.is_named_in_drop,
                    normal,
                });
            }
        }
        Ok(())
    }

    /// Adds an object to the set of objects to drop, after recursively adding everything that depends on it.
    fn collect_drop_targets(
        &self,
        object: ObjectAddress,
        reached: DropFlags,
        dependee: Option<ObjectAddress>,
        search: &mut DependencySearch<'_>,
    ) -> PgResult<()> {
        if search.add_flags_if_on_stack(object, reached) || search.is_already_drop_target(object, reached) {
            return Ok(());
        }
        if object.is_pinned() {
            return Err(PgError::new(
                code::DEPENDENT_OBJECTS_STILL_EXIST,
                format!(
                    "cannot drop {} because it is required by the database system",
                    self.describe(object)?
                ),
            ));
        }
        if let Some(owner) = self.owner_to_drop_instead(object, dependee, search)? {
            // Drop the owning object instead. The search then reaches this object again as its dependent.
            let through = DropFlags { is_named_in_drop: false, ..reached };
            if search.take_locks {
                self.store.lock_for_drop(owner)?;
            }
            return self.collect_drop_targets(owner, through, dependee, search);
        }
        search.stack.push((object, reached));
        for (dependent, is_automatic) in self.direct_dependents(object)? {
            if search.take_locks {
                self.store.lock_for_drop(dependent)?;
            }
            let how = DropFlags { is_auto_dependent: is_automatic, ..DropFlags::default() };
            self.collect_drop_targets(dependent, how, Some(object), search)?;
        }
        let (_, flags) = search.stack.pop().expect("it was pushed above");
        search.target_indexes.entry((object.class, object.object)).or_default().push(search.targets.len());
        search.targets.push(DropTarget { object, flags, dependee });
        Ok(())
    }

    /// If `object` is an internal part of another object, returns that owner, which must be dropped in its place.
    /// Returns `None` if there is no such owner, or if the dependency search reached `object` from that owner.
    fn owner_to_drop_instead(
        &self,
        object: ObjectAddress,
        because_of: Option<ObjectAddress>,
        search: &DependencySearch<'_>,
    ) -> PgResult<Option<ObjectAddress>> {
        let (mut partition_owner, mut whole) = (None, None);
        for row in self.find_dependencies(object)? {
            if row.objsubid != object.sub_id && object.sub_id == 0 {
                continue;
            }
            let owner =
                ObjectAddress { class: row.refclassid, object: row.refobjid, sub_id: row.refobjsubid };
            let is_whole = |other: ObjectAddress| is_same_or_contains(other, owner);
            match DependencyKind::from_letter(row.deptype) {
                // A script may drop its own extension's members.
                Some(DependencyKind::Extension) if self.creating_extension() == Some(owner.object) => {}
                Some(DependencyKind::Internal | DependencyKind::Extension) => {
                    if because_of.is_some_and(is_whole) || search.is_being_visited(owner) {
                        continue;
                    }
                    if because_of.is_none() {
                        if search.requested_objects.iter().copied().any(is_whole) {
                            return Ok(Some(owner));
                        }
                        // Prefer to name the partitioned parent in the error, if there is one.
                        whole = whole.or(Some(owner));
                        continue;
                    }
                    return Ok(Some(owner));
                }
                Some(DependencyKind::PartitionPrimary | DependencyKind::PartitionSecondary) => {
                    if because_of.is_some_and(is_whole) || search.is_being_visited(owner) {
                        return Ok(None);
                    }
                    if row.deptype == 'P' || partition_owner.is_none() {
                        partition_owner = Some(owner);
                    }
                }
                _ => {}
            }
        }
        match partition_owner.or(whole) {
            Some(owner) if because_of.is_none() => Err(self.required_by_owner_error(object, owner)?),
            other => Ok(other),
        }
    }

    fn required_by_owner_error(&self, object: ObjectAddress, owner: ObjectAddress) -> PgResult<PgError> {
        let owner = self.describe(owner)?;
        Ok(PgError::new(
            code::DEPENDENT_OBJECTS_STILL_EXIST,
            format!("cannot drop {} because {owner} requires it", self.describe(object)?),
        )
        .hint(format!("You can drop {owner} instead.")))
    }

    /// Returns the object's direct dependents, newest first. Each has a flag that says whether it is dropped
    /// automatically, without being reported.
    fn direct_dependents(&self, object: ObjectAddress) -> PgResult<Vec<(ObjectAddress, bool)>> {
        let mut found: Vec<(ObjectAddress, bool)> = Vec::new();
        for row in self.find_dependents(object)? {
            let dependent = ObjectAddress { class: row.classid, object: row.objid, sub_id: row.objsubid };
            if is_same_or_contains(object, dependent) {
                // Skip dependencies between columns of the same table.
                continue;
            }
            found.push((dependent, row.deptype != DependencyKind::Normal.deptype_code()));
        }
        found.sort_by(|(a, _), (b, _)| (b.object, b.class, a.sub_id).cmp(&(a.object, a.class, b.sub_id)));
        found.dedup_by(|(next, silently), (first, known)| {
            *known |= next == first && *silently;
            next == first
        });
        Ok(found)
    }

    /// Fails if RESTRICT forbids the drop. Otherwise adds a notice that lists the objects the drop cascades to.
    fn report_dependents(
        &self,
        search: &DependencySearch<'_>,
        behavior: DeletionBehavior,
        asked: &[ObjectAddress],
        dropped: &mut DropResult,
    ) -> PgResult<()> {
        let mentioned: Vec<&DropTarget> = search
            .targets
            .iter()
            .rev()
            .filter(|target| {
                let DropFlags {
                    is_named_in_drop: is_requested,
                    is_auto_dependent: is_automatic,
                    is_subobject,
                } = target.flags;
                !is_requested && !is_automatic && !is_subobject
            })
            .collect();
        let Some(first) = mentioned.first() else { return Ok(()) };
        let mut lines = Vec::new();
        for target in mentioned.iter().take(MAX_REPORTED_DEPENDENTS) {
            let object = self.describe(target.object)?;
            lines.push(match (behavior, target.dependee) {
                (DeletionBehavior::Restrict, Some(needed)) => {
                    format!("{object} depends on {}", self.describe(needed)?)
                }
                _ => format!("drop cascades to {object}"),
            });
        }
        if mentioned.len() > MAX_REPORTED_DEPENDENTS {
            let more = mentioned.len() - MAX_REPORTED_DEPENDENTS;
            let objects = if more == 1 { "object" } else { "objects" };
            lines.push(format!("and {more} other {objects} (see server log for list)"));
        }
        if behavior == DeletionBehavior::Restrict {
            let message = match asked {
                [object] => {
                    format!("cannot drop {} because other objects depend on it", self.describe(*object)?)
                }
                _ => "cannot drop desired object(s) because other objects depend on them".to_string(),
            };
            return Err(PgError::new(code::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .detail(lines.join("\n"))
                .hint("Use DROP ... CASCADE to drop the dependent objects too."));
        }
        let notice = |text: String| PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, text);
        dropped.notices.push(if mentioned.len() == 1 {
            notice(format!("drop cascades to {}", self.describe(first.object)?))
        } else {
            notice(format!("drop cascades to {} other objects", mentioned.len())).detail(lines.join("\n"))
        });
        Ok(())
    }

    /// Removes one object's catalog rows and the metadata attached to it.
    fn drop_one_object(&self, object: ObjectAddress) -> PgResult<()> {
        match object.class {
            class::RELATION if object.sub_id != 0 => {
                self.remove_column(object.object, object.sub_id as i16)?
            }
            class::RELATION => self.remove_relation(object.object)?,
            class::TYPE => self.remove_type(object.object)?,
            class::CONSTRAINT => self.remove_constraint_row(object.object)?,
            class::ATTRDEF => self.remove_default_row(object.object)?,
            class::EXTENSION if self.creating_extension() == Some(object.object) => {
                let message = format!("cannot drop {} because it is being modified", self.describe(object)?);
                return Err(PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            class::PROC => {
                let key = [Datum::Oid(object.object)];
                self.remove_all::<PgAggregate>(index::AGGREGATE_FNOID, &key)?;
                self.remove_object_row(object)?;
            }
            class::OPERATOR => {
                self.unlink_operator(object.object)?;
                self.remove_object_row(object)?;
            }
            class::TS_CONFIG => {
                let key = [Datum::Oid(object.object)];
                self.remove_all::<PgTsConfigMap>(index::TS_CONFIG_MAP, &key)?;
                self.remove_object_row(object)?;
            }
            class::STATISTIC_EXT => {
                self.remove_all::<PgStatisticExtData>(
                    index::STATISTIC_EXT_DATA,
                    &[Datum::Oid(object.object)],
                )?;
                self.remove_object_row(object)?;
            }
            class::LARGE_OBJECT => {
                self.remove_chunks(object.object, 0)?;
                self.remove_object_row(object)?;
            }
            _ => self.remove_object_row(object)?,
        }
        self.delete_dependencies(object, None, None)?;
        if object.sub_id == 0 {
            self.delete_shared_dependencies(object, None)?;
        } else {
            self.record_acl_roles(object, 0, &[])?;
        }
        self.remove_comments(object)?;
        let key = [Datum::Oid(object.object), Datum::Oid(object.class)];
        if object.sub_id == 0 {
            self.remove_all::<PgInitPrivs>(index::INIT_PRIVS_OBJECT, &key)?;
            self.remove_all::<PgSeclabel>(index::SECLABEL_OBJECT, &key)?;
        }
        Ok(())
    }

    /// Removes the row that an object has in its catalog.
    pub(super) fn remove_object_row(&self, object: ObjectAddress) -> PgResult<()> {
        let catalog = object.catalog()?;
        let (id, row) = object_row(self.store, object)?.ok_or_else(|| {
            PgError::internal(format!("could not find tuple {} in {}", object.object, catalog.name))
        })?;
        self.store.delete(catalog, id, &row)
    }

    fn remove_relation(&self, oid: Oid) -> PgResult<()> {
        let key = [Datum::Oid(oid)];
        let relation = self.catalog_view().relation_by_oid(oid)?;
        let relation =
            relation.ok_or_else(|| PgError::internal(format!("cache lookup failed for relation {oid}")))?;
        if relation.has_storage() {
            self.store.drop_storage(relation.node)?;
        }
        match relation.kind {
            RelKind::Sequence => self.remove_all::<PgSequence>(index::SEQUENCE_SEQRELID, &key)?,
            RelKind::PartitionedTable => {
                self.catalog_view().take_partition_bounds(oid);
                self.remove_all::<PgPartitionedTable>(index::PARTITIONED_PARTRELID, &key)?
            }
            RelKind::Index | RelKind::PartitionedIndex => {
                self.remove_all::<PgIndex>(index::INDEX_INDEXRELID, &key)?
            }
            RelKind::ForeignTable => self.remove_all::<PgForeignTable>(index::FOREIGN_TABLE_RELID, &key)?,
            _ => {}
        }
        if let Some(parent) = relation.parents.first().filter(|_| relation.class.relispartition)
            && let Some(parent) = self.catalog_view().relation_by_oid(*parent)?
            && parent.partition_key_row.as_ref().is_some_and(|row| row.partdefid == oid)
        {
            self.update_by_oid::<PgPartitionedTable>(index::PARTITIONED_PARTRELID, parent.oid, |row| {
                row.partdefid = 0
            })?;
        }
        self.remove_all::<PgInherits>(index::INHERITS_RELID, &key)?;
        self.remove_all::<crate::rows::PgSubscriptionRel>(index::SUBSCRIPTION_REL_SRRELID, &key)?;
        self.remove_all::<PgStatistic>(index::STATISTIC_RELID, &key)?;
        self.remove_all::<PgAttribute>(index::ATTRIBUTE_ATTNUM, &key)?;
        self.remove_object_row(ObjectAddress::relation(oid))
    }

    fn remove_type(&self, oid: Oid) -> PgResult<()> {
        let key = [Datum::Oid(oid)];
        let kind = self.catalog_view().type_by_oid(oid)?.map(|row| row.typtype);
        match kind {
            Some('e') => {
                self.remove_all::<PgSeclabel>(
                    index::SECLABEL_OBJECT,
                    &crate::enum_positions::positions_row_key(oid),
                )?;
                self.remove_all::<PgEnum>(index::ENUM_TYPE, &key)?;
            }
            Some('r') => self.remove_all::<PgRange>(index::RANGE_TYPE, &key)?,
            _ => {}
        }
        self.remove_object_row(ObjectAddress::type_(oid))
    }
}

/// Whether dropping `whole` directly drops `object`: they are the same object, or `whole` is the relation of the column
/// `object`.
fn is_same_or_contains(whole: ObjectAddress, object: ObjectAddress) -> bool {
    (whole.class, whole.object) == (object.class, object.object)
        && (whole.sub_id == 0 || whole.sub_id == object.sub_id)
}

impl<'s> DependencySearch<'s> {
    fn new(requested_objects: &'s [ObjectAddress], take_locks: bool) -> Self {
        DependencySearch {
            targets: Vec::new(),
            target_indexes: FxHashMap::default(),
            stack: Vec::new(),
            requested_objects,
            take_locks,
        }
    }

    /// Whether the object (or, for a column, its relation) is already on the dependency search stack. If so, adds the
    /// flags in `reached` to those of the stack entry.
    fn add_flags_if_on_stack(&mut self, object: ObjectAddress, reached: DropFlags) -> bool {
        let Some((_, known)) = self.stack.iter_mut().find(|(other, _)| is_same_or_contains(*other, object))
        else {
            return false;
        };
        known.is_named_in_drop |= reached.is_named_in_drop;
        known.is_auto_dependent |= reached.is_auto_dependent;
        true
    }

    fn is_being_visited(&self, object: ObjectAddress) -> bool {
        self.stack.iter().any(|(other, _)| is_same_or_contains(*other, object))
    }

    /// Whether the object is already in the set of objects to drop. A column counts as present if its relation is. If
    /// the object is a relation, this also marks any of its columns in the set as subobjects.
    fn is_already_drop_target(&mut self, object: ObjectAddress, reached: DropFlags) -> bool {
        let mut known = false;
        for at in self.target_indexes.get(&(object.class, object.object)).into_iter().flatten() {
            let target = &mut self.targets[*at];
            if target.object == object {
                target.flags.is_named_in_drop |= reached.is_named_in_drop;
                target.flags.is_auto_dependent |= reached.is_auto_dependent;
                known = true;
            } else if is_same_or_contains(target.object, object) {
                known = true;
            } else if is_same_or_contains(object, target.object) {
                target.flags.is_subobject = true;
            }
        }
        known
    }
}
