//! The `pgrowlocks` extension. There are no multixacts, so the `locker` column shows the last of the transactions that
//! lock a row.

use super::with_locked_relation;
use redoubt_access::Locker;
use redoubt_catalog::RelKind;
use redoubt_catalog::acl::Privileges;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{ArrayValue, Datum, Oid, TidValue, memory, types};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_txn::RowLockMode;
use redoubt_version::Behavior;
use rustc_hash::FxHashMap;

const PG_STAT_SCAN_TABLES: Oid = 3377;

/// Returns the rows of the `pgrowlocks` function.
pub fn locked_rows(scope: &StatementScope<'_>, oid: Oid) -> PgResult<Vec<Vec<Datum>>> {
    let (tx, user) = (scope.tx, scope.session_info().user_oid());
    if tx.settings.bool(Parameter::InHotStandby) {
        return Err(
            PgError::unsupported("pgrowlocks on a reader").hint("Row locks are visible only on the writer.")
        );
    }
    with_locked_relation(tx, oid, |target| {
        let (catalog, name) = (target.scope.catalog(), &target.relation.name);
        let wrong_kind = |what| PgError::new(code::WRONG_OBJECT_TYPE, format!("\"{name}\" is {what}"));
        match target.relation.kind {
            RelKind::Table => {}
            RelKind::PartitionedTable => {
                return Err(
                    wrong_kind("a partitioned table").detail("Partitioned tables do not contain rows.")
                );
            }
            _ => return Err(wrong_kind("not a table")),
        }
        if !catalog.privileges_on_relation(user, &target.relation)?.contains(Privileges::SELECT)
            && !catalog.has_privileges_of(user, PG_STAT_SCAN_TABLES)?
        {
            return Err(PgError::new(
                code::INSUFFICIENT_PRIVILEGE,
                format!("permission denied for table {name}"),
            ));
        }
        let backends = tx.txn().manager().backends();
        let pids = FxHashMap::from_iter(
            backends.iter().filter(|one| one.has_session()).map(|one| (one.id(), one.pid())),
        );
        let (Some(heap), mut rows) = (target.heap()?, Vec::new()) else { return Ok(Vec::new()) };
        heap.visit_lockers(&scope.snapshot, |tid, lockers| {
            let array = |element, of: &dyn Fn(&Locker) -> Datum| {
                Datum::Array(ArrayValue::from_elems(element, lockers.iter().map(of).collect()).into())
            };
            let (xid, is_multi) = (|locker: &Locker| Datum::Oid(locker.xid.low_32_bits()), lockers.len() > 1);
            let row = [
                Datum::Tid(TidValue { block: tid.block, slot: tid.slot }),
                lockers.last().map_or(Datum::Null, xid),
                Datum::Bool(is_multi),
                array(types::XID, &xid),
                array(types::TEXT, &|locker| Datum::text(mode_name(locker, is_multi))),
                array(types::INT4, &|locker| Datum::Int4(pids.get(&locker.backend).copied().unwrap_or(0))),
            ];
            memory::push_row_checked(&mut rows, &row)
        })?;
        Ok(rows)
    })
}

fn mode_name(locker: &Locker, is_multi: bool) -> &'static str {
    let name = match locker.mode {
        RowLockMode::KeyShare => "For Key Share",
        RowLockMode::Share => "For Share",
        RowLockMode::NoKeyUpdate => "For No Key Update",
        RowLockMode::Update => "For Update",
    };
    let is_short =
        is_multi && locker.mode <= RowLockMode::Share && !Behavior::UniformRowLockNames.is_enabled();
    if locker.has_modified_row || is_short { &name["For ".len()..] } else { name }
}
