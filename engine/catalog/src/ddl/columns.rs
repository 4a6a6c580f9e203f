//! Columns: `pg_attribute` rows and defaults.

use super::{Ddl, DependencyKind, ObjectAddress, class};
use crate::RelKind;
use crate::acl::Acl;
use crate::index_oids as index;
use crate::relation::make_attmissingval;
use crate::rows::{PgAttrdef, PgAttribute, PgClass};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Oid, types as t};
use std::sync::Arc;

/// The most columns a table may have (PostgreSQL's `MaxHeapAttributeNumber`).
const MAX_COLUMNS: usize = 1600;

/// The system columns -1, -2, ...: name, type, length in bytes, pass-by-value flag and alignment.
const SYSTEM_COLUMNS: [(&str, Oid, i16, bool, char); 6] = [
    ("ctid", t::TID, 6, false, 's'),
    ("xmin", t::XID, 4, true, 'i'),
    ("cmin", t::CID, 4, true, 'i'),
    ("xmax", t::XID, 4, true, 'i'),
    ("cmax", t::CID, 4, true, 'i'),
    ("tableoid", t::OID, 4, true, 'i'),
];

/// Returns the attribute number and type of the system column with this name.
pub fn system_column(name: &str) -> Option<(i16, Oid)> {
    let at = SYSTEM_COLUMNS.iter().position(|column| column.0 == name)?;
    Some((-(at as i16) - 1, SYSTEM_COLUMNS[at].1))
}

/// The definition of a column to create.
#[derive(Clone, Debug)]
pub struct NewColumn {
    /// The column name.
    pub name: Arc<str>,
    /// The column's type.
    pub type_oid: Oid,
    /// Type modifier, -1 for none.
    pub typmod: i32,
    /// Collation; 0 if the type has none.
    pub collation: Oid,
    /// Declared number of dimensions of an array.
    pub dimensions: i32,
    /// Whether the column is declared NOT NULL.
    pub not_null: bool,
    /// The `attidentity`: `a` for GENERATED ALWAYS, `d` for BY DEFAULT, or NUL if not an identity column.
    pub identity: char,
    /// The `attgenerated`: `s` for stored, `v` for virtual, or NUL if not a generated column.
    pub generated: char,
    /// The STORAGE setting, if it overrides the type's default.
    pub storage: Option<char>,
    /// The column's compression method (`attcompression`), or NUL for the default.
    pub compression: char,
    /// Whether the column is defined locally, rather than only inherited.
    pub is_local: bool,
    /// The number of parents from which the column is inherited.
    pub inherited_count: i32,
    /// The column's statistics target for ANALYZE (`attstattarget`).
    pub statistics_target: i32,
    /// The column's options (`attoptions`), as `name=value` strings.
    pub options: Option<Vec<Arc<str>>>,
    /// The value for rows that predate the column (`attmissingval`). Without one, they read as NULL.
    pub missing_value: Option<Datum>,
}

impl NewColumn {
    /// Returns the definition of a nullable column with default properties.
    pub fn new(name: impl Into<Arc<str>>, type_oid: Oid, typmod: i32, collation: Oid) -> Self {
        NewColumn {
            name: name.into(),
            type_oid,
            typmod,
            collation,
            dimensions: 0,
            not_null: false,
            identity: '\0',
            generated: '\0',
            storage: None,
            compression: '\0',
            is_local: true,
            inherited_count: 0,
            statistics_target: -1,
            options: None,
            missing_value: None,
        }
    }

    /// Returns this column with NOT NULL set.
    pub fn not_null(mut self) -> Self {
        self.not_null = true;
        self
    }
}

