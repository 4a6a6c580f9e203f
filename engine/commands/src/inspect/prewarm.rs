//! The `pg_prewarm` extension.

use super::{block_range, check_not_null, invalid_parameter_error, with_locked_relation};
use redoubt_access::visit_blocks;
use redoubt_buffer::{AccessHint, Fork, RelKey};
use redoubt_catalog::RelKind;
use redoubt_catalog::acl::Privileges;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_statement::transaction::Transaction;

/// Reads blocks into this instance's buffer pool and returns the number read.
pub fn prewarm(tx: Transaction<'_>, args: &[Datum]) -> PgResult<Datum> {
    check_not_null(args, &["relation", "prewarm type", "relation fork"])?;
    // All modes load the buffer pool. In PostgreSQL, `read` and `prefetch` fill the kernel's cache, which holds no
    // pages here.
    if !matches!(args[1].as_str()?, "buffer" | "read" | "prefetch") {
        return Err(invalid_parameter_error("invalid prewarm type")
            .hint("Valid prewarm types are \"prefetch\", \"read\", and \"buffer\"."));
    }
    let name = args[2].as_str()?;
    with_locked_relation(tx, args[0].as_oid()?, |target| {
        let (relation, space) = (&target.relation, target.scope.engine().space());
        if !target
            .scope
            .catalog()
            .privileges_on_relation(tx.session_info.user_oid(), &target.table)?
            .contains(Privileges::SELECT)
        {
            let kind = if relation.kind == RelKind::Index { "index" } else { "table" };
            return Err(PgError::new(
                code::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for {kind} {}", relation.name),
            ));
        }
        let missing = || invalid_parameter_error(format!("fork \"{name}\" does not exist for this relation"));
        let (node, fork) = match name {
            "main" if relation.kind == RelKind::ToastTable => (target.table.node, Fork::Overflow),
            "main" => (relation.node, Fork::Main),
            "fsm" if relation.kind == RelKind::ToastTable => (target.table.node, Fork::OverflowFreeSpace),
            "vm" if relation.kind == RelKind::ToastTable => (target.table.node, Fork::OverflowVisibility),
            "fsm" => (relation.node, Fork::FreeSpace),
            "vm" => (relation.node, Fork::Visibility),
            "init" => return Err(missing()),
            _ => {
                return Err(invalid_parameter_error("invalid fork name")
                    .hint("Valid fork names are \"main\", \"fsm\", \"vm\", and \"init\"."));
            }
        };
        match space.relation(RelKey { node, fork })? {
            None if name == "main" && relation.class.is_toast() => Ok(Datum::Int8(0)),
            Some(stored) if fork.of_toast_table().is_some() || relation.has_storage() => {
                let blocks = block_range(&args[3], &args[4], stored.nblocks())?;
                visit_blocks(space, &stored, blocks.clone(), AccessHint::Normal, |_, _| Ok(()))?;
                Ok(Datum::Int8(blocks.len() as i64))
            }
            _ => Err(missing()),
        }
    })
}
