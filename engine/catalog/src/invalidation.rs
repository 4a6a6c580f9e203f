//! Maps a changed catalog row to the cache keys that it invalidates.

use crate::cache::{Key, KeyRef, LookupKind};
use crate::rows::*;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};

/// Returns the cache keys whose results may change when this row is inserted, updated or deleted.
///
/// Catalogs that no cached lookup reads yield no keys, since they are always read from their pages.
///
/// # Errors
/// `XX000` if the row does not match the catalog.
pub fn keys_of_row(catalog: Oid, row: &[Datum]) -> PgResult<Vec<Key>> {
    let mut keys = KeyCollector(Vec::new());
    if !keys.add_relation_keys(catalog, row)?
        && !keys.add_type_keys(catalog, row)?
        && !keys.add_function_keys(catalog, row)?
    {
        keys.add_named_object_keys(catalog, row)?;
    }
    if let Some(other) = keys.0.iter().map(Key::lookup_kind).find(|lookup| !lookup.is_tracked_by_plans()) {
        keys.add_oid(
            if other.is_shared() {
                LookupKind::UntrackedSharedObjects
            } else if other == LookupKind::EnumByType {
                LookupKind::AllEnumLabels
            } else {
                LookupKind::AllUntrackedObjects
            },
            0,
        );
    }
    Ok(keys.0)
}

struct KeyCollector(Vec<Key>);

impl KeyCollector {
    fn add_oid(&mut self, lookup: LookupKind, oid: Oid) {
        self.0.push(KeyRef::by_oid(lookup, oid).to_key());
    }

    fn add_name(&mut self, lookup: LookupKind, schema: Oid, name: &str) {
        self.0.push(KeyRef::by_name(lookup, schema, name).to_key());
    }

    fn add_oid_and_name(
        &mut self,
        by_oid: LookupKind,
        oid: Oid,
        by_name: LookupKind,
        schema: Oid,
        name: &str,
    ) {
        self.add_oid(by_oid, oid);
        self.add_name(by_name, schema, name);
    }

    fn add_relation(&mut self, oid: Oid) {
        self.add_oid(LookupKind::RelationByOid, oid);
    }