impl Ddl<'_> {
    /// Checks that these are valid columns for a relation of this kind.
    ///
    /// # Errors
    /// `54011` for too many columns, `42701` for conflicting names, `42P16` for a pseudo-type.
    pub(super) fn check_columns(&self, kind: RelKind, columns: &[NewColumn]) -> PgResult<()> {
        if columns.len() > MAX_COLUMNS {
            return Err(too_many_columns());
        }
        for (at, column) in columns.iter().enumerate() {
            if !matches!(kind, RelKind::View | RelKind::CompositeType)
                && system_column(&column.name).is_some()
            {
                return Err(system_column_conflict(&column.name));
            }
            if columns[..at].iter().any(|other| other.name == column.name) {
                return Err(PgError::new(
                    code::DUPLICATE_COLUMN,
                    format!("column \"{}\" specified more than once", column.name),
                ));
            }
            self.check_column_type(column)?;
        }
        Ok(())
    }

    fn check_column_type(&self, column: &NewColumn) -> PgResult<()> {
        let info = self.catalog_view().require_type_info(column.type_oid)?;
        if info.typtype == 'p' {
            return Err(PgError::new(
                code::INVALID_TABLE_DEFINITION,
                format!(
                    "column \"{}\" has pseudo-type {}",
                    column.name,
                    self.catalog_view().format_type(column.type_oid, None, self.search_path)?
                ),
            ));
        }
        if info.collation != 0
            && matches!(column.collation, 0 | redoubt_functions::collation::INDETERMINATE_COLLATION_OID)
        {
            return Err(PgError::new(
                code::INDETERMINATE_COLLATION,
                format!(
                    "no collation was derived for column \"{}\" with collatable type {}",
                    column.name,
                    self.catalog_view().format_type(column.type_oid, None, self.search_path)?
                ),
            )
            .hint("Use the COLLATE clause to set the collation explicitly."));
        }
        Ok(())
    }

    /// Inserts the `pg_attribute` rows of a new relation, including its system columns.
    pub(super) fn insert_columns(&self, relation: Oid, kind: RelKind, columns: &[NewColumn]) -> PgResult<()> {
        for (at, column) in columns.iter().enumerate() {
            self.insert_column(relation, at as i16 + 1, column)?;
        }
        if matches!(kind, RelKind::View | RelKind::CompositeType | RelKind::Index | RelKind::PartitionedIndex)
        {
            return Ok(());
        }
        for (at, (name, type_oid, len, by_value, align)) in SYSTEM_COLUMNS.iter().enumerate().rev() {
            self.insert(&PgAttribute {
                attlen: *len,
                attbyval: *by_value,
                attalign: *align,
                attnotnull: true,
                attstattarget: 0,
                attnum: -(at as i16) - 1,
                ..self.attribute_row(relation, 0, &NewColumn::new(*name, *type_oid, -1, 0))?
            })?;
        }
        Ok(())
    }

    fn insert_column(&self, relation: Oid, attnum: i16, column: &NewColumn) -> PgResult<()> {
        self.insert(&self.attribute_row(relation, attnum, column)?)?;
        let address = ObjectAddress::column(relation, attnum);
        let on = |referenced| self.record_dependency(address, referenced, DependencyKind::Normal);
        on(ObjectAddress::type_(column.type_oid))?;
        on(ObjectAddress::new(class::COLLATION, column.collation))
    }

    /// Builds the `pg_attribute` row of a column.
    pub(super) fn attribute_row(
        &self,
        relation: Oid,
        attnum: i16,
        column: &NewColumn,
    ) -> PgResult<PgAttribute> {
        let info = self.catalog_view().require_type_info(column.type_oid)?;
        Ok(PgAttribute {
            attrelid: relation,
            attname: column.name.clone(),
            atttypid: column.type_oid,
            attstattarget: column.statistics_target,
            attlen: info.len,
            attnum,
            attndims: column.dimensions,
            attcacheoff: -1,
            atttypmod: column.typmod,
            attbyval: info.byval,
            attalign: info.align,
            attstorage: column.storage.unwrap_or(info.storage),
            attcompression: column.compression,
            attnotnull: column.not_null,
            atthasdef: false,
            atthasmissing: column.missing_value.is_some(),
            attidentity: column.identity,
            attgenerated: column.generated,
            attisdropped: false,
            attislocal: column.is_local,
            attinhcount: column.inherited_count,
            attcollation: column.collation,
            attacl: None,
            attoptions: column.options.clone(),
            attfdwoptions: None,
            attmissingval: match &column.missing_value {
                Some(value) => make_attmissingval(column.type_oid, value.clone()),
                None => Datum::Null,
            },
        })
    }

    /// Appends a column to a relation and returns its attribute number. In existing rows, the column reads as its
    /// `missing_value`.
    ///
    /// # Errors
    /// `42701` if a column with that name exists, `54011` for too many columns, `42P16` for a pseudo-type.
    pub fn add_column(&self, relation: Oid, column: &NewColumn) -> PgResult<i16> {
        let (_, class) = self.find_by_oid::<PgClass>(index::CLASS_OID, relation)?;
        self.check_new_column_name(relation, &class, &column.name)?;
        self.check_column_type(column)?;
        let attnum = class.relnatts + 1;
        if attnum as usize > MAX_COLUMNS {
            return Err(too_many_columns());
        }
        self.insert_column(relation, attnum, column)?;
        self.change_relation(relation, |row| row.relnatts = attnum)?;
        Ok(attnum)
    }

    fn check_new_column_name(&self, relation: Oid, class: &PgClass, name: &str) -> PgResult<()> {
        if !matches!(class.relkind, RelKind::View | RelKind::CompositeType) && system_column(name).is_some() {
            return Err(system_column_conflict(name));
        }
        let known = self.catalog_view().relation_by_oid(relation)?;
        if known.is_some_and(|known| known.desc.position(name).is_some()) {
            return Err(PgError::new(
                code::DUPLICATE_COLUMN,
                format!("column \"{name}\" of relation \"{}\" already exists", class.relname),
            ));
        }
        Ok(())
    }

    /// Updates a column's `pg_attribute` row.
    ///
    /// # Errors
    /// `XX000` if there is no such column. Also fails if a catalog page cannot be written.
    pub fn change_column(
        &self,
        relation: Oid,
        attnum: i16,
        edit: impl FnOnce(&mut PgAttribute),
    ) -> PgResult<()> {
        let key = [Datum::Oid(relation), Datum::Int2(attnum)];
        let (id, old) = self.find::<PgAttribute>(index::ATTRIBUTE_ATTNUM, &key)?.pop().ok_or_else(|| {
            PgError::internal(format!("cache lookup failed for attribute {attnum} of relation {relation}"))
        })?;
        let mut new = old.clone();
        edit(&mut new);
        self.update(id, &old, &new)
    }

    /// Renames a column.
    ///
    /// # Errors
    /// `42701` if a column with the new name exists.
    pub fn rename_column(&self, relation: Oid, attnum: i16, name: &str) -> PgResult<()> {
        let (_, class) = self.find_by_oid::<PgClass>(index::CLASS_OID, relation)?;
        self.check_new_column_name(relation, &class, name)?;
        self.change_column(relation, attnum, |row| row.attname = name.into())
    }

    /// Changes a column's type. The caller must rewrite the rows and rebuild the objects that depend on the column.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be written.
    pub fn change_column_type(&self, relation: Oid, attnum: i16, column: &NewColumn) -> PgResult<()> {
        self.check_column_type(column)?;
        let fresh = self.attribute_row(relation, attnum, column)?;
        self.change_column(relation, attnum, |row| {
            row.atttypid = fresh.atttypid;
            row.atttypmod = fresh.atttypmod;
            row.attcollation = fresh.attcollation;
            row.attndims = fresh.attndims;
            row.attlen = fresh.attlen;
            row.attbyval = fresh.attbyval;
            row.attalign = fresh.attalign;
            row.attstorage = fresh.attstorage;
            row.attcompression = '\0';
            row.atthasmissing = fresh.atthasmissing;
            row.attmissingval = fresh.attmissingval;
        })?;
        let address = ObjectAddress::column(relation, attnum);
        self.delete_dependencies(address, Some(DependencyKind::Normal), Some(class::TYPE))?;
        self.remove_statistics(address)?;
        self.delete_dependencies(address, Some(DependencyKind::Normal), Some(class::COLLATION))?;
        self.record_dependency(address, ObjectAddress::type_(column.type_oid), DependencyKind::Normal)?;
        let collation = ObjectAddress::new(class::COLLATION, column.collation);
        self.record_dependency(address, collation, DependencyKind::Normal)
    }

    /// Sets a column's ACL. `None` means no column-level privileges.
    ///
    /// # Errors
    /// `XX000` if there is no such column. Also fails if a catalog page cannot be written.
    pub fn set_column_acl(&self, relation: Oid, attnum: i16, acl: Option<Acl>) -> PgResult<()> {
        let (_, class) = self.find_by_oid::<PgClass>(index::CLASS_OID, relation)?;
        let roles = acl.as_ref().map(super::relations::acl_roles).unwrap_or_default();
        self.change_column(relation, attnum, |row| row.attacl = acl)?;
        self.record_acl_roles(ObjectAddress::column(relation, attnum), class.relowner, &roles)
    }

    /// Marks a column as dropped; its attribute number stays in use. [`Ddl::drop_objects`] calls this after dropping
    /// the column's dependents.
    pub(super) fn remove_column(&self, relation: Oid, attnum: i16) -> PgResult<()> {
        self.change_column(relation, attnum, |row| {
            row.attisdropped = true;
            row.atttypid = 0;
            row.attnotnull = false;
            row.attstattarget = 0;
            row.attgenerated = '\0';
            row.attidentity = '\0';
            row.attname = format!("........pg.dropped.{attnum}........").into();
            row.atthasmissing = false;
            row.attmissingval = Datum::Null;
            row.attacl = None;
            row.attoptions = None;
            row.attfdwoptions = None;
        })
    }

    /// Adds a default or generation expression to a column, with dependencies on `referenced`. Any existing default
    /// must be dropped first. Returns the OID of the `pg_attrdef` row.
    ///
    /// # Errors
    /// `XX000` if there is no such column. Also fails if a catalog page cannot be written.
    pub fn add_default(
        &self,
        relation: Oid,
        attnum: i16,
        expression: &str,
        referenced: &[ObjectAddress],
    ) -> PgResult<Oid> {
        let oid = self.allocate_oid()?;
        self.insert(&PgAttrdef { oid, adrelid: relation, adnum: attnum, adbin: expression.into() })?;
        let mut generated = false;
        self.change_column(relation, attnum, |row| {
            row.atthasdef = true;
            generated = row.attgenerated != '\0';
        })?;
        let default = ObjectAddress::new(class::ATTRDEF, oid);
        let kind = if generated { DependencyKind::Internal } else { DependencyKind::Auto };
        self.record_dependency(default, ObjectAddress::column(relation, attnum), kind)?;
        self.record_dependencies(default, referenced, DependencyKind::Normal)?;
        Ok(oid)
    }

    /// Removes a `pg_attrdef` row and clears the column's `atthasdef`.
    pub(super) fn remove_default_row(&self, oid: Oid) -> PgResult<()> {
        let (id, row) = self.find_by_oid::<PgAttrdef>(index::ATTRDEF_OID, oid)?;
        self.remove(id, &row)?;
        self.change_column(row.adrelid, row.adnum, |column| column.atthasdef = false)
    }
}

fn too_many_columns() -> PgError {
    PgError::new(code::TOO_MANY_COLUMNS, format!("tables can have at most {MAX_COLUMNS} columns"))
}

fn system_column_conflict(name: &str) -> PgError {
    PgError::new(
        code::DUPLICATE_COLUMN,
        format!("column name \"{name}\" conflicts with a system column name"),
    )
}
