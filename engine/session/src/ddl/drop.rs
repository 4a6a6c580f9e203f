//! DROP: the names are found by kind, the objects and what hangs on them go by the dependencies of the
//! catalogs.

use crate::access::Access;
use crate::session::Session;
use crate::utility::not_from_inside;
use redoubt_catalog::WriteStore;
use redoubt_catalog::ddl::{Behavior, Ddl, ObjectAddress, class};
use redoubt_catalog::memory::FIRST_NORMAL_OID;
use redoubt_error::{PgError, PgResult, SqlState, code};
use redoubt_sql::tree::{Drop, DropBehavior, ObjectRef, ObjectType};

impl Session {
    pub(crate) fn drop_objects(&self, drop: &Drop) -> PgResult<()> {
        if drop.concurrently {
            // The client's own statements do not come here (`concurrent_index.rs`).
            return Err(not_from_inside("DROP INDEX CONCURRENTLY"));
        }
        self.ensure_transaction()?;
        let mut addresses = Vec::with_capacity(drop.targets.len());
        for target in &drop.targets {
            match self.find_and_lock(drop, target) {
                Ok(address) => addresses.push(address),
                Err(error) if drop.if_exists && is_missing(error.code()) => {
                    let missing = match drop.object {
                        // PostgreSQL words it in two ways.
                        ObjectType::Trigger => {
                            error.message().replace("\" for table \"", "\" for relation \"")
                        }
                        _ => error.message().to_string(),
                    };
                    self.note(code::SUCCESSFUL_COMPLETION, format!("{missing}, skipping"));
                }
                Err(error) => return Err(error),
            }
        }
        let access = Access::current(self)?;
        let ddl = Ddl::new(access.store(), &access.path);
        let dropped = ddl.drop_objects(&addresses, behavior_of(drop.behavior))?;
        dropped.notices.into_iter().for_each(|notice| self.notice(notice));
        Ok(())
    }

    /// The object, locked. What the name means may have changed while the lock was waited for: it
    /// is looked up again.
    fn find_and_lock(&self, drop: &Drop, target: &ObjectRef) -> PgResult<ObjectAddress> {
        let mut locked = None;
        loop {
            let access = Access::current(self)?;
            let address = self.find_object(&access, drop.object, target)?;
            if locked == Some(address) {
                if address.class == class::RELATION
                    && let Some(relation) = access.catalog().relation_by_oid(address.object)?
                {
                    self.check_not_in_use(&relation, &format!("DROP {}", drop.object.tag_words()))?;
                }
                return Ok(address);
            }
            self.check_may_drop(&access, address)?;
            access.store().lock_for_drop(address)?;
            locked = Some(address);
        }
    }

    /// The owner of an object, or of its schema, may drop it.
    pub(super) fn check_may_drop(&self, access: &Access<'_>, address: ObjectAddress) -> PgResult<()> {
        if address.class == class::RELATION && address.object < FIRST_NORMAL_OID {
            let relation = access.catalog().relation_by_oid(address.object)?;
            let name = relation.map_or_else(String::new, |relation| relation.name.to_string());
            let message = format!("permission denied: \"{name}\" is a system catalog");
            return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
        }
        self.check_object_owner(access, address, true)
    }
}

/// CASCADE or RESTRICT.
pub(super) fn behavior_of(behavior: DropBehavior) -> Behavior {
    match behavior {
        DropBehavior::Restrict => Behavior::Restrict,
        DropBehavior::Cascade => Behavior::Cascade,
    }
}

/// Errors that IF EXISTS turns into notices.
fn is_missing(code: SqlState) -> bool {
    [
        code::UNDEFINED_TABLE,
        code::UNDEFINED_OBJECT,
        code::UNDEFINED_FUNCTION,
        code::INVALID_SCHEMA_NAME,
        code::UNDEFINED_SCHEMA,
    ]
    .contains(&code)
}
