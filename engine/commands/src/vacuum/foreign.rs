//! Samples of foreign tables. A wrapper has no blocks to choose from, so all rows are read through it.

use crate::ddl::tables::row_check::qualified_table_name;
use redoubt_access::form_tuple;
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_functions::random::Prng;
use redoubt_functions::{Datum, quote_identifier};
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::statistics::sampling::RowSample;
use redoubt_statement::transaction::Transaction;

/// Samples up to `wanted` rows of a foreign table, with its owner's user mapping. The number of pages is that of a local
/// table with the same rows.
pub(super) fn sample_foreign_table(
    tx: Transaction<'_>,
    table: &Relation,
    wanted: usize,
) -> PgResult<RowSample> {
    let columns = table.desc.attrs.iter().map(|column| match column.dropped || column.is_virtual() {
        true => "NULL".to_owned(),
        false => quote_identifier(&column.name).to_string(),
    });
    let sql = format!(
        "SELECT {} FROM ONLY {}",
        Vec::from_iter(columns).join(", "),
        qualified_table_name(tx, table)?
    );
    let (mut chosen, mut seen, mut random) = (Vec::new(), 0_usize, Prng::from_entropy());
    let mut offer = |row: &[Datum]| {
        if chosen.len() < wanted {
            chosen.push((seen, row.to_vec()));
        } else if let Some(slot) = chosen.get_mut((random.next_f64() * (seen + 1) as f64) as usize) {
            *slot = (seen, row.to_vec());
        }
        seen += 1;
        Ok(())
    };
    tx.run_as_table_owner(table.oid, || {
        let plan = tx.internal_plan(&sql, &[])?;
        let scope = StatementScope::current(tx)?;
        scope.run_plan_with_callback(&plan, &[], StatementCallerKind::Nested, ALL_ROWS, &mut offer)
    })?;
    chosen.sort_unstable_by_key(|(place, _)| *place);
    let (mut tuple, mut sample_bytes) = (Vec::new(), 0);
    for (_, row) in &chosen {
        tuple.clear();
        form_tuple(&table.desc, row, &mut tuple)?;
        sample_bytes += tuple.len();
    }
    let table_bytes = sample_bytes as f64 / chosen.len().max(1) as f64 * seen as f64;
    Ok(RowSample {
        rows: chosen.into_iter().map(|(_, row)| row).collect(),
        table_rows: seen as f64,
        table_pages: (table_bytes / redoubt_page::PAGE_BYTES as f64).ceil() as u32,
    })
}

/// Reduces a sample to at most `wanted` rows, which are evenly spread over it.
pub(super) fn thin_sample(sample: &mut RowSample, wanted: usize) {
    let (count, mut credit) = (sample.rows.len(), 0);
    sample.rows.retain(|_| {
        credit += wanted;
        let is_kept = credit >= count;
        credit %= count;
        is_kept
    });
    sample.rows.shrink_to_fit();
}
