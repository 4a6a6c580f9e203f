//! Types, domains, enums, ranges and collations.

use super::CatalogView;
use crate::cache::{KeyRef, LookupKind};
use crate::enum_positions;
use crate::index_oids as index;
use crate::rows::{
    PgCollation, PgConstraint, PgEnum, PgProc, PgRange, PgSeclabel, PgTsConfig, PgTsDict, PgType,
};
use crate::store::{Store, probe_one, probe_rows_without_ids};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{self, ExtensionSymbol};
use redoubt_functions::{
    Datum, EnumValue, Oid, RangeType, TupleDesc, TypeInfo, TypeRef, builtin_type, type_of_io_function,
    types as t,
};
use redoubt_version::Behavior;
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

/// A type's `pg_type` row, together with the `TypeInfo` derived from it.
#[derive(Debug)]
pub struct Type {
    /// The `pg_type` row.
    pub row: PgType,
    /// The type metadata that function implementations use.
    pub info: Arc<TypeInfo>,
}

impl Deref for Type {
    type Target = PgType;

    fn deref(&self) -> &PgType {
        &self.row
    }
}

impl Type {
    /// Builds a type from its row. `input` is the symbol of a base type's input function, which determines how its
    /// values are represented.
    fn new(row: PgType, input: Option<&str>) -> Self {
        let info = Arc::new(TypeInfo {
            oid: row.oid,
            name: Cow::Owned(row.typname.to_string()),
            len: row.typlen,
            byval: row.typbyval,
            typtype: row.typtype,
            category: row.typcategory,
            preferred: row.typispreferred,
            delim: row.typdelim,
            align: row.typalign,
            storage: row.typstorage,
            elem: row.typelem,
            array_type: row.typarray,
            basetype: row.typbasetype,
            typmod: row.typtypmod,
            relation_oid: row.typrelid,
            input: row.typinput,
            output: row.typoutput,
            receive: row.typreceive,
            send: row.typsend,
            modin: row.typmodin,
            modout: row.typmodout,
            collation: row.typcollation,
            representation_type: input.and_then(type_of_io_function).unwrap_or(0),
            extension: match input.and_then(extension::lookup_symbol) {
                Some(ExtensionSymbol::Input(_, code)) => Some(code),
                _ => None,
            },
        });
        Type { row, info }
    }
}

/// Returns the symbol (`prosrc`) of a type's input function, if the type is a base type that is neither built in nor an
/// array.
fn input_symbol(store: &dyn Store, row: &PgType) -> PgResult<Option<Arc<str>>> {
    if row.typtype != 'b' || builtin_type(row.oid).is_some() || (row.typelem != 0 && row.typlen == -1) {
        return Ok(None);
    }
    let input: Option<PgProc> = probe_one(store, index::PROC_OID, &[Datum::Oid(row.typinput)])?;
    Ok(input.map(|input| input.prosrc))
}

