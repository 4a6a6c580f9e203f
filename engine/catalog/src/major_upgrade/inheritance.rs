//! Finds inherited columns that differ from the parent's column in ways that the target version of a major upgrade
//! forbids. A dump of such a table would fail to restore.

use super::MajorUpgrade;
use crate::ddl::{ObjectAddress, PG_CATALOG};
use crate::page_store::PageStore;
use crate::rows::{PgAttribute, PgInherits};
use crate::store::WriteStore;
use redoubt_error::PgResult;
use redoubt_version::Behavior;

impl MajorUpgrade {
    pub(super) fn describe_inheritance_conflicts(&self, store: &PageStore<'_>) -> PgResult<Vec<String>> {
        let (view, mut blockers) = (store.view(), Vec::new());
        for link in view.scan::<PgInherits>()? {
            let Some(child) = view.relation_by_oid(link.inhrelid)? else { continue };
            let Some(parent) = view.relation_by_oid(link.inhparent)? else { continue };
            for own in child.attributes.iter().filter(|own| !own.attisdropped) {
                let above = parent.attributes.iter().find(|above| above.attname == own.attname);
                if let Some(reason) = above
                    .and_then(|above| self.column_conflict_reason(own, above, child.class.relispartition))
                {
                    let column =
                        view.describe_object(ObjectAddress::column(child.oid, own.attnum), &[PG_CATALOG])?;
                    blockers.push(format!("{column}: {reason}"));
                }
            }
        }
        Ok(blockers)
    }

    fn column_conflict_reason(
        &self,
        own: &PgAttribute,
        above: &PgAttribute,
        is_partition: bool,
    ) -> Option<&'static str> {
        if above.attnotnull && !own.attnotnull && self.introduces_behavior(Behavior::NamedNotNull) {
            Some("it must be NOT NULL, as in its parent")
        } else if above.attgenerated != own.attgenerated && self.introduces_behavior(Behavior::VirtualColumns)
        {
            Some("it must be generated in both this table and its parent, or in neither")
        } else if is_partition
            && own.attidentity != '\0'
            && self.introduces_behavior(Behavior::ExtendedPartitioning)
        {
            Some("a partition cannot have an identity of its own")
        } else {
            None
        }
    }
}
