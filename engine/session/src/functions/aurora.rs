//! Aurora's statistics functions (`docs/sql.md`). Those that are defined in SQL over views are in
//! `engine/catalog/src/sql_bodies.rs`.

use super::objects::{output_rows, output_tuple_desc};
use super::{SrfTable, extensions, make_row, session_srfs};
use crate::activity::wait_event_names;
use crate::instance::Instance;
use redoubt_buffer::{WaitEvent, WaitTotals};
use redoubt_error::PgResult;
use redoubt_functions::{CallContext, Datum, Rows};
use redoubt_statement::env::StatementEnv;
use redoubt_txn::{LockManager, LockTag};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "aurora_stat_statements"(&Instance): aurora_stat_statements;
    "aurora_stat_system_waits": |env, call, _| output_rows(env, call, all_wait_events().iter().filter_map(WaitEventInfo::totals_row).collect());
    "aurora_stat_wait_event": |env, call, _| output_rows(env, call, all_wait_events().iter().map(WaitEventInfo::name_row).collect());
    "aurora_stat_wait_type": |env, call, _| {
        output_rows(env, call, WAIT_EVENT_TYPES.map(|(id, name)| vec![Datum::Int4(id), Datum::text(name)]).into())
    };
};

/// The wait event types that occur in Redoubt, with Aurora's type IDs.
const WAIT_EVENT_TYPES: [(i32, &str); 5] =
    [(3, "Lock"), (6, "Client"), (8, "IPC"), (9, "Timeout"), (10, "IO")];

struct WaitEventInfo {
    type_id: i32,
    /// The event ID. Its highest byte is the type ID.
    id: i32,
    name: &'static str,
    totals: Option<&'static WaitTotals>,
}

impl WaitEventInfo {
    fn name_row(&self) -> Vec<Datum> {
        vec![Datum::Int4(self.type_id), Datum::Int4(self.id), Datum::text(self.name)]
    }

    /// Returns the event's count and total wait time, or `None` if the event is known not to have occurred.
    fn totals_row(&self) -> Option<Vec<Datum>> {
        let [count, time_us] = match self.totals {
            Some(totals) if totals.count() == 0 => return None,
            Some(totals) => [totals.count(), totals.time_us()].map(|total| Datum::Int8(total.cast_signed())),
            None => [Datum::Null, Datum::Null],
        };
        Some(vec![Datum::Int4(self.type_id), Datum::Int4(self.id), count, time_us])
    }
}

fn all_wait_events() -> Vec<WaitEventInfo> {
    let locks = LockTag::TYPE_NAMES.map(|name| (("Lock", name), LockManager::wait_totals(name)));
    let others = WaitEvent::ALL.map(|(wait, _)| (wait_event_names(wait), wait.totals()));
    let mut events = Vec::new();
    for (type_id, type_name) in WAIT_EVENT_TYPES {
        let of_type = locks.iter().chain(&others).filter(|((kind, _), _)| *kind == type_name);
        events.extend(of_type.zip(type_id << 24..).map(|(&((_, name), totals), id)| WaitEventInfo {
            type_id,
            id,
            name,
            totals,
        }));
    }
    events
}

/// Returns the rows of `pg_stat_statements`. The extra columns that Aurora adds are not measured and are NULL.
fn aurora_stat_statements(
    instance: &Instance,
    env: &StatementEnv<'_>,
    call: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let desc = output_tuple_desc(env, call)?;
    let measured = desc.position("storage_blks_read").unwrap_or(desc.len());
    Ok(Box::new(extensions::pg_stat_statements(instance, env, call, args)?.map(move |found| match found? {
        Datum::Record(record) => {
            let mut fields = record.fields.to_vec();
            fields[measured..].fill(Datum::Null);
            Ok(make_row(&desc, fields))
        }
        other => Ok(other),
    })))
}