impl CatalogView<'_> {
    /// Returns the type with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn type_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<Type>>> {
        self.cached_object(KeyRef::by_oid(LookupKind::TypeByOid, oid), |store| {
            let row: Option<PgType> = probe_one(store, index::TYPE_OID, &[Datum::Oid(oid)])?;
            let Some(row) = row else { return Ok(None) };
            let input = input_symbol(store, &row)?;
            Ok(Some(Type::new(row, input.as_deref())))
        })
    }

    /// Returns the type with this OID, which must exist because the catalogs refer to it.
    ///
    /// # Errors
    /// `XX000` if it does not exist. Also fails if a catalog page cannot be read.
    pub fn require_type(&self, oid: Oid) -> PgResult<Arc<Type>> {
        self.type_by_oid(oid)?.ok_or_else(|| PgError::internal(format!("cache lookup failed for type {oid}")))
    }

    /// Returns the type with this name in this schema.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn type_by_name(&self, schema: Oid, name: &str) -> PgResult<Option<Arc<Type>>> {
        let oid = self.cached_oid(KeyRef::by_name(LookupKind::TypeByName, schema, name), |store| {
            let key = [Datum::text(name), Datum::Oid(schema)];
            let row: Option<PgType> = probe_one(store, index::TYPE_NAME, &key)?;
            Ok(row.map(|row| row.oid))
        })?;
        oid.map_or(Ok(None), |oid| self.type_by_oid(oid))
    }

    /// Returns the first type with this name in the search path `path`.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn type_in_path(&self, path: &[Oid], name: &str) -> PgResult<Option<Arc<Type>>> {
        for schema in path {
            if let Some(found) = self.type_by_name(*schema, name)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the type metadata that function implementations use. Built-in types need no catalog lookup.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn type_info(&self, oid: Oid) -> PgResult<Option<TypeRef>> {
        match builtin_type(oid) {
            Some(info) => Ok(Some(TypeRef::Builtin(info))),
            None => Ok(self.type_by_oid(oid)?.map(|found| TypeRef::Catalog(found.info.clone()))),
        }
    }

    /// Like [`CatalogView::type_info`], for a type that must exist.
    ///
    /// # Errors
    /// `XX000` if it does not exist. Also fails if a catalog page cannot be read.
    pub fn require_type_info(&self, oid: Oid) -> PgResult<TypeRef> {
        self.type_info(oid)?.ok_or_else(|| PgError::internal(format!("cache lookup failed for type {oid}")))
    }

    /// Returns the base type of a domain, through any nested domains, and the first typmod that is set, starting from
    /// `typmod`. Any other type is returned unchanged.
    ///
    /// # Errors
    /// Same as [`CatalogView::require_type_info`].
    pub fn base_type(&self, oid: Oid, mut typmod: i32) -> PgResult<(Oid, i32)> {
        let mut base = oid;
        loop {
            let info = self.require_type_info(base)?;
            if info.typtype != 'd' {
                return Ok((base, typmod));
            }
            if typmod == -1 {
                typmod = info.typmod;
            }
            base = info.basetype;
        }
    }

    /// Returns the element type of an array type, or of a domain over one. Returns `None` for other types.
    ///
    /// # Errors
    /// Same as [`CatalogView::require_type_info`].
    pub fn array_element(&self, oid: Oid) -> PgResult<Option<Oid>> {
        let info = self.require_type_info(self.base_type(oid, -1)?.0)?;
        Ok(info.is_array().then_some(info.elem))
    }

    /// Returns the array type of an element type, if it has one.
    ///
    /// # Errors
    /// Same as [`CatalogView::require_type_info`].
    pub fn array_type(&self, element: Oid) -> PgResult<Option<Oid>> {
        let array = self.require_type_info(element)?.array_type;
        Ok((array != 0).then_some(array))
    }

    /// Returns the tuple descriptor of a composite type, or of a domain over one.
    ///
    /// # Errors
    /// `42809` if the type is not composite. Also fails if a catalog page cannot be read.
    pub fn composite_desc(&self, type_oid: Oid) -> PgResult<TupleDesc> {
        let info = self.require_type_info(self.base_type(type_oid, -1)?.0)?;
        let relation = if info.relation_oid == 0 { None } else { self.relation_by_oid(info.relation_oid)? };
        relation.map(|relation| relation.desc.clone()).ok_or_else(|| {
            PgError::new(code::WRONG_OBJECT_TYPE, format!("type {} is not composite", info.name))
        })
    }

    /// Whether `source` values can be used as `target` values without conversion. This is so for the same type, a
    /// domain over it, a matching pseudo-type, or an implicit binary-coercible cast in `pg_cast`.
    ///
    /// # Errors
    /// Same as [`CatalogView::require_type_info`].
    pub fn is_binary_coercible(&self, source: Oid, target: Oid) -> PgResult<bool> {
        if source == target || matches!(target, t::ANY | t::ANYELEMENT | t::ANYCOMPATIBLE) {
            return Ok(true);
        }
        let source = self.base_type(source, -1)?.0;
        if source == target {
            return Ok(true);
        }
        let info = self.require_type_info(source)?;
        let fits = match target {
            t::ANYARRAY | t::ANYCOMPATIBLEARRAY => info.is_array(),
            t::ANYNONARRAY | t::ANYCOMPATIBLENONARRAY => !info.is_array(),
            t::ANYENUM => info.typtype == 'e',
            t::ANYRANGE | t::ANYCOMPATIBLERANGE => info.typtype == 'r',
            t::ANYMULTIRANGE | t::ANYCOMPATIBLEMULTIRANGE => info.typtype == 'm',
            t::RECORD => info.relation_oid != 0,
            t::RECORD_ARRAY => info.is_array() && self.require_type_info(info.elem)?.relation_oid != 0,
            _ => false,
        };
        let cast = if fits { None } else { self.cast(source, target)? };
        Ok(fits || cast.is_some_and(|cast| cast.castmethod == 'b' && cast.castcontext == 'i'))
    }

    /// Returns a domain's own constraints, sorted by name. Those of its base domains are not included.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn domain_constraints(&self, domain: Oid) -> PgResult<Arc<Vec<Arc<PgConstraint>>>> {
        let found = self.cached_object(KeyRef::by_oid(LookupKind::DomainConstraints, domain), |store| {
            let key = [Datum::Oid(domain)];
            let mut rows: Vec<PgConstraint> =
                probe_rows_without_ids(store, index::CONSTRAINT_CONTYPID, &key)?;
            rows.sort_by(|a, b| a.conname.cmp(&b.conname));
            Ok(Some(rows.into_iter().map(Arc::new).collect::<Vec<_>>()))
        })?;
        Ok(found.expect("a list is never absent"))
    }

    /// Returns the members of an enum type, in sort order. In the returned rows, `enumsortorder` is replaced by the
    /// sort position that is embedded in stored enum values. Two members may have the same position.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn enum_members(&self, type_oid: Oid) -> PgResult<Arc<Vec<Arc<PgEnum>>>> {
        let found = self.cached_object(KeyRef::by_oid(LookupKind::EnumByType, type_oid), |store| {
            let mut rows: Vec<PgEnum> =
                probe_rows_without_ids(store, index::ENUM_TYPE, &[Datum::Oid(type_oid)])?;
            rows.sort_by(|a, b| a.enumsortorder.total_cmp(&b.enumsortorder));
            let kept = probe_rows_without_ids::<PgSeclabel>(
                store,
                index::SECLABEL_OBJECT,
                &enum_positions::positions_row_key(type_oid),
            )?;
            for member in enum_positions::positions_from_rows(&kept)? {
                if let Some(row) = rows.iter_mut().find(|row| row.oid == member.oid) {
                    row.enumsortorder = member.sort_order;
                }
            }
            Ok(Some(rows.into_iter().map(Arc::new).collect::<Vec<_>>()))
        })?;
        Ok(found.expect("a list is never absent"))
    }

    /// Returns the member of an enum type that has this label.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn enum_by_label(&self, type_oid: Oid, label: &str) -> PgResult<Option<EnumValue>> {
        let members = self.enum_members(type_oid)?;
        let found = members.iter().find(|member| &*member.enumlabel == label);
        Ok(found.map(|member| EnumValue { oid: member.oid, sort_order: member.enumsortorder }))
    }

    /// Returns the label of an enum member.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn enum_label(&self, member: Oid) -> PgResult<Option<Arc<str>>> {
        let key = KeyRef::by_oid(LookupKind::EnumByOid, member);
        let row: Option<Arc<PgEnum>> = self.cached_row(key, index::ENUM_OID, &[Datum::Oid(member)])?;
        Ok(row.map(|row| row.enumlabel.clone()))
    }

    /// Returns the range type of a multirange type, in versions where a multirange takes its owner and privileges from
    /// its range type.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn owning_range_type(&self, oid: Oid) -> PgResult<Option<Oid>> {
        let is_governed = Behavior::MultirangesFollowRanges.is_enabled()
            && self.type_by_oid(oid)?.is_some_and(|found| found.row.typtype == 'm');
        Ok(if is_governed { self.range_type(oid)?.map(|range| range.oid) } else { None })
    }

    /// Returns the range metadata that function implementations use, given the OID of a range type or of its multirange
    /// type.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn range_type(&self, oid: Oid) -> PgResult<Option<RangeType>> {
        if let Some(range) = redoubt_functions::builtin_range(oid) {
            return Ok(Some(range));
        }
        let row = match self.range_row(oid)? {
            Some(row) => Some(row),
            None => self.range_of_multirange(oid)?,
        };
        let Some(row) = row else { return Ok(None) };
        Ok(Some(RangeType {
            collator: self.range_collator(&row)?,
            oid: row.rngtypid,
            multirange_oid: row.rngmultitypid,
            subtype: row.rngsubtype,
            canonical_function: row.rngcanonical,
        }))
    }

    /// Returns the `pg_range` row of a range type.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn range_row(&self, range: Oid) -> PgResult<Option<Arc<PgRange>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::RangeByType, range),
            index::RANGE_TYPE,
            &[Datum::Oid(range)],
        )
    }

    /// Returns the `pg_range` row of a multirange type's range type.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn range_of_multirange(&self, multirange: Oid) -> PgResult<Option<Arc<PgRange>>> {
        let key = KeyRef::by_oid(LookupKind::RangeByMultirange, multirange);
        self.cached_row(key, index::RANGE_MULTIRANGE, &[Datum::Oid(multirange)])
    }

    /// Returns the collation with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn collation_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgCollation>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::CollationByOid, oid),
            index::COLLATION_OID,
            &[Datum::Oid(oid)],
        )
    }

    /// Returns all collations with this name, in all schemas, that are usable with UTF8.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn collations_by_name(&self, name: &str) -> PgResult<Arc<Vec<Arc<PgCollation>>>> {
        const UTF8_ENCODING_ID: i32 = 6;
        let found = self.cached_object(KeyRef::by_name(LookupKind::CollationsByName, 0, name), |store| {
            let mut rows: Vec<PgCollation> =
                probe_rows_without_ids(store, index::COLLATION_NAME, &[Datum::text(name)])?;
            rows.retain(|row| matches!(row.collencoding, -1 | UTF8_ENCODING_ID));
            let rows =
                rows.into_iter().map(|row| crate::sort_orders::resolve_alias(store, row).map(Arc::new));
            rows.collect::<PgResult<Vec<_>>>().map(Some)
        })?;
        Ok(found.expect("a list is never absent"))
    }

    /// Returns the text search configuration with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn ts_config_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgTsConfig>>> {
        self.cached_row(
            KeyRef::by_oid(LookupKind::TsConfigByOid, oid),
            index::TS_CONFIG_OID,
            &[Datum::Oid(oid)],
        )
    }

    /// Returns the text search configuration with this name in this schema.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn ts_config_by_name(&self, schema: Oid, name: &str) -> PgResult<Option<Arc<PgTsConfig>>> {
        let key = KeyRef::by_name(LookupKind::TsConfigByName, schema, name);
        self.cached_row(key, index::TS_CONFIG_NAME, &[Datum::text(name), Datum::Oid(schema)])
    }

    /// Returns the text search dictionary with this OID.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn ts_dict_by_oid(&self, oid: Oid) -> PgResult<Option<Arc<PgTsDict>>> {
        self.cached_row(KeyRef::by_oid(LookupKind::TsDictByOid, oid), index::TS_DICT_OID, &[Datum::Oid(oid)])
    }

    /// Returns the text search dictionary with this name in this schema.
    ///
    /// # Errors
    /// Fails if a catalog page cannot be read.
    pub fn ts_dict_by_name(&self, schema: Oid, name: &str) -> PgResult<Option<Arc<PgTsDict>>> {
        let key = KeyRef::by_name(LookupKind::TsDictByName, schema, name);
        self.cached_row(key, index::TS_DICT_NAME, &[Datum::text(name), Datum::Oid(schema)])
    }
}
