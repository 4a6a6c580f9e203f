//! Writes row changes to the logical replication change log, if their database has a replication slot.

mod details;
pub mod format;

use crate::scope::StatementScope;
use crate::stored_text::canonical_output_env;
use crate::transaction::Transaction;
use format::{
    ChangeEncoding, Column, Description, Membership, Message, RowChange, Table, Truncation, UserType,
    encode_change, kind,
};
use redoubt_catalog::{CatalogState, RelKind, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env, Oid, builtin_type, io};
use redoubt_page::Lsn;
use redoubt_txn::{CommandId, SubTransactionId, Xid};
use rustc_hash::FxHashMap;
use std::borrow::Cow;
use std::sync::Arc;

/// A session's cache of table descriptions for the change log.
#[derive(Default)]
pub(crate) struct TableDescriptionCache {
    /// The transaction, subtransaction and command during which the other fields were last checked to be up to date.
    validated_for_command: Option<(Xid, SubTransactionId, CommandId)>,
    has_replication_slot: bool,
    needs_column_details: bool,
    /// Whether any replication slot's plugin outputs materialized views (`pgoutput` does not). If none does, the rows
    /// of materialized views are not logged, so that a large REFRESH cannot put the slots at risk.
    logs_materialized_views: bool,
    catalog_state: Option<CatalogState>,
    /// Each table's description, with the transaction that last wrote it to the change log. `None` for a table that is
    /// not replicated.
    tables: FxHashMap<Oid, Option<(Arc<EncodedTableDescription>, Xid)>>,
}

struct EncodedTableDescription {
    bytes: Vec<u8>,
    table: Table,
    /// The position of each described column in a row.
    column_positions: Vec<usize>,
}