    /// Adds the keys for a row that contributes to a [`crate::Relation`] or an [`crate::Index`]. Returns false for rows
    /// of other catalogs.
    fn add_relation_keys(&mut self, catalog: Oid, row: &[Datum]) -> PgResult<bool> {
        match catalog {
            1259 => {
                let row = PgClass::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::RelationByOid,
                    row.oid,
                    LookupKind::RelationByName,
                    row.relnamespace,
                    &row.relname,
                );
                if row.relkind.is_index() {
                    self.add_oid(LookupKind::IndexByOid, row.oid);
                }
            }
            1249 => {
                let row = PgAttribute::from_datums(row)?;
                self.add_relation(row.attrelid);
                self.add_oid(LookupKind::IndexByOid, row.attrelid);
            }
            2604 => self.add_relation(PgAttrdef::from_datums(row)?.adrelid),
            2606 => {
                let row = PgConstraint::from_datums(row)?;
                self.add_oid(LookupKind::ConstraintByOid, row.oid);
                if row.conrelid != 0 {
                    self.add_relation(row.conrelid);
                }
                if row.confrelid != 0 {
                    self.add_relation(row.confrelid);
                }
                if row.contypid != 0 {
                    self.add_oid(LookupKind::DomainConstraints, row.contypid);
                }
            }
            2610 => {
                let row = PgIndex::from_datums(row)?;
                self.add_relation(row.indrelid);
                self.add_oid(LookupKind::IndexByOid, row.indexrelid);
            }
            2611 => {
                let row = PgInherits::from_datums(row)?;
                self.add_relation(row.inhrelid);
                self.add_relation(row.inhparent);
                self.add_oid(LookupKind::ChildrenByParent, row.inhparent);
                self.add_oid(LookupKind::PartitionBounds, row.inhparent);
            }
            2224 => self.add_relation(PgSequence::from_datums(row)?.seqrelid),
            2618 => self.add_relation(PgRewrite::from_datums(row)?.ev_class),
            2619 => self.add_relation(PgStatistic::from_datums(row)?.starelid),
            2620 => self.add_relation(PgTrigger::from_datums(row)?.tgrelid),
            3381 => self.add_relation(PgStatisticExt::from_datums(row)?.stxrelid),
            3256 => self.add_relation(PgPolicy::from_datums(row)?.polrelid),
            3118 => self.add_relation(PgForeignTable::from_datums(row)?.ftrelid),
            3350 => self.add_relation(PgPartitionedTable::from_datums(row)?.partrelid),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn add_type_keys(&mut self, catalog: Oid, row: &[Datum]) -> PgResult<bool> {
        match catalog {
            1247 => {
                let row = PgType::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::TypeByOid,
                    row.oid,
                    LookupKind::TypeByName,
                    row.typnamespace,
                    &row.typname,
                );
            }
            3501 => {
                let row = PgEnum::from_datums(row)?;
                self.add_oid(LookupKind::EnumByType, row.enumtypid);
                self.add_oid(LookupKind::EnumByOid, row.oid);
            }
            3541 => {
                let row = PgRange::from_datums(row)?;
                self.add_oid(LookupKind::RangeByType, row.rngtypid);
                self.add_oid(LookupKind::RangeByMultirange, row.rngmultitypid);
            }
            2605 => {
                let row = PgCast::from_datums(row)?;
                self.0.push(
                    KeyRef::by_oid_pair(LookupKind::CastByTypes, row.castsource, row.casttarget).to_key(),
                );
            }
            3456 => {
                let row = PgCollation::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::CollationByOid,
                    row.oid,
                    LookupKind::CollationsByName,
                    0,
                    &row.collname,
                );
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn add_function_keys(&mut self, catalog: Oid, row: &[Datum]) -> PgResult<bool> {
        match catalog {
            1255 => {
                let row = PgProc::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::ProcByOid,
                    row.oid,
                    LookupKind::ProcsByName,
                    0,
                    &row.proname,
                );
            }
            2600 => self.add_oid(LookupKind::AggregateByProc, PgAggregate::from_datums(row)?.aggfnoid),
            2617 => {
                let row = PgOperator::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::OperatorByOid,
                    row.oid,
                    LookupKind::OperatorsByName,
                    0,
                    &row.oprname,
                );
            }
            2616 => {
                let row = PgOpclass::from_datums(row)?;
                self.add_oid(LookupKind::OpclassByOid, row.oid);
                self.add_oid(LookupKind::OpclassesByMethod, row.opcmethod);
            }
            2753 => self.add_oid(LookupKind::OpfamilyByOid, PgOpfamily::from_datums(row)?.oid),
            2602 => {
                let row = PgAmop::from_datums(row)?;
                self.add_oid(LookupKind::AmopsByFamily, row.amopfamily);
                self.add_oid(LookupKind::AmopsByOperator, row.amopopr);
            }
            2603 => self.add_oid(LookupKind::AmprocsByFamily, PgAmproc::from_datums(row)?.amprocfamily),
            2601 => {
                let row = PgAm::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::MethodByOid,
                    row.oid,
                    LookupKind::MethodByName,
                    0,
                    &row.amname,
                );
            }
            2612 => {
                let row = PgLanguage::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::LanguageByOid,
                    row.oid,
                    LookupKind::LanguageByName,
                    0,
                    &row.lanname,
                );
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn add_named_object_keys(&mut self, catalog: Oid, row: &[Datum]) -> PgResult<()> {
        match catalog {
            2615 => {
                let row = PgNamespace::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::NamespaceByOid,
                    row.oid,
                    LookupKind::NamespaceByName,
                    0,
                    &row.nspname,
                );
            }
            3602 => {
                let row = PgTsConfig::from_datums(row)?;
                self.add_oid(LookupKind::TsMapping, row.oid);
                self.add_oid_and_name(
                    LookupKind::TsConfigByOid,
                    row.oid,
                    LookupKind::TsConfigByName,
                    row.cfgnamespace,
                    &row.cfgname,
                );
            }
            3603 => self.add_oid(LookupKind::TsMapping, PgTsConfigMap::from_datums(row)?.mapcfg),
            3600 => {
                let row = PgTsDict::from_datums(row)?;
                self.add_oid(LookupKind::TsDictionary, row.oid);
                self.add_oid(LookupKind::TextSearchVersion, crate::text_search_version::SIMPLE_TEMPLATE);
                self.add_oid_and_name(
                    LookupKind::TsDictByOid,
                    row.oid,
                    LookupKind::TsDictByName,
                    row.dictnamespace,
                    &row.dictname,
                );
            }
            // Changes to publication members also invalidate this key, because plans were checked against them. It also
            // makes workers reread their subscriptions.
            6100 | 6102 | 6104 | 6106 | 6237 => self.add_oid(LookupKind::Publications, 0),
            1260 => {
                let row = PgAuthid::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::RoleByOid,
                    row.oid,
                    LookupKind::RoleByName,
                    0,
                    &row.rolname,
                );
            }
            1261 => self.add_oid(LookupKind::MembershipsByMember, PgAuthMembers::from_datums(row)?.member),
            3592 => self
                .add_oid(LookupKind::MembershipOptions, crate::rows::PgShseclabel::from_datums(row)?.objoid),
            1262 => {
                let row = PgDatabase::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::DatabaseByOid,
                    row.oid,
                    LookupKind::DatabaseByName,
                    0,
                    &row.datname,
                );
            }
            1213 => {
                let row = PgTablespace::from_datums(row)?;
                self.add_oid_and_name(
                    LookupKind::TablespaceByOid,
                    row.oid,
                    LookupKind::TablespaceByName,
                    0,
                    &row.spcname,
                );
            }
            _ => {}
        }
        Ok(())
    }
}
