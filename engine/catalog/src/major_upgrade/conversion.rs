//! Converts catalog rows to the new version's column layout, preserving their meaning.

use super::{MajorUpgrade, matching_rows, with_version};
use crate::acl::{Acl, AclItem, PARAMETER_OWNER_OID, Privileges};
use crate::ddl::{Ddl, MembershipOption, class};
use crate::page_store::PageStore;
use crate::rows::*;
use crate::storage_numbers::system_rel_node;
use crate::store::{WriteStore, scan_rows};
use crate::system::{SystemCatalog, system_catalog, system_catalogs};
use crate::{RelKind, index_oids, initial_data};
use redoubt_access::IndexKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_version::{Behavior, PostgresVersion};

/// The table privileges that ALL granted before MAINTAIN was added.
const ALL_WITHOUT_MAINTAIN: Privileges = Privileges(0x7f);

impl MajorUpgrade {
    /// Rewrites every row of the catalogs whose column layout differs.
    pub(super) fn convert_catalogs(&self, store: &PageStore<'_>, shared: bool) -> PgResult<()> {
        let database = if shared { 0 } else { store.session().database() };
        for catalog in system_catalogs().iter().filter(|catalog| catalog.shared == shared) {
            let old = catalog_in_version(self.old_version, catalog);
            if old.columns.columns == catalog.columns.columns {
                continue;
            }
            for index in catalog.indexes.iter().filter(|new| old.indexes.iter().all(|old| old.oid != new.oid))
            {
                store.create_storage(
                    system_rel_node(database, index.oid),
                    index.oid,
                    Some(IndexKind::BTree),
                    crate::RelPersistence::Permanent,
                )?;
            }
            for (id, row) in matching_rows(store, old, |_| true)? {
                with_version(self.old_version, || store.delete(old, id, &row))?;
                let mut row = convert_row(self.old_version, catalog, &row)?;
                if catalog.oid == class::MEMBERSHIP
                    && self.introduces_behavior(Behavior::MembershipsByGrantor)
                {
                    row = convert_membership(store, PgAuthMembers::from_datums(&row)?)?.to_datums();
                }
                store.insert(catalog, &row)?;
            }
        }
        Ok(())
    }
}

/// Returns the definition of this catalog in an earlier version.
pub(super) fn catalog_in_version(
    version: PostgresVersion,
    catalog: &SystemCatalog,
) -> &'static SystemCatalog {
    with_version(version, || system_catalog(catalog.oid)).expect("all versions have the same catalogs")
}

/// Converts a row of version `from` to the current version's column layout.
pub(super) fn convert_row(
    from: PostgresVersion,
    catalog: &SystemCatalog,
    row: &[Datum],
) -> PgResult<Vec<Datum>> {
    fn convert_typed_row<R: CatalogRow>(from: PostgresVersion, row: &[Datum]) -> PgResult<Vec<Datum>> {
        with_version(from, || R::from_datums(row)).map(|row| row.to_datums())
    }
    match catalog.oid {
        class::ATTRIBUTE => {
            let mut column = with_version(from, || PgAttribute::from_datums(row))?;
            if column.attnum < 0 || column.attisdropped {
                column.attstattarget = -1;
            }
            Ok(column.to_datums())
        }
        class::COLLATION => convert_typed_row::<PgCollation>(from, row),
        class::CONSTRAINT => convert_typed_row::<PgConstraint>(from, row),
        class::DATABASE => convert_typed_row::<PgDatabase>(from, row),
        class::MEMBERSHIP => convert_typed_row::<PgAuthMembers>(from, row),
        class::PUBLICATION => convert_typed_row::<PgPublication>(from, row),
        class::RELATION => convert_typed_row::<PgClass>(from, row),
        class::STATISTIC_EXT => convert_typed_row::<PgStatisticExt>(from, row),
        class::SUBSCRIPTION => convert_typed_row::<PgSubscription>(from, row),
        _ if catalog_in_version(from, catalog).columns.columns == catalog.columns.columns => Ok(row.to_vec()),
        _ => Err(PgError::internal(format!("rows of {} cannot be converted", catalog.name))),
    }
}