impl StatementScope<'_> {
    /// Logs a row that has just been inserted, updated or deleted.
    pub fn log_row(&self, table: Oid, old: Option<&[Datum]>, new: Option<&[Datum]>) -> PgResult<()> {
        let Some(described) = self.tx.log_table_description(table)? else { return Ok(()) };
        let values = |row: &[Datum], only_key: bool| -> PgResult<Vec<Datum>> {
            let value = |(column, at): (&Column, &usize)| match &row[*at] {
                _ if only_key && !column.is_key => Ok(Datum::Null),
                value if value.is_null() || column.user_type.is_none() => Ok(value.clone()),
                value => {
                    io::output_string(value, column.type_oid, &canonical_output_env(self)).map(Datum::text)
                }
            };
            described.table.columns.iter().zip(&described.column_positions).map(value).collect()
        };
        let action = match (old, new) {
            (None, _) => b'I',
            (_, None) => b'D',
            _ => b'U',
        };
        let has_key = described.table.columns.iter().any(|column| column.is_key);
        let mut old = old.filter(|_| has_key).map(|row| values(row, true)).transpose()?;
        if let (Some(key), Some(new)) = (&old, new)
            && described.table.identity != b'f'
            && encode_change(kind::ROW, key)? == encode_change(kind::ROW, &values(new, true)?)?
        {
            old = None;
        }
        let new = new.map(|row| values(row, false)).transpose()?;
        self.tx.log_change(&encode_change(kind::ROW, &RowChange { table, old, new, action })?).map(drop)
    }

    /// Whether a table's changed rows must be passed to [`Self::log_row`]. The transaction must already have written
    /// something.
    pub fn should_log_rows(&self, table: Oid) -> PgResult<bool> {
        Ok(self.tx.log_table_description(table)?.is_some())
    }

    fn build_description(
        &self,
        oid: Oid,
        needs_details: bool,
        needs_views: bool,
    ) -> PgResult<Option<EncodedTableDescription>> {
        let (catalog, relation) = (self.catalog(), self.relation(oid)?);
        let is_logged =
            if relation.kind == RelKind::MatView { needs_views } else { relation.class.is_publishable() };
        if !is_logged {
            return Ok(None);
        }
        let table = self.describe_table_for_log(&relation)?;
        let mut description = Description { tables: vec![table.clone()], publications: Vec::new() };
        for row in catalog
            .publications()?
            .iter()
            .filter(|row| row.pubviaroot || relation.kind != RelKind::PartitionedTable)
        {
            let Some(shown) = catalog.published_target_table(row, &relation)? else { continue };
            let is_whole = catalog.publication_namespace_row(row.oid, shown.namespace)?.is_some();
            let member = catalog.publication_rel_row(row.oid, shown.oid)?.filter(|_| !is_whole);
            let (filter, columns) = member.map(|member| (member.prqual, member.prattrs)).unwrap_or_default();
            let columns =
                columns.or_else(|| (row.pubgencols != 'n').then(|| row.default_published_columns(&shown)));
            let name = |attnum: i16| shown.desc.attrs[attnum as usize - 1].name.clone();
            let actions =
                [('I', row.pubinsert), ('U', row.pubupdate), ('D', row.pubdelete), ('T', row.pubtruncate)];
            description.publications.push(Membership {
                publication: row.pubname.clone(),
                actions: actions
                    .iter()
                    .filter(|(_, is_on)| *is_on)
                    .map(|(letter, _)| letter)
                    .collect::<String>()
                    .into(),
                shown_as: shown.oid,
                // Store the filter as SQL: the log is decoded without access to the table, and a filter uses only
                // built-in objects.
                filter: filter
                    .map(|text| crate::stored_text::stored_expression_to_sql(self, &text, &shown))
                    .transpose()?,
                columns: columns.map(|attnums| attnums.into_iter().map(name).collect()),
            });
            if description.tables.iter().all(|known| known.oid != shown.oid) {
                description.tables.push(self.describe_table_for_log(&shown)?);
            }
        }
        // The topmost ancestor comes last, because it takes precedence when a client requests several publications.
        let (mut above, mut level) = (Vec::new(), relation.clone());
        while let Some(parent) = level.parents.first().filter(|_| level.class.relispartition) {
            above.push(*parent);
            level = self.relation(*parent)?;
        }
        description.tables.sort_by_key(|table| above.iter().position(|oid| *oid == table.oid));
        let column_positions =
            (0..relation.desc.len()).filter(|at| !relation.desc.attrs[*at].dropped).collect();
        let mut bytes = encode_change(kind::TABLE_DESCRIPTION_KIND, &description)?;
        if needs_details {
            self.column_details(&relation)?.write(&mut bytes)?;
        }
        Ok(Some(EncodedTableDescription { bytes, table, column_positions }))
    }

    fn describe_table_for_log(&self, table: &Relation) -> PgResult<Table> {
        let (catalog, key, identity) =
            (self.catalog(), self.replica_identity_columns(table)?, table.class.relreplident as u8);
        let schema = |oid| {
            catalog.namespace_by_oid(oid).map(|row| row.map(|row| row.nspname.clone()).unwrap_or_default())
        };
        let user_type = |oid| -> PgResult<UserType> {
            let base = catalog.require_type(catalog.base_type(oid, -1)?.0)?;
            let shown = self.env().format_type(oid, None)?.into();
            Ok(UserType { shown, schema: schema(base.row.typnamespace)?, name: base.row.typname.clone() })
        };
        let columns = table.desc.attrs.iter().filter(|column| !column.dropped).map(|column| {
            Ok(Column {
                name: column.name.clone(),
                type_oid: column.type_oid,
                typmod: column.typmod,
                collation: column.collation,
                is_key: identity == b'f' || key.contains(&column.name),
                is_generated: column.generated != 0,
                user_type: builtin_type(column.type_oid)
                    .is_none()
                    .then(|| user_type(column.type_oid))
                    .transpose()?,
            })
        });
        let columns = columns.collect::<PgResult<_>>()?;
        Ok(Table {
            oid: table.oid,
            schema: schema(table.namespace)?,
            name: table.name.clone(),
            identity,
            columns,
        })
    }
}