/// Converts a `pg_auth_members` row to the new version. Assigns its OID, and fills in the membership options, which the
/// old version stored as security labels or took from the member's `rolinherit`. As with `pg_upgrade`, the grantor
/// becomes the bootstrap superuser: the recorded grantor may have been dropped, or may lack the ADMIN option that is
/// now required.
fn convert_membership(store: &PageStore<'_>, row: PgAuthMembers) -> PgResult<PgAuthMembers> {
    let ddl = Ddl::new(store, &[]);
    let take_label = |option: MembershipOption| -> PgResult<Option<bool>> {
        ddl.label_option(row.roleid, row.member, option, None)?;
        let key = [
            Datum::Oid(row.member),
            Datum::Oid(class::MEMBERSHIP),
            Datum::Text(option.shseclabel_provider(row.roleid)),
        ];
        let found = ddl.find::<PgShseclabel>(index_oids::SHSECLABEL_OBJECT, &key)?.pop();
        found.map(|(id, label)| ddl.remove(id, &label).map(|()| &*label.label == "true")).transpose()
    };
    let inherits = store.view().role_by_oid(row.member)?.is_some_and(|member| member.rolinherit);
    let built_in: Vec<PgAuthMembers> = initial_data::typed_rows();
    let fact = built_in.iter().find(|fact| (fact.roleid, fact.member) == (row.roleid, row.member));
    Ok(PgAuthMembers {
        oid: fact.map_or_else(|| store.allocate_oid(), |fact| Ok(fact.oid))?,
        grantor: PARAMETER_OWNER_OID,
        inherit_option: take_label(MembershipOption::Inherit)?.unwrap_or(inherits),
        set_option: take_label(MembershipOption::Set)?.unwrap_or(true),
        ..row
    })
}

/// Grants MAINTAIN to table owners, who had it implicitly, and to roles that had ALL.
pub(super) fn grant_maintain_privilege(store: &PageStore<'_>) -> PgResult<()> {
    let ddl = Ddl::new(store, &[]);
    for (id, row) in scan_rows::<PgClass>(store)? {
        if let Some(acl) = row.relacl.as_ref().filter(|_| row.relkind != RelKind::Sequence) {
            ddl.update(
                id,
                &row,
                &PgClass { relacl: Some(acl_with_maintain(acl, Some(row.relowner))), ..row.clone() },
            )?;
        }
    }
    for (id, row) in scan_rows::<PgDefaultAcl>(store)?.into_iter().filter(|(_, row)| row.defaclobjtype == 'r')
    {
        let defaclacl =
            acl_with_maintain(&row.defaclacl, (row.defaclnamespace == 0).then_some(row.defaclrole));
        ddl.update(id, &row, &PgDefaultAcl { defaclacl, ..row.clone() })?;
    }
    for (id, row) in
        scan_rows::<PgInitPrivs>(store)?.into_iter().filter(|(_, row)| row.classoid == class::RELATION)
    {
        ddl.update(
            id,
            &row,
            &PgInitPrivs { initprivs: acl_with_maintain(&row.initprivs, None), ..row.clone() },
        )?;
    }
    Ok(())
}

fn acl_with_maintain(acl: &Acl, owner: Option<Oid>) -> Acl {
    let extended = |held: Privileges, is_due: bool| match is_due || held.contains(ALL_WITHOUT_MAINTAIN) {
        true => held.union(Privileges::MAINTAIN),
        false => held,
    };
    let items = acl.0.iter().map(|item| AclItem {
        privileges: extended(item.privileges, Some(item.grantee) == owner && item.grantor == item.grantee),
        grant_options: extended(item.grant_options, false),
        ..*item
    });
    Acl(items.collect())
}