impl Transaction<'_> {
    /// Logs that tables have just been truncated.
    pub fn log_truncation(self, emptied: &[Arc<Relation>], cascades: bool, restarts: bool) -> PgResult<()> {
        let mut tables = Vec::new();
        for table in emptied {
            tables.extend(self.log_table_description(table.oid)?.map(|_| table.oid));
        }
        if tables.is_empty() {
            return Ok(());
        }
        self.log_change(&encode_change(kind::TRUNCATION, &Truncation { tables, cascades, restarts })?)
            .map(drop)
    }

    /// Logs a message for `pg_logical_emit_message`.
    pub fn log_message(self, message: &Message, is_transactional: bool) -> PgResult<Lsn> {
        let (txn, database, bytes) =
            (self.txn(), self.session_info.database, encode_change(kind::MESSAGE, message)?);
        let is_unlogged = is_transactional && txn.xid().map(|_| !txn.logs_changes())?;
        if is_unlogged || !txn.manager().database_has_slot(database) {
            return Ok(self.session_info.shared.engine.pool().vdl());
        }
        if !is_transactional {
            return txn
                .manager()
                .log_non_transactional_change(database, &self.with_replication_origin(&bytes)?)
                .inspect(|lsn| self.session_info.backend.record_nontransactional_change(*lsn));
        }
        txn.manager().log_empty_change_record()?;
        self.log_change(&bytes)
    }

    fn log_change(self, change: &[u8]) -> PgResult<Lsn> {
        self.txn().log_change_with_unique_lsn(
            self.session_info.database,
            self.txn().xid()?,
            &self.with_replication_origin(change)?,
        )
    }

    fn with_replication_origin(self, change: &[u8]) -> PgResult<Cow<'_, [u8]>> {
        let origin = self.session_info.backend.replication_origin().id;
        if origin == 0 {
            return Ok(change.into());
        }
        let mut bytes = Vec::new();
        kind::REPLICATION_ORIGIN.write(&mut bytes)?;
        origin.write(&mut bytes)?;
        bytes.extend_from_slice(change);
        Ok(bytes.into())
    }

    /// Ensures that the transaction has logged the table's description, and returns it. Returns `None` if the table's
    /// changes are not logged.
    fn log_table_description(self, table: Oid) -> PgResult<Option<Arc<EncodedTableDescription>>> {
        let txn = self.txn();
        let Some(top) = txn.top_xid().filter(|_| txn.logs_changes()) else { return Ok(None) };
        let known = &mut *self.state.caches.table_descriptions.borrow_mut();
        let now = Some((top, txn.current_sub_id(), txn.command()));
        if known.validated_for_command != now {
            if known.validated_for_command.is_none_or(|(xid, ..)| xid != top) {
                known.has_replication_slot = txn.manager().database_has_slot(self.session_info.database);
                let has_plugin = |name| {
                    known.has_replication_slot
                        && txn.manager().database_uses_plugin(self.session_info.database, name)
                };
                let needs_details = has_plugin(format::WAL2JSON_PLUGIN);
                let needs_views = needs_details || has_plugin(format::TEST_DECODING_PLUGIN);
                if (known.needs_column_details, known.logs_materialized_views) != (needs_details, needs_views)
                {
                    (known.needs_column_details, known.logs_materialized_views) =
                        (needs_details, needs_views);
                    known.tables.clear();
                }
            }
            // Use the latest catalogs. The statement's own view may predate a slot that did not wait for it, and that
            // slot's publication.
            let catalogs = if known.has_replication_slot {
                StatementScope::with_latest_snapshot(self)?.catalog().state()
            } else {
                None
            };
            if catalogs.is_none() || catalogs != known.catalog_state {
                known.tables.clear();
            }
            (known.validated_for_command, known.catalog_state) = (now, catalogs);
        }
        if known.has_replication_slot && !known.tables.contains_key(&table) {
            let described = StatementScope::with_latest_snapshot(self)?.build_description(
                table,
                known.needs_column_details,
                known.logs_materialized_views,
            )?;
            known.tables.insert(table, described.map(|described| (Arc::new(described), Xid::INVALID)));
        }
        let Some(Some((described, logged_by))) = known.tables.get_mut(&table) else { return Ok(None) };
        if *logged_by != top {
            txn.log_change(self.session_info.database, top, &described.bytes)?;
            *logged_by = top;
        }
        Ok(Some(described.clone()))
    }
}
